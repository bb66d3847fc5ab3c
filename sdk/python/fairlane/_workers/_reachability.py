"""Warns while a worker cannot reach the cluster. The Go and TypeScript SDKs use the same times."""

from __future__ import annotations

from collections.abc import Callable

from .._network._core import WARN_EVERY, logger
from .._network._http import clock

# Seconds for which these requests fail before the first warning. A failover takes less.
REGISTER_PATIENCE, HEARTBEAT_PATIENCE = 2.0, 5.0
PROBE_AFTER = 2.0  # seconds for which a claim fails before a heartbeat is sent early


class Reachability:
    """Only registrations and heartbeats report to it, because only they get a prompt response."""

    def __init__(self) -> None:
        self._since: float | None = None  # the first failure
        self._next = 0.0
        self._warned = False

    def failed(self, what: str, patience: float, cause: object) -> None:
        """Record a failed attempt, and log a warning if one is due."""
        now, since = clock(), self._since
        if since is None:
            self._since, self._next = now, now + patience
        elif now >= self._next:
            self._warned, self._next = True, now + WARN_EVERY
            logger.warning("%s; retrying (failing for %.0f s): %s", what, now - since, cause)

    def reached(self) -> None:
        """End an outage. Its message is a warning too, so that whoever saw the others sees it."""
        since, warned = self._since, self._warned
        self._since, self._warned = None, False
        if warned and since is not None:
            logger.warning("connected to the cluster after %.0f s", clock() - since)


def prober(heartbeat: Callable[[], None]) -> Callable[[Exception], None]:
    """Return a function for the failed attempts of one claim.

    If they persist, it requests a heartbeat, which an idle worker would otherwise send only an interval later.
    """
    since: float | None = None

    def failed(_: Exception) -> None:
        nonlocal since
        if since is None:
            since = clock()
        elif clock() - since >= PROBE_AFTER:
            since = clock()
            heartbeat()

    return failed
