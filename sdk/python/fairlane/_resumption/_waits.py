"""Waits for signals, sleeps and children, which block until the attempt is idle. See "Waits" in docs/replay-protocol.md."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from datetime import timedelta
from typing import Any, TypeVar

from .._errors import FairlaneError, InvalidArgument, SignalTimeout, Suspended, permanent
from .._network._core import Message
from .._network._http import clock
from .._options import duration, millis
from .._options_gen import Duration
from ._checkpoints import WAIT, Record, check_name
from ._cursors import decode
from ._operation import Operation
from ._resume import Resume
from ._suspension import Suspending

T = TypeVar("T")

MAX_TIMEOUT = timedelta(days=30)
MIN_TIMEOUT = timedelta(milliseconds=1)
BUSY_GRACE = 1.0  # seconds of idleness before a handler with concurrent branches is suspended


class Wait:
    """One call of a wait. ``fields`` are those of its NewWait message."""

    def __init__(self, resume: Resume, name: str, fields: Message, aio: bool) -> None:
        self._resume = resume
        self._sequencer = resume.sequencer
        self._operation = resume.new_operation(WAIT, name, aio)
        self._operation.fields = fields

    async def run(self, read: Callable[[Record], T], prefetch: Callable[[], bool], *, signal: str = "", sleep: str = "") -> T:
        """Return what ``read`` does when the wait is over. On an older cluster, it immediately gets a record without an order.

        ``prefetch`` takes what is in memory, and reports whether ``read`` then needs no request.
        """
        resume, operation = self._resume, self._operation
        with resume.operation("sleep", [sleep] if sleep else (), operation):
            if operation.loop:
                await asyncio.sleep(0)  # the waits of a race share a request, so that the cluster can order them
            is_over = resume.try_prepare() and operation.record and operation.record.order
            if not is_over and await operation.call(self._begin):
                await self._block()
            assert operation.record
            is_ready = resume.checkpoints.in_memory() and prefetch()
            value = read(operation.record) if is_ready else await operation.call(read, operation.record)
            await self._sequencer.until(operation, self._sequencer.turn_delay)
            if signal and not isinstance(value, SignalTimeout):
                await self._check_signal(signal)
            with self._sequencer.lock:
                self._sequencer.deliver(operation)
            return value

    def _begin(self) -> bool:
        """Send the wait if necessary, and report whether it can block."""
        self._resume.prepare(self._operation)
        record = self._operation.record
        if not record or record.order or not self._resume.checkpoints.can_replay():
            return False
        self._resume.journal.send_waits(record)
        return True

    async def _block(self) -> None:
        operation = self._operation
        while True:
            await self._sequencer.until(operation, self._poll_delay)
            if operation.record and operation.record.order:
                return
            await operation.call(self._resume.journal.send_waits)

    def _poll_delay(self, operation: Operation) -> float:
        """Return the time until this wait has something to do, or raise what ends it."""
        resume, sequencer = self._resume, self._sequencer
        if operation.cancelled and not resume.suspension:  # it has outlived the handler
            resume.interrupt_steps()
            raise asyncio.CancelledError if operation.loop else Suspended
        resume.check()
        if operation not in sequencer.blocked:
            return 0
        if not operation.blocks_loop and operation is not next(one for one in sequencer.blocked if not one.is_stranded()):
            return math.inf
        poll = resume.journal.next_poll - clock()
        if not operation.blocks_loop and not sequencer.is_idle():
            return poll
        waits = {one: one.record for one in sequencer.blocked if one.record and one.record.sent}
        if not operation.blocks_loop and len(waits) < len(sequencer.blocked):  # one is still being sent
            return poll
        hold = min((record.hold for record in waits.values()), default=0.0)
        is_busy = sequencer.concurrent or any(sequencer.delivered > record.after for record in waits.values())
        if is_busy or hold:
            left = sequencer.changed + (BUSY_GRACE if is_busy else resume.grace) + hold - clock()
        else:
            left, poll = operation.linger("idle", sequencer.changed, resume.grace), math.inf
        if left > 0 and not operation.blocks_loop:
            return min(left, poll)
        resume.suspend(self._suspension(waits))

    def _suspension(self, waits: dict[Operation, Record]) -> Suspending:
        sequencer = self._sequencer
        suspension = Suspending(receivers={one.caller for one in waits}, thread=sequencer.thread)
        suspension.report["waits"] = [str(number) for number in sorted({one.number for one in waits.values()})]
        if sequencer.history.replayed_error:
            suspension.report["skipped"] = sequencer.history.skipped()
        for wait in reversed(waits):
            kind, _, name = wait.name.partition(":")
            if kind == "signal":
                suspension.signal, suspension.timeout = name, timedelta(milliseconds=int(wait.fields["timeoutMs"]))
            elif kind == "sleep":
                suspension.sleep = name
        return suspension

    async def _check_signal(self, name: str) -> None:
        """Verify that the handler is on the path for which a signal was sent."""
        resume, sequencer = self._resume, self._sequencer
        if sequencer.history.retried:
            await self._operation.call(self._check_path, name)
        with sequencer.lock:
            missed, repeated = sequencer.history.take_missed(), name in resume.signals
            resume.signals.add(name)
        if missed:
            problem = f"the signal {name!r} was delivered although the handler has not called {missed[0]!r} again"
            await self._operation.call(resume.checkpoints.warn, f"{problem}; a race may have had another winner than before")
        if repeated:
            problem = f"the signal {name!r} has satisfied a second wait of the same name, because a signal is set only once"
            await self._operation.call(resume.checkpoints.warn, f'{problem}; give each wait its own name, such as f"{name}:{{n}}"')

    def _check_path(self, signal: str) -> None:
        sequencer = self._sequencer
        with sequencer.lock:
            path = {"signal": signal, "skipped": sequencer.history.skipped(), "last": str(sequencer.last)}
        try:
            self._resume.checkpoints.exchange({"checkPath": path})
        except FairlaneError as error:
            self._resume.fail(error)
            raise


def _duration(given: Duration, what: str) -> timedelta:
    try:
        return duration(given, what)
    except InvalidArgument as error:
        permanent(error)
        raise


async def wait_for_signal(resume: Resume, name: str, timeout: Duration, annotation: Any, *, aio: bool) -> Any:
    """Return a signal's value, or suspend the job."""
    check_name("signal", name)
    limit = _duration(timeout, "timeout")
    if not timedelta(0) < limit <= MAX_TIMEOUT:
        raise permanent(InvalidArgument(f"the timeout of the signal {name!r} is {limit}; it must be positive and at most 30 days"))
    limit = max(limit, MIN_TIMEOUT)

    def read(record: Record) -> bytes | SignalTimeout:
        try:
            value = SignalTimeout(name) if record.timed_out else resume.checkpoints.signal(name)
        except SignalTimeout as timeout:
            return timeout
        if value is None:
            resume.suspend(Suspending(name, limit))
        return value

    wait = Wait(resume, f"signal:{name}", {"timeoutMs": millis(limit)}, aio)
    outcome = await wait.run(read, lambda: resume.checkpoints.has_signal(name), signal=name)
    if isinstance(outcome, SignalTimeout):
        raise outcome
    return decode("signal", name, outcome, Any if annotation is None else annotation)


async def sleep(resume: Resume, name: str, given: Duration, *, aio: bool) -> None:
    """Return once the time has passed since the job first reached this sleep, or suspend the job."""
    check_name("sleep", name)
    length = _duration(given, "duration")
    if length > MAX_TIMEOUT:
        raise permanent(InvalidArgument(f"the duration of the sleep {name!r} is {length}; it must be at most 30 days"))
    if length <= timedelta(0):
        # A duration that is computed from a deadline has run out in the replay, but the sleep must keep its place in a race.
        if not resume.sequencer.loaded:
            await resume.new_operation("", "", aio).call(resume.journal.load)
        if (WAIT, f"sleep:{name}") not in resume.sequencer.history.records:
            with resume.operation("sleep", [name]):
                return

    def read(record: Record) -> None:
        if not record.order:
            raise FairlaneError("CLUSTER_TOO_OLD", "run.sleep needs format version 10; upgrade every node", code="FL1109")

    await Wait(resume, f"sleep:{name}", {"timeoutMs": millis(max(length, MIN_TIMEOUT))}, aio).run(read, lambda: True, sleep=name)
