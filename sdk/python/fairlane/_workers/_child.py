"""The inside of a handler process. _processes has the worker's side.

The main thread runs the lifespan and every handler, so they can use signals and objects that are bound to a thread. Jobs and their
output use one pipe. Notes, which can come at any time, use another one: "ready", "broken", "spent" and "log".
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import inspect
import itertools
import os
import pickle
import queue
import select
import struct
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from multiprocessing.connection import Connection
from typing import Any, NamedTuple, cast

from .._errors import Suspended
from .._failure import Failure, failure, free_locals, pack
from .._middleware import Middleware
from .._network._core import logger
from .._resumption._checkpoints import Checkpoints
from .._resumption._pipe_checkpoints import CLOSED, PipeCheckpoints
from .._run import Cancelled, ClaimLost, Discard, GiveBack, RateLimited, RetryAfter, Snooze, Stopped, TimedOut
from .._task import Task
from . import _child_logging, _gpus, _programs, _signals
from ._execute import ATTEMPTS, execute
from ._executors import POLL, ExecutorWork, is_stopped, track_executors
from ._forks import exit_forked
from ._interrupt import Interrupter
from ._lease import Claim, ClaimedRun
from ._leftovers import Leftovers
from ._lifespan import Around, JobContexts, Lifespan
from ._loop import drive, replace_closed_loop, result_of, shared_loop, start

_HEAD = struct.Struct("<IQ?")  # of a piece of a note: the process, the note's number, and whether this is the last piece
_PIECE = getattr(select, "PIPE_BUF", 512) - _HEAD.size - 4  # Connection adds 4 bytes


@dataclass(frozen=True)
class Setup:
    """What a process loads, in this order, before it is ready. Each part is pickled, because it may need the earlier ones."""

    steps: bytes  # functions to call, such as django.setup
    middleware: bytes
    lifespan: bytes
    tasks: dict[str, bytes]  # by kind
    stop_within: float
    send_exceptions: bool  # the worker has an observer
    send_memory: bool


class Ended(NamedTuple):
    """What a process reports at the end of an attempt."""

    result: bytes = b""
    error: BaseException | None = None
    original: bytes = b""  # the handler's exception, pickled
    captured: bool = False  # by an error tracker
    left: Sequence[str] = ()  # the attempt's work that is still running
    memory: int = 0


class Notes:
    """The pipe for notes. Forked processes share it, so a note is sent in pieces that the kernel writes atomically."""

    def __init__(self, pipe: Connection) -> None:
        self.pipe = pipe
        self._numbers = itertools.count()
        self._partial: dict[tuple[int, int], bytearray] = {}

    def send(self, *note: Any) -> None:
        """Send a note, unless the worker is gone."""
        data, number = pickle.dumps(note), next(self._numbers)
        with contextlib.suppress(OSError):
            for at in range(0, len(data), _PIECE):
                self.pipe.send_bytes(_HEAD.pack(os.getpid(), number, at + _PIECE >= len(data)) + data[at : at + _PIECE])

    def receive(self) -> tuple[Any, ...] | None:
        """Read one piece, and return the note that it completes."""
        piece = self.pipe.recv_bytes()
        pid, number, last = _HEAD.unpack_from(piece)
        self._partial.setdefault((pid, number), bytearray()).extend(piece[_HEAD.size :])
        return pickle.loads(self._partial.pop((pid, number))) if last else None


class PipeSink:
    """The output of a run, on its way to the worker."""

    remote: PipeCheckpoints | None = None

    def __init__(self, pipe: Connection, fence: int, stop_within: float = 0.0) -> None:
        self.fence = fence
        self.work = ExecutorWork(stop_within, killable=True)
        self.reason: type[Stopped] | None = None
        self.partial = False  # the handler has observed the outage stop
        self._outage_stop = False
        self.when_stopped: Callable[[], object] | None = None
        self.stopped = threading.Event()
        self._pipe = pipe
        self._sending = threading.Lock()
        self._over = False
        self._pid = os.getpid()
        self._asking = threading.Lock()
        self.pages: queue.SimpleQueue[dict[str, Any] | BaseException] = queue.SimpleQueue()

    def stop(self, reason: type[Stopped] | None, outage_stop: bool, partial: bool) -> None:
        """Adopt the state of the worker's claim. The first call tells the handler to stop."""
        if partial:
            self.partial = True
        self._outage_stop = outage_stop
        self.reason = reason
        if not self.stopped.is_set():
            self.stopped.set()
            self.cancel()

    def cancel(self) -> None:
        """Cancel the handler if it is a coroutine."""
        if callback := self.when_stopped:
            callback()

    def send(self, *message: Any) -> None:
        """Send a message about this run."""
        with self._sending:
            if self._over:  # or it would appear in the output of the next job
                if message[0] == "write":
                    raise RuntimeError("the job's output is closed because the handler has returned")
                if message[0] == "prerequisites":
                    raise RuntimeError("the results cannot be read because the handler has returned")
                if message[0] == "checkpoints":
                    raise RuntimeError(CLOSED)
                return
            self._over = message[0] == "end"
            if self._over and (remote := vars(self).pop("remote", None)):  # it refers back to this sink
                remote.close()
            self._pipe.send(message)

    def write(self, data: bytes, wait: bool) -> None:
        """Append to the output."""
        if (why := self.peek()) in (ClaimLost, TimedOut, Cancelled):
            raise why
        self.send("write", data)

    def set_interval(self, seconds: float) -> None:
        """Set the output interval of later writes."""
        self.send("interval", seconds)

    def crowded(self) -> bool:
        """Return False, because the pipe itself blocks a handler that writes too much."""
        return False

    def room(self) -> None:
        """Return immediately."""

    def progress(self, fraction: float, message: str) -> None:
        """Report progress."""
        self.send("progress", fraction, message)

    def warn(self, cause: str, message: str) -> None:
        """Let the worker log a warning, unless another job or process has had the same cause."""
        self.send("warn", cause, message)

    def set_cost(self, cost: int) -> None:
        """Report the cost immediately, so that it counts even if this process is killed."""
        self.send("cost", cost)

    def prerequisites(self, after: int) -> dict[str, Any]:
        """Ask the worker for a page of the job's prerequisites."""
        if os.getpid() != self._pid:  # the response would go to the parent
            raise RuntimeError("a forked process cannot read the results; read them in the handler's own process")
        with self._asking:
            self.send("prerequisites", after)
            page = self.pages.get()
        if isinstance(page, BaseException):
            raise page
        return page

    def checkpoints(self) -> Checkpoints:
        """Return a proxy for the claim's checkpoints."""
        return cast(Checkpoints, self.remote or vars(self).setdefault("remote", PipeCheckpoints(self.send)))

    def why(self, within: float) -> type[Stopped] | None:
        """Tell why the run should end."""
        if os.getpid() != self._pid:  # no stop reaches a forked process, and it could not record an observation
            if within > 0 and not self.peek():
                time.sleep(within)
            return self.peek()
        if within > 0:
            self.stopped.wait(within)
        if self._outage_stop and not self.partial:
            self.send("observed")  # first, so that no other thread's result can overtake it
            self.partial = True
        return self.peek()

    def peek(self) -> type[Stopped] | None:
        """Like ``why``, but ignore an outage stop that the handler has not observed."""
        return ClaimLost if self.partial and self.reason not in (TimedOut, Cancelled) else self.reason


