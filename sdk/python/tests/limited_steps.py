"""Handlers for test_step_limits.py. The test pauses the limit during their first step."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from resumable import Log

from fairlane import Run, task


def pay(run, log, name):
    log.set("running")
    log.wait("go")
    run.add_cost(5)
    return log.paid(name)


def sync(run: Run, shape: str, directory: str):
    def step(name):
        return run.step(name, pay, run, Log(directory), name)

    def body():
        step("first")
        with ThreadPoolExecutor(20 if shape == "fan" else 1) as pool:
            return len(list(pool.map(step, map(str, range(20)))))

    return run.step("outer", body)


async def aio(run: Run, shape: str, directory: str):
    async def step(name):
        return await run.aio.step(name, asyncio.to_thread, pay, run, Log(directory), name)

    async def body():
        await step("first")
        if shape == "impatient":
            waiting = asyncio.ensure_future(step("never"))
            await asyncio.to_thread(Log(directory).wait, "give up")
            waiting.cancel()
            with suppress(asyncio.CancelledError):
                await waiting
            await asyncio.Event().wait()
        names = map(str, range(20))  # more than the attempt has threads
        return len(await asyncio.gather(*map(step, names)) if shape == "fan" else [await step(name) for name in names])

    return await run.aio.step("outer", body)


TASKS = {
    one.kind: one for handler in (sync, aio) for one in (task(handler), task(f"{handler.__name__}.release", release_after=0.05)(handler))
}
