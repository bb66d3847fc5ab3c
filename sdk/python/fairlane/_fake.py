"""A cluster in memory, for tests of programs that add jobs. It answers in the messages of the API, so everything above it is real."""

from __future__ import annotations

import asyncio
import contextlib
import copy
import itertools
import math
import time
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import replace
from datetime import timedelta
from types import SimpleNamespace
from typing import Any, NoReturn

from ._aio import AsyncClient
from ._client import Client
from ._codec import Codec
from ._conversion._payloads import MAX_PAYLOAD
from ._errors import FairlaneError, InvalidArgument, NoAnswer
from ._fakes._fake_calls import Attempt, call_handler
from ._fakes._fake_clock import Clock
from ._fakes._fake_control import (
    FINAL,
    begin_attempt,
    can_start,
    check_deletable,
    end_attempt,
    is_blocked,
    is_settled,
    record_cost,
    require_state,
    set_start,
    update,
)
from ._fakes._fake_dependencies import FakeDependencies
from ._fakes._fake_flow import FakeLimits
from ._fakes._fake_limits import check_job
from ._fakes._fake_resume import FakeResume
from ._fakes._fake_unique import FakeUniqueKeys, Undo, job_fields
from ._fakes._fake_unsupported import REMEDY, Differences, unsupported
from ._messages import JobInfo, read
from ._middleware import Middleware
from ._network._config import Config
from ._network._core import Message, dump, from_bytes
from ._network._http import clock, run
from ._operations import TIMELINES, Operations
from ._options import duration
from ._options_gen import Duration
from ._results import LIST_PREREQUISITES, decode_page, page_request
from ._resumption._checkpoints import LIST, SIGNAL_JOB
from ._run import Discard, GiveBack, Run, TimedOut
from ._store import Store
from ._task import Task, without_relations
from ._workers._execute import Outcome
from ._workers._outcome import outcome, too_large

_MAX_OUTPUT = 1 << 20  # the default of max_output_bytes
_NOT_ALL = {"error": {"reason": "NOT_ALL", "code": "FL1402", "message": "another job of this all-or-nothing request was rejected"}}
_POLL = 0.001  # seconds
_WAIT_MARGIN = 2  # seconds that Operations.wait adds to the deadline of its requests
_MAX_UNCOUNTED = 1000  # attempts that are snoozed or released; there is no delay between them


class _Stream:
    """The output of a job that has ended: one message."""

    def __init__(self, message: Callable[[], Awaitable[Message]]) -> None:
        self._message = message

    async def next(self) -> Message:
        return await self._message()

    def close(self) -> None:
        pass