class _Loop:
    """The process's event loop. While a ``def`` handler occupies the main thread, another thread runs it."""

    def __init__(self) -> None:
        self.loop = shared_loop()
        self.used = False  # so it may have background tasks
        self._lent: tuple[threading.Thread, asyncio.Future[None]] | None = None
        asyncio.set_event_loop(self.loop)
        run_until_complete = self.loop.run_until_complete

        def run_here(future: Any) -> Any:
            # A def handler can use the lifespan's connections this way.
            if not self._lent or threading.current_thread() is not threading.main_thread():
                return run_until_complete(future)
            self.reclaim()
            try:
                return run_until_complete(future)
            finally:
                self.lend()

        with contextlib.suppress(AttributeError):  # a loop that is written in C
            self.loop.run_until_complete = run_here

    def lend(self) -> None:
        if self.used:
            until = self.loop.create_future()
            self._lent = threading.Thread(target=drive, args=(self.loop, until), name="fairlane loop", daemon=True), until
            self._lent[0].start()

    def reclaim(self) -> None:
        if self._lent:
            (thread, until), self._lent = self._lent, None
            self.loop.call_soon_threadsafe(until.set_result, None)
            thread.join()

    def run(self, awaitable: Awaitable[Any], sink: PipeSink | None = None) -> Any:
        self.reclaim()
        self.used = True
        task = start(self.loop, awaitable)
        if sink:

            def cancel() -> None:
                if not task.done():
                    sink.why(0)  # a cancellation counts as observing the stop
                    task.cancel()

            sink.when_stopped = lambda: self.loop.call_soon_threadsafe(cancel)
            if sink.stopped.is_set():
                cancel()
        drive(self.loop, task)
        if sink:
            sink.when_stopped = None
        return result_of(task)


