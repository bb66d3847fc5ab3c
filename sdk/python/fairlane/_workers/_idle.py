"""Decides when a worker with ``exit_when_idle`` exits.

When no job has run for long enough, a check starts: waiting claims are settled, and each lane sends one claim that does not wait. The
cluster decides such a claim through its log, so an empty response proves that nothing was ready. A lane with that response stops
claiming. Any job cancels the check and runs as usual, so the worker only exits with no job and no claim outstanding.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from .._network._http import clock

if TYPE_CHECKING:
    from ._session import Session

# Seconds after which an incomplete check starts again, with twice as much time. Otherwise one lane without a response would keep the
# others from claiming, and their responses would become stale. The other SDKs use the same times.
FIRST_CHECK = 1.0
MAX_CHECK = 60.0


class Check:
    """One round of claims."""

    def __init__(self, limit: float) -> None:
        self.limit = limit
        self.expires = clock() + limit
        self.empty: set[int] = set()  # the lanes for which the cluster had nothing


class IdleWatch:
    """Watches one session, whose lock guards it."""

    def __init__(self, session: Session) -> None:
        self.check: Check | None = None
        self._session = session
        self._watching = False
        self._running = 0  # slots that have a job
        self._since = 0.0  # when the last job ended

    def started(self) -> None:
        """Record that a slot has a job."""
        with self._session.changed:
            self._running += 1
            cancelled, self.check = self.check, None
        if cancelled:
            self._session.take()

    def ended(self) -> None:
        """Record that a slot has reported its outcome and has no further job. The caller holds the lock."""
        self._running -= 1
        self._since = clock()
        if self._watching and not self._running:
            self._session.changed.notify_all()

    def is_empty(self, lane: int) -> bool:
        """Report whether the check in progress has found the lane empty."""
        check = self.check
        return check is not None and lane in check.empty

    def wait(self, after: float) -> bool:
        """Wait until the worker has been idle for ``after`` seconds. Returns False if the session drains or ends first."""
        session = self._session
        with session.changed:
            self._watching, self._since = True, clock()
        while True:
            with session.changed:
                if session.draining or session.taking.ended:
                    return False
                check, now = self.check, clock()
                if self._running or any(former.busy() for former in session.worker._former):
                    self._since = now
                    session.changed.wait(1)
                    continue
                if check and len(check.empty) == len(session.lanes) and not session.busy():
                    return True
                due = check.expires if check else self._since + after
                if now < due:
                    session.changed.wait(min(due - now, 1))
                    continue
                self.check = Check(min(2 * check.limit, MAX_CHECK) if check else FIRST_CHECK)
            session.book.settle_below(session.book.next)
            session.take()
