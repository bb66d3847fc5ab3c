"""An attempt owns what it starts, and its end is logged as what it is."""

import asyncio
import concurrent.futures
import contextlib
import logging
import os
import queue
import re
import signal
import subprocess
import tempfile
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

from hosting import PATIENCE, HostingTest, first_output, is_running, until
from optional import needs

from fairlane import ClaimLost, Discard, FairlaneError, JobTimedOut, Middleware, RetryAfter, Run, TimedOut, task, testing
from fairlane._workers import _interrupt

FOREVER = 3600  # seconds
POOL = ThreadPoolExecutor(2)
state = {}


def path(name):
    return Path(os.environ["HOSTING"]) / name


def note_start():
    path("starting").write_text(str(os.getpid()))
    path("starting").replace(path("started"))


def render():
    """Work until the test allows it to finish."""
    directory = path("")
    note_start()
    while directory.exists() and not (directory / "finish").exists():
        time.sleep(0.01)
    with contextlib.suppress(OSError):
        (directory / "finished").touch()


@task("render")
async def render_async(how: str) -> int:
    if how == "to_thread":
        await asyncio.to_thread(render)
    elif how == "own pool":
        await asyncio.wrap_future(POOL.submit(render))
    elif how == "shielded":
        await asyncio.shield(asyncio.to_thread(render))
    elif how == "anyio":
        import anyio.to_thread

        await anyio.to_thread.run_sync(render)
    elif how in ("own timeout", "gather", "background"):
        running = asyncio.get_running_loop().run_in_executor(None, render)
        while not path("started").exists():
            await asyncio.sleep(0.01)
        if how == "own timeout":
            await asyncio.wait_for(running, 0)
        elif how == "gather":
            raise KeyError("the other half")
    return os.getpid()


@task("render.def")
def render_def(how: str, run: Run) -> int:
    if how == "loop":
        with contextlib.closing(asyncio.new_event_loop()) as loop:
            loop.run_in_executor(None, render)
    elif how == "pool":
        POOL.submit(render)
    else:
        threading.Thread(target=render, name="renderer", daemon=how == "daemon").start()
    run.stopped(FOREVER)
    return 0


@task("next")
def following() -> list[int]:
    return [os.getpid(), int(path("finished").exists())]


class Session(Middleware):
    @contextlib.contextmanager
    def around_handler(self, run):
        try:
            yield
        finally:
            if run.job.kind != "next":
                path("closed").write_text(str(path("finished").exists()))


class AttemptTest(HostingTest):
    def start(self, one, args=None, **options):
        """Enqueue a job, and return it with the ID of the process in which its work has started."""
        for name in ("started", "finish", "finished", "closed"):
            path(name).unlink(missing_ok=True)
        job = self.enqueue(one, args, **options)
        return job, int(until(path("started").exists) and path("started").read_text())

    def told(self, worker):
        until(lambda: any(claim.why for claim in worker._runner.attempts._running.copy().values()))


