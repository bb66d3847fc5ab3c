"""Batches: the helpers that add members, and then seal or cancel."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Generator, Iterable, Mapping
from contextlib import contextmanager
from types import TracebackType
from typing import TYPE_CHECKING, Any, Generic, TypeVar, cast, overload

from ._core import logger
from ._enqueue import NewJob, with_options
from ._errors import FairlaneError, InvalidArgument
from ._options import job_reference
from ._options_gen import OptionArguments
from ._task import NO_ARGS, TakesNone, TakesOne, TaskCall

if TYPE_CHECKING:
    from typing_extensions import Unpack

    from ._aio import AsyncJob
    from ._client import Job

A = TypeVar("A")
R = TypeVar("R")
T = TypeVar("T")


def completion_job(task: Any, args: Any, options: OptionArguments) -> NewJob[Any]:
    """Build the job that opens a batch."""
    if options.get("open") not in (None, True):
        raise InvalidArgument("a batch is always open until it is sealed; omit open")
    return NewJob.of(task, args, **cast(OptionArguments, {**options, "open": True}))


class BatchBase:
    """What both kinds of batch know without the cluster."""

    def __init__(self, id: int, deduplicated: bool, user: str) -> None:
        self.id = id
        self._members_user = user  # Task.merged_options reads it
        self._existed = deduplicated
        self._used = False
        self._closed = False  # the caller has sealed or cancelled it
        self._deferred: list[Callable[[], bool]] = []  # each reports whether a member still waits for a database commit

    def __repr__(self) -> str:
        return f"<fairlane batch {self.id}>"

    def _member(self, options: Mapping[str, Any]) -> OptionArguments:
        if options.get("batch") is not None and job_reference("batch", options["batch"]) != self.id:
            raise InvalidArgument(f"a member of batch {self.id} cannot also join {options['batch']!r}; omit batch")
        self._used = True
        return cast(OptionArguments, {**options, "batch": self})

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
        return not self._closed and (self._used or not self._existed)

    @contextmanager
    def _cancelling(self) -> Generator[None, None, None]:
        """Keep a failure to cancel from replacing the block's own exception."""
        try:
            yield
        except FairlaneError as error:
            logger.warning("cannot cancel batch %d after an exception; it expires unless it is sealed: %s", self.id, error)


def _added(outcomes: list[T | FairlaneError]) -> list[T]:
    if errors := [outcome for outcome in outcomes if isinstance(outcome, FairlaneError)]:
        raise min(errors, key=lambda error: error.reason == "NOT_ALL")  # the cause, not a job that was only rejected with it
    return cast("list[T]", outcomes)


class Batch(BatchBase, Generic[R]):
    """A batch that accepts members, from ``Client.batch``. ``job`` is its completion job. It is thread-safe.

    A ``with`` block seals it at the end. If the block raises before the batch is sealed, the batch and its members are
    cancelled. If ``job.deduplicated`` is true, the batch is another call's: the block never cancels it, and seals it
    only if the block has enqueued a member.
    """

    def __init__(self, job: Job[R], user: str) -> None:
        super().__init__(job.id, job.deduplicated, user)
        self.job = job

    def __enter__(self) -> Batch[R]:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        if kind is not None:
            self._abandon()
        elif self._seals_on_exit():
            try:
                self.seal()
            except InvalidArgument:
                self._abandon()
                raise

    def _abandon(self) -> None:
        if not (self._closed or self._existed):
            with self._cancelling():
                self.cancel()

    @overload
    def enqueue(self, task: TaskCall[T] | TakesNone[T], **options: Unpack[OptionArguments]) -> Job[T]: ...
    @overload
    def enqueue(self, task: TakesOne[A, T], args: A, **options: Unpack[OptionArguments]) -> Job[T]: ...
    def enqueue(self, task: Any, args: Any = NO_ARGS, **options: Unpack[OptionArguments]) -> Job[Any]:
        """Add a member, as ``Client.enqueue`` does. It has the batch's user, and can start immediately."""
        return self.job._client.enqueue(task, args, **self._member(options))

    def enqueue_many(self, jobs: Iterable[NewJob[Any]], *, all_or_nothing: bool = False) -> list[Job[Any]]:
        """Add many members. Unlike ``Client.enqueue_many``, this raises the first error, so that no incomplete batch is sealed."""
        return _added(self.job._client.enqueue_many(self._members(jobs), all_or_nothing=all_or_nothing))

    @overload
    def batch(self, task: TaskCall[T] | TakesNone[T], **options: Unpack[OptionArguments]) -> Batch[T]: ...
    @overload
    def batch(self, task: TakesOne[A, T], args: A, **options: Unpack[OptionArguments]) -> Batch[T]: ...
    def batch(self, task: Any, args: Any = NO_ARGS, **options: Unpack[OptionArguments]) -> Batch[Any]:
        """Add a member that is itself a batch."""
        return self.job._client.batch(task, args, **self._member(options))

    def seal(self) -> bool:
        """Say that all members have been added. Return False if the batch was already sealed or has finished."""
        self._check_complete()
        sealed, self._closed = self.job.seal(), True
        return sealed

    def cancel(self) -> bool:
        """Cancel the batch and its members. Return False if it had already finished."""
        cancelled, self._closed = self.job.cancel(), True
        return cancelled


class AsyncBatch(BatchBase, Generic[R]):
    """The asyncio version of Batch, from ``AsyncClient.batch``."""

    def __init__(self, job: AsyncJob[R], user: str) -> None:
        super().__init__(job.id, job.deduplicated, user)
        self.job = job

    async def __aenter__(self) -> AsyncBatch[R]:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        if kind is not None:
            await self._abandon()
        elif self._seals_on_exit():
            try:
                await self.seal()
            except InvalidArgument:
                await self._abandon()
                raise

    async def _abandon(self) -> None:
        if not (self._closed or self._existed):
            with self._cancelling():
                await self.cancel()

    @overload
    async def enqueue(self, task: TaskCall[T] | TakesNone[T], **options: Unpack[OptionArguments]) -> AsyncJob[T]: ...
    @overload
    async def enqueue(self, task: TakesOne[A, T], args: A, **options: Unpack[OptionArguments]) -> AsyncJob[T]: ...
    async def enqueue(self, task: Any, args: Any = NO_ARGS, **options: Unpack[OptionArguments]) -> AsyncJob[Any]:
        """Add a member, as ``AsyncClient.enqueue`` does. It has the batch's user, and can start immediately."""
        return await self.job._client.enqueue(task, args, **self._member(options))

    async def enqueue_many(self, jobs: Iterable[NewJob[Any]], *, all_or_nothing: bool = False) -> list[AsyncJob[Any]]:
        """Add many members. Unlike ``AsyncClient.enqueue_many``, this raises the first error, so that no incomplete batch is sealed."""
        return _added(await self.job._client.enqueue_many(self._members(jobs), all_or_nothing=all_or_nothing))

    @overload
    def batch(self, task: TaskCall[T] | TakesNone[T], **options: Unpack[OptionArguments]) -> OpeningBatch[T]: ...
    @overload
    def batch(self, task: TakesOne[A, T], args: A, **options: Unpack[OptionArguments]) -> OpeningBatch[T]: ...
    def batch(self, task: Any, args: Any = NO_ARGS, **options: Unpack[OptionArguments]) -> OpeningBatch[Any]:
        """Add a member that is itself a batch."""
        return self.job._client.batch(task, args, **self._member(options))

    async def seal(self) -> bool:
        """Say that all members have been added. Return False if the batch was already sealed or has finished."""
        self._check_complete()
        sealed, self._closed = await self.job.seal(), True
        return sealed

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
