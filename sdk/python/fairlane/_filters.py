"""Filters that select jobs."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from datetime import datetime
from typing import Any, Literal, TypedDict, cast

from ._conversion._native import native
from ._errors import InvalidArgument
from ._once import warn_once
from ._options import encode_value, job_id, job_reference, unknown_option
from ._options_gen import JobRef, Option


class JobFilter(TypedDict, total=False):
    """Selects the jobs that match all given fields."""

    queue: str
    user: str
    kind: str
    states: Sequence[str]
    labels: Mapping[str, str]
    schedule: str
    enqueued_from: datetime
    enqueued_before: datetime
    finished_from: datetime
    """Only jobs that finished at or after this time."""
    finished_before: datetime
    """Only jobs that finished before this time."""
    ids: Sequence[int]
    """1 to 1,000 job IDs."""
    idempotency_key: str
    worker: str
    """The worker that is running the job or ran it last."""
    error_contains: str
    """Text in the job's last error, ignoring case."""
    retrying: Literal[True]
    """Only scheduled jobs that have a failed attempt."""
    batch: JobRef
    """Only the members of this batch."""
    parent: JobRef
    """Only the children of this job."""
    suspended: Literal[True]
    """Only jobs that wait for children, a signal or a sleep."""
    signal: str
    """Only suspended jobs that wait for the signal with this name."""
    not_retried: Literal[True]
    """Only jobs that have no manual retry."""


_SEARCHES = {
    "ids": "ids",
    "idempotency_key": "idempotencyKey",
    "worker": "worker",
    "error_contains": "errorContains",
    "retrying": "retrying",
    "suspended": "suspended",
    "signal": "signal",
    "not_retried": "notRetried",
}


def _search_value(name: str, value: Any) -> Any:
    """Validate a search. The cluster ignores an empty one, and would return unrelated jobs."""
    if name == "ids":
        valid, expected = isinstance(value, Collection) and not isinstance(value, (str, bytes)), "a non-empty list of job IDs"
    elif name in ("retrying", "suspended", "not_retried"):
        valid, expected = value is True, "True"
    else:
        valid, expected = isinstance(value, str), "a non-empty string"
    if not (valid and value):
        raise InvalidArgument(f"{name} is {value!r}; pass {expected}, or omit {name} to match every job")
    return [str(job_id(one)) for one in value] if name == "ids" else value


_FINISH_TIMES = {"finished_from": "finishedFromMs", "finished_before": "finishedBeforeMs"}


def _finish_time(name: str, value: Any) -> Any:
    """Validate a limit on the finish time. The cluster reads 0 as no limit."""
    encoded = None if value is None else encode_value(name, value, Option("", _FINISH_TIMES[name], "time"))
    if encoded in (None, "0"):
        raise InvalidArgument(f"{name} is {value!r}; pass a datetime after 1970-01-01, or omit {name} to match every job")
    return encoded


def filter_message(selected: JobFilter) -> dict[str, Any]:
    """Turn a filter into what the cluster takes."""
    message: dict[str, Any] = {}
    for name, value in selected.items():
        if name not in JobFilter.__annotations__:
            raise unknown_option(name, JobFilter.__annotations__)
        if name == "states":
            if value is None:
                raise InvalidArgument("states is None; pass a list of states, or omit states to match every job")
            message[name] = [f"JOB_STATE_{state.upper()}" for state in cast(Sequence[str], value)]
        elif name.startswith("enqueued"):
            time = Option("", "enqueuedFromMs" if name == "enqueued_from" else "enqueuedBeforeMs", "time")
            message[time.json] = encode_value(name, value, time)
        elif name in _FINISH_TIMES:
            message[_FINISH_TIMES[name]] = _finish_time(name, value)
        elif name in ("batch", "parent"):
            message[name] = str(job_reference(name, value))
        elif name in _SEARCHES:
            message[_SEARCHES[name]] = _search_value(name, native(value))
        else:
            warn_of_none(**{name: value})
            message[name] = value
    return message


def warn_of_none(**filters: object) -> None:
    """Report a read that a None widens. It is not an error, because programs for earlier releases pass optional filters so."""
    for name, value in filters.items():
        if value is None:
            warn_once(f"filter {name}", f"the filter {name} is None, so it matches everything; pass a value, or omit {name}")


def bulk_filter_message(selected: JobFilter) -> dict[str, Any]:
    """Build the filter of a bulk change. The cluster ignores an empty value, so one would select more jobs than intended."""
    message: dict[str, Any] = {}
    for name, value in selected.items():
        field = {name: None} if value is None and name in JobFilter.__annotations__ else filter_message(cast(JobFilter, {name: value}))
        if not all(field.values()) or field.get("enqueuedBeforeMs") == "0":  # the cluster reads 0 as no limit
            raise InvalidArgument(
                f"{name} is {value!r}, which would not restrict the selection; pass a value, or omit {name} to match every job"
            )
        message.update(field)
    return message
