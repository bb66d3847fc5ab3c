"""Updates and attempts in the fake clients."""

from __future__ import annotations

import time

from ._core import Message
from ._errors import FairlaneError
from ._messages import enum_word


def _now() -> int:
    return time.time_ns() // 1_000_000


def require_state(job: Message, *states: str) -> None:
    """Raise the cluster's error unless a job is in one of these states."""
    if (state := enum_word(job["state"])) not in states:
        raise FairlaneError("WRONG_STATE", f"job {job['id']} is {state}, but must be {' or '.join(states)}", code="FL1203")


def check_deletable(job: Message) -> None:
    """Raise the cluster's error unless a job has finished and its handler has returned."""
    require_state(job, "succeeded", "failed", "cancelled")
    if any(attempt["outcome"] == "running" for attempt in job.get("attempts", ())):
        raise FairlaneError("WRONG_STATE", f"job {job['id']} is cancelled, but its handler is still running", code="FL1203")


def update(job: Message, changes: Message) -> Message:
    """Apply an update. As with any delay, the job still runs when somebody waits for it."""
    require_state(job, "scheduled", "pending")
    before = {"state": job["state"], "priority": job.get("priority", 0), "dueMs": job.get("dueMs", 0)}
    after = {**before, "priority": changes.get("priority", before["priority"])}
    if changes.keys() - {"priority"}:
        now = _now()
        due = int(changes.get("runAtMs", now + int(changes.get("delayMs", 0))))
        after.update(state="JOB_STATE_SCHEDULED" if due > now else "JOB_STATE_PENDING", dueMs=due if due > now else 0)
    job.update(after, new={**job["new"], "priority": after["priority"]})
    return {**after, "changed": after != before}


def begin_attempt(job: Message) -> None:
    """Record that an attempt has started."""
    job.setdefault("attempts", []).append({"number": job["attempt"], "worker": "fake", "startedMs": _now(), "outcome": "running"})


def end_attempt(job: Message, ended: Message) -> None:
    """Record the outcome of the running attempt."""
    attempt = job["attempts"][-1]
    attempt["endedMs"] = _now()
    if job["state"] == "JOB_STATE_CANCELLED":
        attempt["outcome"] = "cancelled"
    elif "failure" in ended:
        attempt.update(outcome="failed", error=ended["failure"]["error"])
    else:
        attempt["outcome"] = "succeeded" if "success" in ended else "snoozed" if "snooze" in ended else "released"
