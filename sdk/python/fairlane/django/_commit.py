"""Enqueues a job when a database transaction commits."""

from __future__ import annotations

from typing import Any

from django.db import transaction

from .._enqueue import NewJob
from .._errors import FairlaneError
from ._clients import get_client
from ._tasks import HAS_TASKS


def enqueue_on_commit(task: Any, /, *args: Any, using: str | None = None, **kwargs: Any) -> None:
    """Enqueue a job after the transaction on the database ``using`` commits, or immediately outside a transaction.

    For a Fairlane task, the arguments are those of ``Client.enqueue``. For a ``django.tasks`` task, they are those of
    its ``enqueue``. They are validated and copied now, so a bad argument raises inside the transaction. Nothing is
    enqueued after a rollback. If the enqueue fails, the error is raised after the commit, which it does not undo.
    """
    if HAS_TASKS:
        from .backend import DjangoTask, deferred

        if isinstance(task, DjangoTask):
            transaction.on_commit(deferred(task, args, kwargs, using), using)
            return
    job: NewJob[Any] = NewJob.of(task, *args, **kwargs)
    client = get_client()

    def enqueue() -> None:
        (outcome,) = client.enqueue_many([job])
        if isinstance(outcome, FairlaneError):
            raise outcome

    transaction.on_commit(enqueue, using)
