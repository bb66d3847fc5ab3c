"""Options on their way to the API's JSON and back, as the generated tables describe them."""

from __future__ import annotations

import contextlib
import difflib
from collections.abc import Collection, Mapping, Sequence, Set
from datetime import datetime, timedelta, timezone
from typing import Any

from ._conversion._native import native
from ._errors import InvalidArgument
from ._options_gen import ALIASES, JOB, OLD_NAMES, Option

_TYPES: dict[str, type] = {"count": int, "size": int, "bool": bool, "text": str, "labels": Mapping}


RELATIONS = ("unique", "unique_until", "debounce", "max_debounce", "after", "when", "batch", "open")
"""The options that relate a job to other jobs. Schedules do not have them."""

_CELERY = {
    "autoretry_for": "use retry_on= in @task",
    "bind": "give the handler a first parameter run: Run",
    "expires": "did you mean start_within?",
    "link": "use Client.chain, or on_finish for a callback after any outcome",
    "rate_limit": 'create a limit with set_limit("name", rate=(10, 60)), and pass limited_by="name"',
    "retry_backoff": "did you mean backoff?",
    "soft_time_limit": "did you mean max_run?",
    "time_limit": "did you mean max_run?",
}


def moment(ms: str | int) -> datetime | None:
    """Turn the cluster's time into ours; 0: there is none."""
    return datetime.fromtimestamp(int(ms) / 1000, timezone.utc) if int(ms) else None


