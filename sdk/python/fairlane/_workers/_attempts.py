"""The handlers that run in a worker, across its sessions, and those among them that ignore the request to stop."""

from __future__ import annotations

import sys
import threading
import time
import traceback

from .._failure import Failure
from .._network._core import logger
from .._network._http import clock
from .._run import Snooze
from ._lease import Claim
from ._loop import awaiting

LINGER = 0.25  # seconds that a retry waits in its slot; after a timeout, it often arrives before the earlier attempt is told to stop
MAX_SNOOZE = 30.0  # seconds
REMEDY = "Make the handler call run.check() and set timeouts on its I/O, or use Worker(..., processes=True) so that it can be killed"


class Attempts:
    """Ensures that a worker never runs two attempts of one job concurrently. Safe for threads."""

    def __init__(self, stop_within: float, killable: bool) -> None:
        self._stop_within = stop_within
        self._killable = killable
        self._running: dict[int, Claim] = {}  # by job ID
        self._reported: set[int] = set()  # fencing tokens

    def begin(self, claim: Claim) -> BaseException | None:
        """Record an attempt. If an earlier one is still running, return the outcome that this one gets instead."""
        claim.thread = threading.get_ident()
        if greenlet := sys.modules.get("greenlet"):  # under gevent, a thread is a greenlet
            claim.greenlet = greenlet.getcurrent()
        earlier = self._running.setdefault(claim.id, claim)
        if earlier is claim:
            return None
        end = clock() + LINGER
        while clock() < end:
            time.sleep(0.01)
            if (earlier := self._running.setdefault(claim.id, claim)) is claim:
                return None
        late = clock() - earlier.told if earlier.why else 0.0
        delay = min(max(late, 0.5), MAX_SNOOZE)
        if not self._is_hung(earlier):
            return Snooze(min(delay, max(self._stop_within - late, 0.5)))
        if not earlier.max_run:
            return Snooze(delay)  # it only lost its lease, and may take as long as it needs
        # A release would bring the job straight back. A failure makes it avoid this worker, and end after max_attempts.
        return Failure(f"attempt {earlier.job.attempt} is still running on this worker, {late:.0f} s after it was told to stop. {REMEDY}")

    def end(self, claim: Claim) -> None:
        """Record that the handler of an attempt has returned."""
        del self._running[claim.id]

    def _is_hung(self, claim: Claim) -> bool:
        if self._killable or (claim.executor_work and claim.executor_work.only_background):
            return False
        return claim.why is not None and clock() - claim.told >= self._stop_within

    def hung(self) -> list[Claim]:
        """List the attempts that should have stopped by now."""
        return [claim for claim in self._running.copy().values() if self._is_hung(claim)]

    def report(self) -> None:
        """Log each hung handler once, with its stack. Only one thread may call this."""
        hung = self.hung()
        for claim in hung:
            if claim.fence not in self._reported:
                logger.warning(
                    "job %d %s is still running %.0f s after it was told to stop. It keeps its slot, and this worker does not run the "
                    "job again until it returns. %s. It is at:\n%s",
                    claim.id,
                    claim.kind,
                    clock() - claim.told,
                    REMEDY,
                    _stack(claim),
                )
        self._reported = {claim.fence for claim in hung}


def _stack(claim: Claim) -> str:
    calls = claim.executor_work.running() if claim.executor_work else []
    return _frames(claim) + (f"\nIts executor work is still running: {', '.join(calls)}" if calls else "")


def _frames(claim: Claim) -> str:
    stack = awaiting(task) if (task := claim.task) else None
    if not stack and (frame := sys._current_frames().get(claim.thread) or getattr(claim.greenlet, "gr_frame", None)):
        stack = traceback.extract_stack(frame)
    return "".join(stack.format()).rstrip() if stack else "  an unknown place"
