"""Claims: the jobs in the hands of a worker, and for how long they may be used.

After three quarters of a lease without an acknowledged heartbeat, the worker requests an outage stop. The claim is still renewed, and
the SDK treats it like any other until the handler observes that stop. Whatever completes afterwards may be partial and is never offered.
"""

from __future__ import annotations

import math
import os
import threading
import time
from collections.abc import Callable, Iterable, Mapping
from enum import Enum
from typing import TYPE_CHECKING, Any

from .._messages import JobInfo, read
from .._network._core import logger
from .._network._http import clock
from .._run import Cancelled, ClaimLost, Run, Sink, Stopped, TimedOut

if TYPE_CHECKING:
    import asyncio

    from ._executors import ExecutorWork
    from ._output import Output

LOOK = 1.0  # seconds between two looks at the leases, at most; three quarters of the shortest lease are 2.25 s
_STALL = (
    "no thread of this process ran for %.1f s, so no heartbeats were sent: a handler's C code held the GIL, or the process was "
    "suspended. Jobs can lose their leases and run again. Run such handlers with Worker(..., processes=True)"
)


class State(Enum):
    """Who may still use a claim."""

    HELD = "the handler runs, or will"
    FINISHING = "the handler has returned, and its outcome is on the way"
    CUT = "the handler has observed the outage stop; to be released when it returns"
    LOST = "the cluster said that it is over"


class Claim:
    """One job in our hands. The lock of the table guards what changes."""

    def __init__(self, message: dict[str, Any], granted: float) -> None:
        self.fence = int(message["fence"])
        # The claim's own fence, and what its job says of itself.
        self.message: dict[str, Any] = message.get("job", {})
        self.id = int(self.message.get("id", 0))
        self.kind: str = self.message.get("kind", "")
        self._job: JobInfo | None = None
        self.lease = int(message.get("leaseMs", 0)) / 1000
        self.beat = int(message.get("heartbeatMs", 0)) / 1000 or self.lease / 3
        self.max_run = int(message.get("maxRunMs", 0)) / 1000  # 0: no limit
        self.granted = granted  # from when the lease counts
        self.deadline = granted + self.max_run  # it moves while a step waits for a named limit
        self.release_after = math.inf  # seconds, as in the task
        self.devices: Mapping[str, tuple[int, ...]] = {}  # the attempt's indexes of each resource
        self.state = State.HELD
        self.started = False
        self.completed = False  # the handler's result exists, so the outage stop can no longer affect it
        self.outage_stop = False  # it was requested
        self.why: type[Stopped] | None = None  # the handler should end; an outage stop sets this only once it is observed
        self.told = 0.0  # since when
        self.stopped: threading.Event | None = None  # created for the first thread that waits, because most jobs have none
        self.when_stopped: list[Callable[[], object]] = []
        self.output: Output | None = None
        self.cost: int | None = None  # as the handler reported it
        self.saves: set[int] = set()  # the threads that are saving a checkpoint
        self.renewed = False  # a new step has renewed the job's attempts
        # Where the handler runs, for the stack of one that hangs.
        self.thread = 0
        self.greenlet: object = None
        self.task: asyncio.Task[Any] | None = None
        self.executor_work: ExecutorWork | None = None
        self.captured = False  # an error tracker already has the handler's exception

    @property
    def job(self) -> JobInfo:
        """The job. It is parsed on first use, because that is costly and many handlers never look at it."""
        self._job = self._job or read(JobInfo, {**self.message, "fence": self.fence})
        return self._job

    def replace(self, message: dict[str, Any]) -> None:
        """Replace the job with one whose arguments are decoded."""
        self.message, self._job = message, None

    @property
    def memory(self) -> int:
        """The bytes that the job declares, or 0. This does not parse the job."""
        return int(self.message.get("memoryBytes", 0))

    def is_last_attempt(self) -> bool:
        """Report whether a failure uses up ``max_attempts``."""
        return (0 if self.renewed else self.job.charged) + 1 >= self.job.max_attempts

    def is_overdue(self) -> bool:
        """Report whether ``max_run`` has passed, which tells a timeout from other losses. The margin allows for the cluster's clock."""
        return bool(self.max_run) and self.why is not Cancelled and clock() >= self.deadline - self.max_run * 0.001 - 0.05

    def left(self) -> float:
        """Seconds until the handler must stop: three quarters of the lease, less what has passed."""
        return self.lease * 0.75 - (clock() - self.granted)


