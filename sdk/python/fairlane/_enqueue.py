"""Jobs on their way from ``enqueue`` to the cluster, through the middleware. Both clients use it."""

from __future__ import annotations

from collections.abc import Generator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Generic, TypeVar, cast, overload

from ._calls import NO_ARGS, TakesNone, TakesOne, TaskCall, task_and_args
from ._errors import FairlaneError, InvalidArgument
from ._links import CALLBACK, Outcome
from ._middleware import Middleware, OutgoingJob
from ._options_gen import OptionArguments, Options

if TYPE_CHECKING:
    from typing_extensions import Unpack

    from ._task import Task

A = TypeVar("A")
R = TypeVar("R")
T = TypeVar("T")


@dataclass(frozen=True)
class NewJob(Generic[R]):
    """A job for ``enqueue_many``: ``NewJob.of(resize.with_args(url, 640), user="ana")``."""

    task: Task[Any, R]
    message: Mapping[str, Any]
    options: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)
    on_finish: NewJob[Any] | None = field(default=None, repr=False)

    @overload
    @staticmethod
    def of(task: TaskCall[T] | TakesNone[T], **options: Unpack[EnqueueOptions]) -> NewJob[T]: ...
    @overload
    @staticmethod
    def of(task: TakesOne[A, T], args: A, **options: Unpack[EnqueueOptions]) -> NewJob[T]: ...
    @staticmethod
    def of(task: Any, args: Any = NO_ARGS, **options: Unpack[EnqueueOptions]) -> NewJob[Any]:
        """Build a job from the same arguments and options as ``enqueue``, and validate it."""
        checked, args = task_and_args(task, args)
        if "on_finish" not in options:
            return NewJob(checked, checked.message(args, options), options)
        callback = options.pop("on_finish")
        job = NewJob(checked, checked.message(args, options), options, callback)
        check_callback(job)
        return job


class EnqueueOptions(OptionArguments, total=False):
    """The keyword arguments of ``enqueue``: a job's options, and its callback."""

    on_finish: NewJob[Any] | None
    """A job that runs after any outcome of this one, and reads it with ``run.results()``."""


def check_callback(job: NewJob[Any]) -> None:
    """Raise an error if a job's ``on_finish`` cannot work."""
    callback = job.on_finish
    if callback is None:
        return
    if not isinstance(callback, NewJob):
        raise InvalidArgument(f"on_finish is {callback!r}; build the callback with NewJob.of(task, args)")
    if int(job.message.get("options", {}).get("debounceMs", 0)):
        raise InvalidArgument("on_finish cannot be combined with debounce, because a duplicate replaces the job; omit one of them")
    options = {**callback.task.merged_options(callback.options), "on_finish": callback.on_finish}
    for name in ("unique", "batch", "open", "after", "on_finish"):
        if options.get(name):
            raise InvalidArgument(f"the callback {callback.task.kind} cannot have {name}; omit it, also from the task's defaults")
    if callback.options.get("when") == "succeeded":
        raise InvalidArgument("a callback runs after any outcome; omit when, or use Client.chain to continue only after a success")


def with_options(job: NewJob[R], options: Mapping[str, Any]) -> NewJob[R]:
    """Return a job with the same arguments and other options."""
    payload = {name: job.message[name] for name in ("json", "data") if name in job.message}
    return NewJob(job.task, {**job.task.message(None, options, check_only=True), **payload}, options, job.on_finish)


@dataclass
class Outgoing:
    """The messages of one call. The caller sends them and sets ``outcomes``."""

    messages: list[dict[str, Any]]
    outcomes: Sequence[Outcome] = ()


@contextmanager
def enqueuing(middleware: Sequence[Middleware], jobs: Sequence[NewJob[Any]], chained: bool = False) -> Generator[Outgoing, None, None]:
    """Run the middleware around the block that sends ``jobs``. It sees each callback after its job."""
    linked = chained
    for job in jobs:
        if not isinstance(job, NewJob):
            method = "chain" if chained else "enqueue_many"
            raise InvalidArgument(f"{method} was given a {type(job).__name__}; build each job with NewJob.of(...)")
        linked = linked or job.on_finish is not None
    flat = _with_callbacks(jobs, chained) if linked else jobs
    if not middleware:
        messages = [dict(job.message) for job in flat]
        yield Outgoing(_nested(jobs, messages, chained) if linked else messages)
        return
    outgoing = [OutgoingJob(job.task, _options(job)) for job in flat]
    with ExitStack() as stack:
        for one in middleware:
            stack.enter_context(one.around_enqueue(outgoing))
        messages = [_message(job, changed) for job, changed in zip(flat, outgoing, strict=True)]
        call = Outgoing(_nested(jobs, messages, chained) if linked else messages)
        yield call
        seen = iter(outgoing)
        for job, outcome in zip(jobs, call.outcomes, strict=True):
            changed, callback = next(seen), next(seen) if job.on_finish else None
            if isinstance(outcome, FairlaneError):
                changed.error = outcome
            else:
                changed.id = outcome.id
            if callback:
                callback.id, callback.error = getattr(outcome, "callback", None), changed.error
        return
    raise RuntimeError("middleware suppressed the exception of an enqueue, so there is no job to return; let it propagate")


def _with_callbacks(jobs: Sequence[NewJob[Any]], chained: bool) -> list[NewJob[Any]]:
    """List each job and then its callback, with the users that they inherit, which override their tasks' defaults."""
    flat: list[NewJob[Any]] = []
    for job in jobs:
        flat.append(job := _inheriting(job, flat[0]) if chained and flat else job)
        if job.on_finish:
            flat.append(_inheriting(job.on_finish, job))
    return flat


def _inheriting(job: NewJob[Any], source: NewJob[Any]) -> NewJob[Any]:
    user = source.message.get("user")
    return with_options(job, {**job.options, "user": user}) if user and job.options.get("user") is None else job


def _nested(jobs: Sequence[NewJob[Any]], messages: Sequence[dict[str, Any]], chained: bool) -> list[dict[str, Any]]:
    """Move each callback's message into that of its job. Those that have no user inherit one that middleware has set."""
    flat, nested = iter(messages), []
    for job in jobs:
        nested.append(message := next(flat))
        if chained and "user" in nested[0]:
            message.setdefault("user", nested[0]["user"])
        if job.on_finish:
            message[CALLBACK] = {"user": message["user"], **next(flat)} if "user" in message else next(flat)
    return nested


def _options(job: NewJob[Any]) -> Options:
    """Copy the options deeply enough that middleware cannot change the task's defaults or the caller's labels."""
    options = job.task.merged_options(job.options)
    return cast(Options, {name: _copy(value) for name, value in options.items()})


def _copy(value: Any) -> Any:
    return dict(value) if isinstance(value, Mapping) else value.copy() if isinstance(value, (list, set)) else value


def _message(job: NewJob[Any], changed: OutgoingJob) -> dict[str, Any]:
    message = dict(job.message)
    if changed.options != job.task.merged_options(job.options):
        message = dict(with_options(job, changed.options).message)
    if changed.trace.get("traceparent"):
        message["trace"] = {name: changed.trace[name] for name in ("traceparent", "tracestate") if name in changed.trace}
    return message