class ExecutorTest(AttemptTest):
    def check_keeps_slot(self, cases):
        for processes in (False, True):
            options = {"processes": processes, "stop_within": FOREVER, "middleware": [Session()]}
            with self.worker(render_async, render_def, following, **options) as worker:
                for one, how in cases:
                    with self.subTest(how, processes=processes):
                        job, pid = self.start(one, how)
                        after = self.enqueue(following)
                        job.cancel()
                        self.told(worker)
                        time.sleep(0.2)  # for a slot that is not kept to start the next job
                        path("finish").touch()
                        self.assertEqual(after.wait(PATIENCE), [pid, 1])
                        self.assertEqual(path("closed").read_text(), "True")

    def test_a_stopped_attempt_keeps_its_slot_and_middleware_until_its_executor_work_ends(self):
        cases = [(render_async, how) for how in ("to_thread", "own pool", "shielded")]
        self.check_keeps_slot([*cases, (render_def, "pool"), (render_def, "loop")])

    @needs("anyio")
    def test_the_threads_of_anyio_count_too(self):
        program = self.program("""
            import anyio, os
            from fairlane import Client, Worker
            from test_attempts import following, render_async
            Worker(Client(), os.environ["LANES"], [render_async, following], stop_within=3600).run()
        """)
        job, _ = self.start(render_async, "anyio")
        after = self.enqueue(following)
        job.cancel()
        time.sleep(0.5)
        path("finish").touch()
        self.assertEqual(after.wait(PATIENCE), [program.pid, 1])

    def test_work_that_does_not_end_is_killed_or_named(self):
        with self.worker(render_async, following, processes=True, stop_within=0):
            job, pid = self.start(render_async, "to_thread")
            job.cancel()
            self.result(following)
            self.assertFalse(is_running(pid))
        with self.worker(render_async, stop_within=0) as worker:
            self.start(render_async, "to_thread")[0].cancel()
            self.assertIn("executor work is still running: render()", until(lambda: self.logged("It is at:"))[0])
            self.assertFalse(worker.health().live)
            path("finish").touch()
            until(lambda: worker.health().ready)

    def test_a_shutdown_releases_the_job_only_after_its_work(self):
        for processes in (False, True):
            worker = self.worker(render_async, processes=processes, grace=0, stop_within=FOREVER)
            with self.subTest(processes=processes), worker:
                job, _ = self.start(render_async, "to_thread")
                worker._ask_to_stop()
                self.told(worker)
                time.sleep(0.2)
                self.assertEqual(job.get().state, "running")
                path("finish").touch()
            self.assertEqual((job.get().state, job.get().charged), ("pending", 0))
            job.cancel()

    def test_a_failure_waits_for_its_work_but_not_forever(self):
        with self.worker(render_async, following, stop_within=FOREVER):
            self.start(render_async, "gather")
            after = self.enqueue(following)
            time.sleep(0.2)
            path("finish").touch()
            self.assertEqual(after.wait(PATIENCE)[1], 1)
        for processes in (False, True):
            for how in ("own timeout", "gather"):
                with self.subTest(how, processes=processes), self.worker(render_async, following, processes=processes, stop_within=0):
                    job, pid = self.start(render_async, how)
                    self.result(following)
                    self.assertRegex(job.get().error, "^(asyncio.exceptions.)?TimeoutError|^KeyError")
                    # Work that the handler has not cancelled may be meant to continue.
                    self.assertEqual(is_running(pid), not processes or how == "gather")
                    path("finish").touch()
        self.assertEqual(len(self.logged("its executor work continues: render()")), 4)

    def test_a_success_does_not_wait_for_background_work(self):
        for processes in (False, True):
            with self.subTest(processes=processes), self.worker(render_async, following, processes=processes, stop_within=FOREVER):
                job, pid = self.start(render_async, "background")
                self.assertEqual((job.wait(PATIENCE), self.result(following)), (pid, [pid, 0]))
                path("finish").touch()


def is_alive(future):
    return not future.done()


@task("share")
def share_def(how: str, run: Run) -> None:
    future = POOL.submit(render)
    polls = 0
    while how == "poll" and not all(one.done() for one in [future]):
        if (polls := polls + 1) == 2:
            path("waiting").touch()
        time.sleep(0.01)
        run.check()
    while not path("waiting").exists() or not run.stopped(0.01):
        if how == "result":
            with contextlib.suppress(concurrent.futures.TimeoutError):
                future.result(0)
        elif how == "wait":
            concurrent.futures.wait([future], 0)
        elif how == "health check":
            is_alive(future), is_alive(future)
        path("waiting").touch()
    run.check()


@task("share.async")
async def share_async(how: str) -> None:
    if how == "future":
        state["shared"] = asyncio.get_running_loop().run_in_executor(None, render)
    else:
        state["shared"] = asyncio.create_task(asyncio.to_thread(render))
        state["shared"].add_done_callback(state.get)
    await asyncio.sleep(0)
    path("waiting").touch()
    if how == "shield":
        await asyncio.shield(state["shared"])
    elif how == "wait":
        await asyncio.wait([state["shared"]])
    await asyncio.sleep(FOREVER)


