"""Batches: the helpers that add members, and then seal or cancel."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Generator, Iterable, Mapping
from contextlib import contextmanager
from types import TracebackType
from typing import TYPE_CHECKING, Any, Generic, TypeVar, cast, overload

from ._abandoned import leave_to_attempt
from ._calls import NO_ARGS, TakesNone, TakesOne, TaskCall
from ._enqueue import EnqueueOptions, NewJob, with_options
from ._errors import FairlaneError, InvalidArgument
from ._links import raise_cause
from ._members import ExistingBatch
from ._network._core import logger
from ._network._http import run
from ._options import job_reference
from ._run import Run, current_run

if TYPE_CHECKING:
    from typing_extensions import Unpack

    from ._aio import AsyncJob
    from ._client import Job

A = TypeVar("A")
R = TypeVar("R")
T = TypeVar("T")


def completion_job(task: Any, args: Any, options: EnqueueOptions) -> NewJob[Any]:
    """Build the job that opens a batch."""
    if options.get("open") not in (None, True):
        raise InvalidArgument("a batch is always open until it is sealed; omit open")
    return NewJob.of(task, args, **cast(EnqueueOptions, {**options, "open": True}))


class BatchBase:
    """What both kinds of batch know without the cluster."""

    def __init__(self, job: Job[Any] | AsyncJob[Any], user: str, keyed: bool, parent: object) -> None:
        self.id = job.id
        self._client = job._client
        self._members_user = user  # Task.merged_options reads it
        self._parent = parent if isinstance(parent, BatchBase) else None
        self._run: Run | None = current_run.get() or (self._parent and self._parent._run)
        # The next attempt finds this batch again: by its key, or as a member of a batch that it finds.
        self._resumable: bool = keyed or bool(self._parent and self._parent._resumable)
        self._existing = ExistingBatch(job.id, self._is_repeated(), job._client._operations) if job.deduplicated else None
        self._abandoned: list[int] = []  # nested batches that were left open
        self._used = False
        self._closed = False  # the caller has sealed or cancelled it
        self._deferred: list[Callable[[], bool]] = []  # each reports whether a member still waits for a database commit

    def __repr__(self) -> str:
        return f"<fairlane batch {self.id}>"

    def _is_repeated(self) -> bool:
        """Report whether the calling handler may have run this block before."""
        return bool((attempt := self._run) and (attempt.attempt > 1 or attempt.job.retry_of or self.id in attempt._abandoned))

    def _member(self, options: Mapping[str, Any]) -> EnqueueOptions:
        if options.get("batch") is not None and job_reference("batch", options["batch"]) != self.id:
            raise InvalidArgument(f"a member of batch {self.id} cannot also join {options['batch']!r}; omit batch")
        self._used = True
        return cast(EnqueueOptions, {**options, "batch": self})

    def _members(self, jobs: Iterable[NewJob[Any]]) -> list[NewJob[Any]]:
        # enqueue_many explains what is wrong with anything else.
        return [with_options(job, self._member(job.options)) if isinstance(job, NewJob) else job for job in jobs]

    def _check_complete(self) -> None:
        if any(waiting() for waiting in self._deferred):
            raise InvalidArgument(
                f"batch {self.id} cannot be sealed, because a member from enqueue_on_commit still waits for its transaction; "
                "put the transaction inside the batch's with block, or create the whole batch in a transaction.on_commit callback"
            )

    def _seals_on_exit(self) -> bool:
        # Another producer may still be filling a batch that this block only looked at.
        if self._closed or self._used or not self._existing:
            return not self._closed
        # An earlier attempt may have opened it, unless it is older than the handler's job.
        attempt = self._run
        return bool(attempt and self._existing.resumed and self.id > min(attempt.origin, attempt.job.retry_of or attempt.id))

    def _cancels_now(self, error: BaseException) -> bool:
        """Decide what happens to the batch after its block has failed."""
        if self._closed or self._existing:
            return False
        if not (self._resumable and self._run and leave_to_attempt(self._run, self.id, error, self._cancel_later)):
            return True
        if self._parent:
            self._parent._abandoned.append(self.id)
        return False

    def _cancel_later(self) -> None:
        with self._cancelling(), self._client._detached() as operations:  # the handler may have closed its client
            run(operations.cancel_unsealed(self.id))

    async def _seal(self) -> bool:
        self._check_complete()
        operations = self._client._operations
        while self._abandoned:  # the block has handled their errors, and the batch must not wait for them
            await operations.cancel_unsealed(self._abandoned.pop())
        sealed, self._closed = await operations.seal(self.id), True
        return sealed

    @contextmanager
    def _cancelling(self) -> Generator[None, None, None]:
        """Keep a failure to cancel from replacing the block's own exception."""
        try:
            yield
        except FairlaneError as error:
            logger.warning("cannot cancel batch %d after an exception; it expires unless it is sealed: %s", self.id, error)


