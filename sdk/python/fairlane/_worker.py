"""The worker: runs tasks in the lanes that it offers to the cluster."""

from __future__ import annotations

import asyncio
import concurrent.futures
import contextvars
import inspect
import math
import multiprocessing
import os
import pickle
import random
import signal
import threading
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from datetime import timedelta
from types import FrameType, TracebackType
from typing import Any

from ._client import Client, seconds
from ._codec import decode_job, encode_result
from ._core import Core, logger
from ._errors import FairlaneError, InvalidArgument
from ._failure import Failure, failure
from ._http import BlockingIO, run
from ._lease import Claim
from ._lifespan import Around, Lifespan
from ._messages import JobInfo, read
from ._operations import Operations
from ._processes import PROCESS, Pool
from ._register import capacity, register
from ._run import Discard, Run, Snooze, WorkerEvent, current_run
from ._session import Session
from ._task import Task

KINDS = 1000  # that a worker can name


def is_coroutine_handler(task: Task[Any, Any]) -> bool:
    """Report whether the handler belongs on an event loop."""
    return inspect.iscoroutinefunction(inspect.unwrap(task.handler)) if task.handler else False


class HandlerLoop:
    """One event loop for all ``async def`` handlers of a worker: the program's own, or else one in a thread."""

    def __init__(self, lifespan: Lifespan | None, loop: asyncio.AbstractEventLoop | None) -> None:
        self._loop = loop or asyncio.new_event_loop()
        self._around = Around(lifespan) if lifespan else None
        self._thread: threading.Thread | None = None
        if not loop:
            self._thread = threading.Thread(target=self._loop.run_forever, name="fairlane loop", daemon=True)
            self._thread.start()
        if self._around:
            try:
                self._submit(self._around.enter()).result()
            except BaseException:
                self._around = None
                self.close()
                raise

    def _submit(self, coroutine: Coroutine[Any, Any, Any]) -> concurrent.futures.Future[Any]:
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop)

    def run(self, coroutine: Awaitable[Any], on_stop: Callable[[Callable[[], object]], None]) -> Any:
        """Run a handler, and cancel it when its run is over."""
        context = contextvars.copy_context()
        done: concurrent.futures.Future[Any] = concurrent.futures.Future()

        async def finished() -> Any:
            return await coroutine

        def finish(task: asyncio.Task[Any]) -> None:
            if task.cancelled():
                done.set_exception(asyncio.CancelledError("the handler was cancelled"))
            elif error := task.exception():
                done.set_exception(error)
            else:
                done.set_result(task.result())

        def begin() -> None:
            # Of another awaitable, as some libraries return, no task can be made.
            task = context.run(self._loop.create_task, coroutine if inspect.iscoroutine(coroutine) else finished())
            task.add_done_callback(finish)
            on_stop(lambda: self._loop.call_soon_threadsafe(task.cancel))

        self._loop.call_soon_threadsafe(begin)
        return done.result()

    def close(self) -> None:
        """End the lifespan, and then the loop if it is ours."""
        if self._around:
            self._submit(self._around.leave()).result(10)
        if not self._thread:
            return
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(5)
        if not self._loop.is_running():
            self._loop.close()


