"""The methods of ResumeService in the fake clients."""

from __future__ import annotations

import functools
import math
from collections.abc import Callable, Mapping

from .._conversion._payloads import Payloads
from .._network._core import Message
from .._resumption._checkpoints import CHILD, Checkpoints
from .._run import Cancelled
from ._fake_control import FINAL, require_state
from ._fake_family import Family, family_of
from ._fake_limits import _holds
from ._memory_checkpoints import MemoryCheckpoints


class FakeResume:
    """``now`` times signals and sleeps, and ``woken`` is called with each job whose suspension ends.

    ``add`` creates a job from its request, and ``retry`` retries one in place. Both return the new job, and do not run it.
    """

    def __init__(
        self,
        jobs: Mapping[str, Message],
        now: Callable[[], int],
        woken: Callable[[Message], object],
        add: Callable[[Message], Message],
        retry: Callable[[Message], Message],
    ) -> None:
        self._jobs = jobs
        self._now = now
        self._woken = woken
        self._add = add
        self._retry = retry
        self._timeouts: dict[str, tuple[float, Message]] = {}  # the jobs that have been suspended, with their earliest deadline

    def checkpoints(self, job: Message, payloads: Payloads) -> Checkpoints:
        """Return the view of a job's running attempt."""
        family = family_of(job)
        add_child, child = functools.partial(self._add_child, family), functools.partial(self._child, family)
        return MemoryCheckpoints(int(job["id"]), job["attempt"], family.ledger, payloads, add_child, child, self._now)

    def _child(self, family: Family, origin: str) -> Message | None:
        child = family.children.get(origin)
        return self._jobs.get(child["id"]) if child else None

    def _add_child(self, family: Family, name: str, new: Message) -> str:
        parent = family.job
        if parent["state"] in FINAL:
            raise Cancelled
        if saved := family.ledger.entries.get((CHILD, name)):
            if (child := self._child(family, saved["child"])) and child["state"] in FINAL and child["state"] != "JOB_STATE_SUCCEEDED":
                self._retry(child)
            return saved["child"]
        _holds(all(id in family.children for id in new.get("options", {}).get("after", ())), "a child can wait only for its siblings")
        child = self._add({**{field: parent[field] for field in ("user", "trace") if field in parent}, **new})
        family.adopt(child, name)
        return child["id"]

    def attempt_ended(self, job: Message, ended: Message) -> None:
        """Apply the outcome of an attempt, after the job's record has been updated."""
        family: Family | None = job.get("family")
        if not family or family.job is not job:
            return
        if job["state"] == "JOB_STATE_SUCCEEDED":
            family.forget()
        family.publish()
        if "suspension" in job:
            family.suspend(ended["suspend"].get("waits", []), self._now())
            if not family.wake():
                self._timeouts[job["id"]] = family.deadline(), job

    def signal(self, job: Message, request: Message) -> Message:
        """Respond to SignalJob."""
        while "origin" in (retry := self._jobs.get(job.get("retriedAs", ""), {})):
            job = retry
        require_state(job, "scheduled", "pending", "running")
        return {"stored": self._set(job, request["name"], {"value": request.get("data", "")})}

    def _set(self, job: Message, name: str, fields: Message) -> bool:
        family = family_of(job)
        stored = family.ledger.set_signal(name, {**fields, "job": job["id"], "attempt": job.get("attempt", 0)})
        self._wake(family)
        return stored

    def _wake(self, family: Family) -> None:
        family.ledger.end_waits(self._now(), family.children.get)
        family.publish()
        if family.wake():
            self._timeouts.pop(family.job["id"], None)
            self._woken(family.job)

    def next_timeout(self) -> float:
        """Return when the next signal times out or sleep ends; infinite if none does."""
        return min((at for at, _ in self._timeouts.copy().values()), default=math.inf)

    def expire(self) -> None:
        """Store the timeouts that are due."""
        for id, (at, job) in self._timeouts.copy().items():
            if at <= self._now() and self._timeouts.pop(id, None) and "suspension" in job:
                self._wake(job["family"])

    def retried(self, job: Message, retry: Message, *, fresh: bool) -> list[Message]:
        """Put a retry in the place of a parent or a child. Returns the children that a fresh retry leaves to be cancelled."""
        if "siblings" in job:
            job["siblings"].adopt(retry, job["childName"])
        if fresh:
            retry["checkpointOwner"] = retry["id"]
            return list(job["family"].children.values()) if "family" in job else []
        if "checkpointOwner" in job:
            retry["checkpointOwner"] = job["checkpointOwner"]
        if "family" in job:
            job["family"].pass_to(retry)
        return []
