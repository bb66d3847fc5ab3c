"""What a handler gets beside its arguments, and what it can raise."""

from __future__ import annotations

import asyncio
import contextvars
import logging
import threading
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta
from numbers import Integral
from types import MappingProxyType
from typing import TYPE_CHECKING, Any, Literal, Protocol, TypeVar, overload

from ._errors import InvalidArgument, Suspended
from ._groups import is_permanent, leaves
from ._messages import JobInfo, Prerequisites
from ._once import Once, Warn
from ._options import duration
from ._options_gen import Duration
from ._results import Cursor, Results
from ._resumable import Resumable
from ._resumption._transcript import MAX_PREAMBLE

if TYPE_CHECKING:
    from ._resumption._checkpoints import Checkpoints
    from ._task import Task
    from ._workers._executors import ExecutorWork

T = TypeVar("T")
MAX_DEVICES = 1024  # a worker's resource with a higher count is a quantity, which has no indexes


class Stopped(BaseException):
    """The handler has been told to stop and should return promptly.

    Like KeyboardInterrupt, it is not caught by ``except Exception``, so it also ends a handler's own retry loop.
    """

    reason = ""


class ClaimLost(Stopped):
    """The worker lost its claim or cannot renew it, so the job may run on another worker. This attempt's result will not be stored."""

    reason = "LOST_CLAIM"


class TimedOut(ClaimLost):
    """The attempt exceeded ``max_run``, so the cluster has ended its claim."""


class Cancelled(Stopped):
    """The job was cancelled."""

    reason = "CANCELLED"


class Draining(Stopped):
    """The worker is shutting down, and the grace period has expired or the handler is between two steps.

    It is also raised between two steps if the cluster has no space for the next one.
    If the handler raises, the job is released; if it returns, the job succeeds, unless a step was kept from starting.
    """

    reason = "DRAINING"


def _delay(delay: Duration, kind: str) -> timedelta:
    """Reject a bad value here, so that the traceback shows the line that has it."""
    try:
        return duration(delay, kind)
    except ValueError:
        raise TypeError(f"{kind}({delay!r}) requires a number of seconds or a timedelta, for example {kind}(30)") from None


class RetryAfter(Exception):
    """Raise to fail the attempt and retry after ``delay`` instead of the usual backoff. It counts toward ``max_attempts``."""

    def __init__(self, delay: Duration, why: str = "") -> None:
        super().__init__(delay, why)
        self.delay = _delay(delay, "RetryAfter")
        self.why = str(why)

    def __str__(self) -> str:
        return f"retry in {self.delay.total_seconds():g} s" + (f": {self.why}" if self.why else "")


class Discard(Exception):
    """Raise to fail the job permanently, without further retries. ``why`` is a message or an exception."""

    _child = 0  # the ID of the unsuccessful child that caused it

    def __init__(self, why: str | Exception = "") -> None:
        self.why = str(why)
        super().__init__(self.why)


class Snooze(Exception):
    """Raise to run the job again after ``delay``. The attempt does not count toward ``max_attempts``."""

    def __init__(self, delay: Duration) -> None:
        super().__init__(delay)
        self.delay = _delay(delay, "Snooze")


class RateLimited(Snooze):
    """Raise to pause one of the job's limits for all workers, when the service behind it rejects a request, as with HTTP 429.

    The job returns to its position, and the attempt does not count toward ``max_attempts``. ``limit`` is "name" or
    "name:key"; a limit per user or key is paused only for the job's user or key. A ``delay`` of 0 means 1 s, and the
    limit's ``max_pause`` caps it. If the job has no such limit, only the job is delayed.
    """

    def __init__(self, limit: str, delay: Duration = timedelta(seconds=1)) -> None:
        if not isinstance(limit, str) or not limit:
            raise TypeError(f'RateLimited({limit!r}) requires the name of a limit first, for example RateLimited("llm", 30)')
        try:
            pause = duration(delay, "delay")
        except ValueError:
            raise TypeError(f"RateLimited({limit!r}, {delay!r}) requires a number of seconds or a timedelta as its delay") from None
        super().__init__(pause if pause >= timedelta(milliseconds=1) else timedelta(seconds=1))
        self.args = (limit, delay)  # for pickle
        self.limit = limit

    def __str__(self) -> str:
        return f"rate limited by {self.limit} for {self.delay.total_seconds():g} s"


