"""Delivers the outcomes of an attempt's operations in their recorded order. See "Order" in docs/replay-protocol.md.

It has no thread. An operation asks how long it has to wait, sleeps, and is woken when the answer may have changed.
"""

from __future__ import annotations

import asyncio
import contextlib
import heapq
import itertools
import math
import threading
from collections import OrderedDict
from collections.abc import Callable, Generator

from .._network._http import clock
from ._checkpoints import ERROR, STEP, WAIT, Record
from ._enclosing import enclosing_step
from ._history import History, key_hash
from ._operation import Operation

RIVAL_PATIENCE = 0.1  # seconds beyond its recorded idle time in which the handler must call the other side of a race
THREAD_PATIENCE = 1.0  # the same for threads, which can take much longer to start
MIN_TIMER_MS = 5  # of idle time, from which a timer may have caused a call
MAX_TIME_SAVED = 60.0  # seconds
THREAD_REACTION = 0.05  # seconds in which threads react to an outcome, divided by the number of queued outcomes
MAX_REACTION = 2.0  # seconds that this can take on a busy machine
LOOP_REACTION = 32  # iterations in which an event loop reacts; each nested task, gather or wait takes up to three

_ids = itertools.count(1)


class Sequencer:
    """``lock`` guards its state and that of its operations. The caller holds it, except for ``until`` and ``request``."""

    def __init__(self, thread: int, task: int) -> None:
        self.thread = thread  # that runs the handler, or 0 if that is unknown
        self._task = task  # the id of an async handler's task, or 0
        self.id = next(_ids)
        self.lock = threading.RLock()
        self.history = History()
        self.loaded = False
        self.active: dict[Operation, None] = {}
        self.started: set[Operation] = set()  # the active steps whose functions have been called
        self.blocked: OrderedDict[Operation, None] = OrderedDict()  # open waits; the first one polls for all
        self.limited: dict[Operation, None] = {}  # steps that wait for a named limit; the first one gets the next grant
        self.concurrent = False  # a function has run beside another operation, or the handler has branched
        self.delivered = 0  # the highest order
        self.last = 0  # the latest order
        self.began = clock()
        self.changed = self.began  # when any operation last began or ended
        self._progressed = self.began  # when a step or a wait was last called or delivered
        self._calls: dict[str, int] = {}
        self._queue: list[tuple[int, int, Operation]] = []  # a heap; only the entries in _queued count
        self._queued: dict[Operation, int] = {}  # with their orders
        self._replaying: set[Operation] = set()  # the queued ones that an earlier attempt recorded
        self._starting: dict[Operation, None] = {}  # the steps that wait for those
        self._doomed: dict[Operation, int] = {}  # the steps that wait to be cancelled again, with their orders
        self._requests: dict[int, None] = {}  # in flight, oldest first
        self._request_count = 0
        self._turns = 0
        self._held = False  # a recorded outcome has had to wait for the handler's timers
        self._time_saved = 0.0  # seconds that the replayed steps originally took
        self._receiver: Operation | None = None  # of the latest outcome, while the handler reacts to it
        self._received = 0.0

    # ---- calls

    def load(self, history: History) -> None:
        """Take the job's records, and look up the operations that were called meanwhile."""
        self.history, self.loaded, self._progressed = history, True, clock()
        for operation in self.active:
            self._look_up(operation)

    def enter(self, operation: Operation) -> None:
        """Register a call."""
        operation.attempt, operation.parent = self.id, enclosing_step(self.id)
        self.active[operation] = None
        self.changed = now = clock()
        if not operation.type:
            return
        operation.after, operation.turns = self.delivered, self._turns
        operation.idle_ms, self._progressed = int((now - self._progressed) * 1000), now
        self.concurrent |= len(self.started) > len(list(operation.ancestors()))
        self.concurrent |= not operation.loop and self.thread not in (0, operation.caller)
        # The suspension of one task often cancels the others, so they need time to call an operation.
        self.concurrent |= operation.type == WAIT and operation.loop is not None and self._task not in (0, id(operation.caller))
        if self._receiver and not operation.loop and self._receiver.caller == operation.caller:
            self._receiver = None
        self.count_call(operation)

    def count_call(self, operation: Operation) -> None:
        """Make an operation the next call of its name."""
        self._unqueue(operation)
        if operation.type == STEP:
            parent, name = operation.parent, operation.name
            calls = parent.calls if parent else self._calls
            calls[name] = calls.get(name, 0) + 1
            operation.key = f"{calls[name]}.{key_hash(parent.key)}:{name}" if parent else f"{calls[name]}:{name}"
        if self.loaded:
            self._look_up(operation)
        self.notify()

    def _look_up(self, operation: Operation) -> None:
        history = self.history
        if operation.type == STEP:
            operation.record = history.outcome(operation.key)
            history.call(history.records.get((ERROR, operation.key)))  # also a forgotten one
        elif operation.type == WAIT:
            operation.record = history.records.setdefault((WAIT, operation.name), Record(WAIT, operation.name))
            self.blocked[operation] = None
        history.call(operation.record)
        if operation.record and operation.record.order:
            self.queue(operation, operation.record)

    def leave(self, operation: Operation) -> None:
        """Remove an operation, whether or not it has had its outcome."""
        self._unqueue(operation)
        self.active.pop(operation, None)
        self.started.discard(operation)
        self.changed = clock()
        self.notify()

    def _unqueue(self, operation: Operation) -> None:
        self._replaying.discard(operation)
        for table in (self._queued, self.blocked, self._starting, self._doomed):
            table.pop(operation, None)

    # ---- waiting

    async def until(self, operation: Operation, delay: Callable[[Operation], float]) -> bool:
        """Sleep while ``delay``, which is called with the lock, returns a positive number of seconds. Report whether it did."""
        slept = False
        while True:
            with self.lock:
                seconds = delay(operation)
            if seconds <= 0:
                return slept
            slept = True
            await operation.sleep(seconds)

    def notify(self) -> None:
        """Wake the operations that may be able to continue."""
        for operation in (self._head(), next(iter(self.blocked), None)):
            if operation:
                operation.wake()
        if not self._replaying:
            for operation in self._starting:
                operation.wake()
            self._starting.clear()

    def _head(self) -> Operation | None:
        while self._queue:
            order, _, operation = self._queue[0]
            if self._queued.get(operation) == order:
                if not operation.is_stranded():
                    return operation
                self._unqueue(operation)
            heapq.heappop(self._queue)
        return None

    def waiting_steps(self) -> set[Operation]:
        """Return the steps that enclose a blocked wait."""
        return {step for wait in self.blocked for step in wait.ancestors()}

    def is_idle(self) -> bool:
        """Report whether nothing but blocked waits keeps the operations from ending."""
        if self._queued:
            return False
        waiting = self.waiting_steps()
        return all(one in self.blocked or one in waiting or one.is_stranded() for one in self.active)

    # ---- functions

    def start_delay(self, step: Operation) -> float:
        """Return how long a function must not start, because a recorded outcome may make the handler cancel it."""
        if step.blocks_loop or self.history.encloses_records(step.key):  # the queued outcomes may be held for those records
            return 0
        record = self._receiver and self._receiver.record
        delay = math.inf if self._head() and self._replaying else self._reaction(step) if record and record.listed else 0
        if delay > 0:
            self._starting[step] = None
        return delay

    def next_limited(self) -> Operation | None:
        """Return the step that has waited longest for a named limit."""
        return next((step for step in self.limited if not step.is_stranded()), None)

    def start(self, step: Operation) -> None:
        """Note that a step's function is being called."""
        step.running = True
        self.started.add(step)
        self.concurrent |= len(self.active) > len(list(step.ancestors())) + 1

    # ---- outcomes

    @contextlib.contextmanager
    def request(self) -> Generator[None, None, None]:
        """Wrap a request that can give outcomes their order, and the calls of ``queue`` for them."""
        with self.lock:
            number = self._request_count = self._request_count + 1
            self._requests[number] = None
        try:
            yield
        finally:
            with self.lock:
                del self._requests[number]
                self.notify()

    def queue(self, operation: Operation, record: Record) -> None:
        """Give an operation its outcome. One without an order needs no turn."""
        self._unqueue(operation)
        operation.record, operation.barrier = record, self._request_count if record.fresh else 0
        if record.order and operation in self.active:
            self._queued[operation] = record.order
            heapq.heappush(self._queue, (record.order, next(_ids), operation))
            if record.listed:
                self._replaying.add(operation)

    def doom(self, step: Operation, record: Record) -> None:
        """Take a step out of the queue until the handler repeats its recorded cancellation."""
        self._unqueue(step)
        self._doomed[step] = record.order
        value = self.history.records.get((STEP, step.name))
        if value and value.order < record.order:  # it was cancelled during its save, so both records have its output
            self.history.call(value)
            value.shown = True
        self.notify()

    def turn_delay(self, operation: Operation) -> float:
        """Return how long an outcome must still be held."""
        record = operation.record
        if not record or operation not in self._queued or operation.blocks_loop:
            return 0
        if self._head() is not operation or next(iter(self._requests), math.inf) <= operation.barrier:
            return math.inf
        reaction = self._reaction(operation)
        if reaction > 0 or not record.listed:
            return reaction
        if any(order < record.order and not step.is_stranded() for step, order in self._doomed.items()):
            # A step can have a timeout of its own, so it must not take longer than it originally did.
            left = math.inf if record.type == WAIT else operation.called + record.duration_ms / 1000 * 0.9 - clock()
            if left > 0:
                self._held = True
                return left
        while rival := self.history.rival(record, self.delivered):
            # The timer that led to the rival may have started before the replayed steps, which take no time now.
            saved = min(self._time_saved, MAX_TIME_SAVED) if rival.idle_ms >= MIN_TIMER_MS else 0
            left = self._progressed + rival.idle_ms / 1000 + saved - clock()
            left = left if left > 0 else operation.linger("rival", self._progressed, RIVAL_PATIENCE if operation.loop else THREAD_PATIENCE)
            if left > 0:
                self._held = True
                return left
            self.history.give_up()
        return 0

    def was_delayed(self, step: Operation) -> bool:
        """Report whether the replay has held back an outcome that the handler originally received."""
        return self._held and step in self._replaying and self._queued[step] <= self.history.received

    def _reaction(self, operation: Operation) -> float:
        """Return how long the handler may still need for the latest outcome. An operation that it called since then is no rival."""
        receiver = self._receiver
        if not receiver or operation.turns == self._turns or receiver.is_stranded():
            return 0
        if receiver.loop:
            return math.inf
        pause = THREAD_REACTION / max(len(self._queued), 1)
        return operation.linger("reaction", self._turns, pause) if clock() - self._received < MAX_REACTION else 0

    def deliver(self, operation: Operation) -> None:
        """Note that the handler is getting an outcome."""
        if not operation.record or not operation.record.order:
            return
        self.last = operation.record.order
        self.delivered = max(self.delivered, self.last)
        self._progressed = self._received = clock()
        self._turns += 1
        self._time_saved += operation.record.duration_ms / 1000
        has_rivals = len(self.active) > len(list(operation.ancestors())) + 1
        self._receiver = operation if has_rivals else None
        if has_rivals and operation.loop:
            self._count_iterations(operation.loop, operation, LOOP_REACTION)

    def _count_iterations(self, loop: asyncio.AbstractEventLoop, receiver: Operation, left: int) -> None:
        with self.lock:
            if self._receiver is not receiver:
                return
            if left:
                loop.call_soon(self._count_iterations, loop, receiver, left - 1)
            else:
                self._receiver = None
                self.notify()