class Worker:
    """Runs jobs: ``Worker(Client(), "fast_lane:1 manual>*:4", [resize]).run()``.

    ``def`` handlers run in threads, and ``async def`` handlers on one event loop. With ``async with worker``, that is
    your application's loop, so handlers can share its connections. Heartbeats are sent from separate threads, so a
    handler can block indefinitely as long as it releases the GIL.

    ``lanes`` sets the queues to serve and the concurrency. ``name`` must be unique: a new worker replaces a live one
    with the same name. ``former_gone`` declares that the previous process with this name has exited, so that its jobs
    are retried without waiting for their leases to expire. ``user`` restricts the worker to one user's jobs.

    ``memory`` is the budget in bytes that the jobs of all lanes share; 0 means no limit. ``resources`` declares counted
    resources, such as ``{"gpu": 2}``, for jobs that have ``needs``. The cluster only counts them: it is up to the
    handler to stay within ``run.memory`` and ``run.needs``.

    ``grace`` is how long handlers can keep running during a graceful shutdown. ``stop_within`` is how long they then
    have after being told to stop.

    ``processes=True`` runs handlers in child processes. Use it for code that holds the GIL, can crash, or must be
    killed on cancellation or timeout. Each process runs one job at a time and is replaced after ``jobs_per_process``
    jobs, if that is set.

    ``lifespan`` returns an async context manager that is entered before the first job (in each child process, if any),
    for example to open connections or load a model. ``observe`` is called with each WorkerEvent, from several threads.
    ``rest`` is a fallback task that handles all other kinds; ``run.job.kind`` is the actual kind.
    """

    def __init__(
        self,
        client: Client,
        lanes: str = "manual>*:5",
        tasks: Sequence[Task[Any, Any]] = (),
        *,
        name: str = "",
        user: str = "",
        grace: timedelta = timedelta(seconds=30),
        stop_within: timedelta = timedelta(seconds=10),
        processes: bool = False,
        jobs_per_process: int | None = None,
        lifespan: Lifespan | None = None,
        observe: Callable[[WorkerEvent], object] | None = None,
        rest: Task[Any, Any] | None = None,
        former_gone: bool = False,
        memory: int = 0,
        resources: Mapping[str, int] | None = None,
    ) -> None:
        if isinstance(tasks, Task):
            raise InvalidArgument(
                f'tasks must be a list, not a single task: Worker(client, "{lanes}", [{tasks.__name__ if tasks.handler else "resize"}])'
            )
        self._client = client
        self._tasks: dict[str, Task[Any, Any]] = {}
        for task in [*tasks, *([rest] if rest else [])]:
            if not isinstance(task, Task) or not task.handler:
                raise InvalidArgument(f'{task!r} is not a task with a handler; decorate the function with @task("name")')
            if task.kind in self._tasks:
                raise InvalidArgument(f"two tasks have the kind {task.kind}")
            task.types  # noqa: B018 - annotations that cannot be read are told now, not at the first job
            self._tasks[task.kind] = task
        if not self._tasks:
            raise InvalidArgument('a worker needs at least one task: Worker(client, "manual>*:4", [resize])')
        # Once for the worker and not for each session: an old one must not bring back what a newer program has changed.
        self._undeclared = [schedule for task in tasks for schedule in task.schedules]
        self._grace = seconds(grace, "grace") or 0.0
        self._stop_within = seconds(stop_within, "stop_within") or 0.0
        self._default_name = not name
        name = name or f"{client._config.name}-{os.getpid()}-{random.randrange(1 << 32):08x}"
        self._registration: dict[str, Any] = {"name": name, "lanes": lanes, "user": user, "formerGone": former_gone}
        self._registration.update(capacity(memory, resources))
        if not rest and len(tasks) <= KINDS:
            self._registration["kinds"] = list(self._tasks)
        self._rest = rest
        self._observe = observe
        if jobs_per_process is not None and (not processes or jobs_per_process < 1):
            raise InvalidArgument(f"jobs_per_process is {jobs_per_process}; it must be at least 1 and requires processes=True")
        if processes and lifespan:
            try:
                pickle.dumps(lifespan)
            except Exception as error:
                raise InvalidArgument(
                    f"handler processes cannot import the lifespan ({error}); define it at the top level of a module"
                ) from None
        self._processes = processes
        self._jobs_per_process = jobs_per_process
        self._lifespan = lifespan
        self._program_loop: asyncio.AbstractEventLoop | None = None
        self._loop: HandlerLoop | None = None
        self._pool: Any = None
        self._thread: threading.Thread | None = None
        self._changed = threading.Condition()
        self._stopping = False
        self._registered = False
        self._over = False
        self._error: BaseException | None = None
        self._session: Session | None = None
        self._core: Core | None = None
        self._when_over: Callable[[], object] = lambda: None

    # ---- life

    def run(self) -> None:
        """Run jobs until SIGTERM or SIGINT, then shut down gracefully as ``stop`` does.

        Receiving the same signal again invokes its previous handler, which normally ends the process. This must be
        called from the main thread; in other threads, use ``start`` and ``stop``.
        """
        if multiprocessing.current_process().name == PROCESS:
            return  # the process of a handler imports the main module again, for its tasks
        if threading.current_thread() is not threading.main_thread():
            raise RuntimeError("Worker.run() handles signals, so it must be called from the main thread; use start() and stop() instead")
        reading, writing = os.pipe()
        before: dict[int, Any] = {}

        def restore() -> None:
            while before:
                signal.signal(*before.popitem())

        seen: set[int] = set()

        def asked(number: int, frame: FrameType | None) -> None:
            if number in seen:
                restore()
                signal.raise_signal(number)
            # Ctrl-C reaches all programs of a terminal, and their manager may send SIGTERM too: that is one request.
            seen.add(number)
            os.write(writing, b"s")

        self._when_over = lambda: os.write(writing, b"o")
        # Of two signals at the same moment, another thread may take both. Only this wakes the main thread then, with their numbers.
        os.set_blocking(writing, False)
        former = signal.set_wakeup_fd(writing)
        try:
            for number in (signal.SIGTERM, signal.SIGINT):
                before[number] = signal.signal(number, asked)
            self._launch()
            while os.read(reading, 1) not in (b"s", b"o"):
                pass
            self.stop()
        finally:
            restore()
            signal.set_wakeup_fd(former)
            with self._changed:
                self._when_over = lambda: None
            os.close(reading)
            os.close(writing)

    def start(self) -> None:
        """Start running jobs in the background and return once the worker is registered. Raises if the cluster rejects it.

        If a previous session still uses the API key's slots, this waits for that session to expire.
        """
        self._launch()
        with self._changed:
            self._changed.wait_for(lambda: self._registered or self._over)
            if self._error:
                raise self._error

    def _launch(self) -> None:
        if self._thread:
            raise RuntimeError("a worker can be started only once; create a new one")
        self._thread = threading.Thread(target=self._main, name="fairlane worker", daemon=True)
        self._thread.start()

    def stop(self) -> None:
        """Stop claiming jobs, wait up to ``grace`` for handlers, and release the rest. Raises any error that stopped the worker."""
        self._ask_to_stop()
        self.join()

    def _ask_to_stop(self) -> None:
        with self._changed:
            self._stopping = True
            if self._core and not self._registered:
                self._core.scope.end()  # it tries to register
            self._changed.notify_all()

    def join(self) -> None:
        """Wait until the worker has stopped. If an error stopped it, such as a rejected API key, raise that error."""
        if self._thread:
            self._thread.join()
        if self._error:
            raise self._error

    def __enter__(self) -> Worker:
        self.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self.stop()

    async def __aenter__(self) -> Worker:
        self._program_loop = asyncio.get_running_loop()
        try:
            await self._program_loop.run_in_executor(None, self.start)
        except asyncio.CancelledError:
            self._ask_to_stop()  # else its thread waits for a cluster, and the end of the program for its thread
            raise
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        await asyncio.get_running_loop().run_in_executor(None, self.stop)

    def _main(self) -> None:
        core = self._core = Core(self._client._config, BlockingIO())
        core.scope.patient = True
        try:
            if self._processes:
                self._pool = Pool(self._stop_within, self._jobs_per_process, self._lifespan)
            elif self._lifespan or any(map(is_coroutine_handler, self._tasks.values())):
                self._loop = HandlerLoop(self._lifespan, self._program_loop)
            while self._work(core):
                pass
        except BaseException as error:
            if not self._stopping or not isinstance(error, FairlaneError):
                self._error = error
        finally:
            try:
                if self._pool:
                    self._pool.close()
                if self._loop:
                    self._loop.close()
            except Exception:
                logger.exception("worker cleanup failed")
            core.close()
            with self._changed:
                self._over = True
                self._changed.notify_all()
                self._when_over()

    def _work(self, core: Core) -> bool:
        """Live through one session; True: another one is wanted."""
        with self._changed:
            if self._stopping:
                return False
            self._registered = False
        name, answer = register(core, self._registration, default_name=self._default_name)
        session = Session(self, core, answer)
        session.begin()
        try:
            self._declare(core)
        except BaseException:
            session.drain(0, 0)
            raise
        finally:
            run(core.end_session(core.take_session()))  # the client session in which the schedules were declared
        with self._changed:
            self._session, self._registered = session, True
            self._changed.notify_all()
        logger.info("worker %s is handling %s in lanes %s", name, ", ".join(self._tasks), self._registration["lanes"])
        if self._pool:
            self._pool.warm(sum(lane.slots for lane in session.lanes))
        session.take()
        with self._changed:
            while not self._stopping and not session.ended:
                self._changed.wait(1)
        if not session.ended:
            left = session.drain(self._grace, self._stop_within + (2 if self._pool else 0))  # a process is only killed after stop_within
            if left:
                raise FairlaneError(
                    "HANDLERS_LEFT",
                    f"{left} handlers kept running after they were told to stop; their jobs were released. Make handlers check "
                    "run.stopped(), or use processes=True so that they can be killed",
                )
            return False
        # A slot stays taken until its handler has returned, so that the next session never runs more jobs than the lanes allow.
        while not session.wait_idle(1):
            if self._stopping:
                session.wait_idle(self._stop_within)
                return False
        self._session = None
        # A key whose rights were changed ends its sessions too; the next registration says whether it is valid.
        if session.ended.reason not in ("SESSION_ENDED", "KEY_ENDED"):
            raise session.ended
        logger.warning("session ended; registering again: %s", session.ended)
        return True

    def _declare(self, core: Core) -> None:
        """Put the schedules of the tasks. Every replica may do it: the same again changes nothing."""
        while self._undeclared:
            schedule = self._undeclared[0]
            try:
                run(Operations(core, math.inf, self._client._config.payloads).put_schedule(schedule))
            except FairlaneError as error:
                if error.reason != "STATE_FULL":
                    raise
                # The worker works, so that there is room again.
                logger.warning("cannot declare schedule %s; will retry when the worker next registers: %s", schedule["name"], error)
                return
            del self._undeclared[0]

    # ---- jobs

    def execute(self, claim: Claim) -> tuple[bytes, BaseException | None]:
        """Run a job's handler and return its result or exception. For internal use."""
        codec = self._client._config.codec
        if not codec:
            return self._execute(claim)
        try:
            claim.message = decode_job(codec, claim.message)
            claim.job = read(JobInfo, {**claim.message, "fence": claim.fence})
            result, error = self._execute(claim)
            return (result, error) if error else (encode_result(codec, result), None)
        except FairlaneError as error:
            return b"", Failure(str(error))

    def _execute(self, claim: Claim) -> tuple[bytes, BaseException | None]:
        task = self._tasks.get(claim.job.kind, self._rest)
        if not task:
            # A cluster gives such jobs only to workers that could not say what they handle: it is being upgraded, or there are too many.
            return b"", Snooze(timedelta(seconds=min(claim.job.attempt, 30)))
        session = self._session
        assert session

        def on_stop(callback: Callable[[], object]) -> None:
            session.claims.on_stop(claim, callback)

        if self._pool:
            return self._pool.run(task, claim, on_stop)
        assert claim.output
        live = Run(claim.job, claim.output)
        token = current_run.set(live)
        try:
            try:
                args = task.read_args(claim.message)
            except ValueError as error:
                return b"", Discard(f"arguments of {task.kind}: {error}")  # another attempt would read the same
            result = task(args, live)
            if inspect.isawaitable(result):
                result = self._await(result, on_stop)
            try:
                return task.write_result(result), None
            except ValueError as error:
                return b"", Discard(f"result of {task.kind}: {error}")
        except BaseException as error:
            return b"", failure(error)
        finally:
            current_run.reset(token)

    def _await(self, coroutine: Any, on_stop: Callable[[Callable[[], object]], None]) -> Any:
        with self._changed:
            if not self._loop:
                self._loop = HandlerLoop(self._lifespan, self._program_loop)
        return self._loop.run(coroutine, on_stop)

    def tell(self, kind: Any, claim: Claim, error: BaseException | None = None) -> None:
        """Pass an event to the ``observe`` callback. For internal use."""
        if self._observe:
            try:
                self._observe(WorkerEvent(kind, claim.job, (error and error.__cause__) or error))
            except Exception:
                logger.exception("the worker's observe callback failed")

    def refused(self, claim: Claim, why: FairlaneError) -> None:
        """Report that a job's outcome was not stored. For internal use."""
        self.tell("refused", claim, why)
        if why.reason == "CANCELLED":
            logger.info("job %d was cancelled", claim.job.id)
        else:
            logger.warning("the outcome of job %d was rejected: %s", claim.job.id, why)
