"""Tells the executor calls that a handler waits for from those that it only started, such as a loop that all jobs share."""

from __future__ import annotations

import asyncio
import contextlib
import sys
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future
from types import FrameType
from typing import Any


def watch(future: Future[Any], waited: Callable[[], object]) -> None:
    """Call ``waited`` in each thread that blocks on an unfinished future, even with a timeout, or that polls it in a loop."""
    plain: Any = type(future)
    poller: FrameType | None = None

    def result(timeout: float | None = None) -> Any:
        waited()
        return plain.result(future, timeout)

    def exception(timeout: float | None = None) -> Any:
        waited()
        return plain.exception(future, timeout)

    def done() -> bool:
        # A function that looks once, to restart a shared loop that has crashed, is not waiting, however often it is called.
        nonlocal poller
        caller = sys._getframe(1)
        while caller.f_code.co_name in ("<genexpr>", "<listcomp>") and caller.f_back:
            caller = caller.f_back
        if caller is poller:
            waited()
        poller = caller
        return plain.done(future)

    vars(future).update(result=result, exception=exception, done=done, _waiters=_Waiters(waited))


def unwatch(future: Future[Any]) -> None:
    """Undo ``watch``, whose reference cycles would keep the result and the poller's variables."""
    for name in ("result", "exception", "done"):
        vars(future).pop(name, None)


class _Waiters(list[object]):
    """Where ``concurrent.futures.wait`` and ``as_completed`` register. They call no method of the future."""

    def __init__(self, waited: Callable[[], object]) -> None:
        self.waited = waited

    def append(self, waiter: object) -> None:
        self.waited()
        super().append(waiter)


def is_awaited(future: Future[Any], task: asyncio.Task[Any]) -> bool:
    """Report whether a suspended task awaits a future, also through ``shield`` or ``wait``, which do not pass a cancellation on."""
    seen: set[object] = set()
    found = set(_woken_by(getattr(future, "_done_callbacks", ())))
    while found and task not in found:
        seen |= found
        found = {woken for one in found for woken in _woken_by(pair[0] for pair in getattr(one, "_callbacks", None) or ())} - seen
    return bool(found)


def _woken_by(callbacks: Iterable[Any]) -> Iterator[object]:
    """Yield the tasks and futures to which asyncio's own done callbacks pass an outcome."""
    for callback in callbacks:
        held = [getattr(callback, "__self__", None)]
        if getattr(callback, "__module__", None) in ("asyncio.futures", "asyncio.tasks"):
            for cell in getattr(callback, "__closure__", None) or ():
                with contextlib.suppress(ValueError):  # the cell is empty
                    held.append(cell.cell_contents)
        yield from filter(asyncio.isfuture, held)
