"""The client for asyncio: the words of Client, with await."""

from __future__ import annotations

import math
import ssl
from collections.abc import AsyncGenerator, Iterable, Sequence
from contextlib import AbstractContextManager
from datetime import datetime
from types import TracebackType
from typing import TYPE_CHECKING, Any, Generic, TypeVar, overload

from ._batch import AsyncBatch, OpeningBatch, completion_job
from ._calls import NO_ARGS, TakesNone, TakesOne, TaskCall, task_and_args
from ._client import TIMEOUT, event_filters, seconds
from ._codec import Codec
from ._control import AttemptInfo, UpdatedJob, update_message
from ._enqueue import EnqueueOptions, NewJob, enqueuing
from ._errors import FairlaneError
from ._filters import JobFilter, bulk_filter_message, filter_message
from ._limits import LimitInfo, LimitSettings, UserSettings, UserShare
from ._links import raise_cause
from ._members import send_job, send_jobs
from ._messages import Chunk, CoordinatorInfo, Event, JobInfo, QueueInfo, ScheduleInfo, Tick, Why
from ._middleware import Middleware
from ._network._config import settings
from ._network._loops import LoopCores
from ._operations import STEP, EventReader, Operations, OutputReader, QueueReader, detached, fresh_field
from ._options import job_id
from ._options_gen import Duration, QueueSettings, ScheduleOptions
from ._repair import RepairReport, plan_repair, repair, repair_jobs
from ._results import Cursor, JobResult
from ._signalling import CheckpointInfo, checkpoints, signal
from ._store import Store
from ._task import Task

if TYPE_CHECKING:
    from typing_extensions import Unpack

A = TypeVar("A")
R = TypeVar("R")
T = TypeVar("T")


