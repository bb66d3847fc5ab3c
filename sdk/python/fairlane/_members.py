"""Sends jobs so that a block which repeats an existing batch does not add its members twice."""

from __future__ import annotations

import contextlib
import hashlib
import json
from collections import defaultdict, deque
from collections.abc import AsyncGenerator, Sequence
from typing import Any, NamedTuple

from ._enqueue import NewJob
from ._errors import BatchClosed, FairlaneError
from ._links import Added, Outcome, not_all
from ._messages import JobInfo, read
from ._network._core import Message
from ._operations import Operations
from ._results import LIST_PREREQUISITES


class _Member(NamedTuple):
    id: int
    after: tuple[int, ...]
    unique: bool


class ExistingBatch:
    """A batch that ``Client.batch`` found deduplicated. It is read once, when the block adds its first member.

    ``resumed`` means that an earlier run of the same block may have added members. Safe for threads and tasks.
    """

    def __init__(self, id: int, resumed: bool, operations: Operations) -> None:
        self.id = id
        self.resumed = resumed
        self._lock: Any = operations.core.io.lock() if operations.core.io else contextlib.nullcontext()
        self._info: JobInfo | None = None
        self._members: dict[bytes, deque[_Member]] | None = None
        self.taken: set[int] = set()  # the existing members that the block has already been given

    async def resolve(self, operations: Operations, jobs: Sequence[Message]) -> Sequence[Outcome] | None:
        """Return the outcomes of one job or one chain, or None if it must be sent."""
        async with self._lock:
            info = self._info = self._info or await self._read(operations)
            counts = info.prerequisites
            if not counts:  # deleted or hidden, so the cluster decides
                return None
            if (info.state == "cancelled" and not counts.cause) or (info.state == "timed_out" and counts.open):
                ended = "was cancelled" if info.state == "cancelled" else "expired unsealed"
                remedy = f"Repair it with fl.job({self.id}).repair() or fairlane job repair {self.id}, or give the batch another key"
                return [self._closed(f"{ended}, together with its unfinished members. {remedy}")] * len(jobs)
            if jobs[0].get("idempotencyKey") or all(job.get("idempotencyKey") or job.get("options", {}).get("unique") for job in jobs):
                return None
            if self.resumed:
                if self._members is None:
                    self._members = await self._read_members(operations, info.origin)
                if found := self._take(self._members, jobs):
                    return [Added(id, True) for id in found]
            if counts.open:
                return None
            problem = f"is already sealed, and {jobs[0]['kind']} has no key that would show whether it was added before"
            return [self._closed(f"{problem}. Give each member an idempotency_key, or add none if batch.job.deduplicated")] * len(jobs)

    def _closed(self, problem: str) -> BatchClosed:
        message = f"no member was added: the key belongs to batch {self.id}, which {problem}"
        return BatchClosed("BATCH_CLOSED", message, code="FL1206", metadata={"job": str(self.id)})

    async def _read(self, operations: Operations) -> JobInfo:
        """Read the batch, or the retry that has taken its place."""
        try:
            info = await operations.summary(self.id)
            while info.retried_as and (retry := await operations.summary(info.retried_as)).origin == info.origin:
                info = retry
        except FairlaneError as error:
            if error.reason != "UNKNOWN_JOB":  # an idempotency key can outlive its job
                raise
            return JobInfo()
        return info

    async def _read_members(self, operations: Operations, batch: int) -> dict[bytes, deque[_Member]]:
        oldest: dict[int, tuple[bytes, _Member]] = {}  # by origin: a retried member counts once, with its original arguments
        async for job in _stored_members(operations, str(batch)):
            if operations.payloads.active:
                job = await operations._transformed(operations.payloads.decode_job, job)
            info = read(JobInfo, {name: job[name] for name in ("id", "origin", "options") if name in job})
            oldest[info.origin] = _digest(job), _Member(info.id, info.after, bool(info.unique))
        members: dict[bytes, deque[_Member]] = defaultdict(deque)
        for _, (digest, member) in sorted(oldest.items()):
            members[digest].append(member)
        return members

    def _take(self, members: dict[bytes, deque[_Member]], jobs: Sequence[Message]) -> list[int]:
        """Match all jobs, each waiting for the previous one, or none. Two chains can have a step in common."""
        paths: dict[int, list[int]] = {}  # the matches so far, by their last job
        for step, job in enumerate(jobs):
            candidates, unique = members.get(_digest(job), deque()), bool(job.get("options", {}).get("unique"))
            while candidates and candidates[0].id in self.taken:
                candidates.popleft()
            previous, paths = paths, {}
            for one in candidates:
                path = next((previous[id] for id in one.after if id in previous), None) if step else []
                if path is None or one.id in self.taken or one.unique != unique:
                    continue
                paths[one.id] = [*path, one.id]
                if step == len(jobs) - 1:
                    self.taken.update(paths[one.id])
                    return paths[one.id]
        return []


