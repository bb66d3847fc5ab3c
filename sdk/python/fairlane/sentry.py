"""Sentry error tracking with a scope for each attempt. It requires the package ``sentry-sdk``, version 2 or newer."""

from __future__ import annotations

from collections.abc import Generator
from contextlib import contextmanager
from typing import Any

import sentry_sdk
from sentry_sdk.scope import add_global_event_processor
from sentry_sdk.utils import event_from_exception

from ._middleware import Middleware
from ._network._core import logger
from ._run import Run
from ._workers._outcome import CAPTURED

__all__ = ["Sentry"]


class Sentry(Middleware):
    """Keeps each attempt's user, tags and breadcrumbs apart, and reports the exception of a job that fails permanently.

    A worker adds it automatically if ``sentry_sdk`` has been imported. Otherwise pass ``middleware=[Sentry()]``.
    """

    @contextmanager
    def around_handler(self, run: Run) -> Generator[None, None, None]:
        with sentry_sdk.isolation_scope() as scope:
            scope.clear_breadcrumbs()
            scope.set_new_propagation_context()
            scope.set_transaction_name(run.job.kind, source="task")
            scope.set_tag("fairlane.kind", run.job.kind)
            scope.set_tag("fairlane.queue", run.queue)
            scope.set_context("fairlane", {"id": str(run.id), "attempt": run.attempt, "max_attempts": run.job.max_attempts})
            try:
                yield
            except (Exception, SystemExit) as error:
                client = sentry_sdk.get_client()
                if client.is_active() and not run.stopped() and not run.will_retry(error):
                    event, hint = event_from_exception(error, client.options, {"type": "fairlane", "handled": False})
                    sentry_sdk.capture_event(event, hint)
                    run._captured = True
                raise


def _filter_worker_log(event: Any, hint: dict[str, Any]) -> Any:
    record = hint.get("log_record")
    if record and record.name == logger.name:
        if getattr(record, CAPTURED, False):
            return None
        event.pop("breadcrumbs", None)  # the worker logs outside the attempt's scope, where they describe other users' jobs
    return event


add_global_event_processor(_filter_worker_log)