class AsyncJob(Generic[R]):
    """A handle to a job. ``deduplicated`` is true if its idempotency key or unique key matched an existing job, which this refers to."""

    def __init__(self, client: AsyncClient, id: int, result: Any, deduplicated: bool = False) -> None:
        self._client = client
        self._result = result
        self.id = id
        self.deduplicated = deduplicated

    def __repr__(self) -> str:
        return f"<fairlane job {self.id}>"

    async def wait(self, timeout: Duration | None = None) -> R:
        """Wait for the job to finish and return its result.

        Raises JobFailed, JobTimedOut or JobCancelled if the job does not succeed. Raises NoAnswer, a TimeoutError, if
        it has not finished within ``timeout``; the job is not cancelled.
        """
        return await self._client._operations.result(self.id, seconds(timeout), self._result)

    async def get(self) -> JobInfo:
        """Return the job's current state."""
        return await self._client._operations.get(self.id)

    async def stream(self, *, allow_gaps: bool = False) -> AsyncGenerator[Chunk, None]:
        """Yield the job's output from the beginning, and follow it until the job finishes.

        The output is valid only if the loop ends without an exception. When ``chunk.restarted`` is true, discard what
        you have read. If the cluster has dropped output, using ``data`` of the chunk after the gap raises an error with
        the reason OUTPUT_DROPPED, unless you read ``skipped`` or ``offset`` of any chunk or pass ``allow_gaps=True``.
        """
        reader = OutputReader(self._client._operations, self.id, allow_gaps)
        try:
            while chunk := await reader.next():
                yield chunk
        finally:
            reader.close()

    async def why(self) -> Why:
        """Explain why the job is waiting and what would let it start."""
        return await self._client._operations.why(self.id)

    async def position(self) -> int | None:
        """Return how many pending jobs are ahead of this one in its queue, so 0 means that it is next.

        Returns None if the job is not in line: it is not pending, or something keeps it out, which ``why`` explains.
        """
        return await self._client._operations.position(self.id)

    async def current(self) -> AsyncJob[R]:
        """Return the job's latest retry, or the job itself. This follows a stored ID after a retry or a repair."""
        return AsyncJob(self._client, await self._client._operations.current(self.id), self._result)

    async def cancel(self) -> bool:
        """Cancel the job and, if it has any, its members and children. Return False if it had already finished."""
        return await self._client._operations.cancel(self.id)

    async def seal(self) -> bool:
        """Say that all members of this batch have been added. Return False if it was already sealed or has finished."""
        return await self._client._operations.seal(self.id)

    @overload
    def results(self, task: None = None, *, allow_missing: bool = False) -> AsyncGenerator[JobResult[Any], None]: ...
    @overload
    def results(self, task: Task[Any, T], *, allow_missing: bool = False) -> AsyncGenerator[JobResult[T], None]: ...
    async def results(self, task: Task[Any, Any] | None = None, *, allow_missing: bool = False) -> AsyncGenerator[JobResult[Any], None]:
        """Yield the job's prerequisites as ``Run.results`` does. This does not wait, so some may be unfinished."""
        cursor = Cursor(self.id, task, allow_missing)
        while cursor.after is not None:
            for result in cursor.take(await self._client._operations.prerequisites(self.id, cursor.after)):
                yield result

    async def retry(self, call: TaskCall[R] | None = None, *, fresh: bool = False, from_step: str | None = None) -> AsyncJob[R]:
        """Enqueue a failed, timed-out or cancelled job again, as a new job.

        ``job.retry(resize.with_args(url, width=320))`` replaces the arguments. They pass the client's codec and store.
        The job keeps its options, so enqueue middleware does not run. In a chain or batch, the new job takes this one's
        place. If a retry is already there, and is unfinished or has succeeded, it is returned as ``deduplicated``.
        The new job keeps this one's checkpoints, unless ``fresh`` is true or the arguments are replaced.
        ``from_step`` names a step or a signal: the new job forgets that one and what was saved after it.
        """
        current = await self._client._operations.retry(self.id, call, fresh, from_step)
        return AsyncJob(self._client, current.id, self._result, current.deduplicated)

    async def repair(self) -> AsyncJob[R]:
        """Retry this job, the unsuccessful jobs that it needs, and those that its failure cancelled. Return the current job.

        Nothing that succeeded runs again, and the job can be in any state. If one job cannot be retried, this retries
        the others and then raises that job's error. Repeating the repair continues it. See docs/features/repair.md.
        """
        current = await repair(self._client._operations, self.id)
        return AsyncJob(self._client, current.id, self._result, current.deduplicated)

    async def plan_repair(self) -> RepairReport:
        """Report what ``repair`` would retry, without changing anything."""
        return await plan_repair(self._client._operations, self.id)

    async def run_now(self) -> UpdatedJob:
        """End the job's delay or backoff. It still waits for its prerequisites, a worker, its limits and its coordinator."""
        return await self._client._operations.update(self.id, {"runNow": True})

    async def update(
        self, *, priority: int | None = None, delay: Duration | None = None, run_at: datetime | None = None, add_limit: str | None = None
    ) -> UpdatedJob:
        """Change the priority or start time of a scheduled or pending job. The priority is lowered to the queue's ceiling.

        ``add_limit`` adds a limit, as ``name`` or ``name:key``. On its own, an operator can also add it to a running job.
        """
        return await self._client._operations.update(self.id, update_message(priority, delay, run_at, add_limit))

    async def delete(self) -> None:
        """Delete a finished job with its arguments, result and output.

        This is refused while a worker holds its claim, and until its batch has finished. Its idempotency key stays in
        use, and it is not erased from the Raft log, from backups or from a store.
        """
        await self._client._operations.delete(self.id)

    async def signal(self, name: str, value: object = None) -> bool:
        """Set a signal for ``run.wait_for_signal``, before or during the wait. Return False if it was already set.

        The value passes the codec and the store. Raises WRONG_STATE if the job has finished or the signal has timed out.
        """
        return await signal(self._client._operations, self.id, name, value)

    async def checkpoints(self, *, values: bool = False, kept: bool = False) -> list[CheckpointInfo]:
        """Return the job's steps, cursors, children and signals, by type and name. After a success, that needs ``kept``."""
        return await checkpoints(self._client._operations, self.id, values, kept)

    async def attempts(self) -> list[AttemptInfo]:
        """Return the job's attempts, oldest first. The cluster keeps only the latest, so the first number can be above 1."""
        return await self._client._operations.attempts(self.id)