class ClaimedRun(Run):
    """A Run that takes its job from the claim when it is first needed."""

    def __init__(self, claim: Claim, sink: Sink) -> None:
        self._claim = claim
        self._sink = sink
        self._abandoned = {}

    def _devices(self) -> Mapping[str, tuple[int, ...]]:
        return self._claim.devices

    def __getattr__(self, name: str) -> JobInfo:
        if name != "job":
            raise AttributeError(f"'Run' object has no attribute {name!r}")
        self.job = self._claim.job
        return self.job


class Claims:
    """What a session holds, as far as we know. Safe for threads.

    If an outage lasts another ``enforce_after`` seconds, its stop counts as observed, so that the handler's process is interrupted.
    """

    def __init__(self, heartbeat: float = math.inf, *, run_through_outages: bool = False, enforce_after: float = math.inf) -> None:
        self._run_through_outages = run_through_outages
        self._enforce_after = enforce_after
        self._pid = os.getpid()
        self._lock = threading.RLock()
        self.changed = threading.Condition(self._lock)
        self._heartbeat = heartbeat  # the session's interval, in seconds
        self._shortest_beat = heartbeat  # of the claims that were held since the last look
        self._starting = 0  # claims that wait for a heartbeat
        self._held: dict[int, Claim] = {}
        self.over = False  # the session is no more, and its claims are lost

    def add(self, claim: Claim) -> None:
        """Take a claim in."""
        with self._lock:
            self._held[claim.fence] = claim
            self._shortest_beat = min(self._shortest_beat, claim.beat)
            over = self.over
        if over:
            self.stop(claim, ClaimLost, State.LOST)

    def remove(self, claim: Claim) -> None:
        """Take a claim out that is finished, released or lost."""
        with self._lock:
            self._held.pop(claim.fence, None)
            # These refer back to the claim, which would keep the job's arguments until the cycle collector runs.
            claim.output = None
            claim.when_stopped.clear()

    def holds(self, fence: int) -> bool:
        """Report whether a claim is here."""
        with self._lock:
            return fence in self._held

    def listed(self) -> list[Claim]:
        """Give what a heartbeat names: what a handler or its outcome still needs."""
        with self._lock:
            return [claim for claim in self._held.values() if claim.state is not State.LOST]

    def next_beat(self, most: float) -> float:
        """Seconds until a claim wants a heartbeat, at most so many."""
        now = clock()
        return min([most, *(claim.beat - (now - claim.granted) for claim in self.listed())])

    def renew(self, claim: Claim, sent: float) -> None:
        """Count the lease from a sign of life that was sent then. Answers may come out of order."""
        with self._lock:
            claim.granted = max(claim.granted, sent)
            if self._starting:
                self.changed.notify_all()

    def start(self, claim: Claim) -> bool:
        """Let the handler begin. With nothing left of the lease it waits for a heartbeat; False: the claim is lost."""
        with self._lock:
            while claim.state is State.HELD and not claim.why:
                if claim.left() > 0:
                    claim.started = True
                    return True
                self._starting += 1
                self.changed.wait(LOOK)
                self._starting -= 1
            return False

    def returned(self, claim: Claim) -> State:
        """Say that the handler has returned, and give the state that the claim had."""
        with self._lock:
            before = claim.state
            if before is State.HELD:
                claim.state = State.FINISHING
            return before

    def stop(self, claim: Claim, why: type[Stopped], state: State | None = None) -> bool:
        """Tell the handler to end. ``state``: the claim is no longer held. It reports whether this call did it."""
        with self._lock:
            if state:
                if claim.state not in (State.HELD, State.CUT):
                    return False
                claim.state = state
                if state is State.LOST and claim.is_overdue():
                    why = TimedOut
            elif claim.why and not (claim.state is State.CUT and why is Cancelled):
                return False
            claim.told = claim.told or clock()
            claim.why = why
            callbacks = self._wake(claim)
        for callback in callbacks:
            callback()
        return True

    def _wake(self, claim: Claim) -> list[Callable[[], object]]:
        """Wake the threads that wait for a stop, and return the callbacks to call after releasing the lock."""
        callbacks, claim.when_stopped = claim.when_stopped, []
        if claim.stopped:
            claim.stopped.set()
        self.changed.notify_all()
        return callbacks

    def _request_outage_stop(self, claim: Claim) -> bool:
        with self._lock:
            if claim.state is not State.HELD:
                return False
            claim.outage_stop = True
            callbacks = self._wake(claim)
        for callback in callbacks:
            callback()
        return True

    def observe(self, claim: Claim) -> type[Stopped] | None:
        """Return why the handler should stop, and record that it knows. Call this before the handler can react."""
        if not claim.outage_stop or os.getpid() != self._pid:  # a forked process could not record it
            return claim.why
        with self._lock:
            if claim.state is State.HELD and not claim.completed:
                claim.state = State.CUT
                claim.told = claim.told or clock() + min(claim.left(), 0)
                claim.why = Cancelled if claim.why is Cancelled else ClaimLost
            return claim.why or ClaimLost

    def on_stop(self, claim: Claim, callback: Callable[[], object]) -> None:
        """Call back when the handler should end; at once, if it should already."""
        with self._lock:
            if not claim.why and not claim.outage_stop:
                claim.when_stopped.append(callback)
                return
        callback()

    def wait_stopped(self, claim: Claim, seconds: float) -> None:
        """Wait until the handler should end, at most this long."""
        if not claim.why and os.getpid() != self._pid:  # no stop reaches a forked process
            time.sleep(seconds)
            return
        with self._lock:
            if claim.why or claim.outage_stop:
                return
            stopped = claim.stopped = claim.stopped or threading.Event()
        stopped.wait(seconds)

    def lose_all(self) -> None:
        """Say that the session is no more."""
        with self._lock:
            self.over = True
            held = list(self._held.values())
            self.changed.notify_all()
        for claim in held:
            self.stop(claim, ClaimLost, State.LOST)

    def _due_in(self, claim: Claim) -> float:
        """Return the seconds until the outage stop must be requested or, after that, enforced."""
        if self._run_through_outages or claim.completed:
            return math.inf
        return claim.left() + (self._enforce_after if claim.outage_stop else 0)

    def watch(self) -> Iterable[Claim]:
        """Give claims whose handlers must stop, since no sign came from the cluster for three quarters of the lease.

        This also starts the reports of slow steps. It looks every second, so it sees each step before that is due.
        """
        looked = clock()
        while True:
            nap = 0.0
            reports = [output.report_steps() for claim in self.listed() if claim.state is State.HELD and (output := claim.output)]
            with self._lock:
                if self.over:
                    return
                running = [claim for claim in self._held.values() if claim.state is State.HELD and claim.started]
                late = [claim for claim in running if self._due_in(claim) <= 0]
                if not late:
                    nap = min([LOOK, *reports, *map(self._due_in, running)])
                    self.changed.wait(nap)
                beat = self._shortest_beat
                self._shortest_beat = min([self._heartbeat, *(claim.beat for claim in self._held.values())])
            # This thread never waits for the network, so it notices a stall whenever it begins.
            previous, looked = looked, clock()
            if looked - previous - nap > beat:
                logger.warning(_STALL, looked - previous - nap)
                looked = clock()
            for claim in late:
                if claim.outage_stop:
                    self.observe(claim)
                elif self._request_outage_stop(claim):
                    yield claim
