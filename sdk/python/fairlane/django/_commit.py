"""Enqueues a job when a database transaction commits."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from django.db import transaction

from .._batch import BatchBase
from .._enqueue import NewJob
from .._errors import FairlaneError
from ._clients import get_client
from ._tasks import HAS_TASKS


def enqueue_on_commit(task: Any, /, *args: Any, using: str | None = None, **kwargs: Any) -> None:
    """Enqueue a job after the transaction on the database ``using`` commits, or immediately outside a transaction.

    For a Fairlane task, the arguments are those of ``Client.enqueue``. For a ``django.tasks`` task, they are those of
    its ``enqueue``. They are validated and copied now, so a bad argument raises inside the transaction. Nothing is
    enqueued after a rollback. If the enqueue fails, the error is raised after the commit, which it does not undo.

    With ``batch=batch``, the transaction must end inside the batch's ``with`` block, or sealing raises InvalidArgument.
    """
    if HAS_TASKS:
        from .backend import DjangoTask, deferred

        if isinstance(task, DjangoTask):
            _on_commit(deferred(task, args, kwargs, using), getattr(task, "fairlane_options", {}).get("batch"), using)
            return
    job: NewJob[Any] = NewJob.of(task, *args, **kwargs)
    client = get_client()

    def enqueue() -> None:
        (outcome,) = client.enqueue_many([job])
        if isinstance(outcome, FairlaneError):
            raise outcome

    _on_commit(enqueue, job.options.get("batch"), using)


def _on_commit(enqueue: Callable[[], object], batch: object, using: str | None) -> None:
    """Register the callback, and keep the job's batch from being sealed without the job."""
    if not isinstance(batch, BatchBase):
        transaction.on_commit(enqueue, using)
        return
    connection: Any = transaction.get_connection(using)
    called = False

    def callback() -> None:
        nonlocal called
        called = True
        enqueue()

    transaction.on_commit(callback, using)
    batch._used = True
    # A rollback removes the callback from the connection without calling it.
    batch._deferred.append(lambda: not called and any(callback in entry for entry in connection.run_on_commit))
