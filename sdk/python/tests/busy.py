"""Handlers that work until they are stopped, and for a while longer. All their work appends its attempt to one journal."""

import asyncio
import os
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from fairlane import Run, task

POOL = ThreadPoolExecutor(64)
TICK = 0.01  # seconds
ENTRY = "%-5s %9d %15d\n"  # 32 bytes never straddle two pages, so neither a reader nor a kill can split an entry
kept = []


def journal():
    return os.environ["HOSTING"] + "/journal"


def note(word, job):
    with open(journal(), "ab", buffering=0) as file:
        file.write((ENTRY % (word, job.id, job.fence)).encode())


def ticks(run, linger):
    """Yield after each tick, until ``linger`` seconds after the request to stop."""
    while not run.stopped():
        yield note("tick", run.job)
    end = time.monotonic() + linger
    while time.monotonic() < end:
        yield note("tick", run.job)


def work(run, linger):
    for _ in ticks(run, linger):
        time.sleep(TICK)


async def work_async(run, linger):
    for _ in ticks(run, linger):
        await asyncio.sleep(TICK)


def command(run):
    return ["sh", "-c", 'while :; do printf %s "$1" >>"$0"; sleep 0.05; done & wait', journal(), ENTRY % ("tick", run.id, run.fence)]


def is_retry(run, attempts):
    """A job's last attempt only shows that it has started."""
    note("retry" if run.attempt > attempts else "start", run.job)
    return run.attempt > attempts


@task("busy.def")
def busy_def(run: Run, shape: str, linger: float, attempts: int) -> None:
    if is_retry(run, attempts):
        return
    if shape == "inline":
        work(run, linger)
    elif shape in ("thread", "daemon"):
        threading.Thread(target=work, args=(run, linger), daemon=shape == "daemon").start()
    elif shape == "pool":
        POOL.submit(work, run, linger)
    elif shape == "own pool":
        with ThreadPoolExecutor(1) as pool:
            pool.submit(work, run, linger)
    elif shape == "own loop":
        asyncio.run(asyncio.to_thread(work, run, linger))
    elif shape == "closed loop":
        asyncio.set_event_loop(loop := asyncio.new_event_loop())
        loop.run_in_executor(None, work, run, linger)
        loop.close()
    elif shape == "program":
        subprocess.run(command(run))
    elif shape == "left program":
        kept.append(subprocess.Popen(command(run)))
    run.stopped(3600)
    run.check()


@task("busy.async")
async def busy_async(run: Run, shape: str, linger: float, attempts: int) -> None:
    if is_retry(run, attempts):
        return
    if shape == "to_thread":
        await asyncio.to_thread(work, run, linger)
    elif shape == "run_in_executor":
        await asyncio.gather(*(asyncio.get_running_loop().run_in_executor(POOL, work, run, one) for one in (0, linger)))
    elif shape == "task":
        kept.append(asyncio.create_task(work_async(run, linger)))
    elif shape == "blocking":
        work(run, linger)
    elif shape == "async program":
        await (await asyncio.create_subprocess_exec(*command(run))).wait()
    await asyncio.sleep(3600)
