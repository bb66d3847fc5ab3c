"""Dependencies and batches in the fake clients. A test compares them with a real cluster."""

from __future__ import annotations

import math
import threading
from collections import defaultdict, deque
from collections.abc import Callable, Mapping

from .._errors import BatchClosed, FairlaneError, NoAnswer
from .._messages import enum_word
from .._network._core import Message
from .._run import Cancelled
from ._fake_clock import Clock
from ._fake_control import FINAL, has_ended, is_blocked, is_settled
from ._fake_limits import _holds
from ._fake_unique import Undo, replace_job

_SEAL_WITHIN_MS = 24 * 3600 * 1000
_VERBS = {"failed": "failed", "timed_out": "timed out", "cancelled": "was cancelled"}


def _counted(counts: Message, **changes: int) -> Message:
    return {**counts, **{name: counts.get(name, 0) + change for name, change in changes.items()}}


def _is_member(prerequisite: str, dependent: Message) -> bool:
    return int(prerequisite) > int(dependent["id"])


class FakeDependencies:
    """The edges between ``jobs``. ``now`` times the expiry of batches, and ``unblocked`` is called with each job that no longer waits."""

    def __init__(self, jobs: Mapping[str, Message], now: Callable[[], int], clock: Clock, unblocked: Callable[[Message], object]) -> None:
        self._clock = clock
        self._jobs = jobs
        self._now = now
        self._unblocked = unblocked
        self._unsealed: deque[Message] = deque()  # oldest first; some may have been sealed or cancelled since
        self._prerequisites: defaultdict[str, list[str]] = defaultdict(list)  # by dependent, in ascending order
        self._unfinished: defaultdict[str, deque[str]] = defaultdict(deque)  # the same, without leading finished jobs
        self._dependents: defaultdict[str, list[str]] = defaultdict(list)  # that have not counted the prerequisite yet
        self._lock = threading.RLock()

    def _named(self, id: str, new: Message) -> Message:
        job = self._jobs.get(id)
        if not job or job.get("user", "") != new.get("user", ""):
            raise FairlaneError("UNKNOWN_JOB", f"job {id} does not exist, or belongs to another user", code="FL1202")
        return job

    def check(self, new: Message) -> None:
        """Raise the error with which the cluster would reject a job's references."""
        options = new.get("options", {})
        after = [self._named(id, new) for id in options.get("after", ())]
        if id := options.get("batch"):
            batch = self._named(id, new)
            _holds(batch.get("options", {}).get("open"), f"job {id} is not a batch; create one with Client.batch")
            if not is_blocked(batch):
                raise BatchClosed("BATCH_CLOSED", f"batch {id} no longer accepts members; create a new batch", code="FL1206")
            fellows = all(job.get("options", {}).get("batch") == id for job in after)
            _holds(fellows, f"a member of batch {id} can wait only for other members of that batch")

    def add(self, job: Message, undo: Undo) -> None:
        """Link a new job to its prerequisites and its batch. ``start`` must follow once the request is accepted."""
        options = job.get("options", {})
        if options.get("after") or options.get("open"):
            batch = {"isBatch": True, "open": True, "sealByMs": self._now() + _SEAL_WITHIN_MS} if options.get("open") else {}
            job.update(state="JOB_STATE_SCHEDULED", prerequisites={"blocked": True, **batch})
        if options.get("open"):
            with self._lock:
                self._unsealed.append(job)
            undo.append(lambda: job["prerequisites"].update(sealByMs=0))
        for id in sorted(set(options.get("after", ())), key=int):
            self._link(id, job, undo)
            replace_job(self._jobs[id], {**self._jobs[id], "awaited": True}, undo)
        if options.get("batch"):
            self._link(job["id"], self._jobs[options["batch"]], undo)

    def _link(self, id: str, dependent: Message, undo: Undo) -> None:
        with self._lock:
            for edges, item in (
                (self._prerequisites[dependent["id"]], id),
                (self._unfinished[dependent["id"]], id),
                (self._dependents[id], dependent["id"]),
            ):
                edges.append(item)
                undo.append(edges.pop)
            changed = _counted(dependent, membersLeft=_is_member(id, dependent))
            replace_job(dependent, {**changed, "prerequisites": _counted(dependent["prerequisites"], total=1, unfinished=1)}, undo)

    def start(self, job: Message) -> None:
        """Count the prerequisites of a new job that have already finished."""
        for id in job.get("options", {}).get("after", ()):
            if id in self._jobs:
                self.settle(self._jobs[id])

    def settle(self, job: Message) -> None:
        """Tell a job's dependents its outcome, if it and its members have finished and their handlers have returned."""
        with self._lock:
            work = [job]
            while work:
                job = work.pop()
                for id in self._dependents.pop(job["id"], ()) if has_ended(job) else ():
                    if (dependent := self._jobs.get(id)) and self._count(dependent, job):
                        work.append(dependent)
                if (family := job.get("siblings")) and has_ended(job):
                    family.child_ended(job)
                    self._clock.skip(family.job, job["finishedMs"])
                    if family.wake():
                        self._unblocked(family.job)
                    work.append(family.job)

    def _count(self, dependent: Message, job: Message) -> bool:
        """Count one outcome, and report whether the dependent has finished."""
        outcome = enum_word(job["state"])
        self._clock.skip(dependent, max(job["finishedMs"], job.get("lastMemberMs", 0)))
        if _is_member(job["id"], dependent):
            dependent["membersLeft"] -= 1
            dependent["lastMemberMs"] = max(dependent.get("lastMemberMs", 0), job["finishedMs"], job.get("lastMemberMs", 0))
        dependent["prerequisites"] = _counted(dependent["prerequisites"], unfinished=-1, **{outcome.replace("timed_out", "timedOut"): 1})
        if is_blocked(dependent) and outcome != "succeeded" and dependent["options"].get("when") != "WHEN_ENDED":
            self._cancel(dependent, cause=job["id"])
            dependent["error"] = f"cancelled: prerequisite job {job['id']} {_VERBS[outcome]}"
        self._release(dependent)
        return dependent["state"] in FINAL

    def _release(self, job: Message) -> None:
        counts = job["prerequisites"]
        if is_blocked(job) and not counts.get("unfinished") and not counts.get("open"):
            job["prerequisites"] = {**counts, "blocked": False}
            job["state"] = "JOB_STATE_SCHEDULED" if job["dueMs"] else "JOB_STATE_PENDING"
            self._unblocked(job)

    def _cancel(self, job: Message, **fields: str) -> None:
        job.update(state="JOB_STATE_CANCELLED", finishedMs=self._clock.now(job))
        job.pop("suspension", None)
        if sink := job.get("sink"):
            sink.halt(Cancelled)
        if "prerequisites" in job:
            job["prerequisites"] = {**job["prerequisites"], "blocked": False, "sealByMs": 0, **fields}

    def cancel(self, job: Message) -> bool:
        """Cancel a job and its members and children, even if a failure has already cancelled the job. Report whether it was unfinished."""
        with self._lock:
            unfinished, tree = job["state"] not in FINAL, [job]
            for one in tree:  # it grows by the members of each batch and the children of each parent
                if one["state"] not in FINAL:
                    self._cancel(one)
                    if one is not job and not one.get("attempt"):
                        owner = f"parent job {one['parent']}" if "parent" in one else f"batch {one['options']['batch']}"
                        one["error"] = f"cancelled with {owner}"
                tree += self._members(one["id"])
                if (family := one.get("family")) and family.job is one:
                    tree += family.children.values()
            for one in tree:
                self.settle(one)
            return unfinished

    def next_expiry(self) -> float:
        """Return when the oldest unsealed batch expires; infinite if there is none."""
        with self._lock:
            while self._unsealed and not self._unsealed[0]["prerequisites"]["sealByMs"]:
                self._unsealed.popleft()
            return self._unsealed[0]["prerequisites"]["sealByMs"] if self._unsealed else math.inf

    def expire(self) -> None:
        """End the batches that were not sealed in time, and cancel their members."""
        with self._lock:
            expired: list[Message] = []
            while self.next_expiry() <= self._now():
                expired.append(batch := self._unsealed.popleft())
                self._cancel(batch)
                batch.update(state="JOB_STATE_TIMED_OUT", error="expired: the batch was not sealed within 24 hours")
            for batch in expired:
                self.cancel(batch)

    def _members(self, batch: str) -> list[Message]:
        return [self._jobs[id] for id in self._prerequisites.get(batch, ()) if id in self._jobs and int(id) > int(batch)]

    def seal(self, job: Message) -> Message:
        """Answer SealBatch."""
        with self._lock:
            _holds(job.get("options", {}).get("open"), f"job {job['id']} is not a batch; create one with Client.batch")
            sealed = job["prerequisites"]["open"] and job["state"] not in FINAL
            if sealed or job["prerequisites"].get("cause"):
                job["prerequisites"] = {**job["prerequisites"], "open": False, "sealByMs": 0}
                self._release(job)
            return {"sealed": sealed, "state": job["state"]}

    def next_prerequisite(self, job: Message) -> Message | None:
        """Return the prerequisite to run for a blocked job, or the member for a finished batch. None: another thread runs it."""
        with self._lock:
            unfinished = self._unfinished[job["id"]]
            while unfinished and (
                unfinished[0] not in self._jobs
                or has_ended(self._jobs[unfinished[0]])
                or (job["state"] in FINAL and not _is_member(unfinished[0], job))
            ):
                unfinished.popleft()
            if not unfinished and is_blocked(job) and job["prerequisites"].get("open"):
                raise NoAnswer(f"batch {job['id']} cannot start, because it is not sealed; wait after its with block, or call seal first")
            return self._jobs[unfinished[0]] if unfinished else None

    def is_linked(self, job: Message) -> bool:
        """Report whether a job is a member or a prerequisite."""
        return bool(job.get("options", {}).get("batch") or job.get("awaited"))

    def retry_differs(self, job: Message) -> bool:
        """Report whether a retry in the job's place would wait for another job, or another job for it."""
        prerequisites = (self._jobs.get(id) for id in self._prerequisites.get(job.get("origin", job["id"]), ()))
        waits = job.get("prerequisites", {}).get("open") or any(one and (not has_ended(one) or "retriedAs" in one) for one in prerequisites)
        return bool(waits) or self.is_linked(self._jobs.get(job.get("origin", ""), job))

    def check_deletable(self, job: Message) -> None:
        """Raise the cluster's error for a member whose batch may still read its result."""
        batch = self._jobs.get(job.get("options", {}).get("batch", ""))
        if batch and not is_settled(batch):
            raise FairlaneError("WRONG_STATE", f"job {job['id']} is kept until its batch {batch['id']} finishes", code="FL1203")

    def page(self, job: Message, request: Message) -> Message:
        """Answer ListPrerequisites."""
        ids = self._prerequisites.get(job.get("origin", job["id"]), [])
        kept = [id for id in ids if id in self._jobs]
        rest = [id for id in kept if int(id) > int(request["afterId"])]
        listed = rest[: request["limit"]]
        return {
            "jobs": [{name: value for name, value in self._jobs[id].items() if name not in ("json", "data")} for id in listed],
            "nextAfterId": listed[-1] if len(rest) > len(listed) else "0",
            "missing": len(ids) - len(kept),
        }
