"""Handlers for the tests of resumable jobs. Each program is written once, and runs with Run's blocking methods or with ``run.aio``."""

import asyncio
import os
import signal
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from datetime import datetime, timezone
from pathlib import Path

from programs import until

from fairlane import (
    ChildFailed,
    Client,
    Discard,
    FairlaneError,
    Middleware,
    NewJob,
    Run,
    SignalTimeout,
    Suspended,
    Task,
    TimedOut,
    Worker,
    task,
)
from fairlane._network._http import run as without_loop

HOUR = 3600
NOON = datetime(2027, 1, 1, 12, tzinfo=timezone.utc)


@dataclass
class Page:
    text: str
    at: datetime


class Blocking:
    """Run's blocking methods behind the interface of ``run.aio``."""

    def __init__(self, run):
        self._run = run

    def __getattr__(self, name):
        async def call(*args, **kwargs):
            return getattr(self._run, name)(*args, **kwargs)

        return call


class Log:
    """Records calls in a directory, which handler processes share with the test. The test also puts flags there."""

    def __init__(self, directory):
        self.directory = Path(directory)

    def paid(self, name):
        with open(self.directory / "calls", "a") as file:
            file.write(name + "\n")
        return name

    def page(self, text) -> Page:
        return Page(self.paid(text), NOON)

    @property
    def calls(self):
        return (self.directory / "calls").read_text().split() if self.has("calls") else []

    def set(self, flag):
        (self.directory / flag).touch()

    def has(self, flag):
        return (self.directory / flag).exists()

    def wait(self, flag):
        until(lambda: self.has(flag), flag)


PROGRAMS = {}


def program(function):
    PROGRAMS[function.__name__] = function
    return function.__name__


@task("play", backoff=0.001)
def play(run: Run, name: str, directory: str):
    return without_loop(PROGRAMS[name](Blocking(run), run, Log(directory)))


@task("play_async", backoff=0.001)
async def play_async(run: Run, name: str, directory: str):
    return await PROGRAMS[name](run.aio, run, Log(directory))


@task("play_decorated", backoff=0.001)
def play_decorated(run: Run, name: str, directory: str):
    return PROGRAMS[name](run.aio, run, Log(directory))


@task("draw", max_attempts=1, user="nobody")
def draw(text: str, directory: str) -> Page:
    log = Log(directory)
    page = log.page(text)
    if log.has(f"broken {text}"):
        raise OSError("no ink")
    return page


@task("echo")
def echo(value):
    return value


TASKS = [play, play_async, play_decorated, draw, echo]


def drawing(log, text):
    return draw.with_args(text, str(log.directory))


class Watching(Middleware):
    """Records what middleware sees, and suppresses a suspension."""

    def __init__(self, directory):
        self.log = Log(directory)

    @contextmanager
    def around_enqueue(self, jobs):
        for job in jobs:
            job.options["labels"] = {"seen": "yes"}
        yield

    @contextmanager
    def around_handler(self, run):
        try:
            yield
        except Suspended as suspended:
            self.log.paid(f"suspended:{run.will_retry(suspended)}")
        except Exception:
            self.log.paid("error")
            raise


# ---- steps and cursors


@program
async def fails_midway(r, run, log):
    page = await r.step("page", log.page, text="a")
    assert page == Page("a", NOON), page
    assert await r.step("nothing", lambda: log.paid("b") and None) is None
    run.set_cost(10 * run.attempt)
    await r.save("last", Page("cursor", NOON))
    assert await r.load("last", page) == await r.load("last", type=Page) == Page("cursor", NOON)
    await r.save("attempts", await r.load("attempts", 0) + 1)
    if run.attempt == 1 or log.has("broken"):
        raise OSError("midway")
    return [await r.load("attempts"), await r.load("unset"), run.step_key("page")]


@program
async def fails_in_its_first_step(r, run, log):
    def pay():
        log.paid(run.step_key("pay"))
        raise Discard("no response")

    await r.step("pay", pay)


@program
async def decodes_at_once(r, run, log):
    return repr(await r.step("pair", lambda: (1, 2)))


@program
async def retries_a_step(r, run, log):
    for divisor in (0, 1):
        with suppress(ZeroDivisionError):
            return await r.step("divide", divmod, 4, divisor)


@program
async def deployed(r, run, log):
    if not log.has("new"):
        await r.step("removed", log.paid, "removed")
        await r.step("first", log.paid, "first")
        await r.step("second", log.paid, "second")
        await r.enqueue("forgotten", drawing(log, "forgotten"), delay=HOUR)
        await r.wait_for_signal("deployed", HOUR)
    return [await r.step(name, log.paid, name) for name in ("added", "second", "first")]


