"""What a client can ask for, written once for both clients."""

from __future__ import annotations

import asyncio
import base64
import math
from collections.abc import Callable, Generator, Mapping, Sequence
from contextlib import contextmanager
from datetime import datetime
from typing import Any, TypeVar

from ._calls import TaskCall
from ._control import AttemptInfo, UpdatedJob, explaining_old_nodes
from ._conversion._annotations import NoneType, form
from ._conversion._payloads import Payloads
from ._conversion._values import read_result
from ._errors import FairlaneError, InvalidArgument, NoAnswer, body_error, is_unknown_field, job_error
from ._filters import warn_of_none
from ._gaps import Gaps
from ._limits import LimitCalls
from ._links import CALLBACK, Added, Outcome, added, flatten, name_field, raise_cause, read_outcomes
from ._messages import Chunk, CoordinatorInfo, Event, JobInfo, Progress, QueueInfo, ScheduleInfo, Tick, Why, enum_word, read
from ._network._config import Config
from ._network._core import Call, Core, Follower, Message, from_bytes, logger
from ._network._http import BlockingIO, LoopIO, clock, run
from ._network._shared_waits import NotShared, wait_shared
from ._options import encode, millis
from ._options_gen import QUEUE, QueueSettings
from ._renewal import renew_objects, warn_not_renewed
from ._requests import check_atomic, check_count, oversized, send_in_batches
from ._results import LIST_PREREQUISITES, decode_page, page_request
from ._resumption._checkpoints import check_name

T = TypeVar("T")
V = TypeVar("V")

STEP = 1000  # jobs that one call cancels or runs again
WAIT = 20.0  # seconds that one call waits for the end of a job
MARGIN = 2.0  # seconds after a wait's timeout in which its response can still arrive
HINT = 3.0  # seconds after which a job that nobody can run is worth a word
HINTS = 60.0  # seconds between two such words
REPAIRS = 9  # the format version that has repairs, chains, callbacks and resumable jobs
TIMELINES = 10  # the format version that has retries from a step, and the filters for suspended and retried jobs
FORMING = 3.0  # seconds that a new or just upgraded cluster gets to raise its format version
# What does not pass by itself.
_STUCK = {"CONSTRAINT_KIND_NO_LANE", "CONSTRAINT_KIND_NO_HANDLER", "CONSTRAINT_KIND_QUEUE_PAUSED"}
_FILTER_VERSIONS = {
    "suspended": ("suspended", TIMELINES),
    "signal": ("signal", TIMELINES),
    "notRetried": ("not_retried", TIMELINES),
    "parent": ("parent", REPAIRS),
}
_NEW_SETTINGS = {"coldStartMs": "cold_start", "keepStepValues": "keep_step_values", "unset": "unset"}
_UNDECODED = "cannot decode job %d; returning the value as stored: %s"
_GapChunk = Chunk  # release 246fb86 pickled a chunk after dropped output under this name


def fresh_field(fresh: bool) -> Message:
    """Return the field of a fresh retry. An older node would reject it even if it is false."""
    return {"fresh": True} if fresh else {}


def _warned(answer: Message) -> Message:
    """Log the warnings of a retry's response, and return it."""
    for warning in answer.get("warnings", ()):
        logger.warning("%s", warning)
    return answer