class _Process:
    def __init__(self, pipe: Connection, notes: Notes, setup: Setup, visible_gpus: str | None) -> None:
        self._visible_gpus = visible_gpus
        self._pipe = pipe
        self._notes = notes
        self._setup = setup
        self._jobs: queue.SimpleQueue[tuple[PipeSink, str, dict[str, Any], Mapping[str, tuple[int, ...]]] | None] = queue.SimpleQueue()
        self._idle: asyncio.Future[None] | None = None
        self._tasks: dict[str, Task[Any, Any]] = {}
        self._around: Around | None = None
        self._lifespan_error: BaseException | None = None
        self._interrupter = Interrupter(inside=ATTEMPTS, outside=[PipeSink.send])  # half a message would break the pipe
        self._left_tasks: list[asyncio.Task[Any]] = []

    def live(self) -> None:
        threading.Thread(target=self._listen, name="fairlane worker", daemon=True).start()
        try:
            missing = self._load()
        except BaseException as error:
            self._notes.send("broken", str(failure(error)), pack(error))
            return
        self._notes.send("ready", missing)
        while self._run_next():
            pass
        if self._left_tasks:
            self._loop.run(_cancel(self._left_tasks))
        if self._around:
            self._loop.run(self._around.leave())

    def _listen(self) -> None:
        sink = None
        try:
            while self._pipe.poll(None):  # under gevent, only this lets other threads run
                word, *rest = self._pipe.recv()
                if word == "stop":
                    if sink and sink.fence == rest[0]:
                        sink.stop(*rest[1:])
                    continue
                if word == "interrupt":
                    if sink and sink.fence == rest[0]:
                        sink.work.overdue = True
                        sink.cancel()
                        self._interrupter.pending = sink.reason
                    continue
                if word == "prerequisites":
                    if sink and sink.fence == rest[0]:
                        sink.pages.put(rest.pop())
                    continue
                if word == "checkpoints":
                    if sink and sink.fence == rest[0] and (remote := sink.remote):
                        remote.deliver(rest[1], rest.pop())
                    continue
                if word == "run":
                    sink = PipeSink(self._pipe, rest[0], self._setup.stop_within)
                    self._jobs.put((sink, rest[1], rest[2], rest[3]))
                else:
                    self._jobs.put(None)
                del rest  # the arguments can be large
                if idle := self._idle:
                    self._loop.loop.call_soon_threadsafe(_wake, idle)
        except (EOFError, OSError):
            _programs.die()  # the worker is gone, and nobody takes a result

    def _load(self) -> dict[str, str]:
        """Prepare for jobs. Returns the kinds whose tasks cannot be imported, with the reasons."""
        for step in pickle.loads(self._setup.steps):
            step()
        self._middleware: Sequence[Middleware] = pickle.loads(self._setup.middleware)
        lifespan: Lifespan | None = pickle.loads(self._setup.lifespan)
        _gpus.restore(self._visible_gpus)
        self._loop = _Loop()  # only now, because an import may have chosen uvloop
        context = contextvars.copy_context()
        if lifespan:
            self._around = Around(lifespan, self._lifespan_failed)
            context = self._loop.run(self._around.enter())
            if self._lifespan_error:
                raise self._lifespan_error
        missing = {kind: why for kind in self._setup.tasks if (why := context.run(self._import, kind))}
        _gpus.restore(self._visible_gpus)
        self._contexts = JobContexts(context)
        track_executors()
        return missing

    def _lifespan_failed(self, error: BaseException) -> None:
        self._lifespan_error = error
        logger.warning("the lifespan of a handler process failed; replacing the process: %s", failure(error))
        self._notes.send("spent")

    def _import(self, kind: str) -> str:
        """Import a task if necessary, and return why that failed."""
        try:
            if kind not in self._tasks:
                task = pickle.loads(self._setup.tasks[kind])
                task.types  # noqa: B018 - resolving annotations is part of warming up
                self._tasks[kind] = task
        except BaseException as error:  # whatever its module raises when it is imported, including SystemExit
            return f"the handler process cannot import its task: {error!r}. Define the task at the top level of a module"
        return ""

    def _run_next(self) -> bool:
        if self._loop.used:
            self._idle = self._loop.loop.create_future()
            if self._jobs.empty():
                drive(self._loop.loop, self._idle)
            self._idle = None
        job = self._jobs.get()
        if not job:
            return False
        job[0].send("end", *self._contexts.new().run(self._run, *job))
        return True

    def _run(self, sink: PipeSink, kind: str, message: dict[str, Any], devices: Mapping[str, tuple[int, ...]]) -> Ended:
        if why := self._import(kind):
            return Ended(error=Failure(why))
        task, pid = self._tasks[kind], os.getpid()
        run = ClaimedRun(Claim({"fence": sink.fence, "job": message}, 0), sink)
        run._executor_work, run._claim.devices = sink.work, devices
        leftovers = Leftovers(self._loop.loop, run)
        replace_closed_loop(self._loop.loop)
        if not inspect.iscoroutinefunction(task.handler):
            self._loop.lend()
        result, error = execute(task, message, run, self._middleware, lambda awaitable: self._loop.run(awaitable, sink), sink.warn)
        if os.getpid() != pid:
            exit_forked(error and (error.__cause__ or error))
        self._loop.reclaim()
        left: list[str] = []
        if is_stopped(run, error is not None):
            left = leftovers.wait(lambda: self._loop.run(asyncio.sleep(POLL)), lambda: sink.work.overdue) + sink.work.running()
            self._left_tasks = leftovers.tasks()
        elif error:
            left = sink.work.running(only_abandoned=True)
        # The worker logs the exception of a job that fails permanently.
        wanted = error and (self._setup.send_exceptions or run.last_attempt or isinstance(error, Discard))
        original = pack(error.__cause__) if error and wanted else b""
        reported = error and portable(error)
        free_locals(error)
        del error, wanted  # the traceback refers to this frame
        return Ended(result, reported, original, run._captured, left, resident_bytes() if self._setup.send_memory else 0)


