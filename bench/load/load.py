"""What the load programs in Python share: their command line, their jobs, and what a handler does.

    PROGRAM version            say what is measured
    PROGRAM fill SECONDS       add jobs for so long, as fast as one process can, and print their number
    PROGRAM produce RATE       add so many jobs a second until it is killed
    PROGRAM work SLOTS         run jobs until it is killed

LOAD_SERVERS has the addresses of the servers. LOAD_STARTS names a file that gets 16 bytes for each job that starts: when it was due and
when its handler began, in nanoseconds since 1970. LOAD_QUEUE names the queue of Fairlane's programs.
"""

from __future__ import annotations

import os
import struct
import sys
import time
from collections.abc import Callable

SERVERS = os.environ.get("LOAD_SERVERS", "")
QUEUE = os.environ.get("LOAD_QUEUE", "default")
PAYLOAD = 256  # bytes of a job
BATCH = 100

_file = os.open(os.environ.get("LOAD_STARTS", os.devnull), os.O_WRONLY | os.O_APPEND)


def payload() -> str:
    """Make the argument of a job that is due now."""
    seconds, rest = divmod(time.time_ns(), 10**9)
    return f"{seconds}.{rest:09d}".ljust(PAYLOAD, ".")


def started(text: str) -> None:
    """Write the record of a job. One write of so few bytes is whole, whichever process makes it."""
    os.write(_file, struct.pack("<QQ", int(text[:10] + text[11:20]), time.time_ns()))


def main(version: str, add: Callable[[str], object], add_many: Callable[[list[str]], object], work: Callable[[int], object]) -> None:
    """Do what the command line asks for."""
    match sys.argv[1:]:
        case ["version"]:
            print(version)
        case ["fill", seconds]:
            end, added = time.monotonic() + float(seconds), 0
            while time.monotonic() < end:
                add_many([payload() for _ in range(BATCH)])
                added += BATCH
            print(added)
        case ["produce", rate]:
            due = time.monotonic()
            while True:
                time.sleep(max(due - time.monotonic(), 0))
                add(payload())
                due += 1 / float(rate)
        case ["work", slots]:
            work(int(slots))
        case _:
            sys.exit(__doc__)
