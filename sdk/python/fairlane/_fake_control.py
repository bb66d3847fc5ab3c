"""Updates and attempts in the fake clients."""

from __future__ import annotations

import time

from ._core import Message
from ._errors import FairlaneError
from ._messages import enum_word

FINAL = ("JOB_STATE_SUCCEEDED", "JOB_STATE_FAILED", "JOB_STATE_TIMED_OUT", "JOB_STATE_CANCELLED")


def now_ms() -> int:
    """Return the wall-clock time in milliseconds."""
    return time.time_ns() // 1_000_000


def is_settled(job: Message) -> bool:
    """Report whether a job has finished and its handler has returned."""
    return job["state"] in FINAL and not any(attempt["outcome"] == "running" for attempt in job.get("attempts", ()))


def is_blocked(job: Message) -> bool:
    """Report whether a job waits for a prerequisite or for its seal."""
    return job.get("prerequisites", {}).get("blocked", False)


def require_state(job: Message, *states: str) -> None:
    """Raise the cluster's error unless a job is in one of these states."""
    if (state := enum_word(job["state"])) not in states:
        raise FairlaneError("WRONG_STATE", f"job {job['id']} is {state}, but must be {' or '.join(states)}", code="FL1203")


def check_deletable(job: Message) -> None:
    """Raise the cluster's error unless a job has finished and its handler has returned."""
    require_state(job, "succeeded", "failed", "timed_out", "cancelled")
    if not is_settled(job):
        raise FairlaneError("WRONG_STATE", f"job {job['id']} is cancelled, but its handler is still running", code="FL1203")


def update(job: Message, changes: Message) -> Message:
    """Apply an update. A new start time ends a debounce, and is then ignored like any delay."""
    require_state(job, "scheduled", "pending")
    before = {"state": job["state"], "priority": job.get("priority", 0), "dueMs": job.get("dueMs", 0)}
    after = {**before, "priority": changes.get("priority", before["priority"])}
    if changes.keys() - {"priority"}:
        now = now_ms()
        due = int(changes.get("runAtMs", now + int(changes.get("delayMs", 0))))
        job.update(delayed=due > now, debounced=False)
        after.update(state="JOB_STATE_SCHEDULED" if due > now or is_blocked(job) else "JOB_STATE_PENDING", dueMs=due if due > now else 0)
    job.update(after, new={**job["new"], "priority": after["priority"]})
    return {**after, "changed": after != before}


def begin_attempt(job: Message) -> None:
    """Record that an attempt has started."""
    job.setdefault("attempts", []).append({"number": job["attempt"], "worker": "fake", "startedMs": now_ms(), "outcome": "running"})


def end_attempt(job: Message, ended: Message) -> None:
    """Record the outcome of the running attempt."""
    attempt = job["attempts"][-1]
    attempt["endedMs"] = now_ms()
    if job["state"] == "JOB_STATE_CANCELLED":
        attempt["outcome"] = "cancelled"
    elif "failure" in ended:
        attempt.update(outcome="failed", error=ended["failure"]["error"])
    else:
        attempt["outcome"] = "succeeded" if "success" in ended else "snoozed" if "snooze" in ended else "released"
