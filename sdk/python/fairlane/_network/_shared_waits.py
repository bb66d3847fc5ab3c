"""Lets the waits of one client share WaitResults requests.

There is no background thread or task. A waiting caller sends the request for its whole group, and another takes over when it leaves.
"""

from __future__ import annotations

import asyncio
import math
import threading
from dataclasses import dataclass

from .._errors import Broken, FairlaneError, NoAnswer
from ._core import ATTEMPT, Call, Core, Message, new_nonce
from ._http import Event, LoopIO, clock

WAIT_RESULTS = "ResultService/WaitResults"
MAX_WAITS = 256  # in one group
MAX_REQUESTS = 2  # of one group in flight; the newer one makes the older one return
UNSHARED = 60.0  # seconds for which waits use JobService/Wait after a node or a proxy has rejected WaitResults


class NotShared(Exception):
    """The caller must use JobService/Wait, which either works or fails with the error for its own job."""


@dataclass(eq=False, slots=True)
class _Wait:
    job: str
    result: Message | None = None
    dismissed: bool = False  # it must raise NotShared
    woken: Event | None = None


async def wait_shared(core: Core, job: int, until: float, deadline: float) -> Message | None:
    """Return a JobResult message, or None at ``until``. Raises NoAnswer if an outage lasts until ``deadline``, or NotShared."""
    if not isinstance(core, Core) or clock() < core.nodes.unshared_until:  # the fakes have only JobService/Wait
        raise NotShared
    wait = _Wait(str(job))
    while not (group := next((one for one in core.wait_groups if one.join(wait)), None)):
        core.wait_groups.append(WaitGroup())
    try:
        if isinstance(core.io, LoopIO):
            await asyncio.sleep(0)  # the waits that begin in this iteration share the first request
        while not wait.result and clock() < until:
            if wait.dismissed:
                raise NotShared
            await group.advance(core, wait, until, deadline)
        return wait.result
    finally:
        group.leave(wait)


class WaitGroup:
    """The waits that share a request. Thread-safe."""

    def __init__(self) -> None:
        self._number = new_nonce()
        self._lock = threading.RLock()  # a signal handler can wait too
        self._waits: dict[_Wait, None] = {}  # without an outcome, oldest first
        self._requests: dict[_Wait, set[str]] = {}  # the jobs of the requests in flight, by sender

    def join(self, wait: _Wait) -> bool:
        """Add a wait, unless the group is full."""
        with self._lock:
            if len(self._waits) < MAX_WAITS:
                self._waits[wait] = None
            return wait in self._waits

    def leave(self, wait: _Wait) -> None:
        """Remove a wait, and wake another one if a request is due."""
        with self._lock:
            self._waits.pop(wait, None)
            self._requests.pop(wait, None)
            if (sender := self._unnamed()) and sender.woken:
                sender.woken.set()

    def _unnamed(self) -> _Wait | None:
        """Return the newest wait whose job is in no request, if another request is allowed."""
        if len(self._requests) >= MAX_REQUESTS:
            return None
        named = next(iter(self._requests.values()), ())
        return next((wait for wait in reversed(self._waits) if wait.job not in named), None)

    async def advance(self, core: Core, wait: _Wait, until: float, deadline: float) -> None:
        """Send the group's next request if one is due, and otherwise sleep until ``wait`` has something to do."""
        with self._lock:
            if wait not in self._waits:
                return
            jobs = list(dict.fromkeys(one.job for one in self._waits)) if self._unnamed() else []
            wait.woken = None if jobs else core.io.event()
            if jobs:
                self._requests[wait] = set(jobs)
        if wait.woken:
            await wait.woken.wait(until - clock())
            return
        results = await self._request(core, jobs, until, deadline)
        with self._lock:
            del self._requests[wait]
            for one in [one for one in self._waits if results is None or one.job in results]:
                del self._waits[one]
                one.result, one.dismissed = results and results[one.job], results is None
                if one.woken:
                    one.woken.set()

    async def _request(self, core: Core, jobs: list[str], until: float, deadline: float) -> dict[str, Message] | None:
        """Return the finished and unknown jobs by ID, or None if each wait must send its own request."""
        if core.few_waits.locked():  # other groups need the connection
            until = min(until, clock() + 1)

        def build(_: bool) -> Message:
            return {"ids": jobs, "waitMs": str(max(math.ceil((until - clock()) * 1000), 0)), "group": self._number}

        def failed(error: Exception) -> None:
            if isinstance(error, Broken) and error.hopeless:  # such as a proxy's page for an unknown path
                raise FairlaneError("UNREACHABLE", str(error))
            if not core.nodes.reached:
                raise NotShared

        call = Call(limit=max(until - clock(), 0) + ATTEMPT, harmless=True, waits=True)
        call.failed = failed
        try:
            async with core.few_waits:
                response = await core.call(WAIT_RESULTS, build, call=call, deadline=deadline)
        except NoAnswer:
            raise  # only the sender's own timeout has passed
        except NotShared:
            return None
        except FairlaneError:
            core.nodes.unshared_until = clock() + UNSHARED
            return None
        return {result.get("id", "0"): result for result in response.get("results", ())}
