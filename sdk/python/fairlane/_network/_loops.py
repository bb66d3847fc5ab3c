"""One asyncio client in many event loops, such as one for each request of an async view under WSGI."""

from __future__ import annotations

import asyncio
import os
import weakref
from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

from ._config import Config
from ._core import GOODBYE, Core, Message, logger
from ._http import LoopIO, clock
from ._nodes import Nodes

T = TypeVar("T")

# The event loops that a forked child inherited. Collected, they would take their sockets out of the epoll that the parent still uses.
_inherited: list[object] = []


class LoopCore(Core):
    """The calls of one event loop."""

    def __init__(self, config: Config, nodes: Nodes) -> None:
        super().__init__(config, LoopIO(), nodes)
        self.detached: set[asyncio.Task[Any]] = set()  # the loop itself references tasks only weakly

    async def numbered(self, method: str, message: Message, deadline: float, *, keyed: bool = False) -> Message:
        """Send a call that changes something. The cancellation of a job continues if the calling task is cancelled."""
        send = super().numbered
        if method != "JobService/Cancel":
            return await send(method, message, deadline, keyed=keyed)
        # It is typically called in a finally block, where anyio (and so FastAPI) cancels the task again at each await.
        return await self.detach(f"cancel job {message['id']}", lambda until: send(method, message, until, keyed=keyed), deadline)

    async def detach(self, what: str, operation: Callable[[float], Awaitable[T]], deadline: float) -> T:
        """Run an idempotent operation in a task of its own, which the caller's cancellation does not reach."""

        async def persist() -> T:
            try:
                return await operation(deadline)
            except asyncio.CancelledError:  # the loop is shutting down, and waits for its tasks
                return await operation(min(deadline, clock() + GOODBYE))

        def report(task: asyncio.Task[T]) -> None:
            if not task.cancelled() and task.exception():
                logger.warning("cannot %s: %s", what, task.exception())

        task = asyncio.create_task(persist())
        self.detached.add(task)
        task.add_done_callback(self.detached.discard)
        try:
            await asyncio.wait([task])
        except asyncio.CancelledError:
            task.add_done_callback(report)
            raise
        return task.result()


class _Process:
    """What a client has in one process."""

    def __init__(self, config: Config) -> None:
        self.pid = os.getpid()
        self.nodes = Nodes(config)
        self.running: dict[asyncio.AbstractEventLoop, LoopCore] = {}
        self.cores: list[weakref.ref[LoopCore]] = []  # also those whose loop has stopped while they have calls
        weakref.finalize(self, self.nodes.close)


class LoopCores:
    """A Core for each event loop. They share one session and the idle connections. Loops in several threads can use it concurrently."""

    def __init__(self, config: Config) -> None:
        self._config = config
        self._process = _Process(config)

    def current(self) -> LoopCore:
        """Return the Core of the running loop."""
        process = self._process
        if process.pid != os.getpid():
            _inherited.append(process)
            process.nodes.close()
            process = self._process = _Process(self._config)
        loop = asyncio.get_running_loop()
        core = process.running.get(loop)
        if not core:
            for other in process.running.copy():
                if not other.is_running():
                    process.running.pop(other, None)
            core = process.running[loop] = LoopCore(self._config, process.nodes)
            process.cores.append(weakref.ref(core, process.cores.remove))
        return core

    async def close(self) -> None:
        """Let cancellations of jobs finish, abort all other calls, and end the session. Each wait takes at most a second."""
        own = self.current()
        cores = [core for reference in self._process.cores.copy() if (core := reference())]
        pending = [task for core in cores for task in core.detached.copy() if task.get_loop().is_running()]

        async def finish(deadline: float) -> None:
            while clock() < deadline and not all(task.done() for task in pending):
                await asyncio.sleep(0.005)  # some belong to other loops, and cannot be awaited
            for core in cores:
                core.scope.end()  # first, so that no request opens another session
            try:
                await own.end_session(own.take_session())
            finally:
                own.close()

        await own.detach("close the client", finish, clock() + GOODBYE)
