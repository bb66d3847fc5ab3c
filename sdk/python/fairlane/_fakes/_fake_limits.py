"""The cluster's limits on a new job, for the fake clients. A test compares them with a real cluster."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from .._errors import FairlaneError
from .._options_gen import JOB, RANGES

_TEXT = 128  # bytes of a kind, a label's key or its value
_NAME = re.compile(r"[A-Za-z0-9_]{1,64}")
_QUEUE_NAME = re.compile(r"(?![.-])[A-Za-z0-9_.-]{1,64}(?<![.-])")
LIMIT_NAME = re.compile(r"[A-Za-z0-9_./-]{1,128}")
_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f]")
_LONG_NAME = re.compile(r"[A-Za-z0-9_./-]*")


def check_job(job: Mapping[str, Any]) -> None:
    """Raise the error with which the cluster would reject a job. Every client checks the size of the payload itself."""
    _fits("kind", job["kind"].encode(), _TEXT)
    values = {name: (job.get(option.parent, {}) if option.parent else job).get(option.json) for name, option in JOB.items()}
    for name, (least, most) in RANGES.items():
        value, unit = values[name], JOB[name].unit
        if value is None:
            continue
        if unit == "text":
            _fits(name, value.encode(), most)
        elif unit in ("labels", "amounts", "list", "ids"):
            _holds(len(value) <= most, f"{name} has {len(value)} entries, and the limit is {most}")
        else:
            ms = " ms" if unit in ("duration", "time") else ""
            _holds(least <= int(value) <= most, f"{name} is {value}{ms}; specify {least} to {most}{ms}")
    for key, value in (values["labels"] or {}).items():
        _holds(isinstance(key, str) and isinstance(value, str) and key, "each label needs a key and a value that are strings")
        _fits("a label's key", key.encode(), _TEXT)
        _fits("a label's value", value.encode(), _TEXT)
    _holds(
        _QUEUE_NAME.fullmatch(values["queue"] or "default"),
        "a queue's name can contain only letters, digits and underscores, and hyphens or dots between them",
    )
    _holds(_LONG_NAME.fullmatch(values["coordinator"] or ""), "a coordinator's name can contain only letters, digits and _-./")
    for resource in values["needs"] or ():
        _holds(
            _NAME.fullmatch(resource) and resource != "memory", "a resource's name has letters, digits and underscores, and is not memory"
        )
    for entry in values["limited_by"] or ():
        name, colon, key = entry.partition(":")
        _fits("a limit's key", key.encode(), 256)
        valid = LIMIT_NAME.fullmatch(name) and (key or not colon) and not _CONTROL.search(key)
        _holds(valid, f"limited_by has {entry!r}; expected name or name:key, without control characters")
    _holds(not (int(values["delay"] or 0) and int(values["run_at"] or 0)), "specify only one of delay and run_at")
    _check_unique(values)
    if values["lease"] and values["heartbeat"]:
        _holds(int(values["lease"]) >= 3 * int(values["heartbeat"]), "lease must be at least three times heartbeat")


def _check_unique(values: Mapping[str, Any]) -> None:
    debounce, most = int(values["debounce"] or 0), int(values["max_debounce"] or 0)
    _holds(values["unique"] or not (debounce or values["unique_until"]), "debounce and unique_until require unique")
    _holds(not most or 0 < debounce <= most, "max_debounce requires debounce, and must not be below it")
    delayed = int(values["delay"] or 0) or int(values["run_at"] or 0)
    _holds(not (debounce and delayed), "debounce sets the start time, so omit delay and run_at")
    _holds(not (debounce and values["unique_until"] == "UNIQUE_UNTIL_ENDED"), "debounce cannot be combined with unique_until=ended")


def _fits(name: str, data: bytes, most: int) -> None:
    if len(data) > most:
        raise FairlaneError("TOO_LARGE", f"{name} is {len(data)} bytes, and the limit is {most}", code="FL1502")


def _holds(condition: object, problem: str) -> None:
    if not condition:
        raise FairlaneError("INVALID_ARGUMENT", problem, code="FL1501")
