"""Runs the handlers of a worker: in the slot's thread, on the event loop, or in a child process."""

from __future__ import annotations

import asyncio
import contextvars
import functools
import inspect
import os
import threading
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import Any

from .._conversion._payloads import Payloads
from .._errors import FairlaneError, InvalidArgument
from .._failure import Failure
from .._middleware import Middleware
from .._network._core import logger
from .._once import Once
from .._run import Discard, Snooze, WorkerEvent
from .._task import Task
from ._attempts import Attempts
from ._devices import Devices, lowest
from ._execute import Outcome, execute
from ._executors import ExecutorWork, track_executors
from ._forks import exit_forked
from ._lease import Claim, ClaimedRun, Claims
from ._lifespan import JobContexts, Lifespan
from ._loop import HandlerLoop, replace_closed_loop
from ._processes import Pool


class Runner:
    """What the slots of all sessions share. Safe for threads between ``open`` and ``close``."""

    def __init__(
        self,
        tasks: Mapping[str, Task[Any, Any]],
        rest: Task[Any, Any] | None,
        middleware: Sequence[Middleware],
        payloads: Payloads,
        observe: Callable[[WorkerEvent], object] | None,
        stop_within: float,
        killable: bool,
        resources: Mapping[str, int],
    ) -> None:
        self.attempts = Attempts(stop_within, killable)
        self._devices = Devices(resources)
        self._stop_within = stop_within
        self.warn = Once().warn
        self.pool: Pool | None = None
        self.program_loop: asyncio.AbstractEventLoop | None = None
        self._tasks = tasks
        self._rest = rest
        self._middleware = middleware
        self._payloads = payloads
        self._observe = observe
        self._loop: HandlerLoop | None = None
        self._lock = threading.Lock()

    def open(self, pool: Pool | None, lifespan: Lifespan | None, failed: Callable[[BaseException], object]) -> None:
        """Prepare for jobs, which start with the caller's context variables and those of the lifespan."""
        self.pool, self._pid = pool, os.getpid()
        context = contextvars.copy_context()
        if lifespan and not pool:
            context = self._handler_loop().enter(lifespan, failed)
        elif not pool and any(inspect.iscoroutinefunction(task.handler) for task in self._tasks.values()):
            self._handler_loop()
        self.contexts = JobContexts(context)
        if not pool:
            track_executors()

    def close(self) -> None:
        """End the processes, or the lifespan and the loop."""
        if self.pool:
            self.pool.close()
        if self._loop:
            self._loop.close()

    def _handler_loop(self) -> HandlerLoop:
        with self._lock:
            self._loop = self._loop or HandlerLoop(self.program_loop)
            return self._loop

    def reserve(self, within: float) -> bool:
        """Report whether the calling slot could start a job immediately, waiting up to ``within`` seconds."""
        return not self.pool or self.pool.reserve(within)

    def unreserve(self) -> None:
        """Say that the calling slot claims no job for now."""
        if self.pool:
            self.pool.unreserve()

    def execute(self, claim: Claim, claims: Claims, stopped: Callable[[], bool]) -> Outcome:
        """Run a job's handler and return its result or exception. ``stopped`` ends a wait for devices or a process."""
        task = self._tasks.get(claim.kind, self._rest)
        if not task:
            # A cluster gives such jobs only to workers that could not say what they handle: it is being upgraded, or there are too many.
            return b"", Snooze(min(claim.job.attempt, 30))
        if instead := self.attempts.begin(claim):
            return b"", instead
        if task.release_after:
            claim.release_after = task.release_after.total_seconds()
        error = None
        try:
            message = self._payloads.decode_job(claim.message)
            if message is not claim.message:
                claim.replace(message)
            if instead := self._devices.take(claim, self.pool.choose if self.pool else lowest, stopped):
                return b"", instead
            if self.pool:
                result, error = self.pool.run(task.kind, claim, claims, stopped)
            else:
                assert claim.output
                run = ClaimedRun(claim, claim.output)
                run._executor_work = claim.executor_work = ExecutorWork(self._stop_within, killable=False)
                replace_closed_loop(None)
                result, error = execute(task, message, run, self._middleware, functools.partial(self._wait_for, claim, claims), self.warn)
                claim.captured = run._captured
                if os.getpid() != self._pid:
                    exit_forked(error and (error.__cause__ or error))
            claim.completed = True
            return (result, error) if error is not None else (self._payloads.encode_result(result), None)
        except InvalidArgument as bad:
            return b"", Discard(bad)
        except FairlaneError as bad:  # of the codec or the store
            return b"", Failure(str(bad))
        finally:
            del error  # its traceback refers to this frame
            claim.task = None
            self._devices.release(claim)
            self.attempts.end(claim)

    def _wait_for(self, claim: Claim, claims: Claims, awaitable: Awaitable[Any]) -> Any:
        def cancel(task: asyncio.Task[Any]) -> None:
            if not task.done():
                claims.observe(claim)
                if claim.executor_work:
                    claim.executor_work.note_awaited(task)
                task.cancel()

        def started(task: asyncio.Task[Any]) -> None:
            claim.task, claim.thread = task, threading.get_ident()
            claims.on_stop(claim, lambda: task.get_loop().call_soon_threadsafe(cancel, task))

        return (self._loop or self._handler_loop()).run(awaitable, started)

    def tell(self, kind: Any, claim: Claim, error: BaseException | None = None) -> None:
        """Pass an event to the ``observe`` callback."""
        if self._observe:
            try:
                self._observe(WorkerEvent(kind, claim.job, (error and error.__cause__) or error))
            except Exception:
                logger.exception("the worker's observe callback failed")
