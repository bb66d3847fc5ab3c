"""Turns a job into Django's TaskResult."""

from __future__ import annotations

import json
import sys
from collections.abc import Mapping
from datetime import datetime
from typing import Any

from django.conf import settings
from django.tasks import Task as DjangoTask
from django.tasks import TaskResult, TaskResultStatus
from django.tasks.base import TaskError
from django.utils import timezone

from .._messages import JobInfo

_UNFINISHED = {"scheduled": TaskResultStatus.READY, "pending": TaskResultStatus.READY, "running": TaskResultStatus.RUNNING}
_ERRORS = {"cancelled": "fairlane.JobCancelled", "timed_out": "fairlane.JobTimedOut"}


def update(frozen: object, **values: Any) -> None:
    """Change one of Django's frozen dataclasses, as its own backends do."""
    for name, value in values.items():
        object.__setattr__(frozen, name, value)


def is_payload(value: Any) -> bool:
    """Report whether a job's decoded payload has the form that the backend writes."""
    return isinstance(value, dict) and isinstance(value.get("args"), list) and isinstance(value.get("kwargs"), dict)


def task_result(task: DjangoTask, job: JobInfo, arguments: Mapping[str, Any]) -> TaskResult:
    """Describe a job. The cluster keeps only the latest attempt's start time, worker and error."""
    failed = job.state in _ERRORS or (job.error and job.state != "succeeded")
    return TaskResult(
        task=task,
        id=str(job.id),
        status=TaskResultStatus.SUCCESSFUL if job.state == "succeeded" else _UNFINISHED.get(job.state, TaskResultStatus.FAILED),
        enqueued_at=_time(job.enqueued),
        started_at=_time(job.started),
        last_attempted_at=_time(job.started),
        finished_at=_time(job.finished),
        args=arguments["args"],
        kwargs=arguments["kwargs"],
        backend=task.backend,
        errors=[_error(job)] if failed else [],
        worker_ids=[""] * (job.attempt - 1) + [job.worker] if job.attempt else [],  # Django counts them as attempts
    )


def stored_result(task: DjangoTask, job: JobInfo) -> TaskResult:
    """Describe a job that was read from the cluster, with its arguments and return value."""
    try:
        arguments = json.loads(job.json or "null")
    except ValueError:
        arguments = None
    if job.data is not None:
        raise ValueError(f'cannot decode job {job.id}; use the FAIRLANE["CODEC"] and FAIRLANE["STORE"] that it was enqueued with')
    result = task_result(task, job, arguments if arguments and is_payload(arguments) else {"args": [], "kwargs": {}})
    if job.result:
        update(result, _return_value=json.loads(job.result))
    return result


def _time(moment: datetime | None) -> datetime | None:
    return timezone.make_naive(moment) if moment and not settings.USE_TZ and timezone.is_aware(moment) else moment


def _error(job: JobInfo) -> TaskError:
    path = _ERRORS.get(job.state) or _exception_path(job.error) or "fairlane.JobFailed"
    return TaskError(exception_class_path=path, traceback=job.error or f"the job's state is {job.state}")


def _exception_path(error: str) -> str | None:
    """Return the exception class that an error starts with, if it is loaded: Django imports the path, and a job can influence the text."""
    module, _, name = error.partition("\n")[0].partition(":")[0].rpartition(".")
    module = module or "builtins"
    cls = getattr(sys.modules.get(module), "__dict__", {}).get(name)
    return f"{module}.{name}" if isinstance(cls, type) and issubclass(cls, BaseException) else None
