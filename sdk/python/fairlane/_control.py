"""Updates and attempts of jobs, and the errors of a cluster that is too old for them."""

from __future__ import annotations

from collections.abc import Generator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

from ._errors import FairlaneError, InvalidArgument
from ._messages import StartedStep, _json, enum_word, read
from ._options import encode, moment
from ._options_gen import JOB, Duration

_NEW_FILTERS = ("ids", "idempotencyKey", "errorContains", "retrying", "worker", "batch", "finishedFromMs", "finishedBeforeMs", "parent")


@dataclass(frozen=True)
class UpdatedJob:
    """A job's values after an update. ``changed`` is false if it already had them, and ``due`` is None if it is pending."""

    changed: bool = _json("changed", bool, False)
    state: str = _json("state", enum_word, "")
    priority: int = _json("priority", int, 0)
    due: datetime | None = _json("dueMs", moment)


@dataclass(frozen=True)
class AttemptInfo:
    """One attempt of a job. ``outcome`` is running, succeeded, failed, timed_out, lost, released, snoozed, suspended or cancelled."""

    number: int = _json("number", int, 0)
    worker: str = _json("worker", str, "")
    started: datetime | None = _json("startedMs", moment)
    ended: datetime | None = _json("endedMs", moment)
    outcome: str = _json("outcome", str, "")
    error: str = _json("error", str, "")
    error_truncated: bool = _json("errorTruncated", bool, False)
    """The cluster keeps only the start of the error, or none of it."""
    cost: int | None = _json("cost", int)
    """What the attempt reported with ``set_cost``, if anything."""
    failed_step: StartedStep | None = _json("failedStep", lambda message: read(StartedStep, message))
    """The step in which the attempt failed, timed out, was lost or was cancelled."""

    @property
    def duration(self) -> timedelta | None:
        """How long the attempt ran. None while it is running, or if its start is no longer kept."""
        return self.ended - self.started if self.started and self.ended else None


def update_message(priority: int | None, delay: Duration | None, run_at: datetime | None, add_limit: str | None = None) -> dict[str, Any]:
    """Validate an update, in which None leaves a value unchanged."""
    given = {name: value for name, value in (("priority", priority), ("delay", delay), ("run_at", run_at)) if value is not None}
    if not given and add_limit is None:
        raise InvalidArgument("the update is empty; pass priority, delay, run_at or add_limit")
    if delay is not None and run_at is not None:
        raise InvalidArgument("delay and run_at both set the start time; pass only one")
    return encode(JOB, given) | ({} if add_limit is None else {"addLimit": add_limit})


@contextmanager
def explaining_old_nodes() -> Generator[None, None, None]:
    """Name the cause when an older node rejects a method or a filter that it does not know."""
    try:
        yield
    except FairlaneError as error:
        unknown = error.metadata.get("field") if error.metadata.get("value") == "not a field of this message" else None
        unknown_filter = unknown in _NEW_FILTERS
        if error.reason != "UNKNOWN_METHOD" and not unknown_filter and unknown != "addLimit":
            raise
        problem = f"a node runs an older release that does not support this {'filter' if unknown_filter else 'call'}; upgrade every node"
        raise FairlaneError("CLUSTER_TOO_OLD", problem, code="FL1109") from error
