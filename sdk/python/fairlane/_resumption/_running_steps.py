"""Tracks which of an attempt's steps are slow. See "Running steps" in docs/replay-protocol.md."""

from __future__ import annotations

import math
import threading
from collections.abc import Callable, Sequence

from .._network._core import Message
from .._network._http import clock

SLOW = 1.0  # seconds after which a step is reported
MAX_LISTED = 8


class RunningSteps:
    """Thread-safe. It is in the worker's process, so steps are numbers."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._steps: dict[int, tuple[float, str, Sequence[int]]] = {}  # start, name and enclosing steps, oldest first
        self._reported: list[int] | None = None  # in the latest request

    def note(self, step: int, name: str, ancestors: Sequence[int]) -> None:
        """Add a step whose function starts or, without a name, remove one whose function has ended."""
        with self._lock:
            if name:
                self._steps[step] = clock(), name, ancestors
            else:
                self._steps.pop(step, None)

    def _listed(self, now: float) -> list[int]:
        slow = [step for step, (began, _, _) in self._steps.items() if now - began >= SLOW]
        enclosing = {outer for step in slow for outer in self._steps[step][2]}
        return [step for step in slow if step not in enclosing][:MAX_LISTED]

    def due_in(self) -> float:
        """Return the seconds until a step may need a report, or 0 if one does."""
        with self._lock:
            now = clock()
            if set(self._listed(now)).difference(self._reported or ()):
                return 0
            return next((SLOW - (now - began) for began, _, _ in self._steps.values() if now - began < SLOW), math.inf)

    def stamp(self, numbered: Callable[[], Message]) -> Message:
        """Return the fields of ``numbered``, and the list as of their sequence number."""
        with self._lock:
            fields, now = numbered(), clock()
            if (listed := self._listed(now)) or self._reported is not None:
                self._reported = listed
                steps = (self._steps[step] for step in listed)
                fields["running"] = {"steps": [{"name": name, "durationMs": str(int((now - began) * 1000))} for began, name, _ in steps]}
            return fields
