"""Counts an attempt's unsaved steps against the cluster's grant. See "Limits on steps" in docs/replay-protocol.md."""

from __future__ import annotations

import math
import threading
from collections import Counter
from collections.abc import Callable, Iterator

from .._errors import FairlaneError
from .._network._core import Message, Scope
from .._network._http import BlockingIO, clock
from .._run import Stopped
from .._workers._lease import Claim

MAX_WAIT = 10.0  # seconds for which the cluster holds one request


class Grants:
    """Thread-safe. It is in the worker's process, so steps are numbers, and the parent 0 is the handler."""

    def __init__(self, claim: Claim, sequence: Iterator[int]) -> None:
        self.revision = -1  # until the first grant
        self._claim = claim
        self._sequence = sequence
        self._changed = threading.Condition()
        self._granted = 0
        self._paid = 0
        self._reports = 0  # of costs, for which no step has ended yet
        self._parents: dict[int, int] = {}  # of the steps that run or wait
        self._children = Counter[int]()
        self._running: set[int] = set()  # without those that enclose another step
        self._waiting: dict[int, float] = {}  # since when, oldest first
        self._asked: float = 0  # the grant that the waiting steps of the latest request need
        self._refused = -math.inf  # when a poll last ended without a grant
        self._remaining = claim.max_run
        self._poll: Scope | None = None  # set while the thread that polls is alive
        self._error: FairlaneError | None = None

    def stamp(self) -> Message:
        """Return the sequence number and the counts for a request."""
        with self._changed:
            fields: Message = {"sequence": str(next(self._sequence))}
            if self.revision >= 0:
                fields["steps"] = counts = {"paid": self._paid, "running": len(self._running), "waiting": len(self._waiting)}
                self._asked = sum(counts.values()) if self._waiting else 0
            return fields

    def accept(self, grant: Message) -> None:
        """Adopt the grant of a response, unless a later one has overtaken it."""
        with self._changed:
            if (revision := int(grant.get("revision", 0))) >= self.revision:
                self.revision, self._granted = revision, grant.get("steps", 0)
                self._remaining = int(grant.get("remainingRunMs", 0)) / 1000
                self._set_deadline()
                self._changed.notify_all()

    def note_cost(self) -> None:
        """Count a cost report toward the next step that ends."""
        with self._changed:
            self._reports = min(self._reports + 1, max(len(self._running), 1))

    def enter(self, step: int, parent: int, replays: bool, send: Callable[[Message, Scope], object]) -> bool:
        """Add a step, and report whether it may start. Otherwise it waits until ``take`` succeeds. ``send`` calls AwaitSteps."""
        with self._changed:
            inherits = parent in self._running
            self._running.discard(parent)
            self._parents[step] = parent
            self._children[parent] += 1
            if replays or (self._is_open() and (inherits or not self._waiting)):
                self._running.add(step)
                return True
            self._waiting[step] = clock()
            self._set_deadline()
            if not self._poll:
                self._poll = Scope(BlockingIO())
                threading.Thread(target=self._ask, args=(send,), name="fairlane checkpoints", daemon=True).start()
            return False

    def take(self, step: int, within: float) -> bool:
        """Start a waiting step if the grant allows that within some seconds."""
        with self._changed:
            if self._error:
                raise self._error
            if not self._changed.wait_for(self._is_open, within) or self._claim.why:
                return False
            self._running.add(step)
            self._end_wait(step)
            return True

    def leave(self, step: int) -> None:
        """Remove a step whose function has ended or will not start."""
        with self._changed:
            if step not in self._parents:
                return
            if step in self._waiting and self._claim.why:  # the cluster must see that the job is released while it waits
                self._interrupt()
                return
            if step in self._waiting:
                self._end_wait(step)
            elif self._reports:
                self._reports -= 1
                self._paid += 1
            self._running.discard(step)
            parent = self._parents.pop(step)
            self._children[parent] -= 1
            if not self._children[parent]:
                del self._children[parent]
                if parent in self._parents:
                    self._running.add(parent)
            self._changed.notify_all()

    def has_waited_too_long(self) -> bool:
        """Report whether the cluster has refused a step for the task's ``release_after``."""
        with self._changed:
            return self._refused >= self._release_at()

    def _release_at(self) -> float:
        return next(iter(self._waiting.values()), math.inf) + self._claim.release_after

    def _is_open(self) -> bool:
        return self._paid + len(self._running) < self._granted

    def _set_deadline(self) -> None:
        self._claim.deadline = math.inf if self._waiting else clock() + self._remaining

    def _end_wait(self, step: int) -> None:
        del self._waiting[step]
        self._set_deadline()
        self._interrupt()

    def _interrupt(self) -> None:
        """Abort a poll whose counts are out of date."""
        if self._poll:
            self._poll.end()
        self._changed.notify_all()

    def _ask(self, send: Callable[[Message, Scope], object]) -> None:
        """Poll until no step waits, and the cluster knows that."""
        claim = self._claim
        while True:
            with self._changed:
                if claim.why or not claim.output or self._error or not (self._waiting or self._asked > self._granted):
                    self._poll = None
                    return
                if self._waiting and self._is_open():  # the handler has yet to take this grant
                    self._changed.wait(1)
                    continue
                patience = math.inf if self.has_waited_too_long() else max(self._release_at() - clock(), 0)
                wait = min(MAX_WAIT, claim.lease / 3, patience) if self._waiting else 0
                request: Message = {**self.stamp(), "waitMs": str(math.ceil(wait * 1000))}
                scope = self._poll = Scope(BlockingIO(), patient=True)
            try:
                send(request, scope)
            except Stopped:
                return
            except FairlaneError as error:
                self._error = None if scope.ended else error
                if not request["steps"]["waiting"]:
                    self._asked = math.inf  # the cluster may not have received it
            with self._changed:
                if request["steps"]["waiting"] and not scope.ended and not self._is_open():
                    self._refused = clock()
