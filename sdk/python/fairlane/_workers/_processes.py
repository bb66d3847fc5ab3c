"""Handlers in child processes: for code that holds the GIL, that crashes, or that must be killed. _child has their side.

A process is spawned, never forked, and runs one job at a time. It has no connection to the cluster: the worker's threads carry what
it writes, and heartbeats continue whatever it does. For each seat (see _seats), one thread keeps a process running.
"""

from __future__ import annotations

import atexit
import contextlib
import functools
import math
import multiprocessing
import os
import pickle
import signal
import threading
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from typing import Any

from .._errors import FairlaneError, InvalidArgument
from .._failure import Failure, unpack
from .._network._core import logger
from .._network._http import clock
from .._once import Warn
from .._resumption._pipe_checkpoints import serve
from .._run import GiveBack, Stopped
from . import _child, _child_logging, _devices, _gpus, _interrupt, _memory, _programs
from ._devices import NotStarted
from ._execute import Outcome
from ._lease import Claim, Claims, State
from ._seats import Gpus, Seat, choose_gpus, initial_gpus

PROCESS = "fairlane handler"  # the name of handler processes
STARTUP = 600.0  # seconds in which a process must have entered the lifespan and imported the tasks
GOODBYE = 5.0  # seconds for an idle process to exit by itself
POLL = 0.5  # seconds between two checks of a process
SIGNAL_GAP = 0.05  # seconds between two attempts to interrupt a handler
MAX_PAUSE = 30.0  # seconds between two attempts to start a process


def pickled(value: object, what: str) -> bytes:
    """Pickle something that handler processes need."""
    try:
        return pickle.dumps(value)
    except Exception as error:
        raise InvalidArgument(
            f"processes=True cannot send {what} to handler processes ({error}); define it at the top level of a module, and let it "
            "hold only values that can be pickled"
        ) from None


class _Child:
    """One process, as the worker sees it."""

    def __init__(self, seat: Seat, visible_gpus: str | None) -> None:
        self.seat = seat
        self.visible_gpus = visible_gpus
        self._gpu_owner = os.urandom(16).hex()
        context = multiprocessing.get_context("spawn")
        self.pipe: Any
        self.pipe, theirs = context.Pipe()
        notes, their_notes = context.Pipe(duplex=False)
        self.notes = _child.Notes(notes)
        with theirs, their_notes:
            if os.name == "posix" and hasattr(os, "set_blocking"):
                for end in (self.pipe, theirs):
                    os.set_blocking(end.fileno(), True)  # gevent's sockets are not
            self.process = context.Process(target=_child.main, args=(theirs, their_notes), name=PROCESS)
            with _gpus.starting_with(visible_gpus, self._gpu_owner):
                self.process.start()
        self.pid = self.process.pid or 0
        self.deadline = clock() + STARTUP  # when it is killed
        self.started = False  # it has been ready
        self.usable = False  # it is ready, and gets further jobs
        self.jobs = 0  # so far
        self.interrupted = False  # its handler, after which its state cannot be trusted
        self.kill_at = math.inf  # an interrupted one
        self.lifespan_programs: set[_programs.Program] | None = None
        self.doomed: set[_programs.Program] = set()  # to kill with it, even if they have left its session
        self.cut_programs_short = False  # it exited normally, but programs of finished jobs were still running
        self.fresh_size = 0  # bytes before its first job; this and the next two only with enforce_memory
        self.limit: _memory.Limit | None = None  # of its running job
        self.overrun = ""  # the error of the job for whose memory it was killed
        self.gone = threading.Event()
        self._sending = threading.RLock()

    def send(self, *message: Any) -> None:
        # Stops come from other threads than jobs. Whoever reads notices a process that is gone.
        with self._sending, contextlib.suppress(OSError):
            self.pipe.send(message)

    def send_stop(self, claim: Claim) -> None:
        """Forward the claim's current stop, if any. Repeating it is harmless."""
        if claim.why or claim.outage_stop:
            with self._sending:  # so that an older state cannot overtake a newer one
                self.send("stop", claim.fence, claim.why, claim.outage_stop, claim.state is State.CUT)

    def respond(self, word: str, claim: Claim, *response: Any) -> None:
        """Respond to a request. An error can reveal a stop, so the process must know of that first."""
        self.send_stop(claim)
        self.send(word, claim.fence, *response)

    def quit(self) -> None:
        """Ask it to exit normally, so that the lifespan and atexit functions can clean up."""
        self.deadline = min(self.deadline, clock() + GOODBYE)
        self._doom_gpu_users()
        self.send("quit")

    def _doom_gpu_users(self) -> None:
        if self.seat.gpus and not self.gone.is_set():  # all its descendants have its GPUs, which the next process will get
            self.doomed |= _programs.started_by(self.pid) or set()
            self.doomed |= {one for one in _programs.with_variable(_gpus.OWNER, self._gpu_owner) if one.pid != self.pid}

    def kill(self) -> None:
        self._doom_gpu_users()
        if self.process.exitcode == 0 and not self.doomed and _programs.started_by(self.pid, self.lifespan_programs):
            self.cut_programs_short = True
        self.process.kill()
        _programs.kill(self.pid, self.doomed)

    def how_it_ended(self) -> str:
        """Describe its exit, as the predicate of a sentence."""
        status = self.process.exitcode
        if status is None or status >= 0:
            return f"exited with status {status}"
        try:
            name = signal.Signals(-status).name
        except ValueError:
            name = f"signal {-status}"
        return f"was killed by {name}" + (", possibly because the system ran out of memory" if name == "SIGKILL" else "")

    def has_job_programs(self) -> bool:
        """Report whether programs other than the lifespan's may be running, and doom them."""
        programs = _programs.started_by(self.pid, self.lifespan_programs)
        self.doomed |= programs or set()
        return programs is None or bool(programs)


