"""Handlers for the tests of replays. Like those in resumable.py, each runs with Run's blocking methods or with ``run.aio``."""

import asyncio
import builtins
import threading
import time
from concurrent import futures
from contextlib import suppress

from resumable import HOUR, PROGRAMS, Blocking, Log, echo, program

from fairlane import Discard, RateLimited, Run, SignalTimeout, Snooze, task
from fairlane._network._http import run as without_loop


@task("replay", backoff=0.001)
def play(run: Run, name: str, directory: str):
    return without_loop(PROGRAMS[name](Threads(run), run, Log(directory)))


@task("replay_async", backoff=0.001)
async def play_async(run: Run, name: str, directory: str):
    return await PROGRAMS[name](Tasks(run), run, Log(directory))


class Threads(Blocking):
    """Adds concurrency with threads. ``do`` is a step whose function is a coroutine."""

    async def do(self, name, body, *args):
        return self._run.step(name, lambda: without_loop(body(*args)))

    def start(self, coroutine):
        pool = futures.ThreadPoolExecutor(1)
        future = pool.submit(without_loop, coroutine)
        pool.shutdown(wait=False)
        return future

    async def first(self, branches, timeout=None):
        return futures.wait(branches, timeout, futures.FIRST_COMPLETED).done

    async def pause(self, seconds):
        time.sleep(seconds)


class Tasks:
    """Adds concurrency with tasks."""

    start, pause = staticmethod(asyncio.ensure_future), staticmethod(asyncio.sleep)

    def __init__(self, run):
        self._aio, self.do = run.aio, run.aio.step

    def __getattr__(self, name):
        return getattr(self._aio, name)

    async def first(self, branches, timeout=None):
        return (await asyncio.wait(branches, timeout=timeout, return_when=asyncio.FIRST_COMPLETED))[0]


async def join(r, branch):
    await r.first([branch])
    return branch.result()


async def together(r, *coroutines):
    return [await join(r, branch) for branch in [r.start(one) for one in coroutines]]


async def winner(r, *branches, name=""):
    """A tie goes to the earliest argument, so the tests put the intended loser there."""
    done = await r.first(branches)
    if isinstance(r, Threads):  # until it has called this step again, the loser is held however slow the machine is
        await r.step(f"decided:{name}", int)
    return next(one for one in branches if one in done).result()


async def gated(r, log, flag, name):
    while not log.has(flag) and log.directory.exists():
        await r.pause(0.02)
    return log.paid(name)


class Overloaded(ConnectionError):
    def __init__(self, *, status_code):
        super().__init__("overloaded")
        self.status_code = status_code


def flaky(log, name, failures=1):
    log.paid(name)
    if log.calls.count(name) <= failures:
        raise Overloaded(status_code=529)
    return name


# ---- errors


@program
async def refund(r, run, log):
    try:
        proposal = await r.step("propose", flaky, log, "900")
    except Overloaded as error:
        assert error.status_code == 529
        proposal = await r.step("fall back", log.paid, "20")
    with suppress(Exception):
        await r.wait_for_signal("go", HOUR)
    await r.step("inside", flaky, log, "inside", int(run.labels.get("inside", 0)))
    flaky(log, "outside", int(run.labels.get("outside", 0)))
    return await r.step("execute", log.paid, f"refund:{proposal}")


@program
async def retry_loop(r, run, log):
    tries = 0
    while tries := tries + 1:
        with suppress(Overloaded):
            await r.step("ask", flaky, log, "ask", 2)
            break
    await r.wait_for_signal("go", HOUR)
    return tries


@program
async def polls(r, run, log):
    how = run.labels["how"]
    for number in range(await r.load("round", 0), 10):
        with suppress(Overloaded):
            return await r.step("poll", flaky, log, how, 3)
        if how == "snooze":
            raise Snooze(0)
        if how == "cursor":
            await r.save("round", number + 1)
        await r.sleep(f"pause:{number}", 0.01)


@program
async def collects_errors(r, run, log):
    errors = []
    for name, failures in (("a", 1), ("b", 0), ("c", 1)):
        try:
            await r.step(name, flaky, log, name, failures)
        except Overloaded as error:
            errors.append(error)
    if "waits" in run.labels:
        await r.wait_for_signal("go", HOUR)
    if errors:
        raise errors[0]


@program
async def renews(r, run, log):
    if run.attempt < 4:
        raise OSError("early")
    before = run.last_attempt
    await r.step("new", int)
    return [before, run.last_attempt, run.will_retry(OSError())]


# ---- races and waits


@program
async def races(r, run, log):
    async def late():
        await r.pause(0.02)
        return await r.step("fast", log.paid, "fast")

    slow, against = r.start(r.do("slow", gated, r, log, "decided", "slow")), run.labels["against"]
    if against == "timer":
        won = slow.result() if await r.first([slow], 0.3) else await late()
    else:
        won = await winner(r, slow, r.start(late() if against == "step" else r.sleep("limit", 0.05)))
    log.set("decided")
    await join(r, slow)
    await r.wait_for_signal("go", HOUR)
    return won


