"""The children that a handler enqueues and waits for."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Generic, TypeVar, cast

from ._calls import task_and_args
from ._enqueue import NewJob, enqueuing
from ._errors import ChildFailed, InvalidArgument, ResultsMissing, permanent
from ._links import Added, not_all
from ._messages import JobInfo, enum_word
from ._middleware import Middleware
from ._network._core import Message
from ._network._http import run
from ._options_gen import JOB
from ._results import JobResult
from ._resumption._checkpoints import PAGE, Record, check_name
from ._resumption._child_requests import Enqueued
from ._resumption._child_results import first_id
from ._resumption._resume import Resume, used_twice
from ._resumption._waits import Wait

if TYPE_CHECKING:
    from ._task import Task

T = TypeVar("T")
R_co = TypeVar("R_co", covariant=True)

_FORBIDDEN = ("idempotency_key", "unique", "debounce", "batch", "open")
_UNFINISHED = ("scheduled", "pending", "running")


@dataclass(frozen=True)
class Child(Generic[R_co]):
    """A handle to a child, for ``run.wait_for`` or a sibling's ``after``. ``id`` is its first ID, which a manual retry does not change."""

    id: int
    name: str
    _task: Task[Any, Any] = field(repr=False, compare=False)


NamedJobs = Mapping[str, NewJob[Any]] | Iterable[tuple[str, NewJob[Any]]]
"""New jobs by name, as a dict or as pairs."""


def named_jobs(given: NamedJobs) -> dict[str, NewJob[Any]]:
    """Validate the argument of ``run.enqueue_many``."""
    jobs: dict[str, NewJob[Any]] = {}
    for pair in cast(Iterable[Any], given.items() if isinstance(given, Mapping) else given):
        if not (isinstance(pair, tuple) and len(pair) == 2 and isinstance(pair[1], NewJob)):
            raise permanent(InvalidArgument(f'enqueue_many was given {pair!r:.200}; pass jobs by name: {{"cover": NewJob.of(draw, text)}}'))
        name, job = pair
        check_name("child", name)
        if name in jobs:
            raise used_twice("child", name)
        jobs[name] = job
    return jobs


