"""The worker: runs tasks in the lanes that it offers to the cluster."""

from __future__ import annotations

import asyncio
import contextvars
import multiprocessing
import os
import random
import threading
from collections.abc import Callable, Mapping, Sequence
from datetime import timedelta
from types import TracebackType
from typing import Any

from ._aio import AsyncClient
from ._client import Client, seconds
from ._errors import FairlaneError, InvalidArgument
from ._filters import warn_of_none
from ._health import Health
from ._middleware import Middleware, checked_middleware
from ._network._core import Core, logger
from ._network._http import BlockingIO, clock, run
from ._options_gen import Duration
from ._run import WorkerEvent
from ._task import Task
from ._workers import _fixups, _gpus, _memory
from ._workers._child import Setup
from ._workers._lifespan import Lifespan
from ._workers._processes import GOODBYE, PROCESS, Pool, pickled
from ._workers._reachability import Reachability
from ._workers._register import capacity, register
from ._workers._runner import Runner
from ._workers._schedules import Schedules
from ._workers._session import Session
from ._workers._signals import Shutdown

KINDS = 1000  # that a worker can name


class Worker:
    """Runs jobs: ``Worker(Client(), "fast_lane:1 manual>*:4", [resize]).run()``.

    ``def`` handlers run in threads, and ``async def`` handlers on one event loop. With ``async with worker``, that is
    your application's loop, so handlers can share its connections. Heartbeats are sent from separate threads, so a
    handler can block indefinitely as long as it releases the GIL.

    ``lanes`` sets the queues to serve and the concurrency. ``name`` must be unique: a new worker replaces a live one
    with the same name. ``former_gone`` declares that the previous process with this name has exited, so that its jobs
    are retried without waiting for their leases to expire. ``user`` restricts the worker to one user's jobs.

    ``memory`` is the budget in bytes that the jobs of all lanes share; 0 means no limit. ``resources`` declares counted
    resources, such as ``{"gpu": 2}``, for jobs that have ``needs``. Each attempt finds its own indexes of them in
    ``run.devices``. ``warm`` is how many affinities, such as models, the worker keeps loaded, from 1 to 8. It prefers
    jobs with the last ``warm`` distinct affinities that it claimed.

    ``grace`` is how long handlers can keep running during a graceful shutdown. ``stop_within`` is how long they then
    have after being told to stop. Both are seconds or a timedelta.

    ``exit_when_idle`` stops the worker once it has had no job for that long and the cluster confirms that no job is ready
    for it. ``run`` and ``join`` then return. With 0, it runs until nothing is ready. This never interrupts a job.

    After three quarters of a lease without an acknowledged heartbeat, a handler is told to stop. Its result and steps are
    kept unless it observed that stop before they completed. ``run_through_outages=True`` disables this stop. In a network
    partition, the job can then run on another worker while this handler is still running, outside concurrency caps and
    named limits. The cluster still rejects the result and steps of a lost claim.

    ``processes=True`` runs handlers in child processes. Use it for code that holds the GIL, can crash, or must be
    killed on cancellation or timeout, together with the threads and programs that it started. A handler that is still
    running after ``stop_within`` is interrupted with an exception, and killed 3 seconds later. Each process runs one job
    at a time. It is replaced after ``jobs_per_process`` jobs, or when a job leaves its resident memory above
    ``max_memory_per_process`` bytes. A slot claims a job only when a process is ready for it.

    Two more options require processes. ``isolate_gpus=True`` starts each process with CUDA_VISIBLE_DEVICES set to its own
    devices of the resource ``gpu``. The first processes get one GPU each, and a job that needs another number waits for a
    new process. ``enforce_memory=True`` kills the process of a job that exceeds its declared memory, which fails only
    that attempt. Without these options, it is up to the handler to stay within ``run.devices`` and ``run.memory``.

    ``lifespan`` returns an async context manager that is entered before the first job (in each child process, if any),
    for example to open connections or load a model. If it raises then, the worker stops with that error. Each job
    starts with a copy of the context variables that were set before the worker started, or by the lifespan.

    ``middleware`` runs around each handler, inside the client's middleware. ``observe`` is called with each
    WorkerEvent, from several threads. ``rest`` is a fallback task that handles all other kinds; ``run.job.kind`` is the
    actual kind.

    ``prune_schedules`` names a group for the schedules that the tasks declare. When the worker starts, it deletes the
    other schedules of that group, so all workers that name the group must have the same tasks.
    """

    def __init__(
        self,
        client: Client | AsyncClient,
        lanes: str = "manual>*:5",
        tasks: Sequence[Task[Any, Any]] = (),
        *,
        name: str = "",
        user: str = "",
        grace: Duration = timedelta(seconds=30),
        stop_within: Duration = timedelta(seconds=10),
        processes: bool = False,
        jobs_per_process: int | None = None,
        lifespan: Lifespan | None = None,
        observe: Callable[[WorkerEvent], object] | None = None,
        rest: Task[Any, Any] | None = None,
        former_gone: bool = False,
        memory: int = 0,
        resources: Mapping[str, int] | None = None,
        middleware: Sequence[Middleware] = (),
        max_memory_per_process: int | None = None,
        prune_schedules: str | None = None,
        warm: int = 1,
        exit_when_idle: Duration | None = None,
        run_through_outages: bool = False,
        isolate_gpus: bool = False,
        enforce_memory: bool = False,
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
        self._schedules = Schedules(tasks, prune_schedules)
        self._grace = seconds(grace, "grace") or 0.0
        self._stop_within = seconds(stop_within, "stop_within") or 0.0
        self._exit_when_idle = seconds(exit_when_idle, "exit_when_idle")
        if self._exit_when_idle is not None and self._exit_when_idle < 0:
            raise InvalidArgument(f"exit_when_idle is {exit_when_idle!r}; expected 0 or more, or None to keep an idle worker running")
        _check_booleans(run_through_outages=run_through_outages, isolate_gpus=isolate_gpus, enforce_memory=enforce_memory)
        self._run_through_outages = run_through_outages
        warn_of_none(user=user)
        self._default_name = not name
        name = name or f"{client._config.name}-{os.getpid()}-{random.randrange(1 << 32):08x}"
        self._registration: dict[str, Any] = {"name": name, "lanes": lanes, "user": user, "formerGone": former_gone, "resumable": True}
        self._registration.update(capacity(memory, resources, warm))
        if not rest and len(tasks) <= KINDS:
            self._registration["kinds"] = list(self._tasks)
        if jobs_per_process is not None and (not processes or jobs_per_process < 1):
            raise InvalidArgument(f"jobs_per_process is {jobs_per_process}; it must be at least 1 and requires processes=True")
        if max_memory_per_process is not None:
            _check_max_memory(max_memory_per_process, processes)
        counts = self._registration.get("resources", {})
        self._isolated_gpus = _gpus.count(counts, processes) if isolate_gpus else 0
        if enforce_memory:
            _memory.check_supported(processes)
        self._enforce_memory = enforce_memory
        own = (*client._config.middleware, *checked_middleware(middleware))
        self._middleware = (*_fixups.middleware(own), *own)
        if processes:
            pickled(lifespan, "the lifespan")
            for one in self._middleware:
                pickled(one, f"the middleware {type(one).__name__}")
        # Each child process calls these first, before it unpickles anything else.
        self._child_setup: list[Callable[[], object]] = _fixups.child_setup()
        self._processes = processes
        self._jobs_per_process = jobs_per_process
        self._max_memory_per_process = max_memory_per_process
        self._lifespan = lifespan
        self._observed = observe is not None
        self._runner = Runner(self._tasks, rest, self._middleware, client._config.payloads, observe, self._stop_within, processes, counts)
        self._reachability = Reachability()
        self._former: list[Session] = []  # ended sessions whose handlers are still running
        self._thread: threading.Thread | None = None
        self._changed = threading.Condition()
        self._stopping = False
        self._registered = False
        self._over = False
        self._error: BaseException | None = None
        self._handlers_left: FairlaneError | None = None
        self._session: Session | None = None
        self._core: Core | None = None
        self._when_over: Callable[[], object] = lambda: None

    # ---- life

    def run(self) -> None:
        """Run jobs until SIGTERM, SIGINT or ``exit_when_idle``, then shut down gracefully as ``stop`` does.

        Receiving the same signal again invokes its previous handler, which normally ends the process. This must be
        called from the main thread; in other threads, use ``start`` and ``stop``. If handlers do not stop in time, this
        logs a warning with the reason HANDLERS_LEFT and returns.
        """
        if multiprocessing.current_process().name == PROCESS:
            return  # the process of a handler imports the main module again, for its tasks
        if threading.current_thread() is not threading.main_thread():
            raise RuntimeError("Worker.run() handles signals, so it must be called from the main thread; use start() and stop() instead")
        with Shutdown() as shutdown:
            self._when_over = shutdown.wake
            self._launch()
            shutdown.wait()
            self.stop()

    def start(self) -> None:
        """Start running jobs in the background and return once the worker is registered. Raises if the cluster rejects it.

        If a previous session still uses the API key's slots, this waits for that session to expire. With
        ``processes=True``, it also waits until the first process is ready.
        """
        self._launch()
        with self._changed:
            self._changed.wait_for(lambda: self._registered or self._over)
            if self._error:
                raise self._error

    def _launch(self) -> None:
        self._client._check_for_worker()
        if self._thread:
            raise RuntimeError("a worker can be started only once; create a new one")
        if self._processes and getattr(multiprocessing.current_process(), "_inheriting", False):
            raise RuntimeError('handler processes import the main module, so start the worker under if __name__ == "__main__":')
        # Not in the constructor: a handler process, which sees fewer GPUs, runs that again when it imports the main module.
        self._gpu_names = _gpus.names(self._isolated_gpus)
        context = contextvars.copy_context()
        self._thread = threading.Thread(target=context.run, args=(self._main,), name="fairlane worker", daemon=True)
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

    def health(self) -> Health:
        """Report the worker's state for liveness and readiness probes. This sends no request, and any thread can call it."""
        session, pool = self._session, self._runner.pool
        if not self._thread or self._over:
            why = f" because of an error: {getattr(self._error, 'reason', type(self._error).__name__)}" if self._error else ""
            return Health(False, False, f"the worker has stopped{why}" if self._thread else "the worker has not been started")
        if self._stopping or self._error:
            return Health(True, False, "the worker is shutting down")
        if session and len(self._runner.attempts.hung()) >= sum(lane.slots for lane in session.lanes):
            return Health(False, False, "all slots are occupied by handlers that did not stop when told to")
        if not session or not self._registered or session.ended:
            return Health(True, False, "the worker is starting or registering with the cluster")
        if session.unanswered:
            return Health(True, False, "the cluster does not respond to heartbeats")
        if session.paused:
            return Health(True, False, "an operator has drained the worker")
        if pool and pool.problem and not pool.usable:
            return Health(True, False, f"no handler process can start: {pool.problem}")
        return Health(True, True)

    def __enter__(self) -> Worker:
        self.start()
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self.stop()

    async def __aenter__(self) -> Worker:
        self._runner.program_loop = asyncio.get_running_loop()
        try:
            await asyncio.to_thread(self.start)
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
            self._runner.open(self._pool() if self._processes else None, self._lifespan, self._fail)
            while self._work(core):
                pass
        except BaseException as error:
            if not self._stopping or not isinstance(error, FairlaneError):
                self._error = self._error or error
        finally:
            try:
                self._runner.close()
            except Exception:
                logger.exception("worker cleanup failed")
            core.close()
            with self._changed:
                self._over = True
                self._changed.notify_all()
                self._when_over()

    def _pool(self) -> Pool:
        setup = Setup(
            steps=pickled(self._child_setup, "the set-up code"),
            middleware=pickled(self._middleware, "the middleware"),
            lifespan=pickled(self._lifespan, "the lifespan"),
            tasks={kind: pickled(task, f"the task {kind}") for kind, task in self._tasks.items()},
            stop_within=self._stop_within,
            send_exceptions=self._observed,
            send_memory=self._max_memory_per_process is not None,
        )
        return Pool(
            setup,
            max_jobs=self._jobs_per_process,
            max_memory=self._max_memory_per_process,
            gpus=self._gpu_names,
            enforce_memory=self._enforce_memory,
            changed=self._notify,
            failed=self._fail,
            warn=self._runner.warn,
        )

    def _notify(self) -> None:
        with self._changed:
            self._changed.notify_all()

    def _fail(self, error: BaseException) -> None:
        """Shut down gracefully, and then raise the error."""
        with self._changed:
            if not self._stopping:
                self._error = self._error or error
            self._changed.notify_all()

    def _left_behind(self, lane: int) -> int:
        """Count the slots of a lane that handlers of ended sessions still occupy."""
        return sum(session.lanes[lane].taken for session in self._former) if self._former else 0

    def _wait(self, done: Callable[[], object]) -> bool:
        """Wait up to a second, and report whether the worker should keep waiting for ``done``."""
        with self._changed:
            return not self._changed.wait_for(lambda: done() or self._stopping or self._error, 1)

    def _work(self, core: Core) -> bool:
        """Live through one session; True: another one is wanted."""
        with self._changed:
            if self._stopping or self._error:
                return False
            self._registered = False
        name, answer = register(core, self._registration, self._reachability, default_name=self._default_name)
        session, pool = Session(self, core, answer, self._reachability), self._runner.pool
        session.begin()
        try:
            if pool and not self._session:
                pool.warm(sum(lane.slots for lane in session.lanes))
                while self._wait(lambda: pool.usable or session.ended):
                    pass
            if self._error:
                raise self._error
            # Only now, so that a deployment that cannot start changes no schedule.
            self._schedules.sync(core)
        except BaseException:
            session.drain(0, 0)
            raise
        finally:
            run(core.end_session(core.take_session()))  # the client session in which the schedules were declared
        with self._changed:
            self._session, self._registered = session, True
            self._changed.notify_all()
        logger.info("worker %s is handling %s in lanes %s", name, ", ".join(self._tasks), self._registration["lanes"])
        if not self._stopping:
            session.take()
            if self._exit_when_idle is not None:
                session.exit_when_idle(self._exit_when_idle)
        while self._wait(lambda: session.ended):
            self._runner.attempts.report()
            if self._former:
                self._former = [former for former in self._former if former.busy()]
                session.take()
        if not session.ended:
            self._drain(session)
            return False
        # A slot stays taken until its handler has returned, so that the next session never runs more jobs than the lanes allow.
        if not session.wait_idle(self._time_to_stop()):
            self._former = [*self._former, session]
            self._runner.attempts.report()
        # A key whose rights were changed ends its sessions too; the next registration says whether it is valid.
        if session.ended.reason not in ("SESSION_ENDED", "KEY_ENDED"):
            raise session.ended
        logger.warning("session ended; registering again: %s", session.ended)
        return True

    def _time_to_stop(self) -> float:
        # After stop_within, a handler in a process is interrupted and has some more time to clean up.
        return self._stop_within + (GOODBYE + 2 if self._processes else 0)

    def _drain(self, session: Session) -> None:
        end = clock() + self._stop_within
        left = session.drain(self._grace, self._time_to_stop())
        left += sum(former.busy() for former in self._former if not former.wait_idle(end - clock()))
        if left:
            self._runner.attempts.report()
            self._handlers_left = FairlaneError(
                "HANDLERS_LEFT",
                f"{left} handlers kept running after they were told to stop; their jobs were released. Make handlers check "
                "run.stopped(), or use processes=True so that they can be killed",
            )
            logger.warning("%s", self._handlers_left)


def _check_booleans(**options: object) -> None:
    for name, value in options.items():
        if value not in (True, False):  # the string "false" must not enable it
            raise InvalidArgument(f"{name} is {value!r}; expected True or False")


def _check_max_memory(limit: object, processes: bool) -> None:
    if not isinstance(limit, int) or isinstance(limit, bool) or limit < 1 << 20:
        raise InvalidArgument(f"max_memory_per_process is {limit!r}; expected a number of bytes, at least 1 MiB, such as 500 << 20")
    if not processes:
        raise InvalidArgument("max_memory_per_process requires processes=True, because the memory of a thread cannot be reclaimed")
    if os.name != "posix":
        raise InvalidArgument("max_memory_per_process is not available on this system; use jobs_per_process instead")