@program
async def review(r, run, log):
    verdict = (await r.first([r.start(r.wait_for_signal(name, HOUR)) for name in ("approve", "reject")])).pop().result()
    await r.pause(float(run.labels.get("work", 0)))
    return await r.step("record", log.paid, verdict)


@program
async def late_branch(r, run, log):
    async def branch():
        await r.pause(1.3)  # longer than an attempt stays idle
        await r.step("ask", log.paid, "ask")
        return await r.wait_for_signal("reject", HOUR)

    approval, how = r.start(r.wait_for_signal("approve", HOUR)), run.labels["how"]
    if how == "listener":
        await r.pause(1.3)
        return "no"
    return await (branch() if how == "inline" else winner(r, approval, r.start(branch())))


@program
async def cancelled_branch(r, run, log):
    async def branch():
        await asyncio.sleep(0.2)
        await r.step("ask", log.set, "asked")

    async with asyncio.TaskGroup() as group:
        group.create_task(branch())
        approval = group.create_task(r.wait_for_signal("go", HOUR))
    return approval.result()


@program
async def two_timeouts(r, run, log):
    async def wait(name, timeout):
        with suppress(SignalTimeout):
            return await r.wait_for_signal(name, timeout)

    return await together(r, wait("go", HOUR), wait("short", 0.2))


@program
async def waiting_branch(r, run, log):
    async def steps():
        return "".join([await r.step(name, log.paid, name) for name in "abcdefgh"])

    return await together(r, r.wait_for_signal("go", HOUR), steps())


@program
async def waits_twice(r, run, log):
    await r.sleep("none", 0)
    return [await r.wait_for_signal("go", HOUR) for _ in range(2)]


@program
async def child_or_signal(r, run, log):
    child = await r.enqueue("child", echo, "child")
    return await winner(r, r.start(r.wait_for_signal("never", HOUR)), r.start(r.wait_for([child])))


@program
async def reordered(r, run, log):
    if run.attempt == 1:
        await together(r, *(r.step(name, log.paid, name) for name in "abc"))
        await r.wait_for_signal("go", HOUR)
    return [await r.step(name, log.paid, name) for name in "cda"]


@program
async def times_out(r, run, log):
    async def hang():
        if run.attempt > 1:
            return log.paid("again")
        await asyncio.sleep(HOUR)

    try:
        answer = await asyncio.wait_for(r.step("ask", hang), HOUR if log.has("patient") else 0.2)
    except asyncio.TimeoutError:
        answer = await r.step("fall back", log.paid, "fallback")
    await r.wait_for_signal("go", HOUR)
    return answer


@program
async def timeout_beside_a_backoff(r, run, log):
    async def backs_off():
        await asyncio.sleep(2)
        await r.step("late", log.set, "late")

    # The short timeout stands for one that was sufficient when the earlier steps took their time.
    ask = asyncio.wait_for(r.step("ask", gated, r, log, "late", "ask"), HOUR if run.attempt == 1 else 1)
    answer, _ = await asyncio.gather(ask, backs_off())
    await r.wait_for_signal("go", HOUR)
    return answer


@program
async def grouped(r, run, log):
    async def fail():
        errors = {"snooze": Snooze(0), "limit": RateLimited("llm", 0.01), "discard": Discard("no"), "timeout": SignalTimeout("a")}
        if run.attempt == 1:
            raise builtins.ExceptionGroup("inner", [OSError(), errors[run.labels["error"]]])

    async with asyncio.TaskGroup() as group:
        group.create_task(r.step("fail", fail))


# ---- output


@program
async def talks(r, run, log):
    how = run.labels["how"]

    def say(text):
        if how == "thread":
            thread = threading.Thread(target=run.write, args=(text,))
            thread.start()
            thread.join()
        elif how == "pool":
            pool.submit(run.write, text).result()
        else:
            run.write(text)
        said.append(text)
        return text

    said, words, done = [], ["One. ", "Two. ", "Two. "], await r.load("done", 0)
    if how == "preamble":
        run.write("".join(words[:done]))
    with futures.ThreadPoolExecutor(1) as pool:
        for number in range(done, 3):
            text = await r.step(f"say:{number}", say, words[number])
            if how == "echo" or (how == "rewrite" and not said):
                for letter in text:
                    run.write(letter)
            if how in ("cursor", "preamble"):
                await r.save("done", number + 1)
            if number:
                await r.sleep(f"pause:{number}", 0.01)


# ---- shutdown and store


@program
async def two_paid_calls(r, run, log):
    async def first():
        log.set("running")
        await gated(r, log, "draining", "first")
        return await r.step("nested", log.paid, "nested")

    await r.do("first", first)
    with suppress(BaseException):
        return await r.step("second", log.paid, "second")


@program
async def many_steps(r, run, log):
    size, total = int(run.labels["size"]), 0
    for number in range(int(run.labels["count"])):
        total += len(await r.step(f"page:{number}", lambda: "a" * size if run.attempt == 1 else ""))
    await r.sleep("pause", 0.01)
    return total
