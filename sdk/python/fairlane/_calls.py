"""A task together with its arguments. Handlers enqueue children, so this must not import the module of tasks, which needs Run."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Generic, Protocol, TypeVar, cast

from ._errors import InvalidArgument

if TYPE_CHECKING:
    from typing_extensions import Unpack

    from ._conversion._signature import Payload
    from ._options_gen import ScheduleOptions
    from ._task import Task

R = TypeVar("R")
A_contra = TypeVar("A_contra", contravariant=True)

NO_ARGS: Any = object()  # the default of a parameter for which None is a value


class TaskBase:
    """Identifies a Task."""


@dataclass(frozen=True)
class TaskCall(Generic[R]):
    """A task with its encoded arguments, from ``resize.with_args(url, width=640)``. Pass it wherever a task and arguments go."""

    task: Task[Any, R]
    payload: Payload = field(repr=False)

    def schedule(self, name: str, spec: str, **options: Unpack[ScheduleOptions]) -> None:
        """Declare a schedule with these arguments, as ``Task.schedule`` does."""
        self.task.schedule(name, spec, self, **options)


class TakesOne(Protocol[A_contra, R]):
    """A task that can be called with one argument."""

    def with_args(self, args: A_contra, /) -> TaskCall[R]: ...


class TakesNone(Protocol[R]):
    """A task that can be called without arguments."""

    def with_args(self) -> TaskCall[R]: ...


def task_and_args(given: Any, args: Any) -> tuple[Task[Any, Any], Any]:
    """Check what ``enqueue`` was given: a task and its argument, or the result of ``with_args``."""
    if isinstance(given, TaskCall):
        if args is not NO_ARGS:
            raise InvalidArgument(f"{given.task.kind} already has its arguments; pass all of them to with_args")
        return given.task, given
    if not isinstance(given, TaskBase):
        name = given if isinstance(given, str) else "image.resize"
        raise InvalidArgument(
            f'{given!r} is not a task; pass a function decorated with @task or, without the handler\'s code, Task("{name}", Args, Result)'
        )
    return cast("Task[Any, Any]", given), args
