"""What a worker sets up before its first job and cleans up after its last, and the context in which jobs start."""

from __future__ import annotations

import asyncio
import contextvars
import decimal
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from typing import Any

Lifespan = Callable[[], AbstractAsyncContextManager[Any]]


class Around:
    """A lifespan, entered and left in one task, as the cancel scopes of anyio require.

    ``failed`` is called if it raises before ``leave``, as it does when a task of its task group fails.
    """

    def __init__(self, lifespan: Lifespan, failed: Callable[[BaseException], object]) -> None:
        self._lifespan = lifespan
        self._failed = failed

    async def enter(self) -> contextvars.Context:
        """Enter the lifespan and return the context variables that it has set, or raise what it raises."""
        entered: asyncio.Future[contextvars.Context] = asyncio.get_running_loop().create_future()
        self._over = asyncio.Event()

        async def live() -> None:
            try:
                manager = self._lifespan()
                if not hasattr(manager, "__aenter__"):
                    raise TypeError(
                        "the lifespan must return an async context manager; use @asynccontextmanager on an async def that yields"
                    )
                async with manager:
                    entered.set_result(contextvars.copy_context())
                    await self._over.wait()
            except BaseException as error:
                if not entered.done():
                    entered.set_exception(error)
                elif self._over.is_set() or not isinstance(error, Exception):
                    raise
                else:
                    self._failed(error)

        self._task = asyncio.create_task(live())
        return await entered

    async def leave(self) -> None:
        """Exit the lifespan."""
        self._over.set()
        await self._task


class JobContexts:
    """Gives each job its own copy of a context, so that no job sees the variables that another one has set."""

    def __init__(self, base: contextvars.Context) -> None:
        self._base = base.copy()
        # The decimal module keeps a mutable object in its variable, which copies would share.
        self._decimal = next((value.copy() for value in base.values() if isinstance(value, decimal.Context)), None)

    def new(self) -> contextvars.Context:
        """Return the context for one job."""
        context = self._base.copy()
        if self._decimal is not None:
            context.run(decimal.setcontext, self._decimal.copy())
        return context
