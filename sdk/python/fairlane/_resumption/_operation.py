"""One call of a step or a wait. Operations are written once, as coroutines, which never suspend if their caller is a thread."""

from __future__ import annotations

import asyncio
import itertools
import threading
from collections.abc import Awaitable, Callable, Iterator
from typing import Any, TypeVar

from .._network._core import Message
from .._network._http import call_on, clock
from ._checkpoints import Record

T = TypeVar("T")

TICK = 0.0025  # seconds

_ids = itertools.count(1)


def running_loop() -> asyncio.AbstractEventLoop | None:
    """Return the calling thread's event loop, if it is running."""
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


def current_caller() -> object:
    """Identify the calling task or thread."""
    return (running_loop() and asyncio.current_task()) or threading.get_ident()


class Operation:
    """An operation whose caller blocks. ``type`` is STEP, WAIT, or empty for a request that has no recorded outcome."""

    loop: asyncio.AbstractEventLoop | None = None

    def __init__(self, type: str = "", name: str = "") -> None:
        self.id = next(_ids)
        self.type = type
        self.name = name
        self.caller = current_caller()
        self.called = clock()
        # The operations on a blocked event loop cannot advance, so this one must not wait for them.
        self.blocks_loop = not self.loop and running_loop() is not None
        self.attempt = 0  # as in Sequencer.id
        self.parent: Operation | None = None
        self.key = ""
        self.after = 0
        self.idle_ms = 0
        self.turns = 0  # the number of outcomes that were delivered before the call
        self.record: Record | None = None
        self.barrier = 0  # the requests up to this one can still return an earlier outcome
        self.fields: Message = {}  # of a new wait
        self.calls: dict[str, int] = {}  # of the steps inside this one, by name
        self.output = bytearray()
        self.running = False  # its function
        self.interrupted = False  # its function has received a suspension
        self.tainted = False  # its function has received the error that fails the attempt
        self.cancelled = False
        self._lingering: dict[str, tuple[object, float, float]] = {}  # by reason: the event, the seconds counted, and when
        if not self.loop:
            self._woken = threading.Event()

    def ancestors(self) -> Iterator[Operation]:
        """Yield the running steps that enclose this operation, from the inside out."""
        step = self.parent
        while step:
            if step.running:
                yield step
            step = step.parent

    def position(self) -> Message:
        """Return the fields that record when the handler called it."""
        return {"after": str(self.after), "parent": self.parent.key if self.parent else "", "idleMs": str(self.idle_ms)}

    def linger(self, reason: str, event: object, seconds: float) -> float:
        """Return the next sleep of a short pause for the handler's other branches, or 0 at its end. A new ``event`` restarts it.

        Each sleep counts for at most TICK, because whatever stalls the caller, such as a busy CPU, also stalls those branches.
        """
        now = clock()
        previous, counted, at = self._lingering.get(reason, (event, 0.0, now))
        counted = counted + min(now - at, TICK) if previous == event else 0.0
        self._lingering[reason] = event, counted, now
        return min(max(seconds - counted, 0), TICK)

    def is_stranded(self) -> bool:
        """Report whether its event loop has stopped."""
        return self.loop is not None and not self.loop.is_running()

    async def call(self, function: Callable[..., T], *args: Any) -> T:
        """Call a function that blocks."""
        return function(*args)

    def wake(self) -> None:
        """End the current or the next ``sleep``. Any thread can call this."""
        self._woken.set()

    async def sleep(self, seconds: float) -> None:
        """Wait for ``wake``. This can return early, because nothing wakes a thread when its handler is told to stop."""
        self._woken.wait(min(seconds, 0.1))
        self._woken.clear()


class AsyncOperation(Operation):
    """An operation of ``run.aio``. ``offload`` calls a function in a thread."""

    def __init__(self, type: str, name: str, offload: Callable[..., Awaitable[Any]]) -> None:
        self.loop = self._loop = asyncio.get_running_loop()
        super().__init__(type, name)
        self._offload = offload
        self._event = asyncio.Event()
        self._is_woken = self._is_sleeping = False

    async def call(self, function: Callable[..., T], *args: Any) -> T:
        return await self._offload(function, *args)

    def wake(self) -> None:
        self._is_woken = True
        if self._is_sleeping:  # most operations never sleep, and waking a loop from a thread is costly
            call_on(self._loop, self._event.set)

    async def sleep(self, seconds: float) -> None:
        timer = self._loop.call_later(min(seconds, 1.0), self._event.set)
        self._is_sleeping = True
        try:
            await (asyncio.sleep(0) if self._is_woken else self._event.wait())
        finally:
            self._is_woken = self._is_sleeping = False
            timer.cancel()
            self._event.clear()


async def until_done(future: asyncio.Future[T], may_cancel: Callable[[], bool]) -> T:
    """Await a future. If the caller is cancelled, cancel the future only if that is allowed, and still wait for its end."""
    cancelled: tuple[Any, ...] | None = None  # anyio recognizes its own cancellations by their arguments
    done = asyncio.Event()
    future.add_done_callback(lambda _: done.set())
    while not future.done():
        try:
            await done.wait()
        except asyncio.CancelledError as error:
            cancelled = error.args
            if may_cancel():
                future.cancel()
    if cancelled is not None:
        if not future.cancelled():
            future.exception()  # or asyncio logs that it was never retrieved
        raise asyncio.CancelledError(*cancelled)
    return future.result()
