"""The client for threads, and what both clients share."""

from __future__ import annotations

import math
import os
import ssl
from collections.abc import Generator, Iterable, Sequence
from contextlib import AbstractContextManager
from datetime import datetime, timedelta
from types import TracebackType
from typing import TYPE_CHECKING, Any, Generic, TypeVar, overload

from ._batch import Batch, completion_job
from ._calls import NO_ARGS, TakesNone, TakesOne, TaskCall, task_and_args
from ._codec import Codec
from ._control import AttemptInfo, UpdatedJob, update_message
from ._enqueue import EnqueueOptions, NewJob, enqueuing
from ._errors import FairlaneError
from ._filters import JobFilter, bulk_filter_message, filter_message, warn_of_none
from ._limits import LimitInfo, LimitSettings, UserSettings, UserShare
from ._links import raise_cause
from ._members import send_job, send_jobs
from ._messages import Chunk, CoordinatorInfo, Event, JobInfo, QueueInfo, ScheduleInfo, Tick, Why
from ._middleware import Middleware
from ._network._config import settings
from ._network._core import Core, forget
from ._network._http import BlockingIO, run
from ._operations import STEP, EventReader, Operations, OutputReader, QueueReader, detached, fresh_field
from ._options import duration, job_id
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

TIMEOUT = timedelta(seconds=30)


def seconds(timeout: Duration | None, name: str = "timeout") -> float | None:
    """Check a time that a caller gives."""
    return None if timeout is None else duration(timeout, name).total_seconds()


def event_filters(job: int | None, queue: str, user: str, states: Sequence[str], schedule: str) -> dict[str, Any]:
    """Make the filters of a stream of events."""
    warn_of_none(queue=queue, user=user, schedule=schedule)
    wanted = {
        "job": str(job_id(job)) if job is not None else "",
        "queue": queue,
        "user": user,
        **filter_message({"states": states}),
        "schedule": schedule,
    }
    return {name: value for name, value in wanted.items() if value}