async def _cancel(tasks: list[asyncio.Task[Any]]) -> None:
    for task in tasks:
        task.cancel()
    await asyncio.wait(tasks, timeout=1)


def _wake(idle: asyncio.Future[None]) -> None:
    if not idle.done():
        idle.set_result(None)


def portable(error: BaseException) -> BaseException:
    """Return an equivalent of a reported error that the worker can unpickle, which a subclass may not be."""
    try:
        if isinstance(error, Discard):
            plain = Discard(error.why)
            plain._child = error._child
            return plain
        if isinstance(error, Suspended):
            suspended = Suspended(error.signal, error.timeout)
            suspended._sleep, suspended._report = error._sleep, error._report
            return suspended
        if isinstance(error, RateLimited):
            return RateLimited(error.limit, error.delay)
        if isinstance(error, Snooze):
            return Snooze(error.delay)
        if isinstance(error, RetryAfter):
            return RetryAfter(error.delay, error.why)
        if isinstance(error, GiveBack):
            return GiveBack(error.pause, error.why)
    except (AttributeError, TypeError) as bad:
        return Failure(f"cannot report the handler's outcome: {bad!r}")
    return Failure(str(error))


def resident_bytes() -> int:
    """Return this process's resident memory, or its peak on systems without /proc."""
    try:
        with open("/proc/self/statm", "rb") as file:
            return int(file.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except OSError:
        import resource

        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)


def main(pipe: Connection, notes_pipe: Connection) -> None:
    """Run jobs until the worker says "quit" or is gone."""
    # A service manager signals all processes, but only the worker decides when to stop. This is a function because an ignored signal
    # would stay ignored in the programs that a handler starts.
    _signals.handle(lambda *_: None)
    if os.name == "posix":
        for one in (pipe, notes_pipe):
            os.set_inheritable(one.fileno(), False)
    try:
        setup, logging_settings, visible_gpus = pipe.recv()
    except (EOFError, OSError):
        return
    _programs.lead()
    notes = Notes(notes_pipe)
    _child_logging.forward(logging_settings, lambda *record: notes.send("log", *record))
    try:
        _Process(pipe, notes, setup, visible_gpus).live()
    except (BrokenPipeError, ConnectionResetError):
        _programs.die()
