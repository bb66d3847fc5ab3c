"""Middleware: application code that runs around every enqueue, handler and step."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Iterable, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager, asynccontextmanager, nullcontext
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from ._errors import FairlaneError, InvalidArgument

if TYPE_CHECKING:
    from ._options_gen import Options
    from ._run import Run
    from ._task import Task


@dataclass
class OutgoingJob:
    """A job that is about to be enqueued. Middleware can change ``options`` and ``trace``."""

    task: Task[Any, Any]
    options: Options
    """The job's options, including the task's defaults."""
    trace: dict[str, str] = field(default_factory=dict)
    """W3C trace context: ``traceparent`` and, optionally, ``tracestate``. It does not affect idempotency."""
    id: int | None = None
    """The job ID, once the job is enqueued."""
    error: FairlaneError | None = None
    """Why ``enqueue_many`` could not enqueue this job."""


class Middleware:
    """Runs code around enqueues, handlers and steps: ``Client(middleware=[Tenant()])``.

    Override any of the methods, usually with ``@contextmanager``. The first middleware in the list is the outermost.
    Each one sees the original exception, and can raise another one instead. With ``processes=True`` it is pickled and
    runs in the handler's process.
    """

    def around_enqueue(self, jobs: Sequence[OutgoingJob]) -> AbstractContextManager[object]:
        """Wrap one call that enqueues jobs. Each callback follows its job. An exception before the block prevents the enqueue."""
        return nullcontext()

    def around_handler(self, run: Run) -> AbstractContextManager[object]:
        """Wrap one attempt, in the handler's thread or task. If this suppresses an exception, the job succeeds without a result."""
        return nullcontext()

    def around_async_handler(self, run: Run) -> AbstractAsyncContextManager[object]:
        """Wrap one attempt of an ``async def`` handler. The default uses ``around_handler``; override it to await something."""
        return _as_async(self.around_handler(run))

    def around_step(self, run: Run, name: str) -> AbstractContextManager[object]:
        """Wrap a step's function, in its thread or task, unless the step is replayed. If this suppresses an exception, None is saved."""
        return nullcontext()


@asynccontextmanager
async def _as_async(manager: AbstractContextManager[object]) -> AsyncGenerator[None, None]:
    with manager:
        yield


def checked_middleware(given: Iterable[Middleware]) -> tuple[Middleware, ...]:
    """Validate a ``middleware`` argument."""
    if not isinstance(given, Iterable):
        raise InvalidArgument(f"middleware is {given!r}; expected a list, as in middleware=[Tenant()]")
    listed = tuple(given)
    for one in listed:
        if not isinstance(one, Middleware):
            raise InvalidArgument(f"middleware contains {one!r}; expected an instance of a subclass of fairlane.Middleware")
    return listed
