"""Tasks: a kind of job with the types of its arguments and its result."""

from __future__ import annotations

import base64
import importlib
import inspect
import typing
from collections.abc import Awaitable, Callable, Mapping, Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Any, Generic, Protocol, TypedDict, TypeVar, cast, overload

from . import _values
from ._errors import InvalidArgument
from ._options import current_names, encode, encode_value, unknown_option
from ._options_gen import JOB, SCHEDULE, Option, Options, ScheduleOptions
from ._recording import RecordingRun
from ._run import Run

if TYPE_CHECKING:
    from typing_extensions import Unpack

A = TypeVar("A")
R = TypeVar("R")


class JobFilter(TypedDict, total=False):
    """Selects the jobs that match all given fields."""

    queue: str
    user: str
    kind: str
    states: Sequence[str]
    labels: Mapping[str, str]
    schedule: str
    enqueued_from: datetime
    enqueued_before: datetime


def filter_message(selected: JobFilter) -> dict[str, Any]:
    """Turn a filter into what the cluster takes."""
    message: dict[str, Any] = {}
    for name, value in selected.items():
        if name not in JobFilter.__annotations__:
            raise unknown_option(name, JobFilter.__annotations__)
        if name == "states":
            message[name] = [f"JOB_STATE_{state.upper()}" for state in cast(Sequence[str], value)]
        elif name.startswith("enqueued"):
            time = Option("", "enqueuedFromMs" if name == "enqueued_from" else "enqueuedBeforeMs", "time")
            message[time.json] = encode_value(name, value, time)
        else:
            message[name] = value
    return message


def bulk_filter_message(selected: JobFilter) -> dict[str, Any]:
    """Build the filter of a bulk change. The cluster ignores an empty value, so one would select more jobs than intended."""
    message: dict[str, Any] = {}
    for name, value in selected.items():
        field = {name: None} if value is None and name in JobFilter.__annotations__ else filter_message(cast(JobFilter, {name: value}))
        if not all(field.values()) or field.get("enqueuedBeforeMs") == "0":  # the cluster reads 0 as no limit
            raise InvalidArgument(
                f"{name} is {value!r}, which would not restrict the selection; pass a value, or omit {name} to match every job"
            )
        message.update(field)
    return message


_WANT = "expected def f(args) or def f(args, run: Run). Put multiple arguments in one dataclass, dict or list"