class Operations:
    """Calls in the words of the API. ``timeout`` bounds each of them, in seconds."""

    def __init__(self, core: Core, timeout: float, payloads: Payloads | None = None) -> None:
        self.core = core
        self.timeout = timeout
        self.payloads = payloads or Payloads()
        self.limits = LimitCalls(core, timeout)
        self._next_hint = 0.0
        self._next_check = 0.0

    def _deadline(self) -> float:
        return clock() + self.timeout

    async def _transformed(self, transform: Callable[[V], T], value: V) -> T:
        """Apply a method of ``payloads``. A store blocks, so on an event loop it runs in a thread."""
        if self.payloads.store is not None and isinstance(self.core.io, LoopIO):
            return await asyncio.to_thread(transform, value)
        return transform(value)

    async def require_repairs(self, feature: str) -> None:
        """Raise unless the cluster has repairs, chains and callbacks. An older node would ignore a dry run, and really retry."""
        await self._require(feature, REPAIRS)

    async def require_filter(self, selected: Message) -> None:
        """Raise unless the cluster knows a filter's fields. An older node could ignore one, and select unrelated jobs."""
        for field, (name, needed) in _FILTER_VERSIONS.items():
            if field in selected:
                await self._require(f"the filter {name}", needed)

    async def _require(self, feature: str, needed: int) -> None:
        nodes, end = self.core.nodes, clock() + min(FORMING, self.timeout)
        while nodes.format_version < needed:
            status = await self.core.read("ClusterService/Status", {}, self._deadline())
            nodes.format_version = max(nodes.format_version, version := int(status.get("clusterRules", 0)))
            if version >= needed:
                return
            if int(status.get("rules", 0)) < needed or clock() >= end:
                raise FairlaneError(
                    "CLUSTER_TOO_OLD",
                    f"{feature} needs format version {needed}, but the cluster is at format version {version}. Nothing was changed. "
                    "Upgrade every node; fairlane cluster status shows their versions",
                    code="FL1109",
                )
            await self.core.scope.sleep(0.1)

    async def read_with(self, method: str, message: Message, newer: Message) -> Message:
        """Read with ``newer`` fields, and again without them if an older node rejects those."""
        try:
            return await self.core.read(method, {**message, **newer}, self._deadline())
        except FairlaneError as error:
            if not is_unknown_field(error):
                raise
        return await self.core.read(method, message, self._deadline())

    def _encoded(self, job: Message) -> Message:
        job = self.payloads.encode_job(job)
        return {**job, CALLBACK: self.payloads.encode_job(job[CALLBACK])} if CALLBACK in job else job

    async def enqueue(self, job: Message) -> Added:
        """Add a job; give its number, and whether an idempotency key or a unique key made it an older one."""
        if CALLBACK in job:
            return raise_cause(await self.enqueue_many([job], True))[0]
        job = await self._transformed(self.payloads.encode_job, job)
        if error := oversized(job):
            raise error
        answer = await self.core.numbered("JobService/Enqueue", {"job": job}, self._deadline(), keyed="idempotencyKey" in job)
        return added(answer)

    async def enqueue_many(self, jobs: Sequence[Message], all_or_nothing: bool, *, chained: bool = False) -> list[Outcome]:
        """Add jobs; each has its own outcome. A chain must be all-or-nothing."""
        if all_or_nothing:
            check_count(jobs, chained)
        if linked := (chained and len(jobs) > 1) or any(CALLBACK in job for job in jobs):
            await self.require_repairs("a chain" if chained else "on_finish")

        async def send(batch: Sequence[Message]) -> list[Outcome]:
            flat = flatten(batch, chained) if linked else batch
            message = {"jobs": flat, "allOrNothing": all_or_nothing or len(flat) > len(batch)}
            keyed = all("idempotencyKey" in job or "afterPositions" in job.get("options", ()) for job in flat)  # those derive a key
            try:
                answer = await self.core.numbered("JobService/EnqueueMany", message, self._deadline(), keyed=keyed)
            except FairlaneError as error:
                name_field(error, batch)
                raise
            return read_outcomes(batch, answer["results"])

        transform = self._encoded if linked else self.payloads.encode_job
        jobs = await self._transformed(lambda given: [transform(job) for job in given], list(jobs))
        if all_or_nothing and jobs:
            check_atomic(jobs, chained)
            return await send(jobs)
        return await send_in_batches(jobs, send)

    async def summary(self, job: int) -> JobInfo:
        """Read a job without decoding its arguments and result."""
        answer = await self.core.read("JobService/Get", {"id": str(job)}, self._deadline())
        return read(JobInfo, {**answer["job"], "unreadable": True})

    async def get(self, job: int) -> JobInfo:
        """Read a job. Arguments or a result that cannot be decoded, or are missing from the store, are returned as stored."""
        message: Message = (await self.core.read("JobService/Get", {"id": str(job)}, self._deadline()))["job"]
        if self.payloads.active:
            try:
                message = await self._transformed(self.payloads.decode_job, message)
            except FairlaneError as error:
                logger.warning(_UNDECODED, job, error)
        try:
            result = await self._transformed(self.payloads.decode_result, base64.b64decode(message.get("result", "")))
        except FairlaneError as error:
            if self.payloads.active:
                logger.warning(_UNDECODED, job, error)
            return read(JobInfo, {**message, "unreadable": error})
        return read(JobInfo, {**message, "result": from_bytes(result)})

    async def _poll(self, job: int, seconds: float, deadline: float) -> Message:
        """Wait up to ``seconds`` in a request for only this job, and return the job in any state."""
        # With many that wait, each gives its connection to the next one soon.
        wait = max(min(seconds, 1 if self.core.few_waits.locked() else WAIT, deadline - clock()), 0)
        call = Call(limit=wait + 7, harmless=True, waits=True)

        def build(settling: bool) -> Message:
            left = max(min(wait, deadline - clock()), 0)  # less, if a proxy ended the previous attempt
            return {"id": str(job), "waitMs": str(0 if settling else math.ceil(left * 1000))}

        async with self.core.few_waits:
            return (await self.core.call("JobService/Wait", build, call=call, deadline=max(deadline, clock()) + MARGIN))["job"]

    async def _wait(self, job: int, seconds: float | None) -> Message:
        """Wait until a job has ended, and return at least the fields of a JobResult message."""
        began = clock()
        deadline = float("inf") if seconds is None else began + seconds
        while True:
            wait = WAIT if clock() >= began + HINT else HINT
            try:
                if result := await wait_shared(self.core, job, min(clock() + wait, deadline), deadline + MARGIN):
                    return result
                # Only a timeout or a hint needs the job's state. Among many waits, a sample is enough for hints.
                if clock() < min(deadline, max(self._next_hint, self._next_check)):
                    continue
                wait, self._next_check = 0, clock() + HINT / 10
            except NotShared:
                pass
            message = await self._poll(job, wait, deadline)
            info = read(JobInfo, {**message, "unreadable": True})  # the result has not passed the codec and the store
            if info.final:
                return message
            if clock() >= deadline:
                raise NoAnswer(f"job {job} did not finish within {seconds:g} s; it is still {info.state}")
            if clock() < max(began + HINT, self._next_hint):
                continue
            if info.state == "pending":
                self._next_hint = clock() + HINTS
                await self._hint(job)
            elif info.prerequisites and info.prerequisites.open and not info.prerequisites.unfinished:
                self._next_hint = clock() + HINTS
                logger.warning("batch %d does not start until it is sealed; wait after its with block, or call seal first", job)

    async def _hint(self, job: int) -> None:
        """Say that a job waits for something that does not come by itself."""
        try:
            answer = await self.core.read("JobService/Why", {"id": str(job)}, self._deadline())
        except FairlaneError:
            return
        stuck = [one for one in answer.get("constraints", []) if one.get("kind") in _STUCK]
        paused = any(one["kind"] == "CONSTRAINT_KIND_QUEUE_PAUSED" for one in stuck)
        if paused or (stuck and not await self._within_cold_start(stuck[0].get("queue", ""))):
            logger.warning("%s", read(Why, answer))

    async def _within_cold_start(self, queue: str) -> bool:
        """Report whether an autoscaler still has time to provide a worker for a queue."""
        try:
            answer = await self.core.read("QueueService/GetQueue", {"name": queue}, self._deadline())
        except FairlaneError:
            return False
        return bool(answer["queue"].get("withinColdStart"))

    async def why(self, job: int) -> Why:
        """Ask what a job waits for."""
        return read(Why, await self.core.read("JobService/Why", {"id": str(job)}, self._deadline()))

    async def position(self, job: int) -> int | None:
        """Ask how many jobs are ahead of a job in its queue's line."""
        answer = await self.core.read("JobService/Why", {"id": str(job)}, self._deadline())
        return next((int(line.get("ahead", 0)) for line in answer.get("lines", ()) if line.get("line") != "*"), None)

    async def current(self, job: int) -> int:
        """Find a job's latest retry that still exists, or else the job itself."""
        found, following = 0, str(job)
        while following:  # an older node returns the job itself
            try:
                answer = await self.read_with("JobService/Get", {"id": following}, {"current": True, "allowDropped": True})
            except FairlaneError as error:
                if found and error.reason == "UNKNOWN_JOB":
                    break
                raise
            found, following = int(answer["job"]["id"]), answer["job"].get("retriedAs")
        return found

    async def result(self, job: int, seconds: float | None, annotation: Any) -> Any:
        """Wait for a job and return its result as the annotated type; its failure is raised."""
        ended = await self._wait(job, seconds)
        if "unknown" in ended:
            raise body_error(ended["unknown"])
        if error := job_error(enum_word(ended["state"]), job, ended.get("error", "")):
            raise error
        if ended.get("redacted") and form(annotation).origin is not NoneType:
            raise FairlaneError(
                "NOT_YOURS",
                f"job {job} succeeded, but it belongs to someone else, so this API key cannot read its result. "
                "Use a key that can act for the job's user",
                code="FL1515",
                metadata={"what": "job"},
            )
        return read_result(await self._transformed(self.payloads.decode_result, base64.b64decode(ended.get("result", ""))), annotation)

    async def cancel(self, job: int) -> bool:
        """Cancel a job; False: it had ended before."""
        answer = await self.core.numbered("JobService/Cancel", {"id": str(job)}, self._deadline(), keyed=True)
        return bool(answer.get("cancelled"))

    async def cancel_unsealed(self, batch: int) -> None:
        """Cancel a batch, unless it has been sealed."""
        if (counts := (await self.summary(batch)).prerequisites) and counts.open:
            await self.cancel(batch)

    async def seal(self, job: int) -> bool:
        """Seal a batch, and report whether this call did it."""
        with explaining_old_nodes():
            answer = await self.core.numbered("DependencyService/SealBatch", {"id": str(job)}, self._deadline(), keyed=True)
        return bool(answer.get("sealed"))

    async def prerequisites(self, job: int, after: int) -> Message:
        """Read a page of a job's prerequisites with their decoded results."""
        with explaining_old_nodes():
            page = await self.core.read(LIST_PREREQUISITES, page_request(job, after), self._deadline())
        return await self._transformed(lambda stored: decode_page(self.payloads, stored), page)

    async def retry(self, job: int, call: TaskCall[Any] | None = None, fresh: bool = False, from_step: str | None = None) -> Added:
        """Run a job again that did not succeed, and return the new job, or the retry that already has its place."""
        request = {"id": str(job), **fresh_field(fresh)}
        if from_step is not None:
            check_name("step", from_step)
            if fresh or call is not None:
                raise InvalidArgument("from_step keeps the earlier steps, but fresh and new arguments discard them; pass only one")
            await self._require("a retry from a step", TIMELINES)
            request["fromStep"] = from_step
        if call is None:
            if fresh:
                await self.require_repairs("a fresh retry")
            answer = _warned(await self.core.numbered("JobService/Retry", request, self._deadline()))
            return added(await renew_objects(self, answer))
        if not isinstance(call, TaskCall):
            raise InvalidArgument(f"retry was given a {type(call).__name__}; pass the new arguments as task.with_args(...)")
        kind = (await self.core.read("JobService/Get", {"id": str(job)}, self._deadline()))["job"].get("kind")
        if kind and kind != call.task.kind:  # another user's job shows no kind
            raise InvalidArgument(f"job {job} has the kind {kind}, but the arguments are for {call.task.kind}; pass the job's own task")
        new = await self._transformed(self.payloads.encode_job, {"kind": call.task.kind, **call.payload})
        if error := oversized(new):
            raise error
        payload = {"json": new["json"]} if "json" in new else {"data": new.get("data", "")}
        return added(_warned(await self._control("RetryWithPayload", job, payload)))

    async def _control(self, method: str, job: int, fields: Message) -> Message:
        with explaining_old_nodes():
            return await self.core.numbered(f"JobControlService/{method}", {"id": str(job), **fields}, self._deadline())

    async def update(self, job: int, update: Message) -> UpdatedJob:
        """Change a waiting job."""
        return read(UpdatedJob, await self._control("UpdateJob", job, {"update": update}))

    async def delete(self, job: int) -> None:
        """Delete a finished job."""
        await self._control("DeleteJob", job, {})

    async def attempts(self, job: int) -> list[AttemptInfo]:
        """Read the attempts that the cluster keeps."""
        with explaining_old_nodes():
            answer = await self.core.read("JobControlService/ListAttempts", {"id": str(job)}, self._deadline())
        return [read(AttemptInfo, one) for one in answer.get("attempts", [])]

    async def jobs(self, selected: Message, before: int) -> tuple[list[JobInfo], int]:
        """Read a page of jobs, newest first, and where the next one begins; 0: nowhere."""
        await self.require_filter(selected)
        with explaining_old_nodes():
            answer = await self.core.read("JobService/List", {"filter": selected, "beforeId": str(before)}, self._deadline())
        return [read(JobInfo, one) for one in answer.get("jobs", [])], int(answer.get("nextBeforeId", 0))

    async def change_jobs(self, verb: str, selected: Message, **fields: Any) -> int:
        """Cancel, retry, update or delete many jobs, step by step, and give how many were changed."""
        service = "JobService" if verb in ("Cancel", "Retry") else "JobControlService"
        if "fresh" in fields:
            await self.require_repairs("a fresh retry")
        await self.require_filter(selected)
        if verb == "Retry":
            warn_not_renewed(self)
        changed, before, refused = 0, "0", None
        while True:
            # A step that is repeated passes over what it has changed.
            message = {"filter": selected, "beforeId": before, "limit": STEP, **fields}
            with explaining_old_nodes():
                answer = _warned(await self.core.read(f"{service}/{verb}Many", message, self._deadline()))
            changed += int(answer.get("changed", 0))
            before, refused = answer.get("nextBeforeId", "0"), refused or answer.get("refused")
            # A refused retry usually means that there is no capacity for the remaining jobs either.
            if refused and (before == "0" or verb == "Retry"):
                raise body_error(refused)
            if before == "0":
                return changed

    # ---- queues, schedules, coordinators

    async def pages(self, method: str, message: Message, items: str, after: str, cls: type[T]) -> list[T]:
        """Read a list to its end."""
        out: list[T] = []
        while True:
            answer = await self.core.read(method, message, self._deadline())
            out += [read(cls, one) for one in answer.get(items, [])]
            following = answer.get("next" + after[0].upper() + after[1:])
            if not following:
                return out
            message = {**message, after: following}

    async def queues(self) -> list[QueueInfo]:
        """Read all queues."""
        return await self.pages("QueueService/ListQueues", {}, "queues", "afterName", QueueInfo)

    async def queue(self, name: str) -> QueueInfo:
        """Read one queue."""
        return read(QueueInfo, (await self.core.read("QueueService/GetQueue", {"name": name}, self._deadline()))["queue"])

    async def set_queue(self, name: str, settings: QueueSettings, unset: Sequence[str] = ()) -> QueueInfo:
        """Change settings of a queue."""
        message: Message = {"name": name, "settings": encode(QUEUE, settings)}
        if unset:
            message["unset"] = [unset] if isinstance(unset, str) else list(unset)
        if message["settings"].get("options", {}).get("limitedBy") == []:
            message["settings"]["options"]["limitedBy"] = [""]  # the cluster cannot tell an empty list from none
        try:
            answer = await self.core.numbered("QueueService/SetQueue", message, self._deadline(), keyed=True)
        except FairlaneError as error:
            setting = next((name for field, name in _NEW_SETTINGS.items() if field in error.metadata.get("field", "")), "")
            if not is_unknown_field(error) or not setting:
                raise
            raise FairlaneError("CLUSTER_TOO_OLD", f"the cluster does not support {setting}; upgrade every node", code="FL1109") from error
        return read(QueueInfo, answer["queue"])

    async def pause_queue(self, name: str, pause: bool) -> None:
        """Pause or resume a queue; the same again changes nothing."""
        method = "QueueService/PauseQueue" if pause else "QueueService/ResumeQueue"
        await self.core.read(method, {"name": name}, self._deadline())

    async def next_fires(self, schedule: Message, count: int) -> list[datetime]:
        """Ask when a schedule fires, or would fire."""
        answer = await self.core.read("ScheduleService/PreviewSchedule", {**schedule, "limit": count}, self._deadline())
        return [datetime.fromisoformat(one["local"].replace("Z", "+00:00")) for one in answer.get("ticks", [])]

    async def ticks(self, name: str) -> list[Tick]:
        """Read what became of the latest fire times."""
        answer = await self.core.read("ScheduleService/ListTicks", {"name": name, "limit": 1000}, self._deadline())
        return [read(Tick, one) for one in answer.get("ticks", [])]

    async def backfill(self, name: str, first: datetime, last: datetime) -> int:
        """Run the fire times of a range."""
        message = {"name": name, "fromMs": millis(first), "toMs": millis(last)}
        return int((await self.core.numbered("ScheduleService/BackfillSchedule", message, self._deadline())).get("ticks", 0))

    async def put_schedule(self, schedule: Message) -> str:
        """Make or change a schedule; give created, updated or unchanged."""
        schedule = {**schedule, "job": self.payloads.encode_job(schedule["job"], may_store=False)}
        answer = await self.core.numbered("ScheduleService/PutSchedule", {"schedule": schedule}, self._deadline(), keyed=True)
        return enum_word(answer.get("change", ""))

    async def schedules(self, prefix: str, group: str) -> list[ScheduleInfo]:
        """Read schedules."""
        warn_of_none(prefix=prefix, group=group)
        message = {"prefix": prefix, "group": group}
        return await self.pages("ScheduleService/ListSchedules", message, "schedules", "afterName", ScheduleInfo)

    async def schedule(self, name: str) -> ScheduleInfo:
        """Read one schedule."""
        answer = await self.core.read("ScheduleService/GetSchedule", {"name": name}, self._deadline())
        return read(ScheduleInfo, answer["status"])

    async def change_schedule(self, verb: str, name: str) -> Message:
        """Delete, pause, resume or trigger a schedule."""
        return await self.core.numbered(f"ScheduleService/{verb}Schedule", {"name": name}, self._deadline(), keyed=verb != "Trigger")

    async def coordinators(self) -> list[CoordinatorInfo]:
        """Read all coordinators."""
        return await self.pages("ScheduleService/ListCoordinators", {}, "coordinators", "afterName", CoordinatorInfo)

    async def coordinator(self, name: str) -> CoordinatorInfo:
        """Read one coordinator."""
        answer = await self.core.read("ScheduleService/GetCoordinator", {"name": name}, self._deadline())
        return read(CoordinatorInfo, answer["coordinator"])


