"""What one attempt has done with its steps and waits, in the handler's own process."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import math
import os
import threading
import time
from collections.abc import Callable, Collection, Generator, Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from typing import TYPE_CHECKING, Any, NoReturn, TypeVar

from .._errors import InvalidArgument, Suspended, permanent
from .._network._http import clock
from ._checkpoints import Checkpoints, check_name

if TYPE_CHECKING:
    from .._messages import JobInfo
    from .._run import Sink

T = TypeVar("T")

PATIENCE = 60.0  # seconds for which the steps that are still running can delay the report of a failure
POLL = 0.01  # seconds
THREADS = 16  # concurrent requests of one async handler

# The steps whose functions enclose the caller. A fake cluster runs a child in its parent's context, so some can be another attempt's.
_enclosing: contextvars.ContextVar[tuple[object, ...]] = contextvars.ContextVar("fairlane steps", default=())


class Resume:
    """Created on an attempt's first use of checkpoints. Thread-safe."""

    def __init__(self, sink: Sink, pid: int) -> None:
        self.suspension: tuple[str, timedelta | None] | None = None  # the arguments of Suspended
        self.unawaited: dict[int, str] = {}  # names of children, by first ID
        self.finished: dict[int, dict[str, Any]] = {}  # children with their results, by first ID
        self.added_children = False
        self._sink = sink
        self._pid = pid or os.getpid()
        self._lock = threading.Lock()
        self._names: set[tuple[str, str]] = set()  # of steps and children that are in progress or complete
        self._running: dict[object, asyncio.AbstractEventLoop | None] = {}  # operations, with the loops that they need
        self._interrupted: set[object] = set()  # the steps whose functions have received the suspension
        self._closed = False
        self._give_up = math.inf
        self._executor: ThreadPoolExecutor | None = None

    @property
    def checkpoints(self) -> Checkpoints:
        """The job's checkpoints."""
        if os.getpid() != self._pid:
            raise RuntimeError("a forked process cannot use the job's checkpoints; use them in the handler's own process")
        return self._sink.checkpoints()

    @contextlib.contextmanager
    def operation(
        self, what: str = "", names: Collection[str] = (), loop: asyncio.AbstractEventLoop | None = None
    ) -> Generator[None, None, None]:
        """Wrap a step, an enqueue or a wait, which the end of the attempt waits for. Unless it raises, it uses up ``names``."""
        if self.suspension:
            self.suspend()
        if why := self._sink.why(0):
            raise why
        for name in names:
            check_name(what, name)
        token, keys = object(), {(what, name) for name in names}
        with self._lock:
            if self._closed:
                raise RuntimeError("the attempt cannot start a step, an enqueue or a wait, because its handler has returned")
            if taken := keys & self._names:
                raise used_twice(*min(taken))
            self._names |= keys
            self._running[token] = loop
        try:
            yield
        except BaseException:
            with self._lock:
                self._names -= keys
            raise
        finally:
            del self._running[token]

    def suspend(self, signal: str = "", timeout: timedelta | None = None) -> NoReturn:
        """Record a suspension, unless there already is one, and unwind the handler."""
        with self._lock:
            self.suspension = self.suspension or (signal, timeout)
            self._interrupted.update(_enclosing.get())
        raise Suspended(*self.suspension)

    @contextlib.contextmanager
    def step_function(self) -> Generator[None, None, None]:
        """Wrap the call of a step's function. If that catches a suspension, its value is not the step's, and must not be saved."""
        step = object()
        token = _enclosing.set((*_enclosing.get(), step))
        try:
            yield
        finally:
            _enclosing.reset(token)
        if step in self._interrupted:
            self.suspend()

    # ---- async handlers

    async def offload(self, function: Callable[..., T], *args: Any) -> T:
        """Call a blocking function in a thread. The loop's default executor is not used, because the application can fill it."""
        with self._lock:
            executor = self._executor = self._executor or ThreadPoolExecutor(THREADS, "fairlane checkpoints")
        context = contextvars.copy_context()
        future = asyncio.get_running_loop().run_in_executor(executor, lambda: context.run(function, *args))
        return await until_done(future, lambda: False)

    def may_cancel_steps(self) -> bool:
        """Report whether cancelling the caller of a step cancels its function. A task group reacts to a suspension that way."""
        return not self.suspension or self._sink.why(0) is not None

    # ---- the end of the attempt

    def wait(self, *, raised: bool) -> None:
        """Let the running operations finish, if the job will need their checkpoints."""
        for _ in self._pauses(raised):
            time.sleep(POLL)

    async def wait_async(self, *, raised: bool) -> None:
        """Like ``wait``. A cancellation does not end it."""
        for _ in self._pauses(raised):
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.sleep(POLL)

    def _pauses(self, raised: bool) -> Iterator[None]:
        if not (raised or self.suspension or self.unawaited) or os.getpid() != self._pid:
            return
        with self._lock:
            self._closed = True
        while any(loop is None or loop.is_running() for loop in self._running.copy().values()):
            why = self._sink.why(0)
            if why or not self.suspension:
                self._give_up = min(self._give_up, clock() + PATIENCE)
            if clock() >= self._give_up or (why and why.reason == "LOST_CLAIM"):
                return
            yield

    def overruling(self, job: JobInfo, error: BaseException | None) -> BaseException | None:
        """Return the outcome that replaces the handler's return value or ``error``, if there is one."""
        if self.suspension:
            return None if isinstance(error, Suspended) else Suspended(*self.suspension)
        if error is None and (names := list(self.unawaited.values())):
            others = f" and {len(names) - 1} more" if len(names) > 1 else ""
            return permanent(
                InvalidArgument(
                    f"{job.kind} returned without waiting for its child {names[0]!r}{others}. Pass every child to run.wait_for, or "
                    "enqueue independent jobs with a client"
                )
            )
        return None

    def close(self) -> None:
        """Start no further operation."""
        with self._lock:
            self._closed = True
            executor, self._executor = self._executor, None
        if executor:
            executor.shutdown(wait=False)


def used_twice(what: str, name: str) -> InvalidArgument:
    """Return the error for a repeated name."""
    return permanent(
        InvalidArgument(
            f'the {what} {name!r} was used twice in one attempt; give each {what} its own name, such as f"page:{{n}}" in a loop'
        )
    )


async def until_done(future: asyncio.Future[T], may_cancel: Callable[[], bool]) -> T:
    """Await a future. If the caller is cancelled, cancel the future only if that is allowed, and still wait for its end."""
    cancelled = False
    while not future.done():
        try:
            await asyncio.wait([future])
        except asyncio.CancelledError:
            cancelled = True
            if may_cancel():
                future.cancel()
    if cancelled:
        if not future.cancelled():
            future.exception()  # or asyncio logs that it was never retrieved
        raise asyncio.CancelledError
    return future.result()
