"""The changes of a job's record in the fake clients. ``now`` is a time in milliseconds."""

from __future__ import annotations

from .._errors import FairlaneError
from .._messages import enum_word
from .._network._core import Message, logger

FINAL = ("JOB_STATE_SUCCEEDED", "JOB_STATE_FAILED", "JOB_STATE_TIMED_OUT", "JOB_STATE_CANCELLED")


def is_settled(job: Message) -> bool:
    """Report whether a job has finished and its handler has returned."""
    return job["state"] in FINAL and not any(attempt["outcome"] == "running" for attempt in job.get("attempts", ()))


def has_ended(job: Message) -> bool:
    """Report whether a job is settled, and so is every member and child of it, at any depth."""
    return is_settled(job) and not job.get("membersLeft") and not job.get("children", {}).get("unfinished")


def is_blocked(job: Message) -> bool:
    """Report whether a job waits for a prerequisite or for its seal."""
    return job.get("prerequisites", {}).get("blocked", False)


def can_start(job: Message) -> bool:
    """Report whether a job is neither running nor finished, and waits for no other job and no signal."""
    return job["state"] not in (*FINAL, "JOB_STATE_RUNNING") and not is_blocked(job) and "suspension" not in job


def require_state(job: Message, *states: str) -> None:
    """Raise the cluster's error unless a job is in one of these states."""
    if (state := enum_word(job["state"])) not in states:
        raise FairlaneError("WRONG_STATE", f"job {job['id']} is {state}, but must be {' or '.join(states)}", code="FL1203")


def check_deletable(job: Message) -> None:
    """Raise the cluster's error unless a job has finished and its handler has returned."""
    require_state(job, "succeeded", "failed", "timed_out", "cancelled")
    if not is_settled(job):
        raise FairlaneError("WRONG_STATE", f"job {job['id']} is cancelled, but its handler is still running", code="FL1203")


def set_start(job: Message, start: Message, now: int) -> None:
    """Apply the delay or start time of a new job or an update."""
    due = max(int(start.get("runAtMs", 0)), now + int(start.get("delayMs", 0)))
    job.update(state="JOB_STATE_SCHEDULED" if due > now or is_blocked(job) else "JOB_STATE_PENDING", dueMs=due if due > now else 0)


def update(job: Message, changes: Message, now: int) -> Message:
    """Apply an update. A new start time ends a debounce."""
    require_state(job, "scheduled", "pending")
    if "suspension" in job and changes.keys() - {"priority"}:
        raise FairlaneError("WRONG_STATE", f"job {job['id']} is suspended, so its start time cannot be changed", code="FL1203")
    before = {name: job[name] for name in ("state", "priority", "dueMs")}
    job["priority"] = changes.get("priority", job["priority"])
    job["new"] = {**job["new"], "priority": job["priority"]}
    if changes.keys() - {"priority"}:
        job["debouncedUntil"] = 0
        set_start(job, changes, now)
    after = {name: job[name] for name in before}
    return {**after, "changed": after != before}


def begin_attempt(job: Message, fence: int, now: int) -> None:
    """Record that an attempt has started."""
    job.update(state="JOB_STATE_RUNNING", attempt=job.get("attempt", 0) + 1, fence=fence, worker="fake", startedMs=now, dueMs=0)
    job.pop("progress", None)
    job.setdefault("attempts", []).append({"number": job["attempt"], "worker": "fake", "startedMs": now, "outcome": "running"})


def record_cost(job: Message, cost: int) -> None:
    """Keep what the running attempt has reported."""
    job["attempts"][-1]["cost"] = cost
    job.update(totalCost=job.get("totalCost", 0) + cost, attemptCosts={**job.get("attemptCosts", {}), job["attempt"]: cost})


def end_attempt(job: Message, ended: Message, now: int) -> None:
    """Record the outcome of the running attempt: the fields of a Finish request, a timeout, or nothing for a release."""
    attempt, limits = job["attempts"][-1], job.get("limits", {})
    attempt["endedMs"] = now
    if job["state"] in FINAL:
        attempt["outcome"] = "cancelled"
        return
    state, delay = "", 0
    if "suspend" in ended:
        attempt["outcome"] = "suspended"
        job.update(state="JOB_STATE_SCHEDULED", fence=0, worker="", startedMs=0, dueMs=0, startByMs=0, resumed=True)
        job["suspension"] = {"signal": ended["suspend"].get("signal", ""), "sinceMs": now}
        return
    if "success" in ended:
        attempt["outcome"], state = "succeeded", "JOB_STATE_SUCCEEDED"
        job.update(result=ended["success"]["result"], error="")
    elif "timeout" in ended:
        attempt["outcome"] = "timed_out"
        job.update(error="the attempt exceeded max_run and timed out", charged=job["charged"] + 1)
        if limits.get("onTimeout") == "ON_TIMEOUT_FAIL" or job["charged"] >= job["maxAttempts"]:
            state = "JOB_STATE_TIMED_OUT"
    elif failure := ended.get("failure"):
        attempt.update(outcome="failed", error=failure["error"])
        job.update(error=failure["error"], charged=job["charged"] + 1)
        logger.warning("job %s %s failed on attempt %d: %s", job["id"], job["kind"], job["attempt"], job["error"])
        if failure.get("discard") or job["charged"] >= job["maxAttempts"]:
            state = "JOB_STATE_FAILED"
            job["failedChild"] = failure.get("cause", 0)
        delay = int(failure.get("retryAfterMs", _backoff(limits, job["charged"])))
    else:
        attempt["outcome"] = "snoozed" if "snooze" in ended else "released"
        delay = int(ended.get("snooze", {}).get("delayMs", 0))
    if state:
        job.update(state=state, finishedMs=now)
    else:
        job.update(fence=0, worker="", startedMs=0)
        set_start(job, {"delayMs": delay}, now)


def _backoff(limits: Message, charged: int) -> float:
    factor = (limits.get("backoffFactorPercent", 200) / 100) ** min(charged - 1, 100)
    first = int(limits.get("backoffFirstMs", 1000))
    return min(first * factor, int(limits.get("backoffMostMs", max(first, 600_000))))
