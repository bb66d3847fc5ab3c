"""The threads and tasks that a stopped attempt leaves in a handler process. _programs has its subprocesses."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from typing import Any

from .._network._http import clock
from .._run import Run, current_run

SETTLE = 0.25  # seconds for daemon threads and tasks to finish. Libraries keep such ones forever, so a slot must not wait for them.
_HAS_CONTEXT = hasattr(asyncio.Task, "get_context")  # since Python 3.12


class Leftovers:
    """Finds what has started since this object was created. Use it in the main thread, while the loop is not running."""

    def __init__(self, loop: asyncio.AbstractEventLoop, run: Run) -> None:
        self._loop = loop
        self._run = run
        self._earlier_threads = threading.enumerate()
        self._earlier_tasks = () if _HAS_CONTEXT else asyncio.all_tasks(loop)

    def wait(self, pause: Callable[[], object], overdue: Callable[[], bool]) -> list[str]:
        """Let them finish, and name those that do not."""
        end = clock() + SETTLE
        while True:
            threads, tasks = self._threads(), self.tasks()
            if not (threads or tasks) or overdue() or (clock() >= end and all(one.daemon for one in threads)):
                return [f"the thread {one.name}" for one in threads] + [f"the task {_name(one)}" for one in tasks]
            pause()

    def _threads(self) -> list[threading.Thread]:
        return [one for one in threading.enumerate() if one not in self._earlier_threads and not _is_shared(one)]

    def tasks(self) -> list[asyncio.Task[Any]]:
        """List the unfinished tasks. Before Python 3.12, this includes new ones of the lifespan."""
        new: set[Any] = asyncio.all_tasks(self._loop).difference(self._earlier_tasks)
        return [one for one in new if not hasattr(one, "get_context") or one.get_context().get(current_run) is self._run]


def _is_shared(thread: threading.Thread) -> bool:
    """Report whether a thread belongs to a client of ours, or to a pool whose calls _executors tracks."""
    owner = getattr(getattr(thread, "_target", None), "__module__", None) or type(thread).__module__
    return owner in (
        "concurrent.futures.thread",
        "anyio._backends._asyncio",
        "fairlane._network._failover",
        "fairlane._resumption._threads",
    )


def _name(task: asyncio.Task[Any]) -> str:
    return getattr(task.get_coro(), "__qualname__", task.get_name())