class GiveBack(Exception):
    """Raise to release the job when this worker cannot run it, for example because a binary or a disk is missing.

    Any worker can claim the job immediately, and the attempt does not count toward ``max_attempts``. This slot claims
    no job until ``pause`` has passed.
    """

    def __init__(self, pause: Duration = timedelta(seconds=10), why: str = "") -> None:
        super().__init__(pause, why)
        self.pause = _delay(pause, "GiveBack")
        self.why = str(why)

    def __str__(self) -> str:
        return self.why or "the handler cannot run the job on this worker"


def decisive(error: BaseException, retries: Callable[[BaseException], bool] | None = None) -> BaseException:
    """Return the member of an exception group that decides the job's outcome, or else ``error``. ``retries`` is the task's rule."""
    found = leaves(error)
    for one in found:
        if isinstance(one, Discard):
            return one
    for kind in (Stopped, Suspended, RateLimited, GiveBack, RetryAfter, Snooze):
        if matches := [one for one in found if isinstance(one, kind)]:
            final = (one for one in found if (not retries(one) if retries else is_permanent(one)))
            return next(final, max(matches, key=lambda one: getattr(one, "delay", timedelta(0))))
    return error


class Sink(Protocol):
    """Where a run's output goes, and what tells that it is over.

    Calling ``why`` counts as observing an outage stop, which makes ``partial`` true. ``peek`` ignores that stop until then.
    """

    @property
    def partial(self) -> bool: ...
    def peek(self) -> type[Stopped] | None: ...
    def write(self, data: bytes, wait: bool) -> None: ...
    def set_interval(self, seconds: float) -> None: ...
    def crowded(self) -> bool: ...
    def room(self) -> None: ...
    def progress(self, fraction: float, message: str) -> None: ...
    def why(self, within: float) -> type[Stopped] | None: ...
    def set_cost(self, cost: int) -> None: ...
    def prerequisites(self, after: int) -> dict[str, Any]: ...
    def checkpoints(self) -> Checkpoints: ...


