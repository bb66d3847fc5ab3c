"""Tasks: a kind of job with the types of its arguments and its result."""

from __future__ import annotations

import inspect
import re
import warnings
from collections.abc import Awaitable, Callable, Mapping
from datetime import timedelta
from inspect import Parameter
from typing import TYPE_CHECKING, Any, Concatenate, Generic, ParamSpec, Protocol, TypeVar, cast, overload

from . import _pickling
from ._calls import NO_ARGS, TakesNone, TakesOne, TaskBase, TaskCall
from ._conversion._hints import function_of, resolve
from ._conversion._parameters import parameters_of
from ._conversion._run_parameter import is_async
from ._conversion._signature import Arguments, Payload, Signature, untyped_payload
from ._conversion._values import Chosen, ValueChangedWarning, caller_level, read_result, write_result
from ._errors import InvalidArgument
from ._fakes._recording import RecordingRun
from ._once import Once
from ._options import RELATIONS, current_names, duration, encode, without_none
from ._options_gen import JOB, SCHEDULE, Duration, OptionArguments, Options, ScheduleOptions
from ._pickling import loader, running_module
from ._run import Run

if TYPE_CHECKING:
    from typing_extensions import Unpack

A = TypeVar("A")
R = TypeVar("R")
P = ParamSpec("P")

Exceptions = type[BaseException] | tuple[type[BaseException], ...] | list[type[BaseException]]