class Job(Generic[R]):
    """A handle to a job. ``deduplicated`` is true if its idempotency key or unique key matched an existing job, which this refers to."""

    def __init__(self, client: Client, id: int, result: Any, deduplicated: bool = False) -> None:
        self._client = client
        self._result = result
        self.id = id
        self.deduplicated = deduplicated

    def __repr__(self) -> str:
        return f"<fairlane job {self.id}>"

    def wait(self, timeout: Duration | None = None) -> R:
        """Wait for the job to finish and return its result.

        Raises JobFailed, JobTimedOut or JobCancelled if the job does not succeed. Raises NoAnswer, a TimeoutError, if
        it has not finished within ``timeout``; the job is not cancelled.
        """
        return run(self._client._operations.result(self.id, seconds(timeout), self._result))

    def get(self) -> JobInfo:
        """Return the job's current state."""
        return run(self._client._operations.get(self.id))

    def stream(self, *, allow_gaps: bool = False) -> Generator[Chunk, None, None]:
        """Yield the job's output from the beginning, and follow it until the job finishes.

        The output is valid only if the loop ends without an exception. When ``chunk.restarted`` is true, discard what
        you have read. If the cluster has dropped output, using ``data`` of the chunk after the gap raises an error with
        the reason OUTPUT_DROPPED, unless you read ``skipped`` or ``offset`` of any chunk or pass ``allow_gaps=True``.
        """
        reader = OutputReader(self._client._operations, self.id, allow_gaps)
        try:
            while chunk := run(reader.next()):
                yield chunk
        finally:
            reader.close()

    def why(self) -> Why:
        """Explain why the job is waiting and what would let it start."""
        return run(self._client._operations.why(self.id))

    def position(self) -> int | None:
        """Return how many pending jobs are ahead of this one in its queue, so 0 means that it is next.

        Returns None if the job is not in line: it is not pending, or something keeps it out, which ``why`` explains.
        """
        return run(self._client._operations.position(self.id))

    def current(self) -> Job[R]:
        """Return the job's latest retry, or the job itself: ``job.current().wait()`` follows a stored ID after a retry or a repair."""
        return Job(self._client, run(self._client._operations.current(self.id)), self._result)

    def cancel(self) -> bool:
        """Cancel the job and, if it has any, its members and children. Return False if it had already finished."""
        return run(self._client._operations.cancel(self.id))

    def seal(self) -> bool:
        """Say that all members of this batch have been added. Return False if it was already sealed or has finished."""
        return run(self._client._operations.seal(self.id))

    @overload
    def results(self, task: None = None, *, allow_missing: bool = False) -> Generator[JobResult[Any], None, None]: ...
    @overload
    def results(self, task: Task[Any, T], *, allow_missing: bool = False) -> Generator[JobResult[T], None, None]: ...
    def results(self, task: Task[Any, Any] | None = None, *, allow_missing: bool = False) -> Generator[JobResult[Any], None, None]:
        """Yield the job's prerequisites as ``Run.results`` does. This does not wait, so some may be unfinished."""
        cursor = Cursor(self.id, task, allow_missing)
        while cursor.after is not None:
            yield from cursor.take(run(self._client._operations.prerequisites(self.id, cursor.after)))

    def retry(self, call: TaskCall[R] | None = None, *, fresh: bool = False, from_step: str | None = None) -> Job[R]:
        """Enqueue a failed, timed-out or cancelled job again, as a new job.

        ``job.retry(resize.with_args(url, width=320))`` replaces the arguments. They pass the client's codec and store.
        The job keeps its options, so enqueue middleware does not run. In a chain or batch, the new job takes this one's
        place. If a retry is already there, and is unfinished or has succeeded, it is returned as ``deduplicated``.
        The new job keeps this one's checkpoints, unless ``fresh`` is true or the arguments are replaced.
        ``from_step`` names a step or a signal: the new job forgets that one and what was saved after it.
        """
        current = run(self._client._operations.retry(self.id, call, fresh, from_step))
        return Job(self._client, current.id, self._result, current.deduplicated)

    def repair(self) -> Job[R]:
        """Retry this job, the unsuccessful jobs that it needs, and those that its failure cancelled. Return the current job.

        Nothing that succeeded runs again, and the job can be in any state. If one job cannot be retried, this retries
        the others and then raises that job's error. Repeating the repair continues it. See docs/features/repair.md.
        """
        current = run(repair(self._client._operations, self.id))
        return Job(self._client, current.id, self._result, current.deduplicated)

    def plan_repair(self) -> RepairReport:
        """Report what ``repair`` would retry, without changing anything."""
        return run(plan_repair(self._client._operations, self.id))

    def run_now(self) -> UpdatedJob:
        """End the job's delay or backoff. It still waits for its prerequisites, a worker, its limits and its coordinator."""
        return run(self._client._operations.update(self.id, {"runNow": True}))

    def update(
        self, *, priority: int | None = None, delay: Duration | None = None, run_at: datetime | None = None, add_limit: str | None = None
    ) -> UpdatedJob:
        """Change the priority or start time of a scheduled or pending job. The priority is lowered to the queue's ceiling.

        ``add_limit`` adds a limit, as ``name`` or ``name:key``. On its own, an operator can also add it to a running job.
        """
        return run(self._client._operations.update(self.id, update_message(priority, delay, run_at, add_limit)))

    def delete(self) -> None:
        """Delete a finished job with its arguments, result and output.

        This is refused while a worker holds its claim, and until its batch has finished. Its idempotency key stays in
        use, and it is not erased from the Raft log, from backups or from a store.
        """
        run(self._client._operations.delete(self.id))

    def signal(self, name: str, value: object = None) -> bool:
        """Set a signal for ``run.wait_for_signal``, before or during the wait. Return False if it was already set.

        The value passes the codec and the store. Raises WRONG_STATE if the job has finished or the signal has timed out.
        """
        return run(signal(self._client._operations, self.id, name, value))

    def checkpoints(self, *, values: bool = False, kept: bool = False) -> list[CheckpointInfo]:
        """Return the job's steps, cursors, children and signals, by type and name. After a success, that needs ``kept``."""
        return run(checkpoints(self._client._operations, self.id, values, kept))

    def attempts(self) -> list[AttemptInfo]:
        """Return the job's attempts, oldest first. The cluster keeps only the latest, so the first number can be above 1."""
        return run(self._client._operations.attempts(self.id))