class AsyncClient:
    """The asyncio version of Client, with the same arguments and methods.

    You can create it before an event loop exists, and use it in several loops and threads, which share one session.
    """

    def __init__(
        self,
        *endpoints: str,
        tls: ssl.SSLContext | None = None,
        key: str | None = None,
        timeout: Duration | None = TIMEOUT,
        codec: Codec | None = None,
        store: Store | None = None,
        middleware: Iterable[Middleware] = (),
    ) -> None:
        self._config = settings(endpoints, tls, key, codec, store, middleware)
        limit = seconds(timeout)
        self._timeout = math.inf if limit is None else limit
        self._closed = False
        self._cores = LoopCores(self._config)
        self._live: Operations | None = None

    @property
    def _operations(self) -> Operations:
        if self._closed:
            raise FairlaneError("CLIENT_CLOSED", "the client was closed")
        core, live = self._cores.current(), self._live
        if not live or live.core is not core:
            live = self._live = Operations(core, self._timeout, self._config.payloads)
        return live

    def _detached(self) -> AbstractContextManager[Operations]:
        return detached(self._config, self._timeout)

    def _check_for_worker(self) -> None:
        """Raise if a worker cannot use this client, which is the case for the fakes."""

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        await self.close()

    async def close(self) -> None:
        """Abort all requests, end the client's session and close the connections.

        It waits at most a second for calls of ``job.cancel()`` that are in progress, and another for the session to end.
        """
        if not self._closed:
            self._closed = True
            await self._cores.close()

    @overload
    async def enqueue(self, task: TaskCall[R] | TakesNone[R], **options: Unpack[EnqueueOptions]) -> AsyncJob[R]: ...
    @overload
    async def enqueue(self, task: TakesOne[A, R], args: A, **options: Unpack[EnqueueOptions]) -> AsyncJob[R]: ...
    async def enqueue(self, task: Any, args: Any = NO_ARGS, **options: Unpack[EnqueueOptions]) -> AsyncJob[Any]:
        """Enqueue a job: ``enqueue(resize.with_args(url, width=640))``, ``enqueue(greet, person)`` or ``enqueue(cleanup)``.

        When this returns, the job is stored on disk on a majority of nodes.
        """
        return (await self._enqueue(NewJob.of(task, args, **options)))[0]

    async def _enqueue(self, job: NewJob[R]) -> tuple[AsyncJob[R], dict[str, Any]]:
        """Return the handle, and the job as it was sent after the middleware."""
        with enqueuing(self._config.middleware, [job]) as call:
            added = await send_job(self._operations, job, call.messages[0])
            call.outcomes = [added]
        return AsyncJob(self, added.id, job.task.types[1], added.deduplicated), call.messages[0]

    @overload
    def batch(self, task: TaskCall[R] | TakesNone[R], **options: Unpack[EnqueueOptions]) -> OpeningBatch[R]: ...
    @overload
    def batch(self, task: TakesOne[A, R], args: A, **options: Unpack[EnqueueOptions]) -> OpeningBatch[R]: ...
    def batch(self, task: Any, args: Any = NO_ARGS, **options: Unpack[EnqueueOptions]) -> OpeningBatch[Any]:
        """Open a batch: ``async with client.batch(make_zip, name) as batch: await batch.enqueue(draw, prompt)``.

        The arguments are those of ``enqueue``, and describe the completion job. It becomes pending once the batch is
        sealed and all members have succeeded or, with ``when="ended"``, have finished. A batch expires unless it is
        sealed within 24 hours.
        """
        job = completion_job(task, args, options)

        async def open_batch() -> AsyncBatch[Any]:
            opened, sent = await self._enqueue(job)
            return AsyncBatch(opened, sent.get("user", ""), bool(sent.get("idempotencyKey")), options.get("batch"))

        return OpeningBatch(open_batch())

    async def enqueue_many(self, jobs: Iterable[NewJob[Any]], *, all_or_nothing: bool = False) -> list[AsyncJob[Any] | FairlaneError]:
        """Enqueue many jobs in few requests. Return one entry per job, in order: its handle, or the error that rejected it."""
        return await self._enqueue_many(list(jobs), all_or_nothing)

    async def chain(self, jobs: Iterable[NewJob[Any]]) -> list[AsyncJob[Any]]:
        """Enqueue jobs that each wait for the previous one, all or none, and return their handles.

        The later jobs default to the first one's user, and an idempotency key on the first covers them all. A chain is
        one request, so it has at most 1,000 jobs and 1 MiB of arguments, including callbacks.
        """
        return raise_cause(await self._enqueue_many(list(jobs), True, chained=True))

    async def _enqueue_many(self, jobs: list[NewJob[Any]], atomic: bool, chained: bool = False) -> list[AsyncJob[Any] | FairlaneError]:
        with enqueuing(self._config.middleware, jobs, chained) as call:
            call.outcomes = await send_jobs(self._operations, jobs, call.messages, atomic, chained=chained)
        return [
            outcome if isinstance(outcome, FairlaneError) else AsyncJob(self, outcome.id, one.task.types[1], outcome.deduplicated)
            for one, outcome in zip(jobs, call.outcomes, strict=True)
        ]

    def job(self, id: int, task: Task[Any, R] | None = None) -> AsyncJob[R]:
        """Return a handle for an existing job ID without contacting the cluster."""
        return AsyncJob(self, job_id(id), task.types[1] if task else Any)

    async def find_jobs(self, **selected: Unpack[JobFilter]) -> AsyncGenerator[JobInfo, None]:
        """Yield jobs, newest first, without arguments and results: ``client.find_jobs(queue="bulk", states=["failed"])``."""
        message, before = filter_message(selected), 0
        while True:
            page, before = await self._operations.jobs(message, before)
            for job in page:
                yield job
            if not before:
                return

    async def cancel_jobs(self, **selected: Unpack[JobFilter]) -> int:
        """Cancel all matching unfinished jobs and return their number. An empty filter value raises InvalidArgument."""
        return await self._operations.change_jobs("Cancel", bulk_filter_message(selected))

    async def retry_jobs(self, *, fresh: bool = False, **selected: Unpack[JobFilter]) -> int:
        """Retry all matching jobs that did not succeed and have not been retried yet, as ``job.retry`` does. Return their number."""
        return await self._operations.change_jobs("Retry", bulk_filter_message(selected), **fresh_field(fresh))

    async def repair_jobs(self, *, dry_run: bool = False, **selected: Unpack[JobFilter]) -> int:
        """Repair all matching jobs that did not succeed, as ``job.repair()`` does, and return the number of new jobs.

        ``dry_run`` only counts them. A job that was cancelled on purpose matches only if ``ids`` lists it.
        """
        return await repair_jobs(self._operations, bulk_filter_message(selected), dry_run, STEP)

    async def run_jobs_now(self, **selected: Unpack[JobFilter]) -> int:
        """End the delay or backoff of all matching scheduled jobs, and return their number."""
        return await self._operations.change_jobs("Update", bulk_filter_message(selected), update={"runNow": True})

    async def update_jobs(
        self,
        *,
        priority: int | None = None,
        delay: Duration | None = None,
        run_at: datetime | None = None,
        add_limit: str | None = None,
        **selected: Unpack[JobFilter],
    ) -> int:
        """Update all matching jobs, as ``job.update()`` does, and return how many changed.

        If some are refused, this updates the others and then raises the first refusal.
        """
        update = update_message(priority, delay, run_at, add_limit)
        return await self._operations.change_jobs("Update", bulk_filter_message(selected), update=update)

    async def delete_jobs(self, **selected: Unpack[JobFilter]) -> int:
        """Delete all matching finished jobs, as ``job.delete()`` does, and return their number.

        If some are refused, this deletes the others and then raises the first refusal.
        """
        return await self._operations.change_jobs("Delete", bulk_filter_message(selected))

    async def events(
        self, after: str = "", *, job: int | None = None, queue: str = "", user: str = "", states: Sequence[str] = (), schedule: str = ""
    ) -> AsyncGenerator[Event, None]:
        """Yield cluster events indefinitely, in order and without duplicates.

        To resume, pass the ID of the last event that you processed as ``after``. An empty string starts from now, and
        "0" from the oldest retained event.
        """
        reader = EventReader(self._operations, after, event_filters(job, queue, user, states, schedule))
        try:
            while True:
                yield await reader.next()
        finally:
            reader.close()

    # ---- queues

    async def queues(self) -> list[QueueInfo]:
        """Return all queues."""
        return await self._operations.queues()

    async def queue(self, name: str) -> QueueInfo:
        """Return a queue's job counts and settings."""
        return await self._operations.queue(name)

    async def watch_queue(self, name: str) -> AsyncGenerator[QueueInfo, None]:
        """Yield the queue's current state, and then again each time its counts change, indefinitely."""
        reader = QueueReader(self._operations, name)
        try:
            while True:
                yield await reader.next()
        finally:
            reader.close()

    async def set_queue(self, name: str, *, unset: Sequence[str] = (), **settings: Unpack[QueueSettings]) -> QueueInfo:
        """Change the given settings of a queue, creating it if necessary. Requires the operator role.

        ``unset`` names settings to remove, such as ``["retention"]``, so that the cluster's value or the default applies again.
        """
        return await self._operations.set_queue(name, settings, unset)

    async def pause_queue(self, name: str) -> None:
        """Stop dispatching the queue's jobs. Running jobs continue."""
        await self._operations.pause_queue(name, True)

    async def resume_queue(self, name: str) -> None:
        """Resume dispatching the queue's jobs."""
        await self._operations.pause_queue(name, False)

    # ---- limits, users and shares

    async def set_limit(
        self, name: str, *, user: str | None = None, key: str | None = None, **settings: Unpack[LimitSettings]
    ) -> LimitSettings:
        """Change the given settings of a limit, creating it if necessary, and return its settings. Requires the operator role.

        With ``user``, or ``user`` and ``key``, this overrides the numbers for that user or key.
        """
        return await self._operations.limits.set(name, user, key, settings)

    async def limit(self, name: str, *, user: str | None = None, key: str | None = None) -> LimitInfo:
        """Return a limit's settings and use. ``user`` and ``key`` narrow its ``states`` and ``overrides``."""
        return await self._operations.limits.get(name, user, key)

    async def limits(self) -> list[LimitInfo]:
        """Return all limits in name order."""
        return await self._operations.limits.all()

    async def pause_limit(self, name: str, duration: Duration | None = None, *, user: str | None = None, key: str | None = None) -> None:
        """Keep the jobs of a limit, or of one user or key, from starting for ``duration`` or until ``resume_limit``."""
        await self._operations.limits.pause(name, user, key, duration)

    async def resume_limit(self, name: str, *, user: str | None = None, key: str | None = None, forgive_debt: bool = False) -> None:
        """End the pause of a limit, or of one user or key. ``forgive_debt`` also raises a negative cost balance to 0."""
        await self._operations.limits.resume(name, user, key, forgive_debt)

    async def delete_limit(self, name: str, *, user: str | None = None, key: str | None = None) -> None:
        """Delete a limit that no unfinished job, queue or schedule names, or only the override for a user or key."""
        await self._operations.limits.delete(name, user, key)

    async def set_user(self, name: str, *, clear: bool = False, **settings: Unpack[UserSettings]) -> UserSettings:
        """Change the given settings of a user, after removing all of them if ``clear`` is true. Requires the operator role."""
        return await self._operations.limits.set_user(name, clear, settings)

    async def shares(self, queue: str) -> list[UserShare]:
        """Return the actual and entitled shares of up to 1,000 users of a queue, or of "*". Empty unless its mode is share.

        A queue that follows the cluster's mode has the shares of "*" while only lanes that serve "*" have slot time.
        """
        return await self._operations.limits.shares(queue)

    # ---- schedules and coordinators

    @overload
    async def put_schedule(self, name: str, spec: str, task: TaskCall[Any] | TakesNone[Any], **options: Unpack[ScheduleOptions]) -> str: ...
    @overload
    async def put_schedule(self, name: str, spec: str, task: TakesOne[A, Any], args: A, **options: Unpack[ScheduleOptions]) -> str: ...
    async def put_schedule(self, name: str, spec: str, task: Any, args: Any = NO_ARGS, **options: Unpack[ScheduleOptions]) -> str:
        """Create or update a schedule for a task. This is idempotent, and returns "created", "updated" or "unchanged"."""
        task, args = task_and_args(task, args)
        return await self._operations.put_schedule(task.schedule_message(name, spec, args, options))

    async def schedules(self, prefix: str = "", *, group: str = "") -> list[ScheduleInfo]:
        """Return the matching schedules in name order."""
        return await self._operations.schedules(prefix, group)

    async def schedule(self, name: str) -> ScheduleInfo:
        """Return a schedule's definition and status."""
        return await self._operations.schedule(name)

    async def next_fires(self, name: str, count: int = 5) -> list[datetime]:
        """Return a schedule's next fire times, in its time zone."""
        return await self._operations.next_fires({"name": name}, count)

    async def try_spec(self, spec: str, *, zone: str = "UTC", count: int = 5) -> list[datetime]:
        """Return the next fire times of a spec without creating a schedule."""
        return await self._operations.next_fires({"schedule": {"spec": spec, "zone": zone}}, count)

    async def ticks(self, name: str) -> list[Tick]:
        """Return the latest 64 entries of a schedule's history, newest first."""
        return await self._operations.ticks(name)

    async def backfill_schedule(self, name: str, first: datetime, last: datetime) -> int:
        """Run the fire times from ``first`` to ``last`` inclusive, one at a time, and return their number."""
        return await self._operations.backfill(name, first, last)

    async def delete_schedule(self, name: str) -> None:
        """Delete a schedule. Jobs that it has already enqueued still run."""
        await self._operations.change_schedule("Delete", name)

    async def pause_schedule(self, name: str) -> None:
        """Stop a schedule from firing."""
        await self._operations.change_schedule("Pause", name)

    async def resume_schedule(self, name: str) -> None:
        """Resume a paused schedule at its next fire time."""
        await self._operations.change_schedule("Resume", name)

    async def trigger_schedule(self, name: str) -> AsyncJob[Any]:
        """Run a schedule immediately and return the job."""
        return self.job(int((await self._operations.change_schedule("Trigger", name))["job"]))

    async def coordinators(self) -> list[CoordinatorInfo]:
        """Return the coordinators that have jobs or schedules."""
        return await self._operations.coordinators()

    async def coordinator(self, name: str) -> CoordinatorInfo:
        """Return a coordinator's current state."""
        return await self._operations.coordinator(name)