class Pool:
    """The handler processes of a worker. Safe for threads.

    ``changed`` is called when a process becomes ready, and ``failed`` if an initial process cannot start. ``gpus`` has
    the names of the GPUs to isolate, if any.
    """

    def __init__(
        self,
        setup: _child.Setup,
        *,
        max_jobs: int | None,
        max_memory: int | None,
        gpus: Sequence[str],
        enforce_memory: bool,
        changed: Callable[[], object],
        failed: Callable[[BaseException], object],
        warn: Warn,
    ) -> None:
        self.usable = 0  # processes, idle or not
        self.problem = ""  # why the latest process did not start
        self._setup = setup
        self._stop_within = setup.stop_within
        self._max_jobs = max_jobs or math.inf
        self._max_memory = max_memory or math.inf
        self._gpus = gpus
        self._meter = _memory.Meter() if enforce_memory else None
        self._tell_changed = changed
        self._tell_failed = failed
        self._warn = warn
        self._changed = threading.Condition()
        self._idle: list[_Child] = []  # the most recently used one last
        self._all: set[_Child] = set()
        self._holders: set[int] = set()  # the threads of the slots for which a process is reserved
        self._importable: set[str] = set()  # the kinds that some process has imported
        self._slots = 0
        self._seats: list[Seat] = []  # those that have not ended
        self._demand: Counter[Gpus] = Counter()  # the jobs that have a process or wait for one
        self._closed = threading.Event()
        self._pid = os.getpid()
        atexit.register(self.close)

    def warm(self, slots: int) -> None:
        """Start the processes for this many slots. Only the first call has an effect."""
        with self._changed:
            if not self._slots:
                self._slots = slots
                for gpus in initial_gpus(slots, len(self._gpus)):
                    self._add(Seat(gpus, initial=True))

    def close(self) -> None:
        """End all processes."""
        atexit.unregister(self.close)
        if os.getpid() != self._pid:
            return  # a forked process is exiting, and the processes are its parent's
        with self._changed:
            self._closed.set()
            seats, children = list(self._seats), list(self._all)
            for seat in seats:
                seat.retired.set()
        for child in children:
            child.quit()
        end = clock() + 2 * GOODBYE
        for seat in seats:
            seat.ended.wait(max(end - clock(), 0))
        for child in children:
            if not child.gone.is_set():  # its seat's thread is stuck, for example in a log handler
                child.kill()

    # ---- the life of a process

    def _add(self, seat: Seat) -> None:
        """Start a seat's thread. The caller holds the lock."""
        threading.Thread(target=self._occupy, args=(seat,), name="fairlane process", daemon=True).start()
        self._seats.append(seat)

    def _occupy(self, seat: Seat) -> None:
        try:
            for earlier in seat.after:
                earlier.ended.wait()
            seat.after = ()
            self._keep(seat)
        finally:
            with self._changed:
                seat.retired.set()
                self._seats.remove(seat)
                self._changed.notify_all()
            seat.ended.set()

    def _keep(self, seat: Seat) -> None:
        """Start one process after the other. The previous one has exited by then, so its memory and its GPUs are free."""
        first, pause = True, 0.0
        while not seat.retired.wait(pause):
            child = None
            try:
                child = _Child(seat, _gpus.value(self._gpus, seat.gpus) if self._gpus else None)
                error = self._watch(child)
            except Exception as failed:
                error = failed
            finally:
                if child:
                    self._bury(child)
            if seat.retired.is_set():
                return
            status = child and child.process.exitcode
            pause = min(max(2 * pause, POLL), MAX_PAUSE)
            if child and child.started:
                first = False
                if child.jobs:
                    pause = 0.0
                else:
                    logger.warning("an idle handler process %s; starting another one in %g s", child.how_it_ended(), pause)
            elif error or status not in (-signal.SIGTERM, -signal.SIGINT):  # a signal for the worker can hit a process that is starting
                error = error or _not_started(f"it {child and child.how_it_ended()}; its own error, if any, is on stderr")
                seat.problem = str(error)
                if first:  # if a job asked for this seat, that job is released, and the next one tries again
                    if seat.initial:
                        self._tell_failed(error)
                    return
                self.problem = type(error).__name__
                logger.warning("cannot start a handler process; retrying in %g s: %s", pause, error.__cause__ or error)

    def _watch(self, child: _Child) -> BaseException | None:
        """Read a process's notes until it exits or is overdue. Returns why it did not start, if it said so."""
        child.send(self._setup, _child_logging.settings(), child.visible_gpus)
        with self._changed:
            self._all.add(child)
        if child.seat.retired.is_set():
            child.quit()
        error, exited, sampled = None, False, 0.0
        try:
            while clock() < child.deadline:
                if child.notes.pipe.poll(max(sampled + _memory.INTERVAL - clock(), 0) if self._meter else POLL):
                    error = self._read_note(child) or error
                if self._meter and clock() >= sampled + _memory.INTERVAL:
                    self._enforce(child, self._meter)
                    sampled = clock()
                if not exited and not child.process.is_alive():
                    # The processes that it forked keep the pipe open. Its last notes are still worth reading.
                    exited, child.deadline = True, clock() + 1
                    self._withdraw(child)
                    child.kill()
        except (EOFError, OSError):
            self._withdraw(child)
            child.process.join(1)
            return error
        return error if error or exited else _not_started(f"it was not ready within {STARTUP:g} s")

    def _enforce(self, child: _Child, meter: _memory.Meter) -> None:
        """Kill a process whose job exceeds its memory. The job's own thread cannot do this, because the cluster can block it."""
        limit = child.limit
        if not limit or not (overrun := meter.overrun(child.pid, limit)):
            return
        with self._changed:
            if child.limit is not limit:  # that job has ended
                return
            child.limit, child.overrun = None, overrun
            self._withdraw(child)
        child.doomed |= _programs.started_by(child.pid) or set()
        child.kill()

    def _read_note(self, child: _Child) -> BaseException | None:
        word, *rest = child.notes.receive() or ("",)
        if word == "log":
            try:
                _child_logging.deliver(*rest)
            except Exception:
                logger.exception("cannot log a record of a handler process")
        elif word == "spent":
            if self._withdraw(child):
                child.quit()
        elif word == "broken":
            child.quit()
            return unpack(rest[1], rest[0]) or _not_started(rest[0])
        elif word == "ready":
            return self._admit(child, rest[0])
        return None

    def _admit(self, child: _Child, missing: dict[str, str]) -> BaseException | None:
        for kind, why in missing.items():
            if kind in self._importable:  # so the fault is this process's, and no job must fail for it
                child.quit()
                return _not_started(why)
            logger.warning("jobs of the kind %s will fail: %s", kind, why)
        child.lifespan_programs = _programs.started_by(child.pid)
        child.fresh_size = self._meter.size(child.pid) if self._meter else 0
        with self._changed:
            if child.seat.retired.is_set() or not child.process.is_alive():
                return None
            self._importable |= self._setup.tasks.keys() - missing.keys()
            child.started, child.usable, child.deadline = True, True, math.inf
            self.usable += 1
            child.seat.ready = True
            self.problem = child.seat.problem = ""
            self._idle.insert(0, child)
            self._changed.notify_all()
        self._tell_changed()
        return None

    def _withdraw(self, child: _Child) -> bool:
        """Give a process no further job, and report whether it was idle."""
        with self._changed:
            if child.usable:
                self.usable -= 1
                child.usable = child.seat.ready = False
            if idle := child in self._idle:
                self._idle.remove(child)
            return idle

    def _bury(self, child: _Child) -> None:
        self._withdraw(child)
        child.kill()
        if child.cut_programs_short:
            self._warn(
                "programs",
                "killed programs that a handler had left running, because its process has exited. Wait for them in the handler, "
                "or start those that must survive with subprocess.Popen(..., start_new_session=True)",
            )
        patience = math.inf if child.seat.gpus else GOODBYE
        _programs.wait_dead(child.pid, child.doomed, patience)
        child.process.join(GOODBYE)
        while child.seat.gpus and child.process.is_alive():
            child.process.join(GOODBYE)
        child.notes.pipe.close()
        with self._changed:
            self._all.discard(child)
        child.gone.set()

    # ---- jobs

    def reserve(self, within: float) -> bool:
        """Reserve a ready process for the calling slot, or confirm its reservation. Without one, a slot must not claim a job.

        With isolated GPUs, only the job tells which process it needs. Each seat that is not ready then holds back one slot.
        """
        slot = threading.get_ident()
        with self._changed:
            self._holders.discard(slot)
            if reserved := self._changed.wait_for(lambda: len(self._holders) < self._capacity(), within):
                self._holders.add(slot)
            return reserved

    def _capacity(self) -> int:
        if not self._gpus:
            return self.usable
        # A job that waits for a seat already occupies a slot.
        return self._slots - sum(not (seat.ready or seat.retired.is_set() or self._demand[seat.gpus]) for seat in self._seats)

    def unreserve(self) -> None:
        """End the calling slot's reservation."""
        with self._changed:
            self._holders.discard(threading.get_ident())
            self._changed.notify_all()

    def choose(self, resource: str, free: Collection[int], count: int) -> Sequence[int]:
        """Choose a job's indexes of a resource, so that it can reuse a process."""
        if resource != _gpus.GPU or not self._gpus:
            return _devices.lowest(resource, free, count)
        with self._changed:
            return choose_gpus(self._seats, free, count)

    def run(self, kind: str, claim: Claim, claims: Claims, stopped: Callable[[], bool]) -> Outcome:
        """Run a job's handler in a process, which is killed if the handler does not stop in time."""
        gpus = claim.devices.get(_gpus.GPU, ()) if self._gpus else ()
        with self._changed:
            self._demand[gpus] += 1
        try:
            child = self._wait_for_process(claim, gpus, stopped) if self._gpus or self._meter else self._reserved_process()
            return (b"", child) if isinstance(child, GiveBack) else self._run_in(child, kind, claim, claims)
        finally:
            with self._changed:
                self._demand -= Counter([gpus])

    def _reserved_process(self) -> _Child | GiveBack:
        with self._changed:
            child = self._idle.pop() if self._idle else None
        if child and child.process.is_alive():
            return child
        if child:
            self._withdraw(child)
        return GiveBack(0, "its handler process exited before the job started")

    def _wait_for_process(self, claim: Claim, gpus: Gpus, stopped: Callable[[], bool]) -> _Child | GiveBack:
        """Take a process that has exactly these GPUs and is not too large for the job, which may have to start first.

        Only the job's end limits the wait. If it were released instead, two jobs could forever end each other's starting processes.
        """
        seats, replaced = self._provide(gpus), False
        while True:
            with self._changed:
                # After ending one process that is too large, wait for its replacement instead of ending the others too.
                only_fresh = replaced and not all(seat.ready for seat in seats)
                child = next((one for one in reversed(self._idle) if one.seat.gpus == gpus and not (only_fresh and one.jobs)), None)
                if not child:
                    if stopped() or self._closed.is_set():
                        return NotStarted(0)
                    if broken := next((seat for seat in seats if seat.problem or seat.retired.is_set()), None):
                        break
                    self._changed.wait(_devices.POLL)
                    continue
                self._idle.remove(child)
            if child.process.is_alive() and self._set_limit(child, claim):
                return child
            replaced = True
            self._withdraw(child)
            child.quit()
        which = f" with {_gpus.VARIABLE}={_gpus.value(self._gpus, gpus)}" if self._gpus else ""
        logger.warning("releasing job %d, because the handler process%s that it needs cannot start: %s", claim.id, which, broken.problem)
        return NotStarted()

    def _provide(self, gpus: Gpus) -> list[Seat]:
        """Return the seats with exactly these GPUs, after adding one if each job that wants them does not have one."""
        with self._changed:
            seats = [seat for seat in self._seats if seat.gpus == gpus and not seat.retired.is_set()]
            if not self._gpus or len(seats) >= self._demand[gpus] or self._closed.is_set():
                return seats
            # The job owns these indexes, so none of the seats that have one of them is running a job.
            earlier = [seat for seat in self._seats if set(seat.gpus) & set(gpus)]
            for seat in earlier:
                seat.retired.set()
            evicted = [child for child in self._all if child.seat in earlier]
            for child in evicted:
                self._withdraw(child)
            seats.append(Seat(gpus, initial=False, after=earlier))
            self._add(seats[-1])
        for child in evicted:
            child.quit()
        return seats

    def _set_limit(self, child: _Child, claim: Claim) -> bool:
        """Start enforcing a job's memory, unless earlier jobs have already made the process too large for it."""
        if not self._meter or not claim.memory:
            return True
        size = self._meter.size(child.pid) if child.jobs else 0
        if size > claim.memory:
            logger.info("replacing a handler process that uses %d MiB, more than job %d declares", size >> 20, claim.id)
            return False
        child.limit = _memory.Limit(claim.memory, max(size - child.fresh_size, 0))
        return True

    def _run_in(self, child: _Child, kind: str, claim: Claim, claims: Claims) -> Outcome:
        child.jobs += 1
        child.send("run", claim.fence, kind, claim.message, claim.devices)
        claims.on_stop(claim, lambda: child.send_stop(claim))
        try:
            ended = self._listen(child, claim, claims)
        except Exception as broken:
            return b"", self._abort(child, claim, broken)
        with self._changed:
            child.limit = None
        if child.overrun:  # its outcome was already in the pipe
            return b"", self._abort(child, claim, EOFError())
        if ended.error and ended.original:
            # Only an observer is worth importing a library that the handler alone has loaded.
            ended.error.__cause__ = unpack(ended.original, str(ended.error), may_import=self._setup.send_exceptions)
        claim.captured = ended.captured
        self._reuse(child, claim, ended)
        return ended.result, ended.error

    def _listen(self, child: _Child, claim: Claim, claims: Claims) -> _child.Ended:
        assert claim.output
        forwarded = None
        while True:
            if child.pipe.poll(SIGNAL_GAP if claim.why or claim.outage_stop else POLL):
                word, *rest = child.pipe.recv()
                if word == "end":
                    return _child.Ended(*rest)
                if word == "progress":
                    claim.output.progress(*rest)
                elif word == "observed":
                    claims.observe(claim)
                elif word == "warn":
                    self._warn(*rest)
                elif word == "interval":
                    claim.output.set_interval(*rest)
                elif word == "cost":
                    claim.output.set_cost(*rest)
                elif word == "step":
                    claim.output.checkpoints().note_step(*rest)
                elif word == "checkpoints":
                    serve(claim.output.checkpoints(), functools.partial(child.respond, word, claim), *rest)
                elif word == "prerequisites":
                    try:
                        child.respond(word, claim, claim.output.prerequisites(*rest))
                    except (FairlaneError, Stopped) as error:
                        child.respond(word, claim, error)
                else:
                    with contextlib.suppress(Stopped):
                        claim.output.write(rest[0], True)
            elif child.gone.is_set():
                raise EOFError
            if (stop := (claim.why, claim.outage_stop, claim.state)) != forwarded:  # on_stop reports only the first one
                forwarded = stop
                child.send_stop(claim)
            # After each message too: a handler that reports progress all the time must also end.
            if claim.why and clock() - claim.told > self._stop_within:
                claims.observe(claim)
                self._interrupt(child, claim)

    def _interrupt(self, child: _Child, claim: Claim) -> None:
        if not child.interrupted:
            child.interrupted, child.kill_at = True, clock() + _interrupt.CLEANUP
            child.has_job_programs()  # now, because the handler's cleanup may orphan them
            child.send_stop(claim)
            child.send("interrupt", claim.fence)
            logger.warning(
                "job %d was still running %g s after it was told to stop; interrupting it and replacing its process",
                claim.id,
                self._stop_within,
            )
        if clock() >= child.kill_at:
            raise _TooLate
        _interrupt.send(child.pid)

    def _abort(self, child: _Child, claim: Claim, broken: Exception) -> Failure:
        """End a process whose job has no outcome, and return the job's error."""
        self._withdraw(child)
        if isinstance(broken, (EOFError, OSError)):
            child.quit()
            child.gone.wait()
            return Failure(child.overrun or f"the handler process {child.how_it_ended()}")
        child.has_job_programs()
        child.kill()
        child.gone.wait()
        if isinstance(broken, _TooLate):
            logger.warning("job %d did not stop when it was interrupted; killed its process", claim.id)
            return Failure("the handler did not stop when asked to and was killed")
        return Failure(f"cannot process the handler's output: {broken}")

    def _reuse(self, child: _Child, claim: Claim, ended: _child.Ended) -> None:
        """Keep a process for the next job, or replace it."""
        # Killing only the programs could break the next job, if they belong to a pool that jobs share.
        unclean = bool(claim.why or ended.left) and (child.has_job_programs() or bool(ended.left) or child.interrupted)
        if ended.left and not child.interrupted:
            self._warn(
                f"left {claim.kind}",
                f"replacing a handler process because job {claim.id} {claim.kind} left work running: {', '.join(ended.left)}. End it "
                "in the handler or, if all jobs share it, start it in the lifespan",
            )
        if ended.memory > self._max_memory:
            logger.info("replacing a handler process that uses %d MiB after job %d", ended.memory >> 20, claim.id)
        elif child.jobs < self._max_jobs and not unclean:
            with self._changed:
                if child.usable:
                    self._idle.append(child)
                    if self._gpus or self._meter:  # only then can a job be waiting for a process
                        self._changed.notify_all()
                    return
        self._withdraw(child)
        child.quit()
        if child.interrupted and not child.gone.wait(max(child.kill_at - clock(), 0)):
            child.kill()
        if unclean:
            child.gone.wait()  # a retry must not overlap with what is left


class _TooLate(Exception):
    pass


def _not_started(why: str) -> FairlaneError:
    return FairlaneError("PROCESS_FAILED", f"a handler process could not start: {why}")
