"""Presents a ``django.tasks`` task to the worker as a Fairlane task."""

from __future__ import annotations

import importlib
import inspect
import json
import sys
from collections.abc import Mapping, Sequence
from typing import Any

from django.tasks import Task as DjangoTask
from django.tasks import TaskContext, TaskResult, TaskResultStatus, task_backends
from django.tasks.signals import task_finished, task_started
from django.utils import timezone
from django.utils.json import normalize_json

from .._conversion._native import native
from .._run import Cancelled, ClaimLost, Discard, Run, Stopped
from .._task import Task
from . import _errors
from ._results import is_payload, running_result, update

adapters: dict[str, Adapter] = {}
"""The tasks that this process has declared, by kind. A job can select one of these, and nothing else."""


def declare(task: DjangoTask) -> Adapter:
    """Register a task's function, and return its adapter."""
    known = adapters.get(task.module_path)
    if not known or known.task.func is not task.func:
        known = adapters[task.module_path] = Adapter(task)
    return known


def _find(module: str, kind: str) -> Adapter:
    """Return an adapter in a handler process. The names come from the worker's own task, not from a job."""
    importlib.import_module(module)
    if kind not in adapters:
        from ._tasks import discover

        discover()
    return adapters[kind]


def signature(task: DjangoTask) -> inspect.Signature:
    """Return the signature of a task's function without evaluating its annotations."""
    if sys.version_info >= (3, 14):
        from annotationlib import Format

        return inspect.signature(task.func, follow_wrapped=False, annotation_format=Format.FORWARDREF)
    return inspect.signature(task.func, follow_wrapped=False)


def payload(task: DjangoTask, args: Sequence[Any], kwargs: Mapping[str, Any]) -> dict[str, Any]:
    """Copy a call's arguments into a job's payload. Raises TypeError if they are not JSON or do not fit the function."""
    try:
        signature(task).bind(*([None] if task.takes_context else []), *args, **kwargs)
    except TypeError as error:
        raise TypeError(f"{task.module_path}: {error}") from None
    return {"args": _normalized(args), "kwargs": _normalized(kwargs)}


class Adapter(Task[Any, Any]):
    """Calls a Django task with the arguments in a job, and sends Django's signals."""

    def __init__(self, task: DjangoTask) -> None:
        super().__init__(task.module_path)
        self.task = task

        def handle(arguments: Any, run: Run) -> Any:
            result = self._result(arguments, run)
            try:
                task_started.send(self._sender(), task_result=result)
                value = _return_value(result, self._call_function(result))
            except BaseException as error:
                if _fail(result, error, run):
                    task_finished.send_robust(self._sender(), task_result=result)
                raise
            if _succeed(result, value, run):
                task_finished.send_robust(self._sender(), task_result=result)  # a broken receiver must not repeat finished work
            return value

        async def handle_async(arguments: Any, run: Run) -> Any:
            result = self._result(arguments, run)
            try:
                await task_started.asend(self._sender(), task_result=result)
                value = _return_value(result, await self._call_function(result))
            except BaseException as error:
                if _fail(result, error, run):
                    await task_finished.asend_robust(self._sender(), task_result=result)
                raise
            if _succeed(result, value, run):
                await task_finished.asend_robust(self._sender(), task_result=result)
            return value

        self._handle(handle_async if inspect.iscoroutinefunction(task.func) else handle)
        self.__module__, self.__name__ = task.func.__module__, task.name

    def __reduce__(self) -> Any:
        return _find, (self.task.func.__module__, self.kind)

    def _sender(self) -> type:
        return type(task_backends[self.task.backend])

    def _result(self, arguments: Any, run: Run) -> TaskResult:
        if not is_payload(arguments):
            raise Discard(f'the payload of {self.kind} must be {{"args": [...], "kwargs": {{...}}}}')
        try:
            arguments = {**arguments, **payload(self.task, arguments["args"], arguments["kwargs"])}
        except TypeError as error:
            raise Discard(f"arguments of {error}") from None
        return running_result(self.task, run.job, arguments)

    def _call_function(self, result: TaskResult) -> Any:
        context = [TaskContext(task_result=result)] if self.task.takes_context else []
        return self.task.func(*context, *result.args, **result.kwargs)


def _normalized(value: Any) -> Any:
    """Apply Django's ``normalize_json``, which does not know numpy's values."""
    try:
        return normalize_json(value)
    except TypeError:
        if isinstance(value, Mapping):
            return {_normalized(key): _normalized(one) for key, one in value.items()}
        if isinstance(value, Sequence):
            return [_normalized(one) for one in value]
        if (builtin := native(value)) is value:
            raise
    return _normalized(builtin)


def _return_value(result: TaskResult, value: Any) -> Any:
    try:
        return json.loads(json.dumps(_normalized(value), allow_nan=False))
    except (TypeError, ValueError) as error:
        raise Discard(f"the return value of {result.task.module_path} is not JSON: {error}") from error


def _stop_reason(run: Run) -> Stopped | None:
    try:
        run.check()
    except Stopped as reason:
        return reason
    return None


def _succeed(result: TaskResult, value: Any, run: Run) -> bool:
    """Record a return value, and report whether the job has finished. After a cancellation or a timeout, the value is not stored."""
    if run._sink.peek() and isinstance(reason := _stop_reason(run), (Cancelled, ClaimLost)):
        return _fail(result, reason, run)
    if run._resume and (instead := run._resume.overruling(run.job, None)):
        return _fail(result, instead, run)
    update(result, status=TaskResultStatus.SUCCESSFUL, finished_at=timezone.now(), _return_value=value)
    return True


def _fail(result: TaskResult, error: BaseException, run: Run) -> bool:
    """Record an exception if it ends the job, and report whether it does. Once the handler is told to stop, that reason decides."""
    reason = _stop_reason(run)
    finished = not isinstance(error, GeneratorExit) and not run.will_retry(reason or error)  # a closed coroutine cannot await
    if finished:
        state = "cancelled" if isinstance(reason, Cancelled) else "timed_out" if reason else ""
        result.errors.append(_errors.raised(error, _errors.STATE_ERRORS.get(state)))
        update(result, status=TaskResultStatus.FAILED, finished_at=timezone.now())
    _errors.add_traceback(error)
    return finished
