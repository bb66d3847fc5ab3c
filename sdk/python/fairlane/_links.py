"""Chains and callbacks: jobs of one request that refer to each other by position.

Until it is sent, a job's message holds that of its callback under the key CALLBACK, so that nothing separates the two.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import NamedTuple, TypeVar, cast

from ._errors import FairlaneError, body_error
from ._network._core import Message
from ._once import warn_once

T = TypeVar("T")

CALLBACK = "onFinish"


class Added(NamedTuple):
    """An enqueued job."""

    id: int
    deduplicated: bool


class AddedWithCallback(Added):
    """An enqueued job, and the ID of its callback."""

    callback = 0


Outcome = Added | FairlaneError


def added(answer: Message) -> Added:
    """Read the response for one job, and log its warning unless an earlier job had the same one."""
    if warning := answer.get("warning"):
        warn_once(warning, f"job {answer['id']}: {warning}")
    return tuple.__new__(Added, (int(answer["id"]), bool(answer.get("deduplicated"))))  # faster than Added(...)


def not_all() -> FairlaneError:
    """Return the error for a job that was rejected only together with another."""
    return FairlaneError("NOT_ALL", "this job was not enqueued, because another job of the all-or-nothing call was rejected", code="FL1402")


def raise_cause(outcomes: Iterable[T | FairlaneError]) -> list[T]:
    """Return the outcomes if none is an error. Otherwise raise the cause, not the error of a job that was only rejected with it."""
    listed = list(outcomes)
    if errors := [outcome for outcome in listed if isinstance(outcome, FairlaneError)]:
        raise min(errors, key=lambda error: error.reason == "NOT_ALL")
    return cast("list[T]", listed)


def flatten(jobs: Sequence[Message], chained: bool = False) -> list[Message]:
    """Build the jobs of a request. Each callback follows its job, and in a chain each job waits for the previous one."""
    flat: list[Message] = []
    previous = None
    for job in jobs:
        place = len(flat)
        own = {name: value for name, value in job.items() if name != CALLBACK} if CALLBACK in job else job
        flat.append(_with(own, afterPositions=[previous]) if chained and previous is not None else own)
        if CALLBACK in job:
            flat.append(_with(job[CALLBACK], afterPositions=[place], when="WHEN_ENDED", callback=True))
        previous = place
    return flat


def _with(job: Message, **options: object) -> Message:
    return {**job, "options": {**job.get("options", {}), **options}}


def read_outcomes(jobs: Sequence[Message], results: Sequence[Message]) -> list[Outcome]:
    """Reverse ``flatten`` for a response. A job whose callback was rejected gets the callback's error."""
    listed: list[Outcome] = [body_error(one["error"]) if one.get("error") else added(one) for one in results]
    if len(listed) == len(jobs):
        return listed
    flat = iter(listed)
    outcomes: list[Outcome] = []
    for job in jobs:
        outcome = next(flat)
        if CALLBACK in job:
            callback = next(flat)
            if isinstance(outcome, Added) and isinstance(callback, Added):
                outcome = AddedWithCallback(*outcome)
                outcome.callback = callback.id
            elif isinstance(callback, FairlaneError) and (isinstance(outcome, Added) or outcome.reason == "NOT_ALL" != callback.reason):
                outcome = callback
                outcome.message = f"on_finish: {outcome.message}"
        outcomes.append(outcome)
    return outcomes


def name_field(error: FairlaneError, jobs: Sequence[Message]) -> None:
    """Make the error for an invalid field name the job as the caller counts, without the callbacks."""
    names = [name for place, job in enumerate(jobs) for name in (f"jobs[{place}]", f"jobs[{place}].on_finish")[: 1 + (CALLBACK in job)]]
    named = re.match(r"jobs\[(\d+)\]", error.metadata.get("field", ""))
    if named and int(named[1]) < len(names):
        error.message = error.message.replace(named[0], names[int(named[1])], 1)
        error.metadata["field"] = error.metadata["field"].replace(named[0], names[int(named[1])], 1)