class FakeCore:
    """Has jobs and no workers. A job runs when somebody waits for it, or when it is enqueued, without its delays."""

    io = None
    nodes = SimpleNamespace(format_version=TIMELINES)

    def __init__(self, tasks: Sequence[Task[Any, Any]], config: Config, *, eager: bool, on_loop: bool) -> None:
        self.tasks = {task.kind: task for task in tasks}
        self._config = config
        self._eager = eager
        self._on_loop = on_loop
        self.jobs: dict[str, Message] = {}
        self._deleted: set[str] = set()
        self.limits = FakeLimits(lambda: list(self.jobs.values()))
        self._limited: dict[str, Message] = {}  # in eager mode, the jobs that a limit, a debounce or a prerequisite kept from starting
        self._clock = Clock(lambda: self.limits.now - self.limits.began)
        self._unique = FakeUniqueKeys(self.jobs, lambda: self.limits.now)
        self._dependencies = FakeDependencies(self.jobs, lambda: self.limits.now, self._clock, self._run_later)
        self._resume = FakeResume(self.jobs, lambda: self.limits.now, self._run_later, self._add_child, self._retry_child)
        self._fences = itertools.count(1)
        self.differences = Differences()
        self.few_waits = asyncio.Semaphore(1 << 30)
        self._keys: dict[tuple[str, str], tuple[str, Message]] = {}

    async def numbered(self, method: str, message: Message, deadline: float, *, keyed: bool = False) -> Message:
        """Answer a call that changes something."""
        if method == "JobService/Enqueue":
            return (await self._enqueue([message["job"]], single=True))[0]
        if method == "JobService/EnqueueMany":
            return {"results": await self._enqueue(message["jobs"], all_or_nothing=message.get("allOrNothing", False))}
        if message.get("repair"):
            raise unsupported("repairs")
        if "fromStep" in message:
            raise unsupported("a retry from a step")
        job = self._job(message["id"]) if "id" in message else {}
        if method.endswith(("/Cancel", "/UpdateJob")) and self._clock.is_early(job, 0):
            raise unsupported(f"changing job {job['id']}, which it ran without its delay")
        self._seen(job)
        if method in ("JobService/Retry", "JobControlService/RetryWithPayload"):
            answer = self._retry(job, message if (replaced := method.endswith("Payload")) else job["new"], replaced or "fresh" in message)
        elif method == SIGNAL_JOB:
            answer = self._resume.signal(job, message)
        elif method == "JobService/Cancel":
            answer = {"cancelled": self._dependencies.cancel(job)}
        elif method == "DependencyService/SealBatch":
            answer = self._dependencies.seal(job)
        elif method == "JobControlService/UpdateJob":
            if "addLimit" in message["update"]:
                raise unsupported("adding a limit to a job")
            answer = update(job, message["update"], self._clock.now())
        elif method == "JobControlService/DeleteJob":
            check_deletable(job)
            self._dependencies.check_deletable(job)
            self._deleted.add(self.jobs.pop(job["id"])["id"])
            answer = {}
        else:
            raise unsupported(method)
        await self._run_admitted()
        return answer

    def _add_child(self, new: Message) -> Message:
        dump(new)
        check_job(new)
        if self._eager:
            self._task(new)
        self.limits.check(new)
        child = self.jobs[self._add(new, [])["id"]]
        self._dependencies.start(child)
        self._run_later(child)
        return child

    def _retry_child(self, child: Message) -> Message:
        return self.jobs[self._retry(child, child["new"], False)["id"]]

    def _retry(self, job: Message, payload: Message, fresh: bool) -> Message:
        require_state(job, "failed", "timed_out", "cancelled")
        if newer := job.get("supersededBy"):
            raise FairlaneError("WRONG_STATE", f"job {job['id']} was superseded by job {newer}; retry that job instead", code="FL1203")
        debounced = int(job.get("options", {}).get("debounceMs", 0))
        in_place = (
            debounced
            or "origin" in job
            or "prerequisites" in job
            or "parent" in job
            or "family" in job
            or self._dependencies.is_linked(job)
        )
        if in_place and ("retriedAs" in job or self._dependencies.retry_differs(job)):
            self.differences.warn("does not put a retry in the original's place in a chain or batch")
        message = {name: value for name, value in job["new"].items() if name not in ("json", "data", "delayMs", "runAtMs")}
        message = without_relations({**message, **{name: payload[name] for name in ("json", "data") if payload.get(name)}})
        if "startWithinMs" in message.get("options", {}):
            message["options"] = {**message["options"], "startWithinMs": "0"}
        self.limits.check(message)
        new = self.jobs[self._add(message, [], retry_of=job["id"])["id"]]
        if counts := job.get("prerequisites"):
            kept = {name: value for name, value in counts.items() if name not in ("blocked", "open", "sealByMs", "cause")}
            new["prerequisites"] = kept
        if in_place:
            links = {name: value for name, value in job.get("options", {}).items() if name in ("after", "when", "batch")}
            new.update(origin=job.get("origin", job["id"]), options={**new.get("options", {}), **links})
            for child in self._resume.retried(job, new, fresh=fresh):
                self._dependencies.cancel(child)
        job["retriedAs"] = new["id"]
        self._run_later(new)
        return {"id": new["id"]}

    async def _enqueue(self, jobs: Sequence[Message], *, all_or_nothing: bool = False, single: bool = False) -> list[Message]:
        dump({"jobs": jobs})  # rejects what the real client could not send
        results: list[Message] = []
        undo: Undo = []
        for job in jobs:
            check_job(job)
            if self._eager and all_or_nothing:
                self._task(job)
        jobs = list(jobs)
        for place, job in enumerate(jobs):
            if positions := job.get("options", {}).get("afterPositions"):
                if "id" not in results[positions[0]]:
                    results.append(_NOT_ALL)
                    continue
                job = jobs[place] = _following(job, jobs[positions[0]], results[positions[0]]["id"])
            try:
                if self._eager:
                    self._task(job)
                self.limits.check(job)
                results.append(self._add(job, undo))
            except FairlaneError as error:
                if single:
                    raise
                results.append({"error": {"reason": error.reason, "code": error.code, "message": error.message}})
        if all_or_nothing and any("error" in result for result in results):
            for step in reversed(undo):
                step()
            return [result if "error" in result else _NOT_ALL for result in results]
        added = [self.jobs[result["id"]] for result in results if result.get("id") in self.jobs]
        for job in added:
            self._dependencies.start(job)
            self._supersede(job)
        for job in added if self._eager else ():
            await self._run(job)
        await self._run_admitted()
        return results

    def _supersede(self, new: Message) -> None:
        for job in new.pop("supersedes", ()):
            job["supersededBy"] = new["id"]
            self._cancel_if_superseded(job)

    def _cancel_if_superseded(self, job: Message) -> None:
        if job.get("supersededBy") and job["state"] not in (*FINAL, "JOB_STATE_RUNNING"):
            self._dependencies.cancel(job)
            job["error"] = f"cancelled: superseded by job {job['supersededBy']}"

    async def read(self, method: str, message: Message, deadline: float) -> Message:
        """Answer a call that changes nothing."""
        if method == "JobService/Get":
            return {"job": self._seen(self._job(message["id"]))}
        if method == "JobControlService/ListAttempts":
            return {"attempts": self._seen(self._job(message["id"])).get("attempts", [])}
        if method == LIST:
            family = self._seen(self._job(message["id"])).get("family")
            return family.ledger.page(message) if family else {}
        if method == LIST_PREREQUISITES:
            return self._dependencies.page(self._job(message["id"]), message)
        if method == "ExportService/ExportJobs":  # only a batch's block asks, for its members
            members = [job for job in list(self.jobs.values()) if job.get("options", {}).get("batch") == message["filter"]["batch"]]
            return {"jobs": members[::-1]}
        if method == "JobService/Why":
            self.differences.warn(summary := "does not explain why a job waits")
            return {"state": self._job(message["id"])["state"], "summary": f"the fake client {summary}"}
        raise unsupported("repairs" if message.get("repair") else method)

    def _seen(self, job: Message) -> Message:
        """Note that the test reads a job."""
        if self._clock.is_early(job):
            self.differences.warn("runs a job without its delay or backoff")
        self._clock.follow(job)
        return job

    async def call(self, method: str, build: Callable[[bool], Message], *, deadline: float = math.inf, **_: Any) -> Message:
        """Answer a call about limits, or wait for a job."""
        service, _slash, name = method.partition("/")
        if service == "LimitService":
            if build(False).get("settings", {}).get("maxKeys"):
                self.differences.warn("ignores the max_keys of a limit")
            answer = self.limits.serve(name, build(False))
            await self._run_admitted()
            return answer
        if method != "JobService/Wait":
            raise unsupported(method)
        job, timeout = self._job(build(False)["id"]), self._clock.now() + (deadline - _WAIT_MARGIN - clock()) * 1000
        await self._wait(job)
        if job.get("finishedMs", 0) > timeout + 1:
            self.differences.warn("runs a job to its end although the timeout of a wait has passed")
        return {"job": job}

    async def advance(self, by: Duration) -> None:
        """Move the clock. It stops at each time at which a job starts, so that a bucket does not overflow meanwhile."""
        ms = duration(by, "by") // timedelta(milliseconds=1)
        if ms < 0:
            raise InvalidArgument(f"by is {by!r}; the clock cannot go back")
        end = self.limits.now + ms
        while self.limits.now < end:
            delays = (self._delay(job) for job in list(self._limited.values()) if job["state"] not in FINAL)
            stop = min(end, self._dependencies.next_expiry(), self._resume.next_timeout())
            self.limits.now += int(min([stop - self.limits.now, *filter(None, delays)]))
            self._unique.expire()
            self._dependencies.expire()
            self._resume.expire()
            await self._run_admitted()

    def _delay(self, job: Message) -> float:
        """Return the milliseconds until a job's debounce time ends or, after that, until its limits admit it."""
        return self._unique.delay(job) or self.limits.delay(job)

    async def _wait(self, job: Message) -> None:
        """Run a job after its prerequisites. The caller asks again if it has not ended."""
        path = [job]  # a chain can be longer than the interpreter's stack
        while path:
            awaits_members = len(path) > 1 and path[-1]["state"] in FINAL
            if (is_blocked(path[-1]) or awaits_members) and (prerequisite := self._dependencies.next_prerequisite(path[-1])):
                path.append(prerequisite)
                continue
            if (awaits_members or "suspension" in path[-1]) and (child := self._next_child(path[-1])):
                path.append(child)
                continue
            if path[-1].get("suspension", {}).get("sleep"):
                await self.advance(timedelta(milliseconds=max(path[-1]["family"].deadline() - self.limits.now, 1)))
            await self._run_past_limits(path[-1])
            suspension = path[-1].get("suspension")
            if suspension and (suspension["signal"] or suspension.get("sleep") or self._next_child(path[-1])):
                continue
            if not is_settled(path.pop()):  # another thread or task runs it, or holds its limit
                if job["state"] not in FINAL:
                    await asyncio.sleep(_POLL) if self._on_loop else time.sleep(_POLL)
                break
        self._clock.follow(job)

    def _next_child(self, job: Message) -> Message | None:
        """Return the child to run for a suspended or finished job. Raises NoAnswer if the job waits for a signal."""
        runs_children = "children" in job and ("suspension" not in job or job["family"].awaits_children())
        child = job["family"].next_child() if runs_children else None
        if not child and (signal := job.get("suspension", {}).get("signal")):
            raise NoAnswer(f"job {job['id']} waits for the signal {signal!r}; send it with job.signal, or call advance to pass its timeout")
        return child

    async def _run_past_limits(self, job: Message) -> None:
        """Run a job, and skip the time for which its debounce and its limits would delay it."""
        await self._run(job)
        while can_start(job) and (delay := self._delay(job)):
            if delay == math.inf:
                raise NoAnswer(f"job {job['id']} cannot start, because one of its limits is paused; call resume_limit first")
            await self.advance(timedelta(milliseconds=delay))
            await self._run(job)
        await self._run_admitted()

    def _run_later(self, job: Message) -> None:
        if self._eager:
            self._limited[job["id"]] = job

    async def _run_admitted(self) -> None:
        """In eager mode, run the jobs that nothing keeps from starting any more."""
        progress = True
        while progress:
            progress = False
            for id in list(self._limited):
                if job := self._limited.pop(id, None):
                    progress |= await self._run(job)

    def follow(self, method: str, request: Callable[[], Message]) -> _Stream:
        """Give the output of a job."""
        if method != "JobService/StreamOutput":
            raise unsupported(method)

        async def message() -> Message:
            job = self._job(request()["id"])
            await self._wait(job)
            data = job["sink"].output if "sink" in job else b""
            skipped = max(len(data) - _MAX_OUTPUT, 0)
            kept = {"data": from_bytes(data[skipped:]), "offset": skipped, "skipped": skipped}
            return {**{name: job[name] for name in ("attempt", "progress", "state") if name in job}, **kept, "last": True}

        return _Stream(message)

    def _job(self, id: str) -> Message:
        if id not in self.jobs:
            raise FairlaneError("UNKNOWN_JOB", f"job {id} does not exist", code="FL1202")
        job, now = self.jobs[id], self._clock.now()
        if job["state"] == "JOB_STATE_SCHEDULED" and 0 < job["dueMs"] <= now and "suspension" not in job and not self._unique.delay(job):
            set_start(job, {}, now)
        if "family" in job:
            job["family"].publish()
        if job["state"] == "JOB_STATE_PENDING" and _start_within(job):
            self._check_deadline(job, job.get("deadlineMs" if job["kind"] in self.tasks else "startByMs", 0))
        return job

    def _check_deadline(self, job: Message, deadline: int) -> None:
        if 0 < deadline < self._clock.now(job):
            raise unsupported(f"the expiry of job {job['id']}, which has passed its start_within")

    def _add(self, new: Message, undo: Undo, retry_of: str = "0") -> Message:
        name = (new.get("user", ""), new.get("idempotencyKey", ""))
        if name[1] and retry_of == "0" and name in self._keys:
            id, former = self._keys[name]
            if _meaning(former) == _meaning(new):
                return {"id": id, "deduplicated": True}
            raise FairlaneError("KEY_REUSED", f"idempotency key {name[1]} was already used for a different job", code="FL1216")
        self._dependencies.check(new)
        if holder := self._unique.holder(new):
            self._unique.merge(holder, new, undo)
        id = holder["id"] if holder else str(len(self.jobs) + len(self._deleted) + 1)
        if name[1] and retry_of == "0":  # the key stays with the original job
            self._keys[name] = (id, new)
            undo.append(lambda: self._keys.pop(name))
        if holder:
            return {"id": id, "deduplicated": True}
        if (previous := self._unique.latest(new)) and self._clock.is_early(previous):
            self.differences.warn("frees the unique key of a job that it ran without its delay")
        job, now = {**job_fields(new), "id": id, "charged": 0, "retryOf": retry_of}, self._clock.now()
        if (older := self._unique.superseded(new)) and not self._dependencies.is_linked(older[0]):
            job["supersedes"] = older  # once the request is accepted
        self.differences.check_order(job, self.jobs)
        job["enqueuedMs"] = now
        set_start(job, new, now)
        self.jobs[id] = job
        undo.append(lambda: self.jobs.pop(id))
        self._unique.take(job, undo)
        self._dependencies.add(job, undo)
        if job["state"] == "JOB_STATE_PENDING" and _start_within(job):
            job["startByMs"] = now + _start_within(job)
        return {"id": id}

    def _task(self, job: Message) -> Task[Any, Any]:
        if job["kind"] not in self.tasks:
            raise InvalidArgument(f"no handler for {job['kind']} in this test; pass its task to the fake client, or {REMEDY}")
        return self.tasks[job["kind"]]

    async def _run(self, job: Message) -> bool:
        """Run a job until it ends or a debounce or a limit keeps it from starting, and report whether it started."""
        before = job.get("attempt", 0)
        while can_start(job):
            task = self._task(job)
            if job.get("attempt", 0) - job.get("charged", 0) - job.get("checkpoints", 0) >= _MAX_UNCOUNTED:
                raise unsupported(f"waiting for job {job['id']}, which was snoozed or released {_MAX_UNCOUNTED} times")
            if not self._unique.delay(job):
                self._clock.skip(job, job["dueMs"])
                if not self._eager:  # then the test is waiting for it
                    self._clock.follow(job)
                if _start_within(job):  # counted from here, because a worker would not have waited until the test does
                    deadline = job.setdefault("deadlineMs", self._clock.now(job) + _start_within(job))
                    self._check_deadline(job, deadline)
                    job.setdefault("startByMs", deadline)
            if self._unique.delay(job) or not self.limits.take(job):
                self._run_later(job)
                break
            sink = job["sink"] = Attempt(job, lambda: self._clock.now(job))
            begin_attempt(job, next(self._fences), self._clock.now(job))
            ended: Message = {}
            cost = None
            try:
                result, error = await self._attempt(task, job, sink)
                if error and isinstance(error.__cause__, KeyboardInterrupt):
                    raise error.__cause__
                if sink.why(0) is TimedOut:
                    ended = {"timeout": {}}
                elif not isinstance(error, GiveBack) or sink.stop:
                    ended, cost = outcome(result, error), sink.cost
            finally:
                if self.limits.drop(job, cost, ended.get("snooze", {})):
                    ended = {"snooze": {}}  # the limit's pause replaces the job's own delay
                if sink.cost is not None and "timeout" not in ended:
                    record_cost(job, sink.cost)
                end_attempt(job, ended, job["startedMs"] + sink.max_run_ms if "timeout" in ended else self._clock.now(job))
                self._resume.attempt_ended(job, ended)
                self._cancel_if_superseded(job)
                self._dependencies.settle(job)
        return job.get("attempt", 0) > before

    async def _attempt(self, task: Task[Any, Any], job: Message, sink: Attempt) -> Outcome:
        payloads = self._config.payloads
        sink.read_page = lambda after: decode_page(payloads, self._dependencies.page(job, page_request(job["id"], after)))
        sink.open_checkpoints = lambda: self._resume.checkpoints(job, payloads)
        try:
            message = payloads.decode_job(job)
            attempt = Run(read(JobInfo, message), sink)
            result, error = await call_handler(task, message, attempt, sink, self._config.middleware, on_loop=self._on_loop)
            result = payloads.encode_result(result)
        except InvalidArgument as invalid:
            return b"", Discard(invalid)
        except FairlaneError as failed:
            return b"", failed
        if len(result) > MAX_PAYLOAD:
            return b"", Discard(too_large(len(result)))
        return result, error