class Batch(BatchBase, Generic[R]):
    """A batch that accepts members, from ``Client.batch``. ``job`` is its completion job. It is thread-safe.

    A ``with`` block seals it at the end. If the block raises before the batch is sealed, the batch and its members are
    cancelled. In a handler, a batch with an idempotency key instead stays open if the job runs again, and the next
    attempt gets the existing members. If ``job.deduplicated`` is true, the block never cancels the batch. See
    docs/features/batch-helpers.md.
    """

    def __init__(self, job: Job[R], user: str, keyed: bool = False, parent: object = None) -> None:
        super().__init__(job, user, keyed, parent)
        self.job = job

    def __enter__(self) -> Batch[R]:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        if kind is not None:
            self._abandon(error or kind())
        elif self._seals_on_exit():
            try:
                self.seal()
            except InvalidArgument as invalid:
                self._abandon(invalid)
                raise

    def _abandon(self, error: BaseException) -> None:
        if self._cancels_now(error):
            with self._cancelling():
                self.cancel()

    @overload
    def enqueue(self, task: TaskCall[T] | TakesNone[T], **options: Unpack[EnqueueOptions]) -> Job[T]: ...
    @overload
    def enqueue(self, task: TakesOne[A, T], args: A, **options: Unpack[EnqueueOptions]) -> Job[T]: ...
    def enqueue(self, task: Any, args: Any = NO_ARGS, **options: Unpack[EnqueueOptions]) -> Job[Any]:
        """Add a member, as ``Client.enqueue`` does. It has the batch's user, and can start immediately."""
        return self.job._client.enqueue(task, args, **self._member(options))

    def enqueue_many(self, jobs: Iterable[NewJob[Any]], *, all_or_nothing: bool = False) -> list[Job[Any]]:
        """Add many members. Unlike ``Client.enqueue_many``, this raises the first error, so that no incomplete batch is sealed."""
        return raise_cause(self.job._client.enqueue_many(self._members(jobs), all_or_nothing=all_or_nothing))

    def chain(self, jobs: Iterable[NewJob[Any]]) -> list[Job[Any]]:
        """Add members that each wait for the previous one, as ``Client.chain`` does."""
        return self.job._client.chain(self._members(jobs))

    @overload
    def batch(self, task: TaskCall[T] | TakesNone[T], **options: Unpack[EnqueueOptions]) -> Batch[T]: ...
    @overload
    def batch(self, task: TakesOne[A, T], args: A, **options: Unpack[EnqueueOptions]) -> Batch[T]: ...
    def batch(self, task: Any, args: Any = NO_ARGS, **options: Unpack[EnqueueOptions]) -> Batch[Any]:
        """Add a member that is itself a batch."""
        return self.job._client.batch(task, args, **self._member(options))

    def seal(self) -> bool:
        """Say that all members have been added. Return False if the batch was already sealed or has finished."""
        return run(self._seal())

    def cancel(self) -> bool:
        """Cancel the batch and its members. Return False if it had already finished."""
        cancelled, self._closed = self.job.cancel(), True
        return cancelled


class AsyncBatch(BatchBase, Generic[R]):
    """The asyncio version of Batch, from ``AsyncClient.batch``."""

    def __init__(self, job: AsyncJob[R], user: str, keyed: bool = False, parent: object = None) -> None:
        super().__init__(job, user, keyed, parent)
        self.job = job

    async def __aenter__(self) -> AsyncBatch[R]:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        if kind is not None:
            await self._abandon(error or kind())
        elif self._seals_on_exit():
            try:
                await self.seal()
            except InvalidArgument as invalid:
                await self._abandon(invalid)
                raise

    async def _abandon(self, error: BaseException) -> None:
        if self._cancels_now(error):
            with self._cancelling():
                await self.cancel()

    @overload
    async def enqueue(self, task: TaskCall[T] | TakesNone[T], **options: Unpack[EnqueueOptions]) -> AsyncJob[T]: ...
    @overload
    async def enqueue(self, task: TakesOne[A, T], args: A, **options: Unpack[EnqueueOptions]) -> AsyncJob[T]: ...
    async def enqueue(self, task: Any, args: Any = NO_ARGS, **options: Unpack[EnqueueOptions]) -> AsyncJob[Any]:
        """Add a member, as ``AsyncClient.enqueue`` does. It has the batch's user, and can start immediately."""
        return await self.job._client.enqueue(task, args, **self._member(options))

    async def enqueue_many(self, jobs: Iterable[NewJob[Any]], *, all_or_nothing: bool = False) -> list[AsyncJob[Any]]:
        """Add many members. Unlike ``AsyncClient.enqueue_many``, this raises the first error, so that no incomplete batch is sealed."""
        return raise_cause(await self.job._client.enqueue_many(self._members(jobs), all_or_nothing=all_or_nothing))

    async def chain(self, jobs: Iterable[NewJob[Any]]) -> list[AsyncJob[Any]]:
        """Add members that each wait for the previous one, as ``AsyncClient.chain`` does."""
        return await self.job._client.chain(self._members(jobs))

    @overload
    def batch(self, task: TaskCall[T] | TakesNone[T], **options: Unpack[EnqueueOptions]) -> OpeningBatch[T]: ...
    @overload
    def batch(self, task: TakesOne[A, T], args: A, **options: Unpack[EnqueueOptions]) -> OpeningBatch[T]: ...
    def batch(self, task: Any, args: Any = NO_ARGS, **options: Unpack[EnqueueOptions]) -> OpeningBatch[Any]:
        """Add a member that is itself a batch."""
        return self.job._client.batch(task, args, **self._member(options))

    async def seal(self) -> bool:
        """Say that all members have been added. Return False if the batch was already sealed or has finished."""
        return await self._seal()

    async def cancel(self) -> bool:
        """Cancel the batch and its members. Return False if it had already finished."""
        cancelled, self._closed = await self.job.cancel(), True
        return cancelled


class OpeningBatch(Generic[R]):
    """What ``AsyncClient.batch`` returns. Use it once, with ``async with`` or ``await``."""

    def __init__(self, opening: Coroutine[Any, Any, AsyncBatch[R]]) -> None:
        self._opening = opening

    def __await__(self) -> Generator[Any, None, AsyncBatch[R]]:
        return self._opening.__await__()

    async def __aenter__(self) -> AsyncBatch[R]:
        self._batch = await self._opening
        return self._batch

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        await self._batch.__aexit__(kind, error, trace)