@contextmanager
def detached(config: Config, timeout: float) -> Generator[Operations, None, None]:
    """Make blocking calls with a client's settings, even if that client is closed or belongs to an event loop."""
    core = Core(config, BlockingIO())
    try:
        yield Operations(core, timeout, config.payloads)
    finally:
        run(core.end_session(core.take_session()))
        core.close()


class OutputReader:
    """Where a reader is in the output of a job."""

    def __init__(self, operations: Operations, job: int, allow_gaps: bool = False) -> None:
        self._operations = operations
        self._job = job
        self._gaps = Gaps(job, allow_gaps)
        self._attempt = 0  # 0: nothing came yet
        self._offset = 0
        self._given = False
        self._restarted = False
        self._progress: Progress | None = None
        self._final = ""
        self._waited = 0  # the latest attempt whose suspension was reported
        self._waiting: Chunk | None = None  # follows the data of its message
        self._stream: Follower = operations.core.follow("JobService/StreamOutput", self._request)

    def _request(self) -> Message:
        return {"id": str(self._job), "attempt": self._attempt, "offset": str(self._offset), "follow": True}

    async def next(self) -> Chunk | None:
        """Give the next chunk; None: the job has succeeded and this was all. Another end is raised."""
        self._gaps.advance()
        while not self._final:
            if waiting := self._waiting:
                self._waiting, self._given = None, True
                return self._gaps.watch(waiting)
            try:
                message = await self._stream.next()
            except FairlaneError as error:
                if error.reason != "UNKNOWN_JOB":
                    raise
                await self._operations.get(self._job)  # perhaps that node only lags behind
                await self._stream.elsewhere()
                continue
            if chunk := await self._take(message):
                return self._gaps.watch(chunk)
        self.close()
        if self._final != "succeeded":
            try:
                text = (await self._operations.get(self._job)).error
            except FairlaneError:
                text = ""  # its retention ended meanwhile
            if error := job_error(self._final, self._job, text):
                raise error
        return None

    async def _take(self, message: Message) -> Chunk | None:
        """Check a message against what we have, and give what is new in it."""
        attempt, last = message.get("attempt", 0), message.get("last", False)
        state = enum_word(message.get("state", "")) if last else ""
        final = state in ("succeeded", "failed", "timed_out", "cancelled")
        if attempt < self._attempt:
            if final:
                raise FairlaneError(
                    "RESTORED", "the cluster was restored from a backup and no longer has this attempt; read the output again"
                )
            await self._stream.elsewhere()  # this node does not know the newest attempt yet
            return None
        if attempt > self._attempt:
            self._attempt, self._offset, self._progress, self._restarted = attempt, 0, None, self._given
        data, start = base64.b64decode(message.get("data", "")), int(message.get("offset", 0))
        if start < self._offset:
            data, start = data[self._offset - start :], self._offset
        skipped, allowed = start - self._offset, int(message.get("skipped", 0))
        if skipped > allowed:
            if data or last:
                await self._stream.elsewhere()  # a gap
                return None
            start, skipped = self._offset, 0
        progress = read(Progress, message["progress"]) if "progress" in message else None
        if progress == self._progress:
            progress = None
        self._progress = progress or self._progress
        self._offset = start + len(data)
        if final:
            self._final = state
        elif last:
            self._stream.close()
        if "waiting" in message and self._waited < attempt:
            self._waited = attempt
            self._waiting = Chunk(b"", attempt, offset=self._offset, waiting=True, signal=message["waiting"].get("signal", ""))
        if not (data or skipped or self._restarted or progress):
            return None
        chunk = Chunk(data, self._attempt, self._restarted, start, skipped, progress)
        self._given, self._restarted = True, False
        return chunk

    def close(self) -> None:
        """End the stream."""
        self._stream.close()


