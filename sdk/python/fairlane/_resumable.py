"""The methods of a Run that use checkpoints, and their awaitable forms. docs/features/resumable-jobs.md has the rules."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Any, Literal, ParamSpec, TypeVar, overload

from ._calls import NO_ARGS, TakesNone, TakesOne, TaskCall
from ._children import Child, Family, NamedJobs, listed_children, named_jobs
from ._network._http import run as without_loop
from ._options_gen import Duration, OptionArguments
from ._results import JobResult
from ._resumption import _cursors, _steps, _waits
from ._resumption._checkpoints import check_name
from ._resumption._resume import Resume

if TYPE_CHECKING:
    from typing_extensions import Unpack

    from ._messages import JobInfo
    from ._middleware import Middleware
    from ._once import Warn
    from ._run import Sink

A = TypeVar("A")
D = TypeVar("D")
T = TypeVar("T")
P = ParamSpec("P")


class Resumable:
    """The base class of Run."""

    job: JobInfo
    _sink: Sink
    _warn: Warn
    _pid = 0  # of the process that runs the attempt
    _thread = 0  # that calls the handler
    _task = 0  # the id of the task that awaits it
    _middleware: Sequence[Middleware] = ()
    _resume: Resume | None = None  # most jobs never need one
    _preamble: bytearray | None = None  # the start of the output, until there is a Resume

    def _resuming(self) -> Resume:
        return self._resume or vars(self).setdefault(
            "_resume", Resume(self._sink, self._pid, self._thread, self._task, bytes(self._preamble or b""))
        )

    def _blocking(self, method: str) -> Resume:
        with contextlib.suppress(RuntimeError):
            asyncio.get_running_loop()
            kind = self.job.kind
            self._warn(f"blocking {kind}", f"{kind} calls run.{method}, which blocks the event loop; use await run.aio.{method}(...)")
        return self._resuming()

    def _family(self, resume: Resume) -> Family:
        return Family(resume, self.job, self._middleware)

    @property
    def aio(self) -> AsyncRun:
        """The awaitable forms of the methods that use checkpoints, for ``async def`` handlers."""
        return AsyncRun(self)

    def step(self, name: str, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Return the value that is saved under ``name``, or call ``function(*args, **kwargs)`` and save its value.

        This returns after the commit. The value is always decoded from its saved form, into the function's annotated
        return type if that fits. Without one, a model or a dataclass becomes a dict that also has the object's attributes.
        An exception and the output are saved too, and replayed as docs/features/replay.md describes. A crash before the
        commit repeats the call, so see ``step_key``.
        """
        return _steps.Step(self, self._blocking("step"), name, function, args, kwargs).run()

    def step_as(self, type: type[T], name: str, function: Callable[P, object], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Like ``step``, with ``type`` in place of the function's return annotation: ``run.step_as(Place, "ask", lambda: ...)``."""
        return _steps.Step(self, self._blocking("step_as"), name, function, args, kwargs, type).run()

    def step_key(self, name: str) -> str:
        """Return an idempotency key for a step's provider. Only a retry with ``fresh`` or ``from_step`` changes it."""
        check_name("step", name)
        return f"{self.job.checkpoint_owner or self.job.origin or self.job.id}:{name}"

    def save(self, name: str, value: object) -> None:
        """Overwrite a cursor, such as the position of a loop, and return after the commit."""
        _cursors.save(self._blocking("save"), name, _cursors.encode_cursor(name, value))

    @overload
    def load(self, name: str, default: None = None) -> Any: ...
    @overload
    def load(self, name: str, default: T) -> T: ...
    @overload
    def load(self, name: str, *, type: type[T]) -> T | None: ...
    @overload
    def load(self, name: str, default: D, *, type: type[T]) -> T | D: ...
    def load(self, name: str, default: Any = None, *, type: Any = None) -> Any:
        """Return a cursor, or ``default`` if it was never saved. It is decoded into ``type``, or else into the default's class."""
        return _cursors.load(self._blocking("load"), name, default, type)

    @overload
    def enqueue(self, name: str, task: TaskCall[T] | TakesNone[T], **options: Unpack[OptionArguments]) -> Child[T]: ...
    @overload
    def enqueue(self, name: str, task: TakesOne[A, T], args: A, **options: Unpack[OptionArguments]) -> Child[T]: ...
    def enqueue(self, name: str, task: Any, args: Any = NO_ARGS, **options: Unpack[OptionArguments]) -> Child[Any]:
        """Create the child ``name``, or return it if an earlier attempt has. The other arguments are those of ``Client.enqueue``.

        The handler must pass the child to ``wait_for`` before it returns. At a quota, this can suspend the job.
        """
        return without_loop(self._family(self._blocking("enqueue")).enqueue(name, task, args, options, aio=False))

    def enqueue_many(self, jobs: NamedJobs) -> list[Child[Any]]:
        """Enqueue children in few requests: ``run.enqueue_many({"cover": NewJob.of(draw, text)})``. Raises the first rejection."""
        return without_loop(self._family(self._blocking("enqueue_many")).enqueue_many(named_jobs(jobs), aio=False))

    @overload
    def wait_for(self, children: Iterable[Child[T]], *, when: Literal["succeeded"] = "succeeded") -> list[T]: ...
    @overload
    def wait_for(self, children: Iterable[Child[T]], *, when: Literal["ended"]) -> list[JobResult[T]]: ...
    def wait_for(self, children: Iterable[Child[Any]], *, when: str = "succeeded") -> list[Any]:
        """Return the children's results in order. If one is unfinished, suspend the job; its handler later runs again from the top.

        Raises ChildFailed for the first unsuccessful child, unless ``when="ended"`` asks for outcomes instead of results.
        Raises ResultsMissing if a child has been deleted.
        """
        return without_loop(self._family(self._blocking("wait_for")).wait_for(listed_children(children), when, aio=False))

    @overload
    def wait_for_signal(self, name: str, timeout: Duration) -> Any: ...
    @overload
    def wait_for_signal(self, name: str, timeout: Duration, *, type: type[T]) -> T: ...
    def wait_for_signal(self, name: str, timeout: Duration, *, type: Any = None) -> Any:
        """Return a signal's value, decoded into ``type``. If it has not arrived, suspend the job as ``wait_for`` does.

        Raises SignalTimeout once ``timeout``, at most 30 days, has passed without the signal.
        """
        return without_loop(_waits.wait_for_signal(self._blocking("wait_for_signal"), name, timeout, type, aio=False))

    def sleep(self, name: str, duration: Duration) -> None:
        """Suspend the job for ``duration``, at most 30 days, as ``wait_for`` does. A later attempt does not repeat the sleep."""
        without_loop(_waits.sleep(self._blocking("sleep"), name, duration, aio=False))


class AsyncRun:
    """``run.aio``: the methods of Run with the same names, as coroutines. A cancellation waits for the request in flight."""

    def __init__(self, run: Resumable) -> None:
        self._run = run
        self._resume = run._resuming()
        self._family = run._family(self._resume)

    @overload
    async def step(self, name: str, function: Callable[P, Awaitable[T]], /, *args: P.args, **kwargs: P.kwargs) -> T: ...
    @overload
    async def step(self, name: str, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T: ...
    async def step(self, name: str, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """See ``Run.step``. The function runs on the event loop; for one that blocks, use ``step(name, asyncio.to_thread, function)``."""
        return await _steps.Step(self._run, self._resume, name, function, args, kwargs).run_async()

    async def step_as(self, type: type[T], name: str, function: Callable[P, object], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """See ``Run.step_as``."""
        return await _steps.Step(self._run, self._resume, name, function, args, kwargs, type).run_async()

    async def save(self, name: str, value: object) -> None:
        """See ``Run.save``."""
        await self._resume.offload(_cursors.save, self._resume, name, _cursors.encode_cursor(name, value))

    @overload
    async def load(self, name: str, default: None = None) -> Any: ...
    @overload
    async def load(self, name: str, default: T) -> T: ...
    @overload
    async def load(self, name: str, *, type: type[T]) -> T | None: ...
    @overload
    async def load(self, name: str, default: D, *, type: type[T]) -> T | D: ...
    async def load(self, name: str, default: Any = None, *, type: Any = None) -> Any:
        """See ``Run.load``."""
        return await self._resume.offload(_cursors.load, self._resume, name, default, type)

    @overload
    async def enqueue(self, name: str, task: TaskCall[T] | TakesNone[T], **options: Unpack[OptionArguments]) -> Child[T]: ...
    @overload
    async def enqueue(self, name: str, task: TakesOne[A, T], args: A, **options: Unpack[OptionArguments]) -> Child[T]: ...
    async def enqueue(self, name: str, task: Any, args: Any = NO_ARGS, **options: Unpack[OptionArguments]) -> Child[Any]:
        """See ``Run.enqueue``."""
        return await self._family.without_blocking(self._family.enqueue, name, task, args, options)

    async def enqueue_many(self, jobs: NamedJobs) -> list[Child[Any]]:
        """See ``Run.enqueue_many``."""
        return await self._family.without_blocking(self._family.enqueue_many, named_jobs(jobs))

    @overload
    async def wait_for(self, children: Iterable[Child[T]], *, when: Literal["succeeded"] = "succeeded") -> list[T]: ...
    @overload
    async def wait_for(self, children: Iterable[Child[T]], *, when: Literal["ended"]) -> list[JobResult[T]]: ...
    async def wait_for(self, children: Iterable[Child[Any]], *, when: str = "succeeded") -> list[Any]:
        """See ``Run.wait_for``."""
        return await self._family.wait_for(listed_children(children), when, aio=True)

    @overload
    async def wait_for_signal(self, name: str, timeout: Duration) -> Any: ...
    @overload
    async def wait_for_signal(self, name: str, timeout: Duration, *, type: type[T]) -> T: ...
    async def wait_for_signal(self, name: str, timeout: Duration, *, type: Any = None) -> Any:
        """See ``Run.wait_for_signal``."""
        return await _waits.wait_for_signal(self._resume, name, timeout, type, aio=True)

    async def sleep(self, name: str, duration: Duration) -> None:
        """See ``Run.sleep``."""
        await _waits.sleep(self._resume, name, duration, aio=True)
