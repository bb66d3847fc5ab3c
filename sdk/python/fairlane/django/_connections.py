"""Treats database connections around a job as Django does around a request. Every Worker in a Django process uses this."""

from __future__ import annotations

import os
from collections.abc import AsyncGenerator, Generator
from contextlib import asynccontextmanager, contextmanager
from typing import Any

import django
from asgiref.sync import ThreadSensitiveContext, sync_to_async
from django.apps import apps
from django.conf import ENVIRONMENT_VARIABLE, settings
from django.db import connections

from .._middleware import Middleware
from .._network._core import logger
from .._run import Run


def set_up_child() -> None:
    """Set up Django in a handler process, unless importing the main module already has."""
    if not apps.ready and (settings.configured or os.environ.get(ENVIRONMENT_VARIABLE)):
        django.setup()


class CloseConnections(Middleware):
    """Closes connections that are broken or older than CONN_MAX_AGE, but never one inside a transaction that began before the job."""

    @contextmanager
    def around_handler(self, run: Run) -> Generator[None, None, None]:
        outer = _in_transaction()
        _clean(outer)
        try:
            yield
        finally:
            _clean(outer)

    @asynccontextmanager
    async def around_async_handler(self, run: Run) -> AsyncGenerator[None, None]:
        # As for an ASGI request, the job's ORM calls get their own thread. Concurrent jobs would otherwise share one connection.
        async with ThreadSensitiveContext():
            outer = await sync_to_async(_in_transaction)()
            try:
                yield
            finally:
                await sync_to_async(_clean)(outer, keep=False)


def _open() -> list[Any]:
    return connections.all(initialized_only=True) if settings.configured else []


def _in_transaction() -> set[str]:
    return {connection.alias for connection in _open() if connection.in_atomic_block}


def _clean(spared: set[str], keep: bool = True) -> None:
    for connection in _open():
        if connection.alias in spared:
            continue
        try:
            connection.queries_log.clear()
            if connection.in_atomic_block:
                # The handler left a transaction open. Closing rolls it back, after which Django refuses to reconnect this object.
                logger.warning("a job left a transaction open on the database %r; rolling it back", connection.alias)
                del connections[connection.alias]
                connection.close()
            elif keep:
                connection.close_if_unusable_or_obsolete()
                # Django does not notice that an idle connection broke. This makes it check once, before the job's first query.
                connection.health_check_enabled = True
            else:
                connection.close()
        except Exception:
            logger.exception("cannot close the connection to the database %r", connection.alias)  # the job's outcome is still valid
