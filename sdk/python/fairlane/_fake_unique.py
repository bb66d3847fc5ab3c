"""Unique keys and debouncing in the fake clients."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from ._core import Message
from ._errors import UniqueConflict
from ._fake_control import is_blocked, is_settled

Undo = list[Callable[[], object]]
"""The steps that take back a request with ``all_or_nothing``, to be run in reverse."""


def replace_job(job: Message, changed: Message, undo: Undo) -> None:
    """Change a job in place, because other threads can refer to it."""

    def become(values: Message) -> None:
        job.update(values)
        for name in job.keys() - values.keys():
            del job[name]

    before = dict(job)
    undo.append(lambda: become(before))
    become(changed)


def _key(job: Message) -> tuple[str, ...] | None:
    unique = job.get("options", {}).get("unique")
    return (job.get("user", ""), job.get("queue") or "default", job["kind"], unique) if unique else None


def _max_debounce(options: Message) -> int:
    return int(options.get("maxDebounceMs", 0)) or 10 * int(options.get("debounceMs", 0))


class FakeUniqueKeys:
    """The holders of the unique keys among ``jobs``. ``now`` reads the fake's clock, in milliseconds."""

    def __init__(self, jobs: Mapping[str, Message], now: Callable[[], int]) -> None:
        self._jobs = jobs
        self._now = now
        self._latest: dict[tuple[str, ...] | None, Message] = {}

    def holder(self, new: Message) -> Message | None:
        """Return the job that holds a new job's key."""
        job = self._latest.get(_key(new))
        if not job or self._jobs.get(job["id"]) is not job or is_settled(job):
            return None
        return job if job["options"].get("uniqueUntil") == "UNIQUE_UNTIL_ENDED" or not job.get("attempt") else None

    def take(self, job: Message) -> None:
        """Give a new job its key, and start its debounce time."""
        if key := _key(job):
            self._latest[key] = job
            job["heldSinceMs"] = self._now()
            if debounce := int(job["options"].get("debounceMs", 0)):
                job.update(state="JOB_STATE_SCHEDULED", delayed=True, debounced=True, dueMs=self._now() + debounce)

    def delay(self, job: Message) -> int:
        """Return the milliseconds until a job's debounce time ends."""
        return max(job["dueMs"] - self._now(), 0) if job.get("debounced") else 0

    def expire(self) -> None:
        """End the debounce times that the clock has reached."""
        for job in list(self._latest.values()):
            self._end_debounce(job)

    def _end_debounce(self, job: Message) -> None:
        if job.get("debounced") and not self.delay(job):
            job.update(delayed=False, debounced=False, dueMs=0)
            if job["state"] == "JOB_STATE_SCHEDULED" and not is_blocked(job):
                job["state"] = "JOB_STATE_PENDING"

    def merge(self, holder: Message, new: Message, undo: Undo) -> None:
        """Apply a duplicate to the job that holds its key."""
        asked, held = new["options"], holder["options"]
        lenient = asked.get("when") == "WHEN_ENDED"
        awaited = held.get("after", ()) if lenient or held.get("when") != "WHEN_ENDED" else ()
        others = [self._jobs[id] for id in asked.get("after", ()) if id not in awaited]
        met = all(is_settled(job) and (lenient or job["state"] == "JOB_STATE_SUCCEEDED") for job in others)
        if not met or any(asked.get(name) and asked[name] != held.get(name) for name in ("batch", "open")):
            problem = f"job {holder['id']} holds the unique key, but has another batch or other prerequisites; use a different key"
            raise UniqueConflict("UNIQUE_CONFLICT", problem, code="FL1217")
        debounce = int(asked.get("debounceMs", 0))
        if not debounce or holder.get("attempt"):
            return

        def with_payload(job: Message) -> Message:
            rest = {name: value for name, value in job.items() if name not in ("json", "data")}
            return {**rest, **{name: new[name] for name in ("json", "data") if name in new}}

        changed = {**with_payload(holder), "new": with_payload(holder["new"])}
        if holder["state"] == "JOB_STATE_SCHEDULED":
            latest = holder["heldSinceMs"] + (_max_debounce(held) or _max_debounce(asked))
            changed.update(delayed=True, debounced=True, dueMs=min(self._now() + debounce, latest))
            self._end_debounce(changed)
        replace_job(holder, changed, undo)
