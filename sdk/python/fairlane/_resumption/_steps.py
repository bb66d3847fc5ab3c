"""A step: replays its recorded outcome, or calls its function and saves the outcome."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import json
import math
import warnings
from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, cast

from .._conversion._values import ValueChangedWarning, caller_level
from .._errors import FairlaneError, InvalidArgument, permanent
from .._network._http import clock, run
from . import _step_errors, _step_values
from ._checkpoints import ERROR, STEP
from ._enclosing import inside
from ._operation import Operation, until_done
from ._resume import POLL, Resume
from ._transcript import MAX_OUTPUT

if TYPE_CHECKING:
    from .._resumable import Resumable
    from .._run import Run

CANCEL_MARGIN = 1.0  # seconds by which the handler can be late in cancelling a step again


class Step:
    """One call of ``run.step``. ``annotation`` replaces the function's return annotation unless it is None."""

    _operation: Operation

    def __init__(
        self,
        owner: Resumable,
        resume: Resume,
        name: str,
        function: Callable[..., Any],
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        annotation: Any = None,
    ) -> None:
        if not callable(function):
            if inspect.iscoroutine(function):
                function.close()
            problem = f"the step {name!r} was given a {type(function).__name__}; pass a function and its arguments: step(name, draw, text)"
            raise permanent(InvalidArgument(problem))
        self._owner = cast("Run", owner)
        self._resume = resume
        self._sequencer = resume.sequencer
        self._name = name
        self._function = function
        self._call = lambda: function(*args, **kwargs)
        self._type = _step_values.return_type(function, args) if annotation is None else annotation
        self._data = b""
        self._output = b""  # of a recorded outcome
        self._error: Exception | None = None
        self._change = ""
        self._cancel_by = 0.0  # if the recorded outcome is a cancellation
        self._draining = False
        self._limited = False  # the step needs a grant, or has one
        self._settled = False  # the outcome only waits for its turn

    def run(self) -> Any:
        """Return the step's value, or raise its error."""
        self._operation = self._resume.new_operation(STEP, self._name, False)
        with self._resume.operation("step", [self._name], self._operation):
            run(self._settle())
            return self._deliver()

    async def run_async(self) -> Any:
        """Like ``run``, and await what the function returns."""
        self._operation = self._resume.new_operation(STEP, self._name, True)
        with self._resume.operation("step", [self._name], self._operation):
            try:
                await self._settle()
            except asyncio.CancelledError:
                if not self._resume.is_live() or self._operation.interrupted:
                    raise
                with self._sequencer.lock:
                    delayed = self._settled and self._sequencer.was_delayed(self._operation)
                if not delayed:  # otherwise the replay itself has caused a timeout, which must not change the path
                    await until_done(asyncio.ensure_future(self._record_cancellation()), lambda: False)
                    raise
            return self._deliver()

    async def _settle(self) -> None:
        """Obtain the outcome, and wait for its turn."""
        operation, sequencer = self._operation, self._sequencer
        if operation.loop and self._try_begin():
            await asyncio.sleep(0)  # the handler's other branches call their operations first
        else:
            await operation.call(self._begin)
        while self._cancel_by:
            await sequencer.until(operation, self._cancellation_delay)
            await operation.call(self._begin_next_call)
        if not operation.record:
            if await sequencer.until(operation, sequencer.start_delay):
                await operation.call(self._begin)  # the claim may have been lost meanwhile
            if self._draining and not operation.parent:
                await sequencer.until(operation, self._release_delay)
                await self._release()
            try:
                if self._limited and not self._enter_limit():
                    await self._await_grant()
                if operation.loop:
                    await until_done(asyncio.ensure_future(self._call_and_save()), self._may_cancel)
                else:
                    await self._call_and_save()
            finally:
                self._leave_limit()
        self._settled = True
        await sequencer.until(operation, sequencer.turn_delay)

    def _try_begin(self) -> bool:
        """Do what ``_begin`` does if that needs no thread, and report whether it is done."""
        resume = self._resume
        if not resume.try_prepare():
            return False
        record = self._operation.record
        if record and record.type == STEP:
            self._data, self._output = resume.read(record)
            return True
        if not record and (conditions := resume.checkpoints.try_begin_step()):
            self._draining, self._limited = conditions
            return True
        return False

    def _begin(self) -> None:
        """Read the recorded outcome, or confirm that the function may run."""
        resume, operation = self._resume, self._operation
        resume.prepare(operation)
        record = operation.record
        if not record:
            self._draining, self._limited = resume.checkpoints.begin_step()
            return
        self._data, self._output = resume.read(record)
        if record.type != ERROR:
            return
        self._sequencer.history.replayed_error = True
        saved = json.loads(self._data)
        if "cancelledAfterMs" in saved:
            self._cancel_by = clock() + saved["cancelledAfterMs"] / 1000 + CANCEL_MARGIN
            with self._sequencer.lock:
                self._sequencer.doom(operation, record)
        else:
            self._error = _step_errors.load(saved, resume.classes)

    def _release_delay(self, operation: Operation) -> float:
        self._resume.check()
        running = self._sequencer.started - self._sequencer.waiting_steps()
        running -= {step for limited in self._sequencer.limited for step in limited.ancestors()}
        return POLL if not operation.blocks_loop and any(not step.is_stranded() for step in running) else 0

    async def _release(self) -> None:
        self._resume.released = True
        await self._operation.call(self._resume.checkpoints.release)

    def _deliver(self) -> Any:
        resume, operation = self._resume, self._operation
        value = _step_values.load(self._data, self._type, resume.classes) if self._error is None else None
        self._replay_output()
        with self._sequencer.lock:
            self._sequencer.deliver(operation)
        if self._error is not None:
            resume.mark_error(self._error, operation)
            try:
                raise self._error
            finally:
                self._error = None  # its traceback refers to this object
        if self._change:  # only after the save, because a filter can turn a warning into an exception
            function = getattr(self._function, "__qualname__", type(self._function).__name__)
            warnings.warn(f"the step function {function}: {self._change}", ValueChangedWarning, stacklevel=caller_level())
        return value

    def _replay_output(self) -> None:
        if record := self._operation.record:
            self._resume.show(self._resume.transcript.replay(record, self._output, self._operation.ancestors()))

    # ---- named limits

    def _enter_limit(self) -> bool:
        operation = self._operation
        replays = self._sequencer.history.encloses_records(operation.key)  # a wait would change the order of those records
        return self._resume.checkpoints.enter_step(operation.id, operation.parent.id if operation.parent else 0, replays)

    async def _await_grant(self) -> None:
        """Wait until the job's limits admit the step. Only the first waiting step occupies a thread."""
        resume, operation, sequencer = self._resume, self._operation, self._sequencer
        with sequencer.lock:
            sequencer.limited[operation] = None
        try:
            while True:
                await sequencer.until(operation, self._grant_delay)
                verdict = await operation.call(resume.checkpoints.await_grant, operation.id)
                if verdict == "start":
                    return
                if verdict == "release":
                    with sequencer.lock:
                        delay = self._release_delay(operation)
                    await (operation.sleep(delay) if delay else self._release())
        except FairlaneError as error:
            resume.fail(error)  # it is not the step's error, so a replay could not follow a handler that catches it
            raise
        finally:
            with sequencer.lock:
                del sequencer.limited[operation]
                if following := sequencer.next_limited():
                    following.wake()

    def _grant_delay(self, operation: Operation) -> float:
        self._resume.check()
        if not self._resume.is_live():
            self._resume.check()  # the stop may have arrived just now
            self._resume.interrupt_steps()
            raise asyncio.CancelledError
        return 0 if operation.blocks_loop or self._sequencer.next_limited() is operation else math.inf

    def _leave_limit(self) -> None:
        if self._limited:
            self._limited = False
            with contextlib.suppress(RuntimeError):  # a handler process has lost its channel for this job
                self._resume.checkpoints.leave_step(self._operation.id)

    # ---- the function

    async def _call_and_save(self) -> None:
        resume, operation = self._resume, self._operation
        resume.check_failure()
        resume.show(resume.transcript.release(function=True))
        with self._sequencer.lock:
            self._sequencer.start(operation)
        began, value = clock(), None
        try:
            self._note(self._name, [step.id for step in operation.ancestors()])
            with inside(operation), contextlib.ExitStack() as stack:
                for one in self._owner._middleware:
                    stack.enter_context(one.around_step(self._owner, self._name))
                returned = self._call()
                value = await returned if operation.loop and inspect.isawaitable(returned) else returned
            if not operation.loop and inspect.iscoroutine(value):
                value.close()
                raise permanent(InvalidArgument(f"the function of the step {self._name!r} is async; use await run.aio.step(...)"))
        except Exception as error:
            self._error = error
        finally:
            operation.running = False
            self._note()
            self._leave_limit()
        if operation.interrupted:  # the function has caught a suspension, so this outcome is not the step's
            raise resume.suspension.error() if resume.suspension else asyncio.CancelledError
        if self._error is None:
            resume.check_complete()
        await operation.call(self._save, value, clock() - began)

    def _note(self, name: str = "", ancestors: Sequence[int] = ()) -> None:
        with contextlib.suppress(RuntimeError):  # the function has forked, and this is the new process
            self._resume.checkpoints.note_step(self._operation.id, name, ancestors)

    def _save(self, value: Any, seconds: float) -> None:
        resume, operation = self._resume, self._operation
        if operation.tainted:
            resume.check_failure()
        if self._error is None:
            try:
                self._data, self._change = _step_values.dump(self._name, value, self._type, resume.classes)
            except InvalidArgument as error:
                self._error = error
        if self._error is None:
            output = self._written()
            resume.transcript.saved(resume.journal.save(operation, STEP, self._data, output, seconds), output)
        elif not operation.cancelled and resume.saves_errors():
            self._save_error(_step_errors.dump(self._error, resume.classes), seconds)

    def _save_error(self, data: bytes, seconds: float) -> None:
        try:
            self._resume.journal.save(self._operation, ERROR, data, self._written(), seconds)
        except FairlaneError as error:
            self._resume.fail(error)  # a replay could not follow the handler from here
            raise

    def _written(self) -> bytes:
        if len(self._operation.output) <= MAX_OUTPUT:
            return bytes(self._operation.output)
        self._resume.checkpoints.warn(f"the step {self._name!r} wrote more than {MAX_OUTPUT >> 20} MiB, so a replay will omit its output")
        return b""

    # ---- cancellation by the handler, as after a timeout or a lost race

    def _may_cancel(self) -> bool:
        self._operation.cancelled = self._resume.may_cancel_steps()
        return self._operation.cancelled

    async def _record_cancellation(self) -> None:
        operation, sequencer = self._operation, self._sequencer
        record = operation.record
        if record and record.listed:
            if not self._cancel_by:
                return
            self._replay_output()
            with sequencer.lock:
                sequencer.queue(operation, record)
        else:
            # The timeout may also cover earlier steps, which take no time in a replay. It cannot be older than the attempt.
            saved = {"message": "the handler cancelled the step", "cancelledAfterMs": int((clock() - sequencer.began) * 1000)}
            await operation.call(self._save_error, json.dumps(saved).encode(), clock() - operation.called)
        await sequencer.until(operation, sequencer.turn_delay)
        with sequencer.lock:
            sequencer.deliver(operation)

    def _cancellation_delay(self, operation: Operation) -> float:
        self._resume.check()
        if not self._resume.is_live():
            raise asyncio.CancelledError
        return self._cancel_by - clock() if operation.loop else 0

    def _begin_next_call(self) -> None:
        self._resume.checkpoints.warn(f"the handler cancelled the step {self._name!r} in an earlier attempt but not in this one")
        self._cancel_by, self._output = 0.0, b""
        with self._sequencer.lock:
            self._sequencer.count_call(self._operation)
        self._begin()
