"""Repairs: their report, and their requests."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from ._errors import FairlaneError, body_error
from ._links import Added, added
from ._messages import JobInfo, _json, read
from ._network._core import Message, logger
from ._renewal import warn_not_renewed

if TYPE_CHECKING:
    from ._operations import Operations


@dataclass(frozen=True)
class RepairReport:
    """What a repair would do, from ``job.plan_repair()``."""

    retried: int = _json("retried", int, 0)
    """The number of new jobs, including copies of callbacks."""
    in_progress: bool = _json("inProgress", bool, False)
    """The repair is too large for one response, so the other fields cover only a part of it."""
    refused: FairlaneError | None = _json("refused", body_error)
    """The error for the first job that cannot be retried, whose ID is ``metadata["job"]``. Quotas are not checked."""
    jobs: tuple[JobInfo, ...] = _json("jobs", lambda jobs: tuple(read(JobInfo, job) for job in jobs), ())
    """Up to 100 of the jobs that would be retried, without arguments and results."""


async def plan_repair(operations: Operations, job: int) -> RepairReport:
    """Ask what repairing a job would retry."""
    await operations.require_repairs("a repair")
    answer = await operations.core.read("JobService/Retry", {"id": str(job), "repair": True, "dryRun": True}, operations._deadline())
    return read(RepairReport, answer.get("repair", {}))


async def repair(operations: Operations, job: int) -> Added:
    """Repair a job and return the current one."""
    await operations.require_repairs("a repair")
    warn_not_renewed(operations)
    answer = await operations.core.numbered("JobService/Retry", {"id": str(job), "repair": True}, operations._deadline())
    report = read(RepairReport, answer.get("repair", {}))
    if report.refused:
        raise _incomplete(report.refused, report.retried)
    return added(answer)


async def repair_jobs(operations: Operations, selected: Message, dry_run: bool, limit: int) -> int:
    """Repair the matching jobs, ``limit`` in each request, and return the number of new jobs."""
    await operations.require_repairs("a repair")
    await operations.require_filter(selected)
    if not dry_run:
        warn_not_renewed(operations)
    retried, before, refused = 0, "0", None
    while True:
        message = {"filter": selected, "beforeId": before, "limit": limit, "repair": True, "dryRun": bool(dry_run)}
        answer = await operations.core.read("JobService/RetryMany", message, operations._deadline())
        report = read(RepairReport, answer.get("repair", {}))
        retried, before, refused = retried + report.retried, answer.get("nextBeforeId", "0"), refused or report.refused
        if before == "0":
            break
    if refused and not dry_run:
        raise _incomplete(refused, retried)
    if refused:
        logger.warning("the repair would be incomplete: %s", refused)
    return retried


def _incomplete(error: FairlaneError, retried: int) -> FairlaneError:
    cause = error.message.replace(" Nothing was changed.", "")
    jobs = "1 job" if retried == 1 else f"{retried} jobs"
    error.message = f"the repair retried {jobs}, but is incomplete. Resolve this, and repeat the repair to continue: {cause}"
    error.metadata["retried"] = str(retried)
    return error
