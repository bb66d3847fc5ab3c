"""The flags that ``python -m fairlane worker`` and Django's ``fairlane_worker`` share, spelled as those of ``fairlane work``."""

from __future__ import annotations

import re
from argparse import ArgumentParser, ArgumentTypeError
from datetime import timedelta

_SHIFTS = {"B": 0, "KiB": 10, "MiB": 20, "GiB": 30}
_SECONDS = {"ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": 86400, "w": 604800}
_PART = r"([0-9]{1,9}(?:\.[0-9]+)?)(ms|[smhdw]) *"


def _size(text: str) -> int:
    found = re.fullmatch(r"0*([1-9][0-9]{0,18}) *(B|[KMG]iB)", text.strip())
    if not found:
        raise ArgumentTypeError(f"expected a whole number of B, KiB, MiB or GiB, such as 512MiB, not {text!r}")
    return int(found[1]) << _SHIFTS[found[2]]


def _duration(text: str) -> timedelta:
    if not re.fullmatch(f"0|(?:{_PART})+", text.strip()):
        raise ArgumentTypeError(f"expected a duration such as 90s, 10m or 1h30m, not {text!r}")
    seconds = sum(float(number) * _SECONDS[unit] for number, unit in re.findall(_PART, text))
    if seconds > 365 * _SECONDS["d"]:
        raise ArgumentTypeError(f"{text} is too long; the maximum is 365d")
    return timedelta(seconds=seconds)


def _count(text: str) -> int:
    if not re.fullmatch(r"0*[1-9][0-9]{0,8}", text):
        raise ArgumentTypeError(f"expected a whole number of at least 1, not {text!r}")
    return int(text)


def _capacity(text: str) -> str:
    return f"manual>*:{_count(text)}"


def _resource(text: str) -> tuple[str, int]:
    name, equals, count = text.partition("=")
    if not name or not equals:
        raise ArgumentTypeError(f"expected NAME=COUNT, such as gpu=2, not {text!r}")
    return name, _count(count)


def _address(text: str) -> tuple[str, int]:
    found = re.fullmatch(r"\[?(.*?)\]?:([0-9]{1,5})", text)
    if not found or not 0 < int(found[2]) < 1 << 16:
        raise ArgumentTypeError(f"expected HOST:PORT, such as 127.0.0.1:8080, or :8080 for all interfaces, not {text!r}")
    return found[1], int(found[2])


def _name(text: str) -> str:
    # An unset shell variable must not turn --only-user into a worker for all users.
    if not text.strip():
        raise ArgumentTypeError("the value is empty; give one, or omit the flag")
    return text


def add_flags(parser: ArgumentParser) -> None:
    """Add the worker's flags to a parser."""
    lanes = parser.add_mutually_exclusive_group()
    lanes.add_argument("--lanes", type=_name, help='queues and their slots, such as "fast_lane:1 manual>*:4" (default: "manual>*:5")')
    lanes.add_argument("--capacity", dest="lanes", type=_capacity, metavar="N", help='short for --lanes "manual>*:N"')
    add = parser.add_argument
    add("--worker-name", type=_name, metavar="NAME", help="unique name of this worker (default: from the host name and process ID)")
    add("--take-over", action="store_true", help="take over --worker-name from a dead process, without waiting for its leases to expire")
    add("--only-user", type=_name, metavar="USER", help="run only the jobs of this user (default: all users)")
    add("--grace", type=_duration, metavar="DURATION", help="how long jobs may continue after SIGTERM (default: 30s; 1s with --reload)")
    add(
        "--stop-within",
        "--kill-after",
        type=_duration,
        metavar="DURATION",
        help="how long a handler has after it is told to stop (default: 10s; 1s with --reload)",
    )
    add(
        "--exit-when-idle",
        type=_duration,
        metavar="DURATION",
        help="exit after this long without a job; 0 exits as soon as no job is ready (default: never)",
    )
    add(
        "--run-through-outages",
        action="store_true",
        help="keep handlers running while no node is reachable; in a network partition, a job can then also run on another worker, "
        "outside concurrency caps and named limits (default: stop handlers after three quarters of a lease)",
    )
    add("--memory", type=_size, metavar="SIZE", help="memory budget of all lanes together, such as 24GiB (default: no limit)")
    add("--resource", type=_resource, action="append", metavar="NAME=COUNT", help="a counted resource, such as gpu=2; can be repeated")
    add("--warm", type=_count, metavar="N", help="how many affinities, such as models, the worker keeps loaded; at most 8 (default: 1)")
    add("--processes", action="store_true", help="run handlers in child processes, one for each slot (default: threads)")
    add("--jobs-per-process", type=_count, metavar="N", help="replace a child process after this many jobs")
    add("--max-memory-per-process", type=_size, metavar="SIZE", help="replace a child process that uses more after a job, such as 2GiB")
    add("--isolate-gpus", action="store_true", help="set CUDA_VISIBLE_DEVICES of each child process to its job's own GPUs")
    add("--enforce-memory", action="store_true", help="kill the child process of a job that exceeds its declared memory")
    add("--lifespan", type=_name, metavar="MODULE:NAME", help="function that returns an async context manager for set-up and clean-up")
    add("--middleware", action="append", metavar="MODULE:NAME", help="a Middleware, or its class; can be repeated")
    add("--observe", type=_name, metavar="MODULE:NAME", help="function to call with each WorkerEvent")
    add("--prune-schedules", type=_name, metavar="GROUP", help="put the declared schedules in this group, and delete its other schedules")
    add("--health-listen", type=_address, metavar="HOST:PORT", help="serve /livez and /readyz over HTTP, such as on :8080 (default: off)")
    add(
        "--log-level",
        type=str.lower,
        choices=["debug", "info", "warning", "error"],
        help="level of the logger fairlane (default: your application's logging configuration, or info)",
    )
    add("--reload", action="store_true", help="restart when a Python file changes; for development only")
