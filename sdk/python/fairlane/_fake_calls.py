"""Runs a handler for the fake clients: in the calling thread, so that it sees the test's database transaction."""

from __future__ import annotations

import asyncio
import contextvars
import importlib
import inspect
import sys
from collections.abc import Awaitable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from ._execute import Outcome, execute, execute_async
from ._middleware import Middleware
from ._run import Run, _on_loop
from ._task import Task


async def call_handler(
    task: Task[Any, Any], job: Mapping[str, Any], run: Run, middleware: Sequence[Middleware], *, on_loop: bool
) -> Outcome:
    """Run one attempt. Unless ``on_loop`` is true, this never suspends."""
    if on_loop and inspect.iscoroutinefunction(task.handler):
        return await asyncio.ensure_future(execute_async(task, job, run, middleware))  # a task has its own context

    def attempt() -> Outcome:
        return contextvars.copy_context().run(execute, task, job, run, middleware, _wait_for)

    if on_loop:
        asgiref = _asgiref()
        return await (asgiref.sync_to_async(attempt)() if asgiref else asyncio.to_thread(attempt))
    if not _on_loop():
        return attempt()
    # A handler may start an event loop, as it can in a worker, and this thread already has one.
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(attempt).result()


def _wait_for(awaitable: Awaitable[Any]) -> Any:
    async def finish() -> Any:
        return await awaitable

    asgiref = _asgiref()
    return asgiref.async_to_sync(finish)() if asgiref else asyncio.run(finish())


def _asgiref() -> Any:
    """In a Django project, return the bridges that bring database queries back to the test's thread."""
    return importlib.import_module("asgiref.sync") if "django.db" in sys.modules else None