async def _stored_members(operations: Operations, batch: str) -> AsyncGenerator[Message, None]:
    """Yield a batch's members with their arguments, each retry before its original. All reads are linearizable."""

    async def pages(method: str, request: Message, cursor: str, following: str) -> AsyncGenerator[Message, None]:
        page: Message = {following: "0"}
        while True:
            page = await operations.core.read(method, {**request, cursor: page[following]}, operations._deadline())
            for job in page.get("jobs", ()):
                yield job
            if page.get(following, "0") == "0":
                return

    try:
        async for job in pages("ExportService/ExportJobs", {"filter": {"batch": batch}}, "beforeId", "nextBeforeId"):
            yield job
    except FairlaneError as error:
        if error.reason != "UNKNOWN_METHOD":
            raise
        async for job in pages(LIST_PREREQUISITES, {"id": batch}, "afterId", "nextAfterId"):  # an older node has no export
            if job.get("options", {}).get("batch") == batch:
                yield (await operations.core.read("JobService/Get", {"id": job["id"]}, operations._deadline()))["job"]


def _digest(job: Message) -> bytes:
    payload: Any = [job.get("data", "")]
    if text := job.get("json"):
        payload = text
        with contextlib.suppress(ValueError, RecursionError):  # the order of a dict's keys can differ between attempts
            payload = json.dumps(json.loads(text), sort_keys=True)
    return hashlib.sha256(json.dumps([job.get("kind"), job.get("queue") or "default", payload]).encode()).digest()


def _existing(job: NewJob[Any], message: Message) -> ExistingBatch | None:
    batch: ExistingBatch | None = getattr(job.options.get("batch"), "_existing", None)
    return batch if batch and message.get("options", {}).get("batch") == str(batch.id) else None  # middleware can change it


async def send_job(operations: Operations, job: NewJob[Any], message: Message) -> Added:
    """Enqueue one job with its callback, or raise the cause."""
    if "batch" not in job.options or not (batch := _existing(job, message)):
        return await operations.enqueue(message)
    known = await batch.resolve(operations, [message])
    outcome = known[0] if known else await operations.enqueue(message)
    if isinstance(outcome, FairlaneError):
        raise outcome
    batch.taken.add(outcome.id)
    return outcome


async def send_jobs(
    operations: Operations, jobs: Sequence[NewJob[Any]], messages: Sequence[Message], all_or_nothing: bool, *, chained: bool = False
) -> Sequence[Outcome]:
    """Enqueue many jobs, or one chain, and return the outcome of each."""
    batches = [_existing(job, messages[place]) if "batch" in job.options else None for place, job in enumerate(jobs)]
    if not any(batches):
        return await operations.enqueue_many(messages, all_or_nothing, chained=chained)
    outcomes: dict[int, Outcome] = {}
    if not chained:
        for place, batch in enumerate(batches):
            if batch and (known := await batch.resolve(operations, [messages[place]])):
                outcomes[place] = known[0]
    elif batches[0] and len(set(batches)) == 1:
        outcomes.update(enumerate(await batches[0].resolve(operations, messages) or ()))
    rest = [place for place in range(len(jobs)) if place not in outcomes]
    if all_or_nothing and any(isinstance(one, FairlaneError) for one in outcomes.values()):
        outcomes.update(dict.fromkeys(rest, not_all()))
    elif rest:
        sent = await operations.enqueue_many([messages[place] for place in rest], all_or_nothing, chained=chained)
        for place, outcome in zip(rest, sent, strict=True):
            outcomes[place] = outcome
            if (batch := batches[place]) and isinstance(outcome, Added):
                batch.taken.add(outcome.id)
    return [outcomes[place] for place in range(len(jobs))]
