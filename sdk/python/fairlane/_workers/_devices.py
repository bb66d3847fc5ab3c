"""Gives each attempt its own indexes of the counted resources that it needs: docs/features/resources.md#devices."""

from __future__ import annotations

import math
import threading
from collections.abc import Callable, Collection, Mapping, Sequence

from .._network._core import logger
from .._network._http import clock
from .._run import MAX_DEVICES, GiveBack
from ._lease import Claim

MAX_WAIT = 10.0  # seconds that a job waits for devices, if a tenth of its max_run is not shorter
POLL = 0.05  # seconds between two checks of whether a waiting job was stopped
PAUSE = 1.0  # seconds for which a slot claims no job after it has released one
WARNING_GAP = 10.0  # seconds

Choose = Callable[[str, Collection[int], int], Sequence[int]]  # picks that many of a resource's free indexes


class NotStarted(GiveBack):
    """Releases a job whose handler was never entered. Whoever creates it logs the reason, if there is one."""


def lowest(resource: str, free: Collection[int], count: int) -> Sequence[int]:
    """Choose the lowest indexes."""
    return sorted(free)[:count]


class Devices:
    """The free indexes of a worker's resources, across its sessions. Safe for threads."""

    def __init__(self, resources: Mapping[str, int]) -> None:
        self._free = {name: set(range(count)) for name, count in resources.items() if count <= MAX_DEVICES}
        self._changed = threading.Condition()
        self._warned = -math.inf

    def take(self, claim: Claim, choose: Choose, stopped: Callable[[], bool]) -> NotStarted | None:
        """Set ``claim.devices``, or return the outcome that the job gets instead.

        The cluster frees the amounts when a claim ends, so this may have to wait for the work of a stopped attempt.
        """
        if not self._free:  # parsing the job is costly
            return None
        needs = {name: count for name, count in claim.job.needs.items() if name in self._free}
        if not needs:
            return None
        end = clock() + min(MAX_WAIT, claim.max_run / 10 or MAX_WAIT)
        with self._changed:
            while any(len(self._free[name]) < count for name, count in needs.items()):
                if stopped():
                    return NotStarted(0)
                if clock() >= end:
                    break
                self._changed.wait(min(POLL, end - clock()))
            else:
                claim.devices = {name: tuple(sorted(choose(name, self._free[name], count))) for name, count in needs.items()}
                for name, indexes in claim.devices.items():
                    self._free[name].difference_update(indexes)
                return None
            if warn := clock() - self._warned >= WARNING_GAP:
                self._warned = clock()
        if warn:
            logger.warning(
                "job %d %s: a stopped attempt still uses the devices that this job needs; releasing the job", claim.id, claim.kind
            )
        return NotStarted(PAUSE)

    def release(self, claim: Claim) -> None:
        """Free an attempt's indexes, once its work has ended."""
        if claim.devices:
            with self._changed:
                for name, indexes in claim.devices.items():
                    self._free[name].update(indexes)
                self._changed.notify_all()