def _start_within(job: Message) -> int:
    return 0 if job.get("resumed") else int(job.get("options", {}).get("startWithinMs", 0))


def _following(job: Message, previous: Message, id: str) -> Message:
    """Replace a job's position of an earlier job with that job's ID, and derive an idempotency key as the cluster does."""
    options = {name: value for name, value in job["options"].items() if name != "afterPositions"}
    derived = {"idempotencyKey": f"{key}\0{bool(options.get('callback'))}"} if (key := previous.get("idempotencyKey")) else {}
    return {**derived, **job, "options": {**options, "after": [*options.get("after", ()), id]}}


def _meaning(job: Message) -> Message:
    """Drop the fields that have their default, as the cluster does before it compares two jobs."""
    zero = (("queue", "default"), ("delayMs", "0"))
    return {key: value for key, value in job.items() if value and key != "trace" and (key, value) not in zero}


class _Fake:
    """What both fake clients add to the real ones."""

    _config: Config
    _closed: bool

    def __init__(
        self,
        tasks: Sequence[Task[Any, Any]] = (),
        *,
        eager: bool = False,
        codec: Codec | None = None,
        store: Store | None = None,
        middleware: Iterable[Middleware] = (),
    ) -> None:
        super().__init__("127.0.0.1", key=None, codec=codec, store=store, middleware=middleware)  # pyright: ignore[reportCallIssue]
        self._core = FakeCore(tasks, self._config, eager=eager, on_loop=isinstance(self, AsyncClient))

    @property
    def _operations(self) -> Operations:
        if self._closed:
            self._core.differences.warn("keeps working after it was closed")
        return Operations(self._core, 1, self._config.payloads)  # pyright: ignore[reportArgumentType]

    def _detached(self) -> contextlib.AbstractContextManager[Operations]:
        core = copy.copy(self._core)
        core._on_loop = False
        return contextlib.nullcontext(Operations(core, 1, self._config.payloads))  # pyright: ignore[reportArgumentType]

    def _check_for_worker(self) -> NoReturn:
        raise unsupported("workers, because it runs the handlers itself")

    @property
    def jobs(self) -> list[JobInfo]:
        """All jobs, in the order in which they were enqueued."""
        return [self._info(self._config.payloads.decode_job(job)) for job in list(self._core.jobs.values())]

    def _info(self, job: Message) -> JobInfo:
        """Read a job as ``get`` does, except that ``result`` stays as it is stored."""
        stored = read(JobInfo, job)
        with contextlib.suppress(FairlaneError):
            job = {**job, "result": from_bytes(self._config.payloads.decode_result(stored.result))}
        return replace(read(JobInfo, job), result=stored.result)

    @property
    def elapsed(self) -> timedelta:
        """How far the clock of limits and debouncing has moved."""
        return timedelta(milliseconds=self._core.limits.now - self._core.limits.began)