class Run(Resumable):
    """One attempt of a job, passed to the handler. Its methods are thread-safe."""

    _retries: Callable[[BaseException], bool] | None = None  # the task's retry_on and discard_on
    _executor_work: ExecutorWork | None = None  # only workers track it
    _spent = 0  # the cost that this attempt has reported
    _captured = False  # an error tracker already has the handler's exception
    _retried: bool | None = None  # whether the handler's exception leads to another attempt; None until the handler has ended

    def __init__(self, job: JobInfo, sink: Sink) -> None:
        self.job = job
        self._sink = sink
        self._abandoned: dict[int, Callable[[], None]] = {}  # the batches whose block failed, each with a call that cancels it
        self._warn: Warn = Once().warn  # execute replaces it with one that outlives the attempt

    @property
    def id(self) -> int:
        """The job ID."""
        return self.job.id

    @property
    def origin(self) -> int:
        """The ID of the first job in this job's place in a chain or batch. Unlike ``id``, it stays the same in a retry in place."""
        return self.job.origin or self.job.id

    @property
    def attempt(self) -> int:
        """The number of times that the job has been claimed, including this one."""
        return self.job.attempt

    @property
    def last_attempt(self) -> bool:
        """Whether a failure of this attempt uses up ``max_attempts``. Snoozed and released attempts do not count.

        Unless ``max_attempts`` is set explicitly, saving a new step renews the attempts, so this can become false.
        """
        renewed = self._resume and self._resume.journal.renewed
        return (0 if renewed else self.job.charged) + 1 >= self.job.max_attempts

    @property
    def fence(self) -> int:
        """The fencing token, which increases with every claim. Have external systems reject writes with a lower token."""
        return self.job.fence

    @property
    def user(self) -> str:
        """The user that the job belongs to."""
        return self.job.user

    @property
    def queue(self) -> str:
        """The job's queue."""
        return self.job.queue

    @property
    def labels(self) -> Mapping[str, str]:
        """The job's labels."""
        return self.job.labels

    @property
    def memory(self) -> int:
        """The bytes of memory that the job asked for, or 0. Only a worker with ``enforce_memory`` enforces it."""
        return self.job.memory

    @property
    def needs(self) -> Mapping[str, int]:
        """The counted resources that are reserved for the job, such as ``{"gpu": 1}``."""
        return self.job.needs

    @property
    def devices(self) -> Mapping[str, tuple[int, ...]]:
        """The attempt's own indexes of each resource in ``needs``, such as ``{"gpu": (1,)}``, counted from 0 on this worker.

        A resource of which the worker declares more than 1,024 has no entry. With ``isolate_gpus``, the process sees only
        its own GPUs, and CUDA numbers them from 0 again: use "cuda:0", not these indexes.
        """
        return MappingProxyType(self._devices())

    def _devices(self) -> Mapping[str, tuple[int, ...]]:
        return {name: tuple(range(count)) for name, count in self.needs.items() if count <= MAX_DEVICES}  # without a worker

    @property
    def limited_by(self) -> tuple[str, ...]:
        """The job's limits as "name" or "name:key", including those of its queue."""
        return self.job.limited_by

    @property
    def cost(self) -> int:
        """The estimate that the job's limits were charged for this attempt. ``set_cost`` does not change it."""
        return self.job.cost

    @property
    def affinity(self) -> str:
        """What the job needs loaded, such as a model, or ""."""
        return self.job.affinity

    @property
    def fire_time(self) -> datetime | None:
        """The planned time of a scheduled run, which is the same for every attempt. None if no schedule enqueued the job."""
        return self.job.fire_time

    @property
    def prerequisites(self) -> Prerequisites:
        """The number of jobs in ``after`` and of the batch's members, by outcome. All are 0 if the job waited for none."""
        return self.job.prerequisites or Prerequisites()

    @overload
    def results(self, task: None = None, *, allow_missing: bool = False) -> Results[Any]: ...
    @overload
    def results(self, task: Task[Any, T], *, allow_missing: bool = False) -> Results[T]: ...
    def results(self, task: Task[Any, Any] | None = None, *, allow_missing: bool = False) -> Results[Any]:
        """Iterate over the jobs in ``after`` and then the batch's members, in enqueue order, with ``for`` or ``async for``.

        Each has a ``state``, and a ``result`` or an ``error``. With ``task``, results are decoded into its return type.
        Pages are read as needed. Raises ResultsMissing if some of the jobs have been deleted, unless ``allow_missing``
        is true, and ClaimLost, Cancelled or Draining if the handler should stop.
        """
        fetch = self._sink.prerequisites if self.prerequisites.total else lambda _: dict[str, Any]()
        return Results(Cursor(self.id, task, allow_missing), fetch)

    def will_retry(self, error: BaseException) -> bool:
        """Return whether the job runs again if the handler raises ``error``, unless it is cancelled or expires first."""
        error = (self._resume and self._resume.failure) or decisive(error, self._retries)
        if isinstance(error, (Snooze, GiveBack, Draining, Suspended)):
            return True
        if self._resume and self._resume.suspension and not isinstance(error, Stopped):
            return True
        if isinstance(error, (Discard, Cancelled)) or self.last_attempt:
            return False
        if isinstance(error, ClaimLost):
            return self.job.options.get("on_timeout") != "fail"
        return self._retries is None or self._retries(error)

    def write(self, text: str | bytes) -> None:
        """Append to the job's output, which clients can read while the job runs.

        In a thread, this blocks while 1 MiB is unacknowledged. In an ``async def`` handler it never blocks, so call
        ``await run.drain()`` periodically for backpressure. Raises ClaimLost or Cancelled once the claim is lost or the
        job is cancelled. If the cluster permanently rejects output, the attempt fails with OUTPUT_REJECTED.

        Like ``check``, it also raises ClaimLost once the worker has stopped the handler for an outage. No later result,
        step or cursor of this attempt is then stored.
        """
        data = text.encode() if isinstance(text, str) else bytes(text)
        self._sink.why(0)  # observes an outage stop, so that the sink raises; the SDK's own writes skip this
        if self._resume:
            data = self._resume.filter_output(data)
        elif self._preamble is None:
            self._preamble = bytearray(data[:MAX_PREAMBLE])
        elif len(self._preamble) < MAX_PREAMBLE:
            self._preamble += data[: MAX_PREAMBLE - len(self._preamble)]
        self._sink.write(data, not _on_loop())

    def set_output_interval(self, interval: Duration) -> None:
        """Set how long the text of this attempt's later writes can stay buffered: a timedelta or seconds, from 0 to 60.

        The default is 0.25, and 0 sends every write immediately. Punctuation and long text are still sent early. No
        interval makes a write wait for the cluster.
        """
        seconds = duration(interval, "the output interval").total_seconds()
        if not 0 <= seconds <= 60:
            raise InvalidArgument(f"the output interval is {interval!r}; set_output_interval expects 0 to 60 seconds, such as 0.05")
        self._sink.set_interval(seconds)

    async def drain(self) -> None:
        """Wait until the cluster has acknowledged enough output for more to be written."""
        if self._sink.crowded():
            await asyncio.get_running_loop().run_in_executor(None, self._sink.room)
        else:
            await asyncio.sleep(0)  # a loop that only writes and drains must let other tasks run

    def progress(self, fraction: float, message: str = "") -> None:
        """Report progress from 0 to 1. This never blocks, and each report replaces the previous one."""
        if fraction > 1.01 or fraction < -0.01:  # the margin allows for rounding
            self._warn(
                f"progress {self.job.kind}",
                f"job {self.id} {self.job.kind} reported the progress {fraction}, which is clamped to the range from 0 to 1; "
                "pass done / total, so that 42% is 0.42",
            )
        self._sink.progress(fraction, message)

    def set_cost(self, cost: int) -> None:
        """Report what this attempt actually cost, such as the tokens that it used: an int from 0 to 10**12.

        The value is the attempt's total, so use ``add_cost`` in steps. The job's limits are charged or refunded the
        difference from the estimate. The latest value is sent with every checkpoint, with the outcome, and before a release.
        """
        self._report_cost(cost, "set_cost")

    def add_cost(self, cost: int) -> None:
        """Add to the cost of this attempt. Call it inside a step's function, so that a replay does not report the cost again."""
        self._report_cost(cost, "add_cost")

    def _report_cost(self, cost: int, method: str) -> None:
        if not isinstance(cost, Integral) or isinstance(cost, bool) or not 0 <= int(cost) <= 10**12:
            raise InvalidArgument(f"the cost is {cost!r}; {method} expects an int from 0 to 10**12")
        with vars(self).setdefault("_spending", threading.RLock()):
            self._spent = min(int(cost) + (self._spent if method == "add_cost" else 0), 10**12)
            self._sink.set_cost(self._spent)

    def stopped(self, within: Duration = timedelta(0)) -> bool:
        """Return whether the handler should stop, waiting up to ``within``. Poll this in threads, which cannot be killed.

        Once this has returned True because of an outage, no later result, step or cursor of this attempt is stored.
        """
        return self._sink.why(duration(within, "within").total_seconds()) is not None

    def check(self) -> None:
        """Raise TimedOut, ClaimLost, Cancelled or Draining if the handler should stop."""
        if why := self._sink.why(0):
            raise why


def _on_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True


@dataclass(frozen=True)
class WorkerEvent:
    """An event in a job's life on a worker, for metrics and error tracking: ``Worker(observe=f)``.

    ``kind`` is started, then returned (``error`` is the handler's exception, if any), then finished, refused, released
    or lost.
    """

    kind: Literal["started", "returned", "finished", "refused", "released", "lost"]
    job: JobInfo
    error: BaseException | None = None


current_run: contextvars.ContextVar[Run | None] = contextvars.ContextVar("fairlane_run", default=None)
"""The calling handler's run. It is None outside a handler and in threads that a handler starts."""


class JobFilter(logging.Filter):
    """A logging filter that adds the current job ID to each record as ``%(job)s``. Add it to a logging handler."""

    def filter(self, record: logging.LogRecord) -> bool:
        run = current_run.get()
        record.job = run.id if run else "-"
        return True
