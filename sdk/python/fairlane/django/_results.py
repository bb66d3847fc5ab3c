"""Turns a job into Django's TaskResult."""

from __future__ import annotations

import contextlib
import dataclasses
import json
from collections.abc import Mapping
from datetime import datetime
from typing import Any

from django.conf import settings
from django.tasks import Task as DjangoTask
from django.tasks import TaskResult, TaskResultStatus
from django.utils import timezone

from .._messages import JobInfo
from . import _errors

_UNFINISHED = {"scheduled": TaskResultStatus.READY, "pending": TaskResultStatus.READY, "running": TaskResultStatus.RUNNING}


def update(frozen: object, **values: Any) -> None:
    """Change one of Django's frozen dataclasses, as its own backends do."""
    for name, value in values.items():
        object.__setattr__(frozen, name, value)


def is_payload(value: Any) -> bool:
    """Report whether a job's decoded payload has the form that the backend writes."""
    return isinstance(value, dict) and isinstance(value.get("args"), list) and isinstance(value.get("kwargs"), dict)


def _for_job(task: DjangoTask, job: JobInfo, backend: str, arguments: Mapping[str, Any]) -> DjangoTask:
    """Return a task with a job's settings.

    ``using()`` would reject those of a job that another producer enqueued. Since Django 6.1, ``copy.copy`` imports the
    function's path and expects a task there.
    """
    copy = object.__new__(type(task))
    update(copy, **{field.name: getattr(task, field.name) for field in dataclasses.fields(task)})
    update(copy, queue_name=job.queue, priority=job.priority, backend=backend, run_after=None)
    with contextlib.suppress(KeyError, TypeError, ValueError):
        update(copy, run_after=datetime.fromisoformat(arguments["run_after"]))
    return copy


def running_result(task: DjangoTask, job: JobInfo, arguments: Mapping[str, Any]) -> TaskResult:
    """Describe the job that a worker has claimed."""
    result = task_result(_for_job(task, job, task.backend, arguments), job, arguments)
    update(result, status=TaskResultStatus.RUNNING)
    return result


def task_result(task: DjangoTask, job: JobInfo, arguments: Mapping[str, Any]) -> TaskResult:
    """Describe a job. The cluster keeps only the latest attempt's start time, worker and error."""
    failed = job.state in _errors.STATE_ERRORS or (job.error and job.state != "succeeded")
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
        errors=[_errors.stored(job)] if failed else [],
        worker_ids=[""] * (job.attempt - 1) + [job.worker] if job.attempt else [],  # Django counts them as attempts
    )


def stored_result(task: DjangoTask, job: JobInfo, backend: str) -> TaskResult:
    """Describe a job that was read from the cluster, with its arguments and return value."""
    try:
        arguments = json.loads(job.json or "null")
    except ValueError:
        arguments = None
    if job.data is not None:
        raise ValueError(f'cannot decode job {job.id}; use the FAIRLANE["CODEC"] and FAIRLANE["STORE"] that it was enqueued with')
    arguments = arguments if arguments and is_payload(arguments) else {"args": [], "kwargs": {}}
    result = task_result(_for_job(task, job, backend, arguments), job, arguments)
    if job.result:
        update(result, _return_value=json.loads(job.result))
    return result


def _time(moment: datetime | None) -> datetime | None:
    return timezone.make_naive(moment) if moment and not settings.USE_TZ and timezone.is_aware(moment) else moment
