"""The backend for ``django.tasks``, which requires Django 6. Set its BACKEND to ``fairlane.django.backend.FairlaneBackend``."""

from __future__ import annotations

import dataclasses
import functools
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from types import ModuleType
from typing import TYPE_CHECKING, Any, cast

from django.core import checks
from django.tasks import Task as DjangoTask
from django.tasks import TaskResult, task_backends
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist
from django.tasks.signals import task_enqueued
from django.utils import timezone

from .._calls import TaskCall
from .._enqueue import EnqueueOptions, NewJob
from .._errors import FairlaneError, InvalidArgument
from .._fake import FakeClient
from .._messages import JobInfo
from .._options import job_id, without_none
from .._task import Task
from .._workers._discovery import members
from ._adapter import Adapter, adapters, declare, payload, signature
from ._clients import get_client
from ._results import stored_result, task_result
from ._tasks import discover

if TYPE_CHECKING:
    from typing_extensions import Unpack

__all__ = ["FairlaneBackend", "defaults", "with_options"]

_MAX_KIND_BYTES = 128
_QUEUE_NAME = re.compile(r"(?![.-])[A-Za-z0-9_.-]{1,64}(?<![.-])")
_QUEUE_RULE = "use up to 64 letters, digits and underscores, and hyphens or dots between them"
_DJANGO_NAMES = {"queue": "queue_name", "priority": "priority", "run_at": "run_after"}


@dataclasses.dataclass(frozen=True, slots=True, kw_only=True, eq=False)
class _TaskWithOptions(DjangoTask):
    """It equals the task without options, which is the one that ``get_result`` knows."""

    fairlane_options: Mapping[str, Any] = dataclasses.field(default_factory=dict)

    def __eq__(self, other: object) -> bool:
        same_options = getattr(other, "fairlane_options", self.fairlane_options) == self.fairlane_options
        return isinstance(other, DjangoTask) and _fields(self) == _fields(other) and same_options

    def __hash__(self) -> int:
        return hash(tuple(_fields(self).values()))

    def __reduce__(self) -> Any:
        return _add_options, (DjangoTask(**_fields(self)), self.fairlane_options)  # since 6.1, Django's own would not know this class


def _fields(task: DjangoTask) -> dict[str, Any]:
    return {field.name: getattr(task, field.name) for field in dataclasses.fields(DjangoTask)}


def _add_options(task: DjangoTask, options: Mapping[str, Any]) -> DjangoTask:
    return _TaskWithOptions(**_fields(task), fairlane_options={**getattr(task, "fairlane_options", {}), **options})


def with_options(task: Any, /, **options: Unpack[EnqueueOptions]) -> DjangoTask:
    """Return a copy of a task with Fairlane's job options: ``with_options(send, user="ana").enqueue(7)``. Other backends ignore them."""
    if not isinstance(task, DjangoTask):
        raise InvalidArgument(
            f"{task!r} is not a django.tasks task; put @defaults above @task, and pass a Fairlane task's options to enqueue"
        )
    _check_options(options)
    return _add_options(task, without_none(options))


def defaults(**options: Unpack[EnqueueOptions]) -> Callable[[Any], DjangoTask]:
    """Set Fairlane's job options for every job of a task: ``@defaults(max_attempts=1)``, above Django's ``@task``."""
    return functools.partial(with_options, **options)


def _check_options(options: Mapping[str, Any]) -> None:
    for ours, theirs in _DJANGO_NAMES.items():
        if options.get(ours) is not None:
            raise InvalidArgument(f"django.tasks has its own option for {ours}; use task.using({theirs}=...)")
    NewJob.of(Task("check"), **options)