class QueueReader:
    """The counts of a queue, each time that they change."""

    def __init__(self, operations: Operations, name: str) -> None:
        self._stream = operations.core.follow("QueueService/WatchQueue", lambda: {"name": name})
        self._last: QueueInfo | None = None

    async def next(self) -> QueueInfo:
        """Give the next change; the first is the queue as it is."""
        while (info := read(QueueInfo, (await self._stream.next())["queue"])) == self._last:
            pass  # another connection begins with what is known
        self._last = info
        return info

    def close(self) -> None:
        """End the stream."""
        self._stream.close()


class EventReader:
    """Where a reader is in the events of the cluster."""

    def __init__(self, operations: Operations, after: str, filters: Mapping[str, Any]) -> None:
        self._after = after
        self._filters = filters
        self._ready: list[Event] = []
        self._stream = operations.core.follow("EventService/WatchEvents", self._request)

    def _request(self) -> Message:
        return {**self._filters, "after": self._after}

    async def next(self) -> Event:
        """Give the next event."""
        while not self._ready:
            message = await self._stream.next()
            events = message.get("events", [])
            if message.get("reset"):
                self._after = ""  # what comes now may lie before what was seen
                # Whoever goes on after it must not pass over the events that come with it.
                latest = "" if events else message.get("eventId", "")
                self._ready.append(Event(id=latest, kind="reset", reason=message.get("reason", "")))
            for one in events:
                if _place(one["id"]) > _place(self._after):  # else known from another connection
                    self._after = one["id"]
                    self._ready.append(read(Event, one))
            if _place(message.get("eventId", "")) > _place(self._after):
                self._after = message["eventId"]
            self._ready.reverse()
        return self._ready.pop()

    def close(self) -> None:
        """End the stream."""
        self._stream.close()


def _place(event: str) -> tuple[int, ...]:
    """Give the place of an event in the log: epoch, index, place in the entry. Everything lies behind an empty one."""
    return tuple(int(part) for part in event.split(".") if part.isdigit())