class SharedWorkTest(AttemptTest):
    def begin(self, one, how):
        path("waiting").unlink(missing_ok=True)
        job, _ = self.start(one, how)
        until(path("waiting").exists)
        return job

    def finish(self):
        path("finish").touch()
        until(path("finished").exists)

    def test_work_that_the_handler_only_started_frees_the_slot(self):
        for one, how in ((share_def, "start"), (share_def, "health check"), (share_async, "future"), (share_async, "task")):
            with self.subTest(how), self.worker(one, following, stop_within=0.2):
                self.records.clear()
                self.begin(one, how).cancel()
                self.assertEqual(self.result(following), [os.getpid(), 0])
                self.assertEqual(len(self.logged("was not waiting for continues outside its slot: render()")), 1)
                self.finish()

    def test_a_process_is_replaced_for_it(self):
        with self.worker(share_def, following, processes=True, stop_within=0.2):
            self.begin(share_def, "start").cancel()
            self.assertEqual(self.result(following)[1], 0)
            self.assertFalse(is_running(path("started").read_text()))

    def test_it_does_not_fail_a_shutdown(self):
        with self.worker(share_def, grace=0, stop_within=2) as worker:
            job = self.begin(share_def, "start")
        self.assertEqual((worker._handlers_left, job.get().state), (None, "pending"))
        self.finish()

    def test_work_that_the_handler_was_waiting_for_keeps_the_slot(self):
        for one, how in ((share_def, "result"), (share_def, "wait"), (share_def, "poll"), (share_async, "shield"), (share_async, "wait")):
            with self.subTest(how, kind=one.kind), self.worker(one, following, stop_within=0) as worker:
                job, after = self.begin(one, how), self.enqueue(following)
                job.cancel()
                self.told(worker)
                time.sleep(0.3)  # for a slot that is not kept to start the next job
                self.finish()
                self.assertEqual(after.wait(PATIENCE)[1], 1)


def keep(name):
    """Start what a library keeps: a thread, and a task that keeps an executor busy."""

    async def poll():
        while True:
            await asyncio.to_thread(time.sleep, 0.01)

    threading.Thread(target=time.sleep, args=(FOREVER,), name=name, daemon=True).start()
    state[name] = asyncio.create_task(poll())


@contextlib.asynccontextmanager
async def keeping():
    keep("lifespan")
    yield
    state["lifespan"].cancel()


@task("library")
async def library(how: str) -> None:
    if how.startswith("first"):
        keep("library")
    elif how == "task":
        state["task"] = asyncio.create_task(tidy())
    elif how == "end":
        state["library"].cancel()
    await asyncio.to_thread(note_start)
    if how not in ("first", "end"):
        await asyncio.sleep(FOREVER)


async def tidy():
    try:
        await asyncio.sleep(FOREVER)
    finally:
        path("finished").touch()


class LeftoverTest(AttemptTest):
    def test_what_a_lifespan_or_library_keeps_holds_no_slot(self):
        for processes, first in ((False, "first, stopped"), (True, "first")):
            with self.worker(library, following, processes=processes, lifespan=keeping, stop_within=FOREVER):
                for how in (first, "stopped"):
                    job, pid = self.start(library, how)
                    job.wait(PATIENCE) if how == "first" else job.cancel()
                    self.assertEqual(self.result(following)[0], pid)
                self.result(library, "end")

    def test_a_process_is_replaced_for_a_thread_or_task_of_a_stopped_attempt(self):
        with self.worker(library, render_def, following, processes=True, stop_within=FOREVER):
            for one, how, name in ((render_def, "daemon", "the thread renderer"), (library, "task", "the task tidy")):
                job, pid = self.start(one, how)
                job.cancel()
                self.assertEqual(self.result(following)[1], how == "task")  # the task could clean up
                self.assertFalse(is_running(pid))
                self.assertTrue(self.logged(f"left work running: {name}"))

    def test_a_process_is_kept_if_its_thread_ends_in_time(self):
        with self.worker(render_def, following, processes=True, stop_within=FOREVER) as worker:
            job, pid = self.start(render_def, "thread")
            job.cancel()
            self.told(worker)
            time.sleep(0.5)
            path("finish").touch()
            self.assertEqual(self.result(following), [pid, 1])