class Client:
    """A client for a Fairlane cluster. It is thread-safe and can be used after a fork.

    ``endpoints`` default to FAIRLANE_ENDPOINTS, or to the node on this machine. List all nodes so that the client can
    fail over. Use ``unix:PATH`` for a Unix socket. The client does not connect until its first request.

    ``key`` is the API key. It defaults to FAIRLANE_API_KEY, or to the contents of the file named by
    FAIRLANE_API_KEY_FILE. ``tls`` defaults to the files named by FAIRLANE_TLS_CA and, for mTLS, FAIRLANE_TLS_CERT and
    FAIRLANE_TLS_KEY. ``codec`` transforms arguments and results, for example to encrypt them. ``store`` holds
    those that are too large for the cluster. ``middleware`` wraps each enqueue, and the handlers of workers that use
    this client.

    Requests are retried across failovers until they get a response or ``timeout`` passes (None means no limit). The
    cluster deduplicates these retries, so each request takes effect at most once.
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
        self._live = self._fresh()

    def _fresh(self) -> Operations:
        return Operations(Core(self._config, BlockingIO()), self._timeout, self._config.payloads)

    @property
    def _operations(self) -> Operations:
        if self._closed:
            raise FairlaneError("CLIENT_CLOSED", "the client was closed")
        if self._live.core.pid != os.getpid():
            # A forked process has sockets, locks and a session of its own. The old ones belong to its parent.
            old, self._live = self._live, self._fresh()
            forget(old.core)
        return self._live

    def _detached(self) -> AbstractContextManager[Operations]:
        return detached(self._config, self._timeout)

    def _check_for_worker(self) -> None:
        """Raise if a worker cannot use this client, which is the case for the fakes."""

    def __enter__(self) -> Client:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self.close()

    def close(self) -> None:
        """Abort all requests, end the client's session and close the connections. Each wait takes at most a second."""
        if not self._closed:
            self._closed = True
            core = self._live.core
            if core.pid == os.getpid():
                core.scope.end()  # first, so that no request opens another session
                try:
                    run(core.end_session(core.take_session()))
                finally:
                    core.close()

    @overload
    def enqueue(self, task: TaskCall[R] | TakesNone[R], **options: Unpack[EnqueueOptions]) -> Job[R]: ...
    @overload
    def enqueue(self, task: TakesOne[A, R], args: A, **options: Unpack[EnqueueOptions]) -> Job[R]: ...
    def enqueue(self, task: Any, args: Any = NO_ARGS, **options: Unpack[EnqueueOptions]) -> Job[Any]:
        """Enqueue a job: ``enqueue(resize.with_args(url, width=640))``, ``enqueue(greet, person)`` or ``enqueue(cleanup)``.

        When this returns, the job is stored on disk on a majority of nodes.
        """
        return self._enqueue(NewJob.of(task, args, **options))[0]

    def _enqueue(self, job: NewJob[R]) -> tuple[Job[R], dict[str, Any]]:
        """Return the handle, and the job as it was sent after the middleware."""
        with enqueuing(self._config.middleware, [job]) as call:
            added = run(send_job(self._operations, job, call.messages[0]))
            call.outcomes = [added]
        return Job(self, added.id, job.task.types[1], added.deduplicated), call.messages[0]

    @overload
    def batch(self, task: TaskCall[R] | TakesNone[R], **options: Unpack[EnqueueOptions]) -> Batch[R]: ...
    @overload
    def batch(self, task: TakesOne[A, R], args: A, **options: Unpack[EnqueueOptions]) -> Batch[R]: ...
    def batch(self, task: Any, args: Any = NO_ARGS, **options: Unpack[EnqueueOptions]) -> Batch[Any]:
        """Open a batch: ``with client.batch(make_zip, name) as batch: batch.enqueue(draw, prompt)``.

        The arguments are those of ``enqueue``, and describe the completion job. It becomes pending once the batch is
        sealed and all members have succeeded or, with ``when="ended"``, have finished. A batch expires unless it is
        sealed within 24 hours.
        """
        job, sent = self._enqueue(completion_job(task, args, options))
        return Batch(job, sent.get("user", ""), bool(sent.get("idempotencyKey")), options.get("batch"))

    def enqueue_many(self, jobs: Iterable[NewJob[Any]], *, all_or_nothing: bool = False) -> list[Job[Any] | FairlaneError]:
        """Enqueue many jobs in few requests. Return one entry per job, in order: its handle, or the error that rejected it."""
        return self._enqueue_many(list(jobs), all_or_nothing)

    def chain(self, jobs: Iterable[NewJob[Any]]) -> list[Job[Any]]:
        """Enqueue jobs that each wait for the previous one, all or none, and return their handles.

        The later jobs default to the first one's user, and an idempotency key on the first covers them all. A chain is
        one request, so it has at most 1,000 jobs and 1 MiB of arguments, including callbacks.
        """
        return raise_cause(self._enqueue_many(list(jobs), True, chained=True))

    def _enqueue_many(self, jobs: list[NewJob[Any]], atomic: bool, chained: bool = False) -> list[Job[Any] | FairlaneError]:
        with enqueuing(self._config.middleware, jobs, chained) as call:
            call.outcomes = run(send_jobs(self._operations, jobs, call.messages, atomic, chained=chained))
        return [
            outcome if isinstance(outcome, FairlaneError) else Job(self, outcome.id, one.task.types[1], outcome.deduplicated)
            for one, outcome in zip(jobs, call.outcomes, strict=True)
        ]

    def job(self, id: int, task: Task[Any, R] | None = None) -> Job[R]:
        """Return a handle for an existing job ID without contacting the cluster."""
        return Job(self, job_id(id), task.types[1] if task else Any)

    def find_jobs(self, **selected: Unpack[JobFilter]) -> Generator[JobInfo, None, None]:
        """Yield jobs, newest first, without arguments and results: ``client.find_jobs(queue="bulk", states=["failed"])``."""
        message, before = filter_message(selected), 0
        while True:
            page, before = run(self._operations.jobs(message, before))
            yield from page
            if not before:
                return

    def cancel_jobs(self, **selected: Unpack[JobFilter]) -> int:
        """Cancel all matching unfinished jobs and return their number. An empty filter value raises InvalidArgument."""
        return run(self._operations.change_jobs("Cancel", bulk_filter_message(selected)))

    def retry_jobs(self, *, fresh: bool = False, **selected: Unpack[JobFilter]) -> int:
        """Retry all matching jobs that did not succeed and have not been retried yet, as ``job.retry`` does. Return their number."""
        return run(self._operations.change_jobs("Retry", bulk_filter_message(selected), **fresh_field(fresh)))

    def repair_jobs(self, *, dry_run: bool = False, **selected: Unpack[JobFilter]) -> int:
        """Repair all matching jobs that did not succeed, as ``job.repair()`` does, and return the number of new jobs.

        ``dry_run`` only counts them. A job that was cancelled on purpose matches only if ``ids`` lists it.
        """
        return run(repair_jobs(self._operations, bulk_filter_message(selected), dry_run, STEP))

    def run_jobs_now(self, **selected: Unpack[JobFilter]) -> int:
        """End the delay or backoff of all matching scheduled jobs, and return their number."""
        return run(self._operations.change_jobs("Update", bulk_filter_message(selected), update={"runNow": True}))

    def update_jobs(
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
        return run(self._operations.change_jobs("Update", bulk_filter_message(selected), update=update))

    def delete_jobs(self, **selected: Unpack[JobFilter]) -> int:
        """Delete all matching finished jobs, as ``job.delete()`` does, and return their number.

        If some are refused, this deletes the others and then raises the first refusal.
        """
        return run(self._operations.change_jobs("Delete", bulk_filter_message(selected)))

    def events(
        self, after: str = "", *, job: int | None = None, queue: str = "", user: str = "", states: Sequence[str] = (), schedule: str = ""
    ) -> Generator[Event, None, None]:
        """Yield cluster events indefinitely, in order and without duplicates.

        To resume, pass the ID of the last event that you processed as ``after``. An empty string starts from now, and
        "0" from the oldest retained event.
        """
        reader = EventReader(self._operations, after, event_filters(job, queue, user, states, schedule))
        try:
            while True:
                yield run(reader.next())
        finally:
            reader.close()

    # ---- queues

    def queues(self) -> list[QueueInfo]:
        """Return all queues."""
        return run(self._operations.queues())

    def queue(self, name: str) -> QueueInfo:
        """Return a queue's job counts and settings."""
        return run(self._operations.queue(name))

    def watch_queue(self, name: str) -> Generator[QueueInfo, None, None]:
        """Yield the queue's current state, and then again each time its counts change, indefinitely."""
        reader = QueueReader(self._operations, name)
        try:
            while True:
                yield run(reader.next())
        finally:
            reader.close()

    def set_queue(self, name: str, *, unset: Sequence[str] = (), **settings: Unpack[QueueSettings]) -> QueueInfo:
        """Change the given settings of a queue, creating it if necessary. Requires the operator role.

        ``unset`` names settings to remove, such as ``["retention"]``, so that the cluster's value or the default applies again.
        """
        return run(self._operations.set_queue(name, settings, unset))

    def pause_queue(self, name: str) -> None:
        """Stop dispatching the queue's jobs. Running jobs continue."""
        run(self._operations.pause_queue(name, True))

    def resume_queue(self, name: str) -> None:
        """Resume dispatching the queue's jobs."""
        run(self._operations.pause_queue(name, False))

    # ---- limits, users and shares

    def set_limit(self, name: str, *, user: str | None = None, key: str | None = None, **settings: Unpack[LimitSettings]) -> LimitSettings:
        """Change the given settings of a limit, creating it if necessary, and return its settings. Requires the operator role.

        With ``user``, or ``user`` and ``key``, this overrides the numbers for that user or key.
        """
        return run(self._operations.limits.set(name, user, key, settings))

    def limit(self, name: str, *, user: str | None = None, key: str | None = None) -> LimitInfo:
        """Return a limit's settings and use. ``user`` and ``key`` narrow its ``states`` and ``overrides``."""
        return run(self._operations.limits.get(name, user, key))

    def limits(self) -> list[LimitInfo]:
        """Return all limits in name order."""
        return run(self._operations.limits.all())

    def pause_limit(self, name: str, duration: Duration | None = None, *, user: str | None = None, key: str | None = None) -> None:
        """Keep the jobs of a limit, or of one user or key, from starting for ``duration`` or until ``resume_limit``."""
        run(self._operations.limits.pause(name, user, key, duration))

    def resume_limit(self, name: str, *, user: str | None = None, key: str | None = None, forgive_debt: bool = False) -> None:
        """End the pause of a limit, or of one user or key. ``forgive_debt`` also raises a negative cost balance to 0."""
        run(self._operations.limits.resume(name, user, key, forgive_debt))

    def delete_limit(self, name: str, *, user: str | None = None, key: str | None = None) -> None:
        """Delete a limit that no unfinished job, queue or schedule names, or only the override for a user or key."""
        run(self._operations.limits.delete(name, user, key))

    def set_user(self, name: str, *, clear: bool = False, **settings: Unpack[UserSettings]) -> UserSettings:
        """Change the given settings of a user, after removing all of them if ``clear`` is true. Requires the operator role."""
        return run(self._operations.limits.set_user(name, clear, settings))

    def shares(self, queue: str) -> list[UserShare]:
        """Return the actual and entitled shares of up to 1,000 users of a queue, or of "*". Empty unless its mode is share.

        A queue that follows the cluster's mode has the shares of "*" while only lanes that serve "*" have slot time.
        """
        return run(self._operations.limits.shares(queue))

    # ---- schedules and coordinators

    @overload
    def put_schedule(self, name: str, spec: str, task: TaskCall[Any] | TakesNone[Any], **options: Unpack[ScheduleOptions]) -> str: ...
    @overload
    def put_schedule(self, name: str, spec: str, task: TakesOne[A, Any], args: A, **options: Unpack[ScheduleOptions]) -> str: ...
    def put_schedule(self, name: str, spec: str, task: Any, args: Any = NO_ARGS, **options: Unpack[ScheduleOptions]) -> str:
        """Create or update a schedule for a task. This is idempotent, and returns "created", "updated" or "unchanged"."""
        task, args = task_and_args(task, args)
        return run(self._operations.put_schedule(task.schedule_message(name, spec, args, options)))

    def schedules(self, prefix: str = "", *, group: str = "") -> list[ScheduleInfo]:
        """Return the matching schedules in name order."""
        return run(self._operations.schedules(prefix, group))

    def schedule(self, name: str) -> ScheduleInfo:
        """Return a schedule's definition and status."""
        return run(self._operations.schedule(name))

    def next_fires(self, name: str, count: int = 5) -> list[datetime]:
        """Return a schedule's next fire times, in its time zone."""
        return run(self._operations.next_fires({"name": name}, count))

    def try_spec(self, spec: str, *, zone: str = "UTC", count: int = 5) -> list[datetime]:
        """Return the next fire times of a spec without creating a schedule."""
        return run(self._operations.next_fires({"schedule": {"spec": spec, "zone": zone}}, count))

    def ticks(self, name: str) -> list[Tick]:
        """Return the latest 64 entries of a schedule's history, newest first."""
        return run(self._operations.ticks(name))

    def backfill_schedule(self, name: str, first: datetime, last: datetime) -> int:
        """Run the fire times from ``first`` to ``last`` inclusive, one at a time, and return their number."""
        return run(self._operations.backfill(name, first, last))

    def delete_schedule(self, name: str) -> None:
        """Delete a schedule. Jobs that it has already enqueued still run."""
        run(self._operations.change_schedule("Delete", name))

    def pause_schedule(self, name: str) -> None:
        """Stop a schedule from firing."""
        run(self._operations.change_schedule("Pause", name))

    def resume_schedule(self, name: str) -> None:
        """Resume a paused schedule at its next fire time."""
        run(self._operations.change_schedule("Resume", name))

    def trigger_schedule(self, name: str) -> Job[Any]:
        """Run a schedule immediately and return the job."""
        return self.job(int(run(self._operations.change_schedule("Trigger", name))["job"]))

    def coordinators(self) -> list[CoordinatorInfo]:
        """Return the coordinators that have jobs or schedules."""
        return run(self._operations.coordinators())

    def coordinator(self, name: str) -> CoordinatorInfo:
        """Return a coordinator's current state."""
        return run(self._operations.coordinator(name))
