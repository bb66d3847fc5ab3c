"""Enqueue to result with Fairlane's Python SDK: asyncio callers and async handlers on one event loop.

../results.go defines the requests on stdin and the responses on stdout.
"""

from __future__ import annotations

import asyncio
import json
import os
import platform
import sys
from time import perf_counter
from typing import Any

from fairlane import AsyncClient, Client, NewJob, Run, Worker, task

VALUE = os.environ.get("LOAD_VALUE", "")


async def value() -> str:
    """Return the result of a step."""
    return VALUE


@task("leaf")
async def leaf(_: int) -> str:
    """Return the result of a child."""
    return VALUE


@task("prompt")
async def prompt(chat: Any) -> int:
    """Count the messages."""
    return len(chat)


@task("steps")
async def steps(count: int, run: Run) -> int:
    """Run steps one at a time."""
    return [await run.aio.step(f"n{i}", value) for i in range(count)].count(VALUE)


@task("fanout")
async def fanout(count: int, run: Run) -> int:
    """Run children concurrently."""
    children = await run.aio.enqueue_many({f"n{i}": NewJob.of(leaf, 0) for i in range(count)})
    return (await run.aio.wait_for(children)).count(VALUE)


@task("turns")
async def turns(count: int, run: Run) -> int:
    """Run children one at a time."""
    return [await run.aio.wait_for([await run.aio.enqueue(f"n{i}", leaf, 0)]) for i in range(count)].count([VALUE])


TASKS = {"prompt": prompt, "steps": steps, "fanout": fanout, "turns": turns}


async def measure(client: AsyncClient, *, kind: str, args: Any, want: int, callers: int, seconds: float) -> dict[str, object]:
    """Serve one request."""
    millis: list[float] = []
    begin = perf_counter()

    async def caller() -> None:
        while True:
            sent = perf_counter()
            got = await (await client.enqueue(TASKS[kind], args)).wait()
            millis.append(1000 * (perf_counter() - sent))
            if got != want:
                raise ValueError(f"{kind} returned {got}, want {want}")
            if perf_counter() - begin >= seconds:
                return

    await asyncio.gather(*(caller() for _ in range(callers)))
    return {"seconds": perf_counter() - begin, "millis": millis}


async def main() -> None:
    """Run the worker, and serve requests until stdin is closed."""
    servers = os.environ["LOAD_SERVERS"].split()
    client = AsyncClient(*servers)
    async with Worker(Client(*servers), "default:128", [leaf, *TASKS.values()]):
        while line := await asyncio.to_thread(sys.stdin.buffer.readline):
            print(json.dumps(await measure(client, **json.loads(line))), flush=True)


if __name__ == "__main__":
    if sys.argv[1:] == ["version"]:
        print(f"Fairlane for Python {platform.python_version()}, asyncio")
    else:
        asyncio.run(main())