def millis(what: datetime | timedelta) -> str:
    """Turn a time or a duration into what the cluster takes."""
    if isinstance(what, datetime):
        what = what - datetime(1970, 1, 1, tzinfo=timezone.utc)
    return str(what // timedelta(milliseconds=1))


def duration(value: object, name: str) -> timedelta:
    """Convert a timedelta or a number of seconds to a timedelta."""
    if isinstance(value, timedelta) or isinstance(value := native(value), timedelta):
        return value
    if isinstance(value, (int, float)) and not isinstance(value, bool):
        with contextlib.suppress(OverflowError, ValueError):  # infinity or NaN
            return timedelta(seconds=value)
    raise InvalidArgument(f"{name} is {value!r}; expected a number of seconds or a timedelta, for example 60 or timedelta(minutes=1)")


def job_id(job: object) -> int:
    """Check the number of a job."""
    if isinstance(job := native(job), str) and job.isdigit():
        job = int(job)
    if not isinstance(job, int) or isinstance(job, bool) or not 0 < job < 1 << 64:
        raise InvalidArgument(f"{job!r} is not a job ID; expected a positive integer, such as job.id of an enqueued job")
    return job


def job_reference(name: str, job: object) -> int:
    """Return the ID that an option names, directly or as the ``id`` of a handle."""
    try:
        return job_id(getattr(job, "id", job))
    except ValueError:
        raise InvalidArgument(f"{name} has {job!r}; expected an enqueued job or its ID") from None


def without_none(values: Mapping[str, Any], table: Mapping[str, Option] = JOB) -> dict[str, Any]:
    """Drop the options that are None, which means that they were not given. An unknown one stays, so that it is reported."""
    return {
        name: value
        for name, value in values.items()
        if value is not None or (option := table.get(OLD_NAMES.get(name, name))) is None or option.unlimited
    }


def current_names(values: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options with the names of earlier releases replaced by the current ones."""
    current = dict(values)
    for old, name in OLD_NAMES.items():
        if old in current:
            value = current.pop(old)
            if current.setdefault(name, value) != value:
                raise InvalidArgument(f"{name} and {old} are the same option but have different values; use only {name}")
    return current


def encode(table: Mapping[str, Option], values: Mapping[str, Any]) -> dict[str, Any]:
    """Turn options into the fields of a message."""
    message: dict[str, Any] = {}
    for name, value in current_names(values).items():
        if name not in table:
            raise unknown_option(name, table)
        option = table[name]
        into = message.setdefault(option.parent, {}) if option.parent else message
        into[option.json] = encode_value(name, value, option)
    return message


def encode_value(name: str, value: Any, option: Option) -> Any:
    """Turn an option into what the cluster takes, and refuse what would lose its meaning on the way."""
    value = native(value)
    if option.unit == "time":
        if not isinstance(value, datetime) or value.tzinfo is None:
            raise InvalidArgument(f"{name} is {value!r}; expected a datetime with a time zone, such as datetime.now(timezone.utc)")
        return millis(value)
    if option.unit == "duration":
        if option.unlimited and value is None:
            return "-1"
        value = duration(value, name)
        if value < timedelta(0):
            raise InvalidArgument(f"{name} is {value}; it must not be negative")
        return millis(value and max(value, timedelta(milliseconds=1)))  # 0 often means no limit
    if option.unit == "word":
        if not isinstance(value, str) or value not in option.words:
            raise InvalidArgument(f"{name} is {value!r}; expected {' or '.join(option.words)}")
        return option.words[value]
    if option.unit == "amounts":
        return amounts(name, value)
    if option.unit == "list":
        return _entries(name, value)
    if option.unit == "rate":
        return _rate(name, value)
    if option.unit == "id":
        return str(job_reference(name, value))
    if option.unit == "ids":
        jobs = value if isinstance(value, (Sequence, Set)) and not isinstance(value, (str, bytes)) else [value]
        return [str(id) for id in sorted({job_reference(name, job) for job in jobs})]
    kind = _TYPES[option.unit]
    if not isinstance(value, kind):
        raise InvalidArgument(f"{name} is {value!r}; expected {'a dict' if kind is Mapping else kind.__name__}")
    return dict(value) if isinstance(value, Mapping) else value


def _entries(name: str, value: Any) -> list[str]:
    """Convert a list of strings. A bare string is one entry."""
    entries = [value] if isinstance(value, str) else value
    if not isinstance(entries, (Sequence, Set)) or not all(isinstance(entry, str) for entry in entries):
        raise InvalidArgument(f"{name} is {value!r}; expected a string or a list of strings")
    return sorted(entries) if isinstance(entries, Set) else list(entries)


def _rate(name: str, value: Any) -> dict[str, Any]:
    if value is None:
        return {}
    if isinstance(value, (tuple, list)) and len(value) == 2 and isinstance(amount := native(value[0]), int):
        period = duration(value[1], f"the period of {name}")
        if period >= timedelta(milliseconds=1):
            return {"amount": amount, "periodMs": millis(period)}
    raise InvalidArgument(f"{name} is {value!r}; expected an amount and a period of at least 1 ms, such as (500, timedelta(minutes=1))")


def amounts(name: str, value: Any) -> dict[str, int]:
    """Validate a map of resource names to counts. The cluster validates the names."""
    if not isinstance(value, Mapping):
        raise InvalidArgument(f'{name} is {value!r}; expected a dict of resource names and counts, such as {{"gpu": 1}}')
    counts = {resource: native(count) for resource, count in value.items()}
    for resource, count in counts.items():
        if not isinstance(resource, str) or not isinstance(count, int) or isinstance(count, bool) or not 0 < count < 1 << 31:
            raise InvalidArgument(f'{name} has {resource!r}: {count!r}; expected a name and a count from 1 to 2147483647, such as "gpu": 1')
    return counts


def decode(table: Mapping[str, Option], message: Mapping[str, Any]) -> Any:
    """Read the options that a message has."""
    values: dict[str, Any] = {}
    for name, option in table.items():
        value = (message.get(option.parent, {}) if option.parent else message).get(option.json)
        if value is None:
            continue
        if option.unit == "duration":
            value = timedelta(milliseconds=int(value))
        elif option.unit == "time":
            value = moment(value)
        elif option.unit in ("count", "size", "id"):
            value = int(value)
        elif option.unit == "ids":
            value = [int(id) for id in value]
        elif option.unit == "rate":
            amount = int(value.get("amount", 0))
            value = (amount, timedelta(milliseconds=int(value["periodMs"]))) if amount else None
        elif option.unit == "word":
            if value.endswith("_UNSPECIFIED"):
                continue
            value = next((word for word, sent in option.words.items() if sent == value), value)
        values[name] = value
    return values


def unknown_option(name: str, known: Collection[str]) -> InvalidArgument:
    """Say that there is no such option, and which one may be meant."""
    if name in _CELERY and "max_run" in known:
        return InvalidArgument(f"unknown option {name}; {_CELERY[name]}")
    near = [ALIASES[name]] if name in ALIASES and ALIASES[name] in known else difflib.get_close_matches(name, list(known), 1)
    return InvalidArgument(f"unknown option {name}" + (f"; did you mean {near[0]}?" if near else f"; valid options: {', '.join(known)}"))