class Task(TaskBase, Generic[A, R]):
    """A job kind with the types of its arguments and result.

    Producers and workers share it, and importing one opens no connection. ``Task("image.resize", Resize, Thumb)``
    defines a task without a handler, for a producer that does not have the handler's code.
    """

    def __init__(self, kind: str, args: type[A] | None = None, result: type[R] | None = None, **defaults: Unpack[OptionArguments]) -> None:
        if not isinstance(kind, str) or not kind:
            raise InvalidArgument(f'the task kind is {kind!r}; expected a name, as in @task("image.resize")')
        self.kind = kind
        self.defaults = cast(Options, without_none(defaults))
        self.handler: Callable[..., Any] | None = None
        self.schedules: list[dict[str, Any]] = []
        self.retry_on: tuple[type[BaseException], ...] | None = None
        self.discard_on: tuple[type[BaseException], ...] = ()
        self.release_after: timedelta | None = None
        self._declared = args, result
        self._home = ""  # the module that created the task
        self._resolved: Signature | None = None
        self._warned: set[str] = set()
        self._once = Once()
        self.message(None, {}, check_only=True)

    def __repr__(self) -> str:
        return f"Task({self.kind!r})"

    if not TYPE_CHECKING:  # or type checkers would accept any attribute

        def __getattr__(self, name: str) -> Any:
            hint = "; use client.enqueue(task.with_args(...), **options)" if name in ("delay", "apply_async", "s", "si") else ""
            raise AttributeError(f"{type(self).__name__!r} object has no attribute {name!r}{hint}")

    def __reduce__(self) -> Any:
        if self.handler is None:
            return Task, (self.kind, *self._declared)
        return _restore, (loader(self, self._callable, self._home), self.kind, self.retry_on, self.discard_on, self.release_after)

    @property
    def _callable(self) -> Callable[..., Any]:
        """The handler as it was given."""
        return vars(self).get("__wrapped__") or cast(Any, self.handler)

    def _handle(self, handler: Callable[..., Any]) -> None:
        async def coroutine(*args: Any, **kwargs: Any) -> Any:
            return await handler(*args, **kwargs)

        # Workers ask inspect, which does not look at an object's __call__.
        self.handler = coroutine if is_async(handler) and not inspect.iscoroutinefunction(handler) else handler
        self._home = running_module()
        self._resolved = None
        self.__doc__ = handler.__doc__
        self.__name__ = getattr(handler, "__name__", self.kind)
        self.__module__ = getattr(handler, "__module__", self._home)
        self.__wrapped__ = handler

    @property
    def _signature(self) -> Signature:
        """Resolve the annotations on first use, because they can name types that are defined after the task."""
        if self._resolved:
            return self._resolved
        if not self.handler:
            hints = {name: kind for name, kind in zip(("args", "return"), self._declared, strict=True) if kind is not None}
            return self._remember(Signature(self.kind, [Parameter("args", Parameter.POSITIONAL_OR_KEYWORD)], hints))
        handler = self._callable
        parameters = parameters_of(handler)
        try:
            names = ["return", *(one.name for one in parameters)]
            hints, known = resolve(handler if inspect.isfunction(handler) or inspect.ismethod(handler) else function_of(handler), names)
        except NameError as error:
            raise InvalidArgument(
                f"cannot resolve the annotations of {self.kind} ({error}); define the types at the top level of a module"
            ) from None
        signature = Signature(self.kind, parameters, hints, handler)
        # An import under TYPE_CHECKING that is circular now succeeds once the module has been imported.
        return self._remember(signature) if known or running_module() in ("", "__main__") else signature

    def _remember(self, signature: Signature) -> Signature:
        self._resolved = signature
        return signature

    @property
    def types(self) -> tuple[Any, Any]:
        """The types of the first argument and of the result, from the handler's annotations."""
        signature = self._signature
        return signature.hints.get(signature.first, Any), signature.hints.get("return", Any)

    def __call__(self, args: A, run: Run | None = None) -> Any:
        """Call the handler directly, for example in a test."""
        return self._call((args,), {"run": run})

    def _call(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> Any:
        if not self.handler:
            raise TypeError(f"{self.kind} has no handler in this process")
        try:
            signature = self._signature
        except InvalidArgument:  # a test can use local types, and a direct call converts nothing
            parameters = parameters_of(self._callable)
            names = {one.name: str(one.annotation) for one in parameters if one.annotation is not one.empty}
            hints = {name: Run if "Run" in re.split(r"\W", text) else Any for name, text in names.items()}
            signature = Signature(self.kind, parameters, hints, self._callable)
        args, kwargs, run = signature.without_run(args, kwargs)
        return signature.call(self.handler, signature.bind_direct(args, kwargs), RecordingRun() if run is None else run)

    def with_args(self, args: A, /) -> TaskCall[R]:
        """Bind arguments for ``enqueue``. Raises InvalidArgument unless the handler would receive equal values."""
        return self._with_args((args,), {})

    def _with_args(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> TaskCall[R]:
        if self._untyped:
            return TaskCall(self, untyped_payload(*args))
        chosen = self._signature.write(self._signature.bind(args, kwargs))
        if chosen.change:
            raise InvalidArgument(chosen.change)
        return TaskCall(self, chosen.encoded)

    @property
    def _untyped(self) -> bool:
        """Whether nothing is known about the receiver, which may be written in another language."""
        return not self.handler and self._declared[0] is None

    def _payload(self, args: Any) -> Payload:
        if self._untyped:
            return untyped_payload(None if args is NO_ARGS else args)
        signature = self._signature
        if args is NO_ARGS or args is None and not signature.first:
            return self._with_args((), {}).payload
        return self._accept(signature.write(signature.bind_value(args)), "args")

    def _accept(self, chosen: Chosen, what: str) -> Any:
        """Allow a change of form with a warning, because programs written for earlier releases can depend on it."""
        if chosen.change and what not in self._warned:
            warnings.warn(f"{self.kind}: {chosen.change}", ValueChangedWarning, stacklevel=caller_level())
            self._warned.add(what)
        return chosen.encoded

    def merged_options(self, options: Mapping[str, Any]) -> dict[str, Any]:
        """Return the task's defaults, overridden by ``options``."""
        user = getattr(options.get("batch"), "_members_user", "")  # a member must have its batch's user
        return {**current_names(self.defaults), **({"user": user} if user else {}), **current_names(without_none(options))}

    def message(self, args: Any, options: Mapping[str, Any], *, check_only: bool = False) -> dict[str, Any]:
        """Build the API message for a job."""
        values = self.merged_options(options)
        if values.pop("on_finish", None) is not None:  # NewJob.of has removed its own
            raise InvalidArgument(
                "on_finish cannot be a task's default or an option of a schedule, and middleware cannot set it; pass it to enqueue, "
                "batch or NewJob.of, for example in the schedule's handler"
            )
        if self.handler and (unknown := values.keys() - JOB.keys()) and unknown <= {one.name for one in parameters_of(self._callable)}:
            raise InvalidArgument(f"{min(unknown)} is a parameter of {self.kind}, not an option; pass task.with_args({min(unknown)}=...)")
        if "backoff" in values:
            values.setdefault("backoff_factor_percent", 200)
        job: dict[str, Any] = {"kind": self.kind, **encode(JOB, values)}
        if not check_only:
            job.update(args.payload if isinstance(args, TaskCall) and args.task is self else self._payload(args))
        return job

    def schedule(self, name: str, spec: str, args: A = NO_ARGS, **options: Unpack[ScheduleOptions]) -> None:
        """Declare a schedule for this task. Every worker with the task creates or updates it on startup, which is idempotent."""
        declared: Any = args
        try:
            self.types  # noqa: B018
        except InvalidArgument:  # the module is still being imported, and defines a type further down
            declared = TaskCall(self, untyped_payload(None if args is NO_ARGS else args))
        self.schedules.append(self.schedule_message(name, spec, declared, options))

    def schedule_message(self, name: str, spec: str, args: Any, options: Mapping[str, Any]) -> dict[str, Any]:
        """Build the API message for a schedule."""
        if not isinstance(spec, str):
            raise InvalidArgument(f'the spec of the schedule {name} is {spec!r}; expected a string, such as "0 2 * * *" or "@every 90s"')
        if given := [key for key in RELATIONS if options.get(key) is not None]:
            raise InvalidArgument(f"the schedule {name} cannot have {given[0]}; omit it, or let the schedule's handler enqueue such a job")
        own = {key: value for key, value in options.items() if key in SCHEDULE}
        job = self.message(args, {key: value for key, value in options.items() if key not in SCHEDULE})
        return {"name": name, "spec": spec, "job": without_relations(job), **encode(SCHEDULE, without_none(own, SCHEDULE))}

    def read_args(self, job: Mapping[str, Any]) -> Any:
        """Decode the first argument of a claimed job."""
        return self.read_arguments(job).get(self._signature.first)

    def read_arguments(self, job: Mapping[str, Any]) -> Arguments:
        """Decode all arguments of a claimed job, by parameter name."""
        return self._signature.read(job)

    def invoke(self, arguments: Arguments, run: Run) -> Any:
        """Call the handler with what ``read_arguments`` returned."""
        assert self.handler
        return self._signature.call(self.handler, arguments, run)

    def write_result(self, result: Any) -> bytes:
        """Encode the handler's return value."""
        return self._accept(write_result(result, self.types[1]), "result")

    def read_result(self, data: bytes) -> R:
        """Decode a job's result."""
        return cast(R, read_result(data, self.types[1]))


class FunctionTask(Task[Any, R], Generic[P, R]):
    """A task that ``@task`` made from a function. Type checkers know its parameters."""

    def with_args(self, /, *args: P.args, **kwargs: P.kwargs) -> TaskCall[R]:
        """Bind arguments for ``enqueue``. Raises InvalidArgument unless the handler would receive equal values."""
        return self._with_args(args, kwargs)

    @overload
    def __call__(self, /, *args: P.args, **kwargs: P.kwargs) -> Any: ...
    @overload
    def __call__(self, run: Run, /, *args: P.args, **kwargs: P.kwargs) -> Any: ...
    @overload
    def __call__(self: TakesOne[A, Any], /, args: A, run: Run | None = None) -> Any: ...
    @overload
    def __call__(self, first: Any, run: Run, /, *args: Any, **kwargs: Any) -> Any: ...
    def __call__(self: Any, /, *args: Any, **kwargs: Any) -> Any:
        """Call the handler directly, for example in a test. Passing a Run is optional."""
        return self._call(args, kwargs)

    if TYPE_CHECKING:

        @overload
        def schedule(self: TakesNone[Any], name: str, spec: str, **options: Unpack[ScheduleOptions]) -> None: ...
        @overload
        def schedule(self: TakesOne[A, Any], name: str, spec: str, args: A, **options: Unpack[ScheduleOptions]) -> None: ...
        def schedule(self, name: str, spec: str, args: Any = NO_ARGS, **options: Unpack[ScheduleOptions]) -> None: ...


def without_relations(job: Mapping[str, Any]) -> dict[str, Any]:
    """Copy a job's message without the options that relate it to other jobs."""
    dropped = {JOB[name].json for name in RELATIONS}
    options = {name: value for name, value in job.get("options", {}).items() if name not in dropped}
    return {**{name: value for name, value in job.items() if name != "options"}, **({"options": options} if options else {})}


class _Unannotated:
    """Only a parameter that accepts anything accepts this, which tells it from one that is annotated Run."""


class TaskMaker(Protocol):
    """What ``task(...)`` gives: a decorator that turns a handler into a task."""

    # Each shape comes twice, coroutines first, so that R is the value that they return.
    @overload
    def __call__(self, handler: Callable[Concatenate[A, _Unannotated, P], Awaitable[R]], /) -> FunctionTask[Concatenate[A, ...], R]: ...
    @overload
    def __call__(self, handler: Callable[Concatenate[A, _Unannotated, P], R], /) -> FunctionTask[Concatenate[A, ...], R]: ...
    @overload
    def __call__(self, handler: Callable[Concatenate[A, Run, P], Awaitable[R]], /) -> FunctionTask[Concatenate[A, P], R]: ...
    @overload
    def __call__(self, handler: Callable[Concatenate[A, Run, P], R], /) -> FunctionTask[Concatenate[A, P], R]: ...
    @overload
    def __call__(self, handler: Callable[Concatenate[_Unannotated, P], Awaitable[R]], /) -> FunctionTask[..., R]: ...
    @overload
    def __call__(self, handler: Callable[Concatenate[_Unannotated, P], R], /) -> FunctionTask[..., R]: ...
    @overload
    def __call__(self, handler: Callable[Concatenate[Run, P], Awaitable[R]], /) -> FunctionTask[P, R]: ...
    @overload
    def __call__(self, handler: Callable[Concatenate[Run, P], R], /) -> FunctionTask[P, R]: ...
    @overload
    def __call__(self, handler: Callable[P, Awaitable[R]], /) -> FunctionTask[P, R]: ...
    @overload
    def __call__(self, handler: Callable[P, R], /) -> FunctionTask[P, R]: ...


class _TaskOptions(OptionArguments, total=False):
    retry_on: Exceptions | None
    discard_on: Exceptions | None
    release_after: Duration | None


@overload
def task(kind: str | None = None, **options: Unpack[_TaskOptions]) -> TaskMaker: ...
@overload
def task(
    handler: Callable[Concatenate[A, _Unannotated, P], Awaitable[R]], /, **options: Unpack[_TaskOptions]
) -> FunctionTask[Concatenate[A, ...], R]: ...
@overload
def task(
    handler: Callable[Concatenate[A, _Unannotated, P], R], /, **options: Unpack[_TaskOptions]
) -> FunctionTask[Concatenate[A, ...], R]: ...
@overload
def task(
    handler: Callable[Concatenate[A, Run, P], Awaitable[R]], /, **options: Unpack[_TaskOptions]
) -> FunctionTask[Concatenate[A, P], R]: ...
@overload
def task(handler: Callable[Concatenate[A, Run, P], R], /, **options: Unpack[_TaskOptions]) -> FunctionTask[Concatenate[A, P], R]: ...
@overload
def task(handler: Callable[Concatenate[_Unannotated, P], Awaitable[R]], /, **options: Unpack[_TaskOptions]) -> FunctionTask[..., R]: ...
@overload
def task(handler: Callable[Concatenate[_Unannotated, P], R], /, **options: Unpack[_TaskOptions]) -> FunctionTask[..., R]: ...
@overload
def task(handler: Callable[Concatenate[Run, P], Awaitable[R]], /, **options: Unpack[_TaskOptions]) -> FunctionTask[P, R]: ...
@overload
def task(handler: Callable[Concatenate[Run, P], R], /, **options: Unpack[_TaskOptions]) -> FunctionTask[P, R]: ...
@overload
def task(handler: Callable[P, Awaitable[R]], /, **options: Unpack[_TaskOptions]) -> FunctionTask[P, R]: ...
@overload
def task(handler: Callable[P, R], /, **options: Unpack[_TaskOptions]) -> FunctionTask[P, R]: ...
def task(
    kind: Any = None,
    *,
    retry_on: Exceptions | None = None,
    discard_on: Exceptions | None = (),
    release_after: Duration | None = None,
    **defaults: Any,
) -> Any:
    """Turn a function into a task: ``@task("image.resize", queue="manual")``, or just ``@task``.

    The kind is stored with each job. It defaults to the function's name without its module, so give one if you may rename
    the function while jobs are pending. An exception in ``discard_on`` fails the job permanently, and so does one that is
    not in ``retry_on``, if that is given.

    A step that waits for a named limit keeps its slot. With ``release_after``, the worker releases the job after that long,
    which frees its slot and its coordinator. Code outside steps then runs again.

    The other keyword arguments are defaults for the task's jobs.
    """
    if callable(kind):
        return task(retry_on=retry_on, discard_on=discard_on, release_after=release_after, **defaults)(kind)
    Task("task" if kind is None else kind, **defaults)  # a mistake is reported on its own line
    retried = None if retry_on is None else _exception_classes(retry_on, "retry_on")
    discarded = () if discard_on is None else _exception_classes(discard_on, "discard_on")
    patience = None if release_after is None else duration(release_after, "release_after")
    if patience is not None and patience <= timedelta(0):
        raise InvalidArgument(f"release_after is {release_after!r}; give a positive duration, such as 30, or omit it to keep the slot")

    def decorate(handler: Callable[..., Any], /) -> Task[Any, Any]:
        made: FunctionTask[..., Any] = FunctionTask(kind or _default_kind(handler), **defaults)
        made.retry_on, made.discard_on, made.release_after = retried, discarded, patience
        made._handle(handler)
        return made

    return decorate


def _default_kind(handler: Callable[..., Any]) -> str:
    """Leave out the module, whose name depends on how a process was started: app.tasks, tasks, __main__ or __mp_main__."""
    name = getattr(handler, "__qualname__", "").rpartition("<locals>.")[2]
    if not name or "<lambda>" in name:
        raise InvalidArgument(f'{handler!r} has no name that could be the kind of its jobs; give one, as in task("image.resize")(handler)')
    return name


def _restore(
    load: Callable[[], Any], kind: str, retry_on: Exceptions | None, discard_on: Exceptions, release_after: timedelta | None = None
) -> Any:
    found = load()
    return found if isinstance(found, Task) else task(kind, retry_on=retry_on, discard_on=discard_on, release_after=release_after)(found)


def _find(module: str, name: str, kind: str, retry_on: Exceptions | None = None, discard_on: Exceptions = ()) -> Any:  # pyright: ignore[reportUnusedFunction]
    """Load a task that release fc34218 or 246fb86 pickled."""
    return _restore(lambda: _pickling._find(module, name), kind, retry_on, discard_on)


def _exception_classes(given: Exceptions, name: str) -> tuple[type[BaseException], ...]:
    classes = tuple(given) if isinstance(given, (tuple, list)) else (given,)
    if not all(isinstance(one, type) and issubclass(one, BaseException) for one in classes):
        raise InvalidArgument(f"{name} is {given!r}; expected exception classes, as in {name}=(ConnectionError, TimeoutError)")
    return classes