def block(how, run):
    with tempfile.TemporaryDirectory(prefix="scratch", dir=path("")):
        try:
            note_start()
            if how == "program":
                subprocess.run(["sleep", str(FOREVER)])
            elif how == "regex":
                re.match("(a*)*b", "a" * 100)
            elif how == "queue":
                queue.Queue().get()
            elif how == "executor":
                POOL.submit(render).result()
            elif how == "polite":
                run.stopped(FOREVER)
                time.sleep(0.5)
                return "saved"
            while True:
                with contextlib.suppress(BaseException if how == "stubborn" else Exception):
                    run.progress(0.5, "x" * 100_000) if how == "chatty" else time.sleep(FOREVER)
        except BaseException as error:
            time.sleep(0.2)  # the cleanup is not interrupted again
            path("finished").write_text(type(error).__name__)
            raise


@task("block")
def block_def(how: str, run: Run):
    return block(how, run)


@task("block.async")
async def block_async(how: str, run: Run):
    return block(how, run)


class InterruptTest(AttemptTest):
    @mock.patch.object(_interrupt, "CLEANUP", FOREVER)
    def test_a_blocked_handler_cleans_up(self):
        with self.worker(block_def, block_async, following, processes=True, stop_within=0):
            cases = [(block_def, how) for how in ("program", "regex", "queue", "executor", "chatty")]
            for one, how in (*cases, (block_async, "sleep")):
                with self.subTest(how):
                    job, pid = self.start(one, how)
                    job.cancel()
                    until(path("finished").exists)
                    path("finish").touch()
                    self.result(following)
                    self.assertEqual((path("finished").read_text(), list(self.directory.glob("scratch*"))), ("Cancelled", []))
                    self.assertFalse(is_running(pid))

    def test_a_handler_that_ignores_it_is_killed(self):
        with self.worker(block_def, following, processes=True, stop_within=0):
            job, pid = self.start(block_def, "stubborn")
            job.cancel()
            self.result(following)
            self.assertFalse(is_running(pid))
        self.assertTrue(self.logged("killed its process"))

    def test_a_handler_is_left_alone_for_stop_within(self):
        with self.worker(block_def, processes=True, grace=0, stop_within=FOREVER):
            job, _ = self.start(block_def, "polite")
        self.assertEqual(job.wait(PATIENCE), "saved")

    def test_a_shutdown_interrupts_and_releases(self):
        with self.worker(block_def, processes=True, grace=0, stop_within=0):
            job, _ = self.start(block_def, "program")
        self.assertEqual((path("finished").read_text(), job.get().state, job.get().charged), ("Draining", "pending", 0))


@task("close")
def close_loop(how: str) -> None:
    if how == "run":
        asyncio.run(asyncio.sleep(0))
        return
    if how == "new":
        asyncio.set_event_loop(asyncio.new_event_loop())
    try:
        loop = asyncio.get_event_loop()
    except RuntimeError:
        asyncio.set_event_loop(loop := asyncio.new_event_loop())
    loop.run_until_complete(asyncio.to_thread(int))
    loop.run_until_complete(loop.shutdown_asyncgens())
    loop.run_until_complete(loop.shutdown_default_executor())
    loop.close()


@task("use")
async def use_loop(shut_down: bool) -> bool:
    await asyncio.to_thread(int)
    if shut_down:
        await asyncio.get_running_loop().shutdown_asyncgens()
        await asyncio.get_running_loop().shutdown_default_executor()
    return state.get("open", True)


@contextlib.asynccontextmanager
async def connection():
    state["open"] = True
    try:
        yield
    finally:
        state["open"] = False


class LoopTest(HostingTest):
    def test_a_handler_that_closes_its_loop_does_not_fail_the_next(self):
        for processes in (False, True):
            for lifespan in (None, connection):
                state.clear()
                with self.subTest(processes=processes), self.worker(close_loop, use_loop, processes=processes, lifespan=lifespan):
                    for how in ("get", "new", "get", "run", "get"):
                        self.result(close_loop, how)
                        self.assertTrue(self.result(use_loop, how == "run"))


