"""Jobs on their way from ``enqueue`` to the cluster, through the middleware. Both clients use it."""

from __future__ import annotations

from collections.abc import Generator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Generic, TypeVar, cast, overload

from ._errors import FairlaneError, InvalidArgument
from ._middleware import Middleware, OutgoingJob
from ._options_gen import OptionArguments, Options
from ._task import NO_ARGS, TakesNone, TakesOne, Task, TaskCall, task_and_args

if TYPE_CHECKING:
    from typing_extensions import Unpack

A = TypeVar("A")
R = TypeVar("R")
T = TypeVar("T")


@dataclass(frozen=True)
class NewJob(Generic[R]):
    """A job for ``enqueue_many``: ``NewJob.of(resize.with_args(url, 640), user="ana")``."""

    task: Task[Any, R]
    message: Mapping[str, Any]
    options: Mapping[str, Any] = field(default_factory=dict, repr=False, compare=False)

    @overload
    @staticmethod
    def of(task: TaskCall[T] | TakesNone[T], **options: Unpack[OptionArguments]) -> NewJob[T]: ...
    @overload
    @staticmethod
    def of(task: TakesOne[A, T], args: A, **options: Unpack[OptionArguments]) -> NewJob[T]: ...
    @staticmethod
    def of(task: Any, args: Any = NO_ARGS, **options: Unpack[OptionArguments]) -> NewJob[Any]:
        """Build a job from the same arguments and options as ``enqueue``, and validate it."""
        checked, args = task_and_args(task, args)
        return NewJob(checked, checked.message(args, options), options)


def with_options(job: NewJob[R], options: Mapping[str, Any]) -> NewJob[R]:
    """Return a job with the same arguments and other options."""
    payload = {name: job.message[name] for name in ("json", "data") if name in job.message}
    return NewJob(job.task, {**job.task.message(None, options, check_only=True), **payload}, options)


@dataclass
class Outgoing:
    """The messages of one call. The caller sends them and sets ``outcomes``: an ID and whether it was a duplicate, or an error."""

    messages: list[dict[str, Any]]
    outcomes: Sequence[tuple[int, bool] | FairlaneError] = ()


@contextmanager
def enqueuing(middleware: Sequence[Middleware], jobs: Sequence[NewJob[Any]]) -> Generator[Outgoing, None, None]:
    """Run the middleware around the block that sends ``jobs``."""
    for job in jobs:
        if not isinstance(job, NewJob):
            raise InvalidArgument(f"enqueue_many was given a {type(job).__name__}; build each job with NewJob.of(...)")
    if not middleware:
        yield Outgoing([dict(job.message) for job in jobs])
        return
    outgoing = [OutgoingJob(job.task, _options(job)) for job in jobs]
    with ExitStack() as stack:
        for one in middleware:
            stack.enter_context(one.around_enqueue(outgoing))
        call = Outgoing([_message(job, changed) for job, changed in zip(jobs, outgoing, strict=True)])
        yield call
        for changed, outcome in zip(outgoing, call.outcomes, strict=True):
            if isinstance(outcome, FairlaneError):
                changed.error = outcome
            else:
                changed.id = outcome[0]
        return
    raise RuntimeError("middleware suppressed the exception of an enqueue, so there is no job to return; let it propagate")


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