class FairlaneBackend(BaseTaskBackend):
    """Runs Django's tasks as Fairlane jobs whose kind is the function's dotted path. OPTIONS are default job options."""

    supports_defer = True
    supports_async_task = True
    supports_get_result = True
    supports_priority = True

    def validate_task(self, task: DjangoTask) -> None:
        super().validate_task(task)
        if task.name == "<lambda>":
            raise InvalidTask("A lambda has no unique name that a job could refer to; define the task with def.")
        if len(task.module_path.encode()) > _MAX_KIND_BYTES:
            raise InvalidTask(f"The path {task.module_path} is longer than {_MAX_KIND_BYTES} bytes; use a shorter name.")
        if not _QUEUE_NAME.fullmatch(task.queue_name):
            raise InvalidTask(f"Queue {task.queue_name!r} is not valid for Fairlane; {_QUEUE_RULE}.")
        declare(task)  # Django calls this method whenever it creates a task

    def check(self, **kwargs: Any) -> list[checks.CheckMessage]:
        problems = [
            f"the queue name {name!r} is not valid; {_QUEUE_RULE}" for name in sorted(self.queues) if not _QUEUE_NAME.fullmatch(name)
        ]
        try:
            _check_options(self.options)
        except InvalidArgument as error:
            problems.append(f"OPTIONS: {error.message}")
        return [checks.Error(f'TASKS["{self.alias}"]: {problem}', id="fairlane.E002") for problem in problems]

    def _job(self, task: DjangoTask, arguments: Mapping[str, Any]) -> tuple[TaskCall[Any], EnqueueOptions]:
        self.validate_task(task)
        options = {**self.options, **getattr(task, "fairlane_options", {}), "queue": task.queue_name, "priority": int(task.priority)}
        if task.run_after:
            options["run_at"] = task.run_after if timezone.is_aware(task.run_after) else timezone.make_aware(task.run_after)
            arguments = {**arguments, "run_after": task.run_after.isoformat()}  # the cluster forgets run_at once the job has started
        return declare(task).with_args(arguments), cast(EnqueueOptions, options)

    def enqueue(self, task: DjangoTask, args: Sequence[Any], kwargs: Mapping[str, Any]) -> TaskResult:  # pyright: ignore[reportIncompatibleMethodOverride]
        arguments = payload(task, args, kwargs)
        call, options = self._job(task, arguments)
        client = get_client()
        try:
            job = client.enqueue(call, **options)
        except FairlaneError as error:
            if error.reason != "KEY_REUSED" or not task.run_after:
                raise
            job = client.enqueue(declare(task).with_args(arguments), **options)  # earlier releases wrote the same job without run_after
        try:
            stored = job.get()  # for the cluster's time of the enqueue, which get_result reports
        except FairlaneError:  # the job exists, so the caller must not see a failure
            stored = None
        result = task_result(task, JobInfo(id=job.id, state="pending", enqueued=stored.enqueued if stored else timezone.now()), arguments)
        task_enqueued.send(type(self), task_result=result)
        if stored and stored.json and (job.deduplicated or isinstance(client, FakeClient) and stored.attempt):
            return stored_result(task, stored, self.alias)
        return result

    def get_result(self, result_id: str) -> TaskResult:
        try:
            number = job_id(result_id)
        except ValueError:
            raise TaskResultDoesNotExist(result_id) from None
        try:
            job = get_client().job(number).get()
        except FairlaneError as error:
            if error.reason == "UNKNOWN_JOB":
                raise TaskResultDoesNotExist(result_id) from error
            raise
        if job.kind not in adapters:
            discover()  # never import the kind itself: any producer can choose it
        if job.kind not in adapters:
            raise TaskResultDoesNotExist(f"job {number} is not a django.tasks task of this project, or the API key may not read it")
        return stored_result(adapters[job.kind].task, job, self.alias)


def declared_tasks(modules: Iterable[ModuleType]) -> list[Adapter]:
    """Return the tasks that a worker may run. Those of other backends in ``modules`` count, because ``using()`` can send them here."""
    if not any(isinstance(backend, FairlaneBackend) for backend in task_backends.all()):
        return []
    for task in members(modules, DjangoTask):
        declare(task)
    return list(adapters.values())


def deferred(task: DjangoTask, args: Sequence[Any], kwargs: Mapping[str, Any], using: str | None) -> Callable[[], object]:
    """Validate and copy the arguments, and return a function that enqueues the task."""
    if using is not None and "using" in signature(task).parameters:
        raise TypeError(f"using= selects the transaction's database, so pass the argument using of {task.module_path} by position")
    arguments = payload(task, args, kwargs)
    if isinstance(backend := task.get_backend(), FairlaneBackend):
        call, options = backend._job(task, arguments)
        NewJob.of(call, **options)
    return lambda: task.enqueue(*arguments["args"], **arguments["kwargs"])