@program
async def large_values(r, run, log):
    await r.step("small", str, "secret")
    await r.step("large", lambda: log.paid("large") * 100_000)
    await r.save("bytes", b"\xff" * 20_000)
    value = await r.wait_for_signal("go", HOUR)
    (echoed,) = await r.wait_for([await r.enqueue("echo", echo, value)])
    return [len(echoed), len(await r.load("bytes", b""))]


@program
async def killed_after_a_step(r, run, log):
    run.set_cost(run.attempt)
    value = await r.step("paid", log.paid, "paid")
    if run.attempt == 1:
        os.kill(os.getpid(), signal.SIGKILL)
    return value


@program
async def cancelled_in_a_step(r, run, log):
    def slow():
        log.set("running")
        until(run.stopped, "the cancellation")
        return log.paid("slow")

    async def slow_async():
        log.set("running")
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(HOUR)
        return log.paid("slow")

    await r.step("slow", slow if isinstance(r, Blocking) else slow_async)
    return await r.step("next", log.paid, "next")


@program
async def released(r, run, log):
    run.set_cost(7)
    log.set("running")
    if not isinstance(r, Blocking):
        await asyncio.sleep(HOUR)
    until(run.stopped, "the shutdown")
    run.check()


MISTAKES = {
    "the step 'a' was used twice": lambda r, log: [r.step("a", int), r.step("a", log.paid, "twice")],
    "name of a step is ''": lambda r, log: [r.step("", log.paid, "unnamed")],
    "name of a cursor": lambda r, log: [r.save("é" * 65, 1)],
    "pass a function and its arguments": lambda r, log: [r.step("a", 5)],
    "cannot encode the value of the step 'a'": lambda r, log: [r.step("a", object)],
    "limit is 262144": lambda r, log: [r.step("a", lambda: "a" * (256 << 10))],
    "FL1207": lambda r, log: [r.step(str(n), lambda: "a" * 250_000) for n in range(9)],
    "does not have the expected type": lambda r, log: [r.save("a", "text"), r.load("a", type=Page)],
    "at most 30 days": lambda r, log: [r.wait_for_signal("a", 31 * 24 * HOUR)],
    "the child 'a' was used twice": lambda r, log: [r.enqueue_many([("a", NewJob.of(echo, 1))] * 2)],
    "cannot have idempotency_key.*omit it": lambda r, log: [r.enqueue("a", echo, 1, idempotency_key="k")],
    "cannot have unique.*default of the task other": lambda r, log: [r.enqueue("a", Task("other", unique="k"))],
    "cannot have on_finish": lambda r, log: [r.enqueue("a", echo, 1, on_finish=NewJob.of(echo, 1))],
    "another user": lambda r, log: [r.enqueue("a", echo, 1, user="ben")],
    "pass jobs by name": lambda r, log: [r.enqueue_many([NewJob.of(echo, 1)])],
    "children that run.enqueue returned": lambda r, log: [r.wait_for([5])],
    "without waiting for its child 'a'": lambda r, log: [r.enqueue("a", echo, 1)],
}


@program
async def mistaken(r, run, log):
    for call in MISTAKES[run.labels["mistake"]](r, log):
        await call


# ---- children and signals


@program
async def book(r, run, log):
    cover = await r.enqueue("cover", drawing(log, f"cover{run.attempt}"), limited_by=list(run.limited_by))
    if run.attempt == 1:
        raise OSError("midway")
    pages = await r.enqueue_many({name: NewJob.of(drawing(log, name), after=[cover]) for name in "ab"})
    assert (await r.wait_for([]), cover.name) == ([], "cover")
    return [page.text for page in await r.wait_for([*reversed(pages), cover])]


@program
async def needs_children(r, run, log):
    children = [await r.enqueue(name, drawing(log, name)) for name in "ab"]
    outcomes = await r.wait_for(children, when="ended")
    try:
        return [page.text for page in await r.wait_for(children)]
    except ChildFailed as failed:
        assert (failed.name, failed.job, failed.state) == ("b", outcomes[1].id, "failed") and outcomes[0].result.at == NOON
        if log.has("wrap"):
            raise RuntimeError("no book") from failed
        if log.has("discard"):
            raise Discard("no book")  # noqa: B904
        raise