class Task(Generic[A, R]):
    """A job kind with the types of its arguments and result.

    Producers and workers share it, and importing one opens no connection. ``Task("image.resize", Resize, Thumb)``
    defines a task without a handler, for a producer that does not have the handler's code.
    """

    def __init__(self, kind: str, args: type[A] | None = None, result: type[R] | None = None, **defaults: Unpack[Options]) -> None:
        if not isinstance(kind, str) or not kind:
            raise InvalidArgument(f'the task kind is {kind!r}; expected a name, as in @task("image.resize")')
        self.kind = kind
        self.defaults = defaults
        self.handler: Callable[..., Any] | None = None
        self.schedules: list[dict[str, Any]] = []
        self._types: tuple[Any, Any] | None = None if args is None and result is None else (args, result)
        self._parameters = 0
        self.retry_on: tuple[type[BaseException], ...] | None = None
        self.discard_on: tuple[type[BaseException], ...] = ()
        self.message(None, {}, check_only=True)

    def __repr__(self) -> str:
        return f"Task({self.kind!r})"

    def __reduce__(self) -> Any:
        if self.handler is None:
            return Task, (self.kind, *(self._types or ()))
        # As functions travel: by the name under which the module has it.
        return _find, (self.handler.__module__, self.handler.__qualname__, self.kind)

    def _handle(self, handler: Callable[..., Any]) -> None:
        places = [
            one
            for one in inspect.signature(handler).parameters.values()
            if one.kind in (one.POSITIONAL_ONLY, one.POSITIONAL_OR_KEYWORD, one.VAR_POSITIONAL)
        ]
        if len(places) not in (1, 2):
            raise InvalidArgument(f"the handler of {self.kind} takes {len(places)} parameters; {_WANT}")
        self.handler = handler
        self._parameters = len(places)
        self.__doc__ = handler.__doc__
        self.__name__ = handler.__name__
        self.__module__ = handler.__module__
        self.__wrapped__ = handler

    @property
    def types(self) -> tuple[Any, Any]:
        """The types of arguments and result, from the handler's annotations."""
        if self._types is None:
            if not self.handler:
                return Any, Any
            try:
                hints = typing.get_type_hints(self.handler, include_extras=True)
            except NameError as error:
                raise InvalidArgument(
                    f"cannot resolve the annotations of {self.kind} ({error}); define the types at the top level of a module"
                ) from None
            names = list(inspect.signature(self.handler).parameters)
            second = hints.get(names[1]) if self._parameters == 2 and len(names) > 1 else None
            if (
                isinstance(second, type)
                and not issubclass(second, Run)
                and second not in Run.__mro__
                and not hasattr(second, "_is_protocol")
            ):
                raise InvalidArgument(f"the second parameter of {self.kind} is a {second.__name__}; {_WANT}")
            self._types = hints.get(names[0], Any), hints.get("return", Any)
        return self._types

    def __call__(self, args: A, run: Run | None = None) -> Any:
        """Call the handler directly, for example in a test."""
        if not self.handler:
            raise TypeError(f"{self.kind} has no handler in this process")
        if self._parameters == 1:
            return self.handler(args)
        return self.handler(args, RecordingRun() if run is None else run)

    def merged_options(self, options: Mapping[str, Any]) -> dict[str, Any]:
        """Return the task's defaults, overridden by ``options``."""
        return {**current_names(self.defaults), **current_names(options)}

    def message(self, args: Any, options: Mapping[str, Any], *, check_only: bool = False) -> dict[str, Any]:
        """Build the API message for a job."""
        values = self.merged_options(options)
        if "backoff" in values:
            values.setdefault("backoff_factor_percent", 200)
        job: dict[str, Any] = {"kind": self.kind, **encode(JOB, values)}
        if check_only:
            return job
        if isinstance(args, (bytes, bytearray)):
            job["data"] = base64.b64encode(args).decode("ascii")
        elif args is not None:
            job["json"] = _values.dump(args, "args")
        return job

    def schedule(self, name: str, spec: str, args: A, **options: Unpack[ScheduleOptions]) -> None:
        """Declare a schedule for this task. Every worker with the task creates or updates it on startup, which is idempotent."""
        self.schedules.append(self.schedule_message(name, spec, args, options))

    def schedule_message(self, name: str, spec: str, args: Any, options: Mapping[str, Any]) -> dict[str, Any]:
        """Build the API message for a schedule."""
        own = {key: value for key, value in options.items() if key in SCHEDULE}
        job = self.message(args, {key: value for key, value in options.items() if key not in SCHEDULE})
        return {"name": name, "spec": spec, "job": job, **encode(SCHEDULE, own)}

    def read_args(self, job: Mapping[str, Any]) -> Any:
        """Decode the arguments of a claimed job."""
        kind = self.types[0]
        if "data" in job:
            return base64.b64decode(job["data"])
        if "json" not in job:
            return None
        return job["json"].encode() if kind is bytes else _values.load(job["json"], kind, "args")

    def write_result(self, result: Any) -> bytes:
        """Encode the handler's return value."""
        return bytes(result) if isinstance(result, (bytes, bytearray)) else _values.dump(result, "result").encode()

    def read_result(self, data: bytes) -> R:
        """Decode a job's result."""
        return cast(R, read_result(data, self.types[1]))


def checked(task: Task[A, R]) -> Task[A, R]:
    """Refuse what is no task, such as the name of one."""
    if not isinstance(task, Task):
        name = task if isinstance(task, str) else "image.resize"
        raise InvalidArgument(
            f'{task!r} is not a task; pass a function decorated with @task or, without the handler\'s code, Task("{name}", Args, Result)'
        )
    return task


def read_result(data: bytes, kind: Any) -> Any:
    """Read the result of a job as a type."""
    if kind is bytes:
        return data
    return _values.load(data, kind, "result") if data else None


def _find(module: str, name: str, kind: str) -> Any:

    value: Any = importlib.import_module(module)
    for part in name.split("."):
        value = getattr(value, part)
    return value if isinstance(value, Task) else task(kind)(value)


class TaskMaker(Protocol):
    """What ``task(...)`` gives: a decorator that turns a handler into a task."""

    # Coroutines first, so that R is the value that they return.
    @overload
    def __call__(self, handler: Callable[[A, Run], Awaitable[R]], /) -> Task[A, R]: ...
    @overload
    def __call__(self, handler: Callable[[A], Awaitable[R]], /) -> Task[A, R]: ...
    @overload
    def __call__(self, handler: Callable[[A, Run], R], /) -> Task[A, R]: ...
    @overload
    def __call__(self, handler: Callable[[A], R], /) -> Task[A, R]: ...


def task(kind: str, **defaults: Unpack[Options]) -> TaskMaker:
    """Turn a function into a task: ``@task("image.resize", queue="manual")``.

    The keyword arguments are defaults for the task's jobs. The kind is explicit so that you can rename or move the
    function without stranding pending jobs.
    """
    made: Task[Any, Any] = Task(kind, **defaults)

    def decorate(handler: Callable[..., Any], /) -> Task[Any, Any]:
        made._handle(handler)
        return made

    return cast(TaskMaker, decorate)