class Family:
    """The operations of one attempt on its job's children. Without ``aio``, they block."""

    def __init__(self, resume: Resume, job: JobInfo, middleware: Sequence[Middleware]) -> None:
        self._resume = resume
        self._job = job
        self._middleware = middleware

    async def without_blocking(self, enqueue: Callable[..., Coroutine[Any, Any, T]], *args: Any) -> T:
        """Call ``enqueue`` or ``enqueue_many`` for an async handler: in a thread if more than its request can block."""
        resume = self._resume
        if not resume.sequencer.loaded and resume.is_live() and not resume.checkpoints.in_memory():
            with resume.tracking(resume.new_operation("", "", True)):
                await resume.offload_shared(resume.journal.load)
        if self._middleware or not resume.checkpoints.in_memory():
            return await resume.offload(lambda: run(enqueue(*args, aio=False)))
        return await enqueue(*args, aio=True)

    async def enqueue(self, name: str, given: Any, args: Any, options: Mapping[str, Any], *, aio: bool) -> Child[Any]:
        """Return the child with this name. Its arguments are encoded only if it has to be sent."""
        try:
            check_name("child", name)
            task, _ = task_and_args(given, args)
            return (await self._enqueue({name: task}, lambda _: NewJob.of(given, args, **options), aio))[0]
        except InvalidArgument as error:
            permanent(error)
            raise

    async def enqueue_many(self, jobs: Mapping[str, NewJob[Any]], *, aio: bool) -> list[Child[Any]]:
        """Return the children with these names."""
        return await self._enqueue({name: job.task for name, job in jobs.items()}, jobs.__getitem__, aio)

    async def _enqueue(self, tasks: Mapping[str, Task[Any, Any]], build: Callable[[str], NewJob[Any]], aio: bool) -> list[Child[Any]]:
        resume = self._resume
        with resume.operation("child", tasks, resume.new_operation("", "", aio)):
            ids = resume.checkpoints.existing_children({name: task.kind for name, task in tasks.items()})
            if new := {name: build(name) for name in tasks if name not in ids}:
                ids.update(await self._send(new, aio))
            resume.unawaited.update({ids[name]: name for name in tasks})
            return [Child(ids[name], name, task) for name, task in tasks.items()]

    async def _send(self, jobs: Mapping[str, NewJob[Any]], aio: bool) -> dict[str, int]:
        resume = self._resume
        for name, job in jobs.items():
            self._check(name, job, job.message)
        with enqueuing(self._middleware, list(jobs.values())) as call:
            for (name, job), message in zip(jobs.items(), call.messages, strict=True):
                self._check(name, job, message)  # middleware can add options
                message.pop("user", None)
            resume.added_children = True
            messages = dict(zip(jobs, call.messages, strict=True))
            sent = await self._share_request(messages) if aio else resume.checkpoints.enqueue(messages)
            ids, error = sent.ids, sent.error
            resume.unawaited.update(zip(ids, jobs, strict=False))
            if sent.suspends:
                resume.suspend()
            if error and not ids:
                raise error
            rejected = [error, *(not_all() for _ in range(len(jobs) - len(ids) - 1))] if error else []
            call.outcomes = [*(Added(id, False) for id in ids), *rejected]
        if error:
            raise error
        return dict(zip(jobs, ids, strict=True))

    async def _share_request(self, jobs: Mapping[str, Message]) -> Enqueued:
        resume, checkpoints = self._resume, self._resume.checkpoints
        submission = checkpoints.submit(jobs)
        try:
            await resume.offload_shared(checkpoints.flush)
            return submission.outcome or await resume.offload(checkpoints.send_children, submission.children)
        except asyncio.CancelledError:  # the request has ended nevertheless
            created = checkpoints.existing_children({name: job["kind"] for name, job in jobs.items()})
            resume.unawaited.update({id: name for name, id in created.items()})
            raise

    def _check(self, name: str, job: NewJob[Any], message: Mapping[str, Any]) -> None:
        """Reject the options that a child cannot have."""
        if job.on_finish:
            raise permanent(InvalidArgument(f'the child {name!r} cannot have on_finish; omit it, and use wait_for(..., when="ended")'))
        if job.options.get("user") not in (None, "", self._job.user):
            raise permanent(InvalidArgument(f"the child {name!r} cannot have another user than its parent; omit user"))
        for option in _FORBIDDEN:
            if (message.get("options", {}) if JOB[option].parent else message).get(JOB[option].json) in (None, "", "0", False):
                continue
            if job.options.get(option) is not None:
                remedy = "omit it"
            elif job.task.defaults.get(option):
                remedy = f"it is a default of the task {job.task.kind}, so remove it there and pass it where other jobs are enqueued"
            else:
                remedy = "middleware has set it, and must not do so for children"
            raise permanent(InvalidArgument(f"the child {name!r} cannot have {option}, because its parent and name identify it; {remedy}"))

    async def wait_for(self, children: Sequence[Child[Any]], when: str, *, aio: bool) -> list[Any]:
        """Return the results or outcomes of children, or suspend the job."""
        resume = self._resume
        if when not in ("succeeded", "ended"):
            raise permanent(InvalidArgument(f"when is {when!r}; expected succeeded or ended"))
        ids = sorted({child.id for child in children})
        if not ids:
            with resume.operation():
                return []
        for id in ids:  # also if this wait loses a race
            resume.unawaited.pop(id, None)
        wait = Wait(resume, f"children:{ids[0]}+{len(ids)}+{sum(ids)}", {"children": [str(id) for id in ids]}, aio)
        found = await wait.run(lambda record: self._read_new(ids, record), lambda: self._prefetch(ids))
        jobs = [found.get(child.id) or resume.finished.get(child.id) for child in children]
        if missing := [child.name for child, job in zip(children, jobs, strict=True) if not job]:
            raise permanent(ResultsMissing(self._job.id, len(missing), missing[0]))
        skip_value = {} if when == "ended" else {"unreadable": None}  # JobInfo.value would parse each result a second time
        outcomes = [JobResult({**skip_value, **(job or {})}, child._task) for child, job in zip(children, jobs, strict=True)]
        if when == "ended":
            return outcomes
        for child, outcome in zip(children, outcomes, strict=True):
            if not outcome.succeeded:
                raise ChildFailed(child.name, outcome.id, outcome.state, outcome.error)
        return [outcome.result for outcome in outcomes]

    def _prefetch(self, ids: Sequence[int]) -> bool:
        finished = self._resume.finished
        known = self._resume.checkpoints.known_children([id for id in ids if id not in finished])
        finished.update({first_id(job): job for job in known if "unreadable" not in job})
        return all(id in finished for id in ids)

    def _read_new(self, ids: Sequence[int], wait: Record) -> dict[int, Message]:
        """Read the results that this attempt does not have yet."""
        resume, counts = self._resume, self._job.children
        ids = [id for id in ids if id not in resume.finished]
        if not wait.order and (resume.added_children or not counts or counts.unfinished):
            self._read(ids, results=False)  # results can be large, and a suspension would discard them
        found = self._read(ids, results=True)
        resume.finished.update({id: job for id, job in found.items() if "unreadable" not in job})
        return found

    def _read(self, ids: Sequence[int], *, results: bool) -> dict[int, Message]:
        """Read the children that still exist, by first ID. Suspend the job if one is unfinished."""
        found: dict[int, Message] = {}
        for start in range(0, len(ids), PAGE):
            rest = ids[start : start + PAGE]
            while rest:
                page = self._resume.checkpoints.read_children(rest, results)
                for job in page.get("jobs", ()):
                    if enum_word(job["state"]) in _UNFINISHED:
                        self._resume.suspend()
                    found[first_id(job)] = job
                after = int(page.get("nextAfterId", 0))
                rest = [id for id in rest if id > after] if after else []
        return found


def listed_children(given: Iterable[Child[Any]]) -> list[Child[Any]]:
    """Validate the argument of ``run.wait_for``."""
    children = list(given) if isinstance(given, Iterable) else None
    if children is None or not all(isinstance(child, Child) for child in children):
        raise permanent(InvalidArgument(f"wait_for was given {given!r:.200}; pass a list of the children that run.enqueue returned"))
    return children