@program
async def changes_a_kind(r, run, log):
    await r.wait_for([await r.enqueue("a", *((echo, 1) if run.attempt == 1 else (drawing(log, "a"),)), delay=HOUR)])


@program
async def many_children(r, run, log):
    children = await r.enqueue_many((f"n{n}", NewJob.of(echo, n)) for n in range(int(run.labels["count"])))
    return sum(await r.wait_for(children))


@program
async def approval(r, run, log):
    try:
        late = await r.wait_for_signal("late", float(run.labels.get("timeout", HOUR)))
    except SignalTimeout as timeout:
        late = f"{timeout.name} timed out"
    page = await r.wait_for_signal("page", HOUR, type=Page)
    assert page == await r.wait_for_signal("page", HOUR, type=Page) == Page("ok", NOON)
    return late


@program
async def swallows_the_suspension(r, run, log):
    for wait in (
        r.wait_for_signal("first", HOUR),
        r.wait_for_signal("second", HOUR),
        r.step("step", log.paid, "step"),
        r.enqueue("child", echo, 1),
    ):
        with suppress(BaseException):
            await wait
    if log.has("raise"):
        raise Discard("ignored")
    return "ignored"


@program
async def swallows_it_in_a_step(r, run, log):
    def inner():
        with suppress(Suspended):
            return run.wait_for_signal("approved", HOUR)

    def outer():
        with suppress(Suspended):
            return run.step("inner", inner)

    async def gathered():
        return str(*await asyncio.gather(r.wait_for_signal("approved", HOUR), return_exceptions=True))

    return await r.step("outer", outer if isinstance(r, Blocking) else gathered)


@program
async def concurrent(r, run, log):
    """A step is still running when another thread or task suspends the job, or fails."""
    started, ended = threading.Event(), threading.Event()

    def slow():
        started.set()
        ended.wait()
        time.sleep(0.1)  # a worker that does not wait reports the outcome meanwhile
        return log.paid("slow")

    async def other():
        ended.set()
        if log.has("fail"):
            raise Discard("failed")
        await r.wait_for_signal("go", HOUR)

    if isinstance(r, Blocking):
        threading.Thread(target=run.step, args=("slow", slow)).start()
        started.wait()
        return await other()

    async def other_later():
        await asyncio.to_thread(started.wait)
        await other()

    async def slow_async():
        started.set()
        while not ended.is_set():
            await asyncio.sleep(0.01)
        await asyncio.sleep(0.1)
        return log.paid("slow")

    if log.has("group") and sys.version_info >= (3, 11):
        async with asyncio.TaskGroup() as group:  # it cancels the step's task
            group.create_task(r.step("slow", slow_async))
            group.create_task(other_later())
    else:
        await asyncio.gather(r.step("slow", slow_async), other_later())


@program
async def parallel_steps(r, run, log):
    names = [f"s{n}" for n in range(20)]
    if not isinstance(r, Blocking):
        return await asyncio.gather(*(r.step(name, asyncio.to_thread, log.page, name) for name in names)) == [Page(n, NOON) for n in names]
    with ThreadPoolExecutor(8) as pool:
        return list(pool.map(lambda name: run.step(name, log.page, name), names)) == [Page(name, NOON) for name in names]


@program
async def counts_and_enqueues(r, run, log):
    for number in (1, 2):
        await r.save(f"n{run.attempt}", number)
    log.set("saved")
    return await r.wait_for([await r.enqueue("a", drawing(log, "a"))]) and await r.load("n1")


@program
async def stale(r, run, log):
    with suppress(TimedOut):
        await r.save("owner", run.attempt)
    if run.attempt > 1:
        return await r.wait_for_signal("go", HOUR)
    log.set("running")
    time.sleep(1)  # a third of the lease, after which that save no longer shows that the claim is live
    log.wait("thawed")
    for call in (r.step("paid", log.paid, "paid"), r.save("owner", "stale")):
        try:
            await call
        except BaseException as error:
            log.paid(type(error).__name__)


@program
async def enqueues_when_cancelled(r, run, log):
    log.set("running")
    log.wait("cancelled")
    try:
        await r.enqueue("child", echo, 1)
    except BaseException as error:
        log.paid(type(error).__name__)
    await r.save("cleaned up", True)


@program
async def one_step(r, run, log):
    try:
        return await r.step("paid", log.paid, "paid")
    except FairlaneError as error:
        return error.reason


if __name__ == "__main__":
    Worker(Client(), f"{os.environ['QUEUE']}:1", TASKS, name=os.environ["QUEUE"], former_gone=True).run()
