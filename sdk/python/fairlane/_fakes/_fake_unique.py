"""Unique keys and debouncing in the fake clients."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from .._errors import UniqueConflict
from .._network._core import Message
from ._fake_control import FINAL, has_ended, is_settled, set_start

Undo = list[Callable[[], object]]
"""The steps that take back a request with ``all_or_nothing``, to be run in reverse."""


# A debounced duplicate replaces everything else.
_KEPT_FIELDS = ("coordinator", "idempotencyKey")
_KEPT_OPTIONS = ("after", "when", "batch", "open", "uniqueUntil", "debounceMs", "maxDebounceMs")


def replace_job(job: Message, changed: Message, undo: Undo) -> None:
    """Change a job in place, because other threads can refer to it."""

    def become(values: Message) -> None:
        job.update(values)
        for name in job.keys() - values.keys():
            del job[name]

    before = dict(job)
    undo.append(lambda: become(before))
    become(changed)


def job_fields(new: Message) -> Message:
    """Return the fields of a job's record that come from its request."""
    return {"queue": "default", "priority": 0, **new, "maxAttempts": new.get("limits", {}).get("maxAttempts", 4), "new": new}


def _replaced(old: Message, new: Message, kept: tuple[str, ...]) -> Message:
    return {**{name: value for name, value in new.items() if name not in kept}, **{name: old[name] for name in kept if name in old}}


def _key(job: Message) -> tuple[str, ...] | None:
    unique = job.get("options", {}).get("unique")
    return (job.get("user", ""), job.get("queue") or "default", job["kind"], unique) if unique else None


def _max_debounce(options: Message) -> int:
    return int(options.get("maxDebounceMs", 0)) or 10 * int(options.get("debounceMs", 0))


class FakeUniqueKeys:
    """The holders of the unique keys among ``jobs``. ``now`` reads the clock that only the test and its waits move, in milliseconds."""

    def __init__(self, jobs: Mapping[str, Message], now: Callable[[], int]) -> None:
        self._jobs = jobs
        self._now = now
        self._latest: dict[tuple[str, ...] | None, Message] = {}

    def latest(self, new: Message) -> Message | None:
        """Return the last job that took a new job's key."""
        return self._latest.get(_key(new))

    def holder(self, new: Message) -> Message | None:
        """Return the job that holds a new job's key."""
        job = self.latest(new)
        if not job or self._jobs.get(job["id"]) is not job or is_settled(job):
            return None
        return job if job["options"].get("uniqueUntil") == "UNIQUE_UNTIL_ENDED" or not job.get("attempt") else None

    def superseded(self, new: Message) -> list[Message]:
        """Return the debounced job that a new one replaces, followed by its retries."""
        previous, jobs = self.latest(new), []
        if previous and not previous["options"].get("open") and all(int(job["options"].get("debounceMs", 0)) for job in (previous, new)):
            while previous and self._jobs.get(previous["id"]) is previous:
                jobs.append(previous)
                previous = self._jobs.get(previous.get("retriedAs", ""))
        return jobs

    def take(self, job: Message, undo: Undo) -> None:
        """Give a new job its key, and start its debounce time."""
        if key := _key(job):
            if previous := self._latest.get(key):
                undo.append(lambda: self._latest.update({key: previous}))
            self._latest[key] = job
            job["heldSinceMs"] = self._now()
            if debounce := int(job["options"].get("debounceMs", 0)):
                self._debounce(job, debounce)

    def delay(self, job: Message) -> int:
        """Return the milliseconds until a job's debounce time ends."""
        return max(job.get("debouncedUntil", 0) - self._now(), 0)

    def expire(self) -> None:
        """End the debounce times that the clock has reached."""
        for job in list(self._latest.values()):
            if job.get("debouncedUntil") and not self.delay(job) and job["state"] not in FINAL:
                self._debounce(job, 0)

    def _debounce(self, job: Message, ms: int) -> None:
        job["debouncedUntil"] = self._now() + ms if ms > 0 else 0
        set_start(job, {"delayMs": ms}, job["enqueuedMs"] + self._now() - job["heldSinceMs"])

    def merge(self, holder: Message, new: Message, undo: Undo) -> None:
        """Apply a duplicate to the job that holds its key."""
        asked, held = new["options"], holder["options"]
        lenient = asked.get("when") == "WHEN_ENDED"
        awaited = held.get("after", ()) if lenient or held.get("when") != "WHEN_ENDED" else ()
        others = [self._jobs[id] for id in asked.get("after", ()) if id not in awaited]
        met = all(has_ended(job) and (lenient or job["state"] == "JOB_STATE_SUCCEEDED") for job in others)
        if not met or any(asked.get(name) and asked[name] != held.get(name) for name in ("batch", "open")):
            problem = f"job {holder['id']} holds the unique key, but has another batch or other prerequisites; use a different key"
            raise UniqueConflict("UNIQUE_CONFLICT", problem, code="FL1217")
        debounce = int(asked.get("debounceMs", 0))
        if not debounce or holder.get("attempt"):
            return

        old = holder["new"]
        merged = {**_replaced(old, new, _KEPT_FIELDS), "options": _replaced(held, asked, _KEPT_OPTIONS)}
        state = {name: value for name, value in holder.items() if name not in (*old, "startByMs", "deadlineMs")}
        changed = {**state, **job_fields(merged)}
        if holder["state"] == "JOB_STATE_SCHEDULED":
            latest = holder["heldSinceMs"] + (_max_debounce(held) or _max_debounce(asked))
            self._debounce(changed, min(debounce, latest - self._now()))
        replace_job(holder, changed, undo)
