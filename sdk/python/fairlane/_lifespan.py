"""What a worker sets up before its first job and cleans up after its last."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from typing import Any

Lifespan = Callable[[], AbstractAsyncContextManager[Any]]


class Around:
    """A lifespan, entered and left in one task, as the cancel scopes of anyio want it."""

    def __init__(self, lifespan: Lifespan) -> None:
        self._lifespan = lifespan

    async def enter(self) -> None:
        """Begin it, or raise what it raises."""
        entered: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._over = asyncio.Event()

        async def live() -> None:
            try:
                async with self._lifespan():
                    entered.set_result(None)
                    await self._over.wait()
            except BaseException as error:
                if entered.done():
                    raise
                entered.set_exception(error)

        self._task = asyncio.create_task(live())
        await entered

    async def leave(self) -> None:
        """End it."""
        self._over.set()
        await self._task
