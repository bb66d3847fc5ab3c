"""Filters that select jobs."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, TypedDict, cast

from ._errors import InvalidArgument
from ._options import encode_value, unknown_option
from ._options_gen import Option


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


def filter_message(selected: JobFilter) -> dict[str, Any]:
    """Turn a filter into what the cluster takes."""
    message: dict[str, Any] = {}
    for name, value in selected.items():
        if name not in JobFilter.__annotations__:
            raise unknown_option(name, JobFilter.__annotations__)
        if name == "states":
            message[name] = [f"JOB_STATE_{state.upper()}" for state in cast(Sequence[str], value)]
        elif name.startswith("enqueued"):
            time = Option("", "enqueuedFromMs" if name == "enqueued_from" else "enqueuedBeforeMs", "time")
            message[time.json] = encode_value(name, value, time)
        else:
            message[name] = value
    return message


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