class FakeClient(_Fake, Client):
    """An in-memory client for testing code that enqueues jobs: ``FakeClient([greet])``.

    A job runs in the calling thread when you wait for it or read its output or, with ``eager=True``, when it is
    enqueued. A failure is logged and stored in the job. Delays and backoffs take no real time, but show in the job's
    times; ``max_run`` counts real time. Any ``memory`` and ``needs`` fit. ``jobs`` lists all enqueued jobs.

    Waiting for a job runs its prerequisites and children too. It raises NoAnswer for a batch that is not sealed, and for
    a job that waits for a signal: send the signal, or ``advance`` past its timeout, and wait again.

    Limits that the test creates with ``set_limit``, debounce times and the expiry of unsealed batches apply, on a clock
    that only ``advance`` and waiting for a job move: a wait skips the time for which a sleep, a debounce, a rate or a pause delays
    the job. What needs a cluster raises NotImplementedError or logs a warning; see docs/howto/testing.md.
    """

    def advance(self, by: Duration) -> None:
        """Move the fake's clock. With ``eager=True``, this runs the jobs that can start meanwhile."""
        run(self._core.advance(by))


class FakeAsyncClient(_Fake, AsyncClient):
    """FakeClient for code that uses AsyncClient. ``async def`` handlers run on the caller's event loop, and others in a thread."""

    async def advance(self, by: Duration) -> None:
        """Move the fake's clock. With ``eager=True``, this runs the jobs that can start meanwhile."""
        await self._core.advance(by)