class Unpicklable(Exception):
    def __init__(self, *, code):
        super().__init__(f"code {code}")


@task("end", discard_on=PermissionError)
def end(how: str, run: Run) -> None:
    if how.startswith("SIG"):
        os.kill(os.getpid(), getattr(signal, how))
    if how in ("check", "write"):
        try:
            while True:
                run.check() if how == "check" else run.write(".")
                time.sleep(0.01)
        except ClaimLost as lost:
            path(f"{run.id}").write_text(f"{type(lost).__name__} {lost.reason}")
            raise
    errors = {"key": KeyError("price"), "denied": PermissionError("no"), "odd": Unpicklable(code=7), "later": RetryAfter(0, "busy")}
    raise errors.get(how, Discard("useless"))


class ReasonTest(HostingTest):
    def records_of(self, job, count):
        def found():
            return [one for one in self.records if one.levelno >= logging.WARNING and one.getMessage().startswith(f"job {job.id} ")]

        until(lambda: len(found()) == count)
        return found()

    def test_only_a_permanent_failure_is_an_error_and_has_its_exception(self):
        cases = (
            ("key", KeyError, 2),
            ("denied", PermissionError, 1),
            ("discard", Discard, 1),
            ("later", RetryAfter, 2),
            ("odd", Exception, 2),
        )
        for processes in (False, True):
            with self.worker(end, processes=processes):
                for how, kind, attempts in cases:
                    with self.subTest(how, processes=processes):
                        *retried, last = self.records_of(self.enqueue(end, how, max_attempts=2, backoff=0), attempts)
                        self.assertEqual([one.levelname for one in (*retried, last)], ["WARNING"] * (attempts - 1) + ["ERROR"])
                        self.assertIsInstance(last.exc_info[1], kind)
                        self.assertNotIn("Traceback", last.getMessage())
                        if how in ("key", "denied", "odd"):
                            self.assertEqual(logging.Formatter().format(last).count(", in end\n"), 1)

    def test_a_timeout_has_its_own_reason(self):
        for processes, how in ((False, "check"), (False, "write"), (True, "write")):
            with self.subTest(how, processes=processes), self.worker(end, processes=processes):
                job = self.enqueue(end, how, max_run=1, max_attempts=2)
                records = self.records_of(job, 2)
                self.assertEqual([one.levelname for one in records], ["WARNING", "ERROR"])
                self.assertEqual(records[1].getMessage(), f"job {job.id} end timed out on attempt 2: it exceeded max_run (1 s)")
                self.assertEqual(path(f"{job.id}").read_text(), "TimedOut LOST_CLAIM")
        self.assertEqual(self.logged("was lost"), [])

    def test_other_losses_are_not_timeouts(self):
        with self.worker(end, name=self.queue) as worker:
            job = self.enqueue(end, "write", max_run=FOREVER)
            first_output(job)
            worker._session.end(FairlaneError("SESSION_ENDED", "the test ended it"))
            until(lambda: self.logged("was lost"))
            self.assertEqual(path(f"{job.id}").read_text(), "ClaimLost LOST_CLAIM")

    def test_the_fake_times_out_in_the_same_way(self):
        job = testing.FakeClient([end]).enqueue(end, "check", max_run=0.05, max_attempts=1)
        self.assertRaises(JobTimedOut, job.wait)
        self.assertEqual(path(f"{job.id}").read_text(), f"{TimedOut.__name__} LOST_CLAIM")

    def test_the_signal_that_killed_a_process_is_named(self):
        with self.worker(end, processes=True):
            self.assertRegex(self.error(end, "SIGKILL"), "^the handler process was killed by SIGKILL, .* memory$")
            self.assertEqual(self.error(end, "SIGUSR2"), "the handler process was killed by SIGUSR2")
        self.assertEqual(len(self.logged("was killed by SIG", logging.ERROR)), 2)


if __name__ == "__main__":
    unittest.main()
