"""What one attempt has done with its steps and waits, in the handler's own process."""

from __future__ import annotations

import asyncio
import contextlib
import copy
import math
import os
import sys
import threading
import time
from collections.abc import Callable, Collection, Generator, Iterator
from typing import TYPE_CHECKING, Any, NoReturn, TypeVar

from .._conversion._classes import Classes
from .._errors import FairlaneError, InvalidArgument, Suspended, permanent
from .._groups import linked
from .._network._http import clock
from ._checkpoints import PAGE, STEP, Checkpoints, Record, check_name
from ._enclosing import enclosing_step
from ._journal import Journal
from ._operation import AsyncOperation, Operation, running_loop
from ._sequencer import Sequencer
from ._step_errors import DELIVERED
from ._suspension import Suspending, offloading_task
from ._threads import ThreadCall, Threads
from ._transcript import Transcript

if TYPE_CHECKING:
    from .._messages import JobInfo
    from .._run import Sink

T = TypeVar("T")

PATIENCE = 60.0  # seconds for which the steps that are still running can delay the report of a failure
POLL = 0.01  # seconds
GRACE = 0.04  # seconds of idleness before a handler without concurrent branches is suspended


class Resume:
    """Created on an attempt's first use of checkpoints. ``preamble`` is the output so far. Thread-safe."""

    def __init__(self, sink: Sink, pid: int, thread: int, task: int, preamble: bytes) -> None:
        self.sequencer = Sequencer(thread, task)
        self.journal = Journal(sink, pid, self.sequencer)
        self.transcript = Transcript(preamble)
        self.classes = Classes()
        self.grace: float = getattr(sink, "grace", GRACE)
        self.suspension: Suspending | None = None
        self.failure: FairlaneError | None = None  # it ends the attempt even if the handler catches it
        self.released = False  # a shutdown has kept a step from starting
        self.signals: set[str] = set()  # that the handler has received
        self.unawaited: dict[int, str] = {}  # names of children, by first ID
        self.finished: dict[int, dict[str, Any]] = {}  # children with their results, by first ID
        self.added_children = False
        self._sink = sink
        self._lock = self.sequencer.lock
        self._catching_up = threading.Lock()
        self._names: set[tuple[str, str]] = set()  # of steps, sleeps and children that are in progress or complete
        self._closed = False
        self._ended = False  # the outcome is being reported
        self._give_up = math.inf
        self._threads = Threads()
        self._shared: dict[object, ThreadCall[None]] = {}  # that have not started, by loop and function

    @property
    def checkpoints(self) -> Checkpoints:
        """The job's checkpoints."""
        return self.journal.checkpoints

    # ---- operations

    def new_operation(self, type: str, name: str, aio: bool) -> Operation:
        """Create an operation for the calling task or, without ``aio``, thread."""
        return AsyncOperation(type, name, self.offload) if aio else Operation(type, name)

    @contextlib.contextmanager
    def operation(self, what: str = "", names: Collection[str] = (), operation: Operation | None = None) -> Generator[None, None, None]:
        """Wrap a step, an enqueue or a wait. Unless it raises, it uses up ``names``."""
        operation, used, late = operation or Operation(), set(), None
        try:
            with self._lock:  # a suspension in another thread either precedes the call or waits for it
                # Before the end of the attempt, its outcome reports that it was not idle.
                if self.suspension and self.suspension.continued(sys.exc_info()[1]) and self._ended:
                    late = self.suspension
                self.check()
                used = self._reserve(what, names)
                self.sequencer.enter(operation)
            try:
                self.show(self.transcript.release(step=operation.type == STEP))
                yield
            finally:
                with self._lock:
                    self.sequencer.leave(operation)
        except BaseException as error:
            if late:
                with contextlib.suppress(RuntimeError):  # a handler process has lost its channel for this job
                    self.checkpoints.report_busy(late.report["busyMs"])
            with self._lock:
                self._names -= used
            if isinstance(operation.caller, asyncio.Task) and not isinstance(error, (Exception, asyncio.CancelledError)):
                operation.caller.add_done_callback(_retrieve)
            raise

    def _reserve(self, what: str, names: Collection[str]) -> set[tuple[str, str]]:
        """Use up the names of an operation. The caller holds the lock."""
        for name in names:
            check_name(what, name)
        if self._closed:
            raise RuntimeError("the attempt cannot start a step, an enqueue or a wait, because its handler has returned")
        keys = {(what, name) for name in names}
        if taken := keys & self._names:
            raise used_twice(*min(taken))
        self._names |= keys
        return keys

    @contextlib.contextmanager
    def tracking(self, operation: Operation) -> Generator[None, None, None]:
        """Wrap work that a suspension and the end of the attempt wait for."""
        with self._lock:
            self.sequencer.enter(operation)
        try:
            yield
        finally:
            with self._lock:
                self.sequencer.leave(operation)

    def prepare(self, operation: Operation) -> None:
        """Find the record of a step or a wait, and bring the output up to that point. This blocks."""
        self.journal.load()
        self.report_echoes()
        record = operation.record
        self._catch_up((record.order or record.after) if record and record.listed else math.inf)

    def try_prepare(self) -> bool:
        """Do what ``prepare`` does if neither that nor ``read`` can block, and report whether it is done."""
        if not self.checkpoints.in_memory() or self.transcript.echoed or self.sequencer.history.cursor:
            return False
        self.journal.load()
        return True

    def read(self, record: Record) -> tuple[bytes, bytes]:
        """Return a record's value and output. This blocks."""
        try:
            return self.checkpoints.read(record.type, record.name)
        except FairlaneError as error:
            self.fail(error)  # the handler would mistake an outage of the store for the step's error, and take another path
            raise

    def mark_error(self, error: Exception, step: Operation) -> None:
        """Note that a step raises an exception. The note is on the exception, because a table would keep its frames alive."""
        if step.record and step.record.number:
            vars(error)[DELIVERED] = self.sequencer.id, [*self._numbers(error), step.record.number]

    def _numbers(self, error: BaseException) -> list[int]:
        attempt, numbers = vars(error).get(DELIVERED, (0, []))
        return numbers if attempt == self.sequencer.id else []

    # ---- interruptions

    def check(self) -> None:
        """Raise if the attempt cannot continue."""
        self.check_failure()
        if self.suspension:
            self.suspend()
        if why := self._sink.why(0):
            raise why

    def check_complete(self) -> None:
        """Raise if a value that is produced now may be partial, because the handler has observed an outage stop."""
        if self._sink.partial and (why := self._sink.why(0)):
            raise why

    def check_failure(self) -> None:
        """Raise the error that was passed to ``fail``, if any."""
        if self.failure:
            self.fail(self.failure)
            raise copy.copy(self.failure)

    def saves_errors(self) -> bool:
        """Report whether an exception can be a step's own, rather than a consequence of the attempt's end."""
        return not self._ended and self._sink.why(0) is None

    def is_live(self) -> bool:
        """Report whether the handler is running and has not been interrupted."""
        return not (self._closed or self.suspension or self.failure or self._sink.why(0))

    def fail(self, error: FairlaneError) -> None:
        """Make an error the outcome of the attempt, and start no further operation."""
        self.failure = self.failure or copy.copy(error)
        for step in self._enclosing():
            step.tainted = True

    def suspend(self, suspension: Suspending | None = None) -> NoReturn:
        """Record a suspension, by default for the job's children, unless there already is one. Then unwind the handler."""
        with self._lock:
            if not self.suspension:
                self.suspension = suspension or Suspending()
                self._drop_waits()
        self.interrupt_steps()
        raise self.suspension.error()

    def interrupt_steps(self) -> None:
        """Keep the steps that enclose the caller from being saved."""
        for step in self._enclosing():
            step.interrupted = True

    def _enclosing(self) -> list[Operation]:
        step = enclosing_step(self.sequencer.id)
        return [step, *step.ancestors()] if step else []

    def _drop_waits(self) -> None:
        with self._lock:
            for step in self.sequencer.waiting_steps():
                step.interrupted = True
            for operation in self.sequencer.active:
                operation.cancelled |= operation.type != STEP
                operation.wake()

    # ---- output

    def filter_output(self, data: bytes) -> bytes:
        """Record a write of the handler, and return what to append to the job's output."""
        if self._ended or os.getpid() != self.journal.pid:
            return data
        return self.transcript.write(data, enclosing_step(self.sequencer.id))

    def show(self, data: bytes) -> None:
        """Append to the job's output."""
        if data:
            self._sink.write(data, running_loop() is None)

    def report_echoes(self) -> None:
        """Tell the cluster which steps' output the handler has written again. This blocks."""
        names = self.transcript.take_echoed()
        for start in range(0, len(names), PAGE):
            self.checkpoints.exchange({"echoed": names[start : start + PAGE]})

    def _catch_up(self, order: float) -> None:
        """Write the output of the steps up to this order that a cursor has skipped."""
        with self._catching_up:
            with self._lock:
                skipped = self.sequencer.history.take_skipped_output(order)
            for record in skipped:
                self.show(self.transcript.replay(record, self.read(record)[1]))

    # ---- async handlers

    async def offload(self, function: Callable[..., T], *args: Any) -> T:
        """Call a blocking function in a thread. The loop's default executor is not used, because the application can fill it."""
        call = ThreadCall(function, *args)
        call.context.run(offloading_task.set, asyncio.current_task())
        self._threads.start(call)
        return await call.result()

    async def offload_shared(self, function: Callable[[], None]) -> None:
        """Like ``offload``, with one call for all tasks that ask in this iteration of the loop. Only the first gets an exception."""
        loop = asyncio.get_running_loop()
        key = loop, function
        if key not in self._shared:
            self._shared[key] = ThreadCall(function)
            loop.call_soon(lambda: self._threads.start(self._shared.pop(key)))
        await self._shared[key].result()

    def may_cancel_steps(self) -> bool:
        """Report whether cancelling the caller of a step cancels its function. A task group reacts to a suspension that way."""
        return not self.suspension or self._sink.why(0) is not None

    # ---- the end of the attempt

    def wait(self, *, raised: bool) -> None:
        """Let the running operations finish, if the job will need their checkpoints."""
        for _ in self._pauses(raised):
            time.sleep(POLL)

    async def wait_async(self, *, raised: bool) -> None:
        """Like ``wait``. A cancellation does not end it."""
        for _ in self._pauses(raised):
            with contextlib.suppress(asyncio.CancelledError):
                await asyncio.sleep(POLL)

    def _pauses(self, raised: bool) -> Iterator[None]:
        if os.getpid() != self.journal.pid:
            return
        with self._lock:
            if self.suspension:
                self.suspension.continued(sys.exc_info()[1] if raised else None, ended=True)
            self._drop_waits()
            if not (raised or self.suspension or self.unawaited):
                return
            self._closed = True
        while self._threads.running or not all(one.is_stranded() for one in self.sequencer.active.copy()):
            why = self._sink.peek()
            if why or not self.suspension:
                self._give_up = min(self._give_up, clock() + PATIENCE)
            if clock() >= self._give_up or (why and why.reason == "LOST_CLAIM"):
                return
            yield

    def overruling(self, job: JobInfo, error: BaseException | None) -> BaseException | None:
        """Return the outcome that replaces the handler's return value or ``error``, if there is one."""
        if self.failure:
            return None if isinstance(error, FairlaneError) and error.args == self.failure.args else copy.copy(self.failure)
        if self.suspension:
            return None if isinstance(error, Suspended) else self.suspension.error()
        if error is None and (names := list(self.unawaited.values())):
            others = f" and {len(names) - 1} more" if len(names) > 1 else ""
            return permanent(
                InvalidArgument(
                    f"{job.kind} returned without waiting for its child {names[0]!r}{others}. Pass every child to run.wait_for, or "
                    "enqueue independent jobs with a client"
                )
            )
        return None

    def finish(self, error: BaseException | None) -> None:
        """Send what must precede the report of the attempt's outcome. This blocks."""
        if os.getpid() != self.journal.pid:
            return
        if error is not None and not isinstance(error, Suspended) and self.sequencer.history.has_errors and not self._sink.why(0):
            raised = {number for one in linked(error, self._numbers) for number in self._numbers(one)}
            self.checkpoints.exchange({"forget": {"raised": [str(number) for number in sorted(raised)]}})
        self.show(self.transcript.release())
        if error is None:
            self._catch_up(math.inf)
        else:
            self.report_echoes()

    def close(self) -> None:
        """Start no further operation."""
        with self._lock:
            self._closed = self._ended = True


def used_twice(what: str, name: str) -> InvalidArgument:
    """Return the error for a repeated name."""
    return permanent(
        InvalidArgument(
            f'the {what} {name!r} was used twice in one attempt; give each {what} its own name, such as f"page:{{n}}" in a loop'
        )
    )


def _retrieve(task: asyncio.Task[Any]) -> None:
    """Keep asyncio from logging a suspension or a stop that has ended a task which the handler does not await."""
    if not task.cancelled():
        task.exception()
