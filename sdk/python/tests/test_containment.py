"""One job never harms the worker or the next job, in threads and in processes."""

import asyncio
import builtins
import contextvars
import decimal
import gc
import os
import signal
import sys
import threading
import time
import traceback
import unittest
import weakref
from contextlib import asynccontextmanager, contextmanager

from hosting import PATIENCE, HostingTest, until
from optional import needs

from fairlane import Discard, Health, JobTimedOut, Middleware, Task, task
from fairlane._network._http import run

FORKING = """
import sys
if "gevent" in sys.argv:
    from gevent import get_hub, monkey
    monkey.patch_all()
    # gevent installs this handler only after its first fork. If that child exits sooner, os.waitpid blocks forever.
    get_hub().loop.install_sigchld()
import multiprocessing, os, signal, time
from concurrent.futures import ProcessPoolExecutor
if "windows" in sys.argv:
    del os.set_blocking, os.get_blocking, os.fork, os.register_at_fork, os.killpg, os.setsid, signal.pthread_sigmask
from fairlane import Client, Worker, task

def inherited():
    return [signal.getsignal(signal.SIGTERM) == signal.SIG_DFL, signal.getsignal(signal.SIGINT) is signal.default_int_handler,
        signal.set_wakeup_fd(-1), list(signal.pthread_sigmask(signal.SIG_BLOCK, []))]

def leave(how):
    if child := os.fork():
        return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    if how == "exit":
        sys.exit(3)
    if how == "raise":
        raise KeyError("in the child")
    if how == "linger":
        open(os.environ["HOSTING"] + "/forked", "w").close()
        while not os.path.exists(os.environ["HOSTING"] + "/done"):
            time.sleep(0.02)
    return "the child's result"

@task("plain")
def plain(how):
    fork = multiprocessing.get_context("fork")
    if how == "pid":
        open(f"{os.environ['HOSTING']}/pid{os.getpid()}", "w").close()
        return os.getpid()
    if how == "executor":
        with ProcessPoolExecutor(1, fork) as pool:
            return pool.submit(inherited).result()
    if how == "terminate":
        statuses = set()
        for _ in range(10):
            child = fork.Process(target=time.sleep, args=(600,))
            child.start()
            child.terminate()  # often before the child has run any code
            child.join()
            statuses.add(child.exitcode)
        return list(statuses)
    return leave(how)

@task("coroutine")
async def coroutine(how):
    return leave(how)

if __name__ == "__main__":
    signal.signal(signal.SIGINT, signal.default_int_handler)
    lanes = os.environ["LANES"] + (" " + os.environ["LANES"] if "two" in sys.argv else "")
    Worker(Client(), lanes, [plain, coroutine], processes="processes" in sys.argv).run()
"""


class ProgramTest(HostingTest):
    def stop(self, program):
        self.assertIsNone(program.poll())
        program.terminate()
        self.assertEqual(program.wait(PATIENCE), 0, (self.directory / "stderr").read_text())

    def test_forked_children_are_not_workers(self):
        for mode in ("threads", "processes"):
            with self.subTest(mode):
                program = self.program(FORKING, mode)
                pid = self.result(Task("plain"), "pid")
                self.assertEqual(self.result(Task("plain"), "executor"), [True, True, -1, []])
                self.assertEqual(self.result(Task("plain"), "terminate"), [-signal.SIGTERM])
                for kind in ("plain", "coroutine"):
                    self.assertEqual([self.result(Task(kind), how) for how in ("return", "raise", "exit")], [0, 1, 3])
                self.assertEqual(self.result(Task("plain"), "pid"), pid)
                self.stop(program)

    def test_run_needs_no_posix_calls(self):
        for mode in ("threads", "processes"):
            with self.subTest(mode):
                program = self.program(FORKING, mode, "windows")
                self.assertEqual(self.result(Task("plain"), "pid") == program.pid, mode == "threads")
                self.stop(program)

    @needs("gevent")
    def test_run_works_under_gevent(self):
        for mode in ("threads", "processes"):
            with self.subTest(mode):
                program = self.program(FORKING, mode, "gevent")
                self.assertEqual(self.result(Task("plain"), "pid") == program.pid, mode == "threads")
                self.assertEqual(self.result(Task("plain"), "exit"), 3)
                self.stop(program)

    @needs("gevent")
    def test_greenlets_of_a_forked_child_take_no_jobs(self):
        program = self.program(FORKING, "gevent", "two")
        self.result(Task("plain"), "pid")
        lingering = self.enqueue(Task("plain"), "linger")
        until((self.directory / "forked").exists)
        self.addCleanup((self.directory / "done").touch)
        program.send_signal(signal.SIGSTOP)  # so that only the child could read the response to the other lane's claim
        job = self.enqueue(Task("plain"), "pid")
        time.sleep(0.5)
        program.send_signal(signal.SIGCONT)
        self.assertEqual(job.wait(PATIENCE), program.pid)
        self.assertEqual([path.name for path in self.directory.glob("pid*")], [f"pid{program.pid}"])
        (self.directory / "done").touch()
        self.assertEqual(lingering.wait(PATIENCE), 0)
        self.stop(program)


async def exits(name):
    raise getattr(builtins, name)(2)


@task("exit")
async def exit_in(args):
    where, name = args
    if where == "handler":
        await exits(name)
    elif where == "task":
        await asyncio.gather(exits(name), asyncio.sleep(0))
    elif where == "background":
        await asyncio.wait([background := asyncio.create_task(exits(name))])
        return background.exception() is not None
    return True


tenant = contextvars.ContextVar("tenant", default="nobody")
region = contextvars.ContextVar("region", default="nowhere")


@asynccontextmanager
async def sets_tenant():
    tenant.set("lifespan")
    decimal.getcontext().prec = 20
    yield


def swap():
    seen = [tenant.get(), decimal.getcontext().prec, region.get()]
    tenant.set("ana")
    decimal.getcontext().prec = 2
    return seen


@task("swap")
def swap_plain(args):
    return swap()


@task("swap.async")
async def swap_async(args):
    return swap()


class Picture:
    pass


pictures = weakref.WeakSet()


def draw():
    picture = Picture()
    pictures.add(picture)
    raise MemoryError("the card is full")


def fail(how):
    if how == "count":
        return len(pictures)
    gc.disable()
    try:
        draw()
    except MemoryError as error:
        kept = error  # a cycle: the traceback refers to this frame
        if how == "context":
            raise Discard("hidden") from None
    if how == "cause":
        raise ValueError("outer") from kept
    if how == "group" and sys.version_info >= (3, 11):
        raise builtins.ExceptionGroup("several", [kept])
    raise kept


@task("fail")
def fail_plain(how):
    return fail(how)


@task("fail.async")
async def fail_async(how):
    picture = Picture()
    if how != "count":
        pictures.add(picture)
    await asyncio.sleep(0)
    return fail(how)


class Witness(Middleware):
    @contextmanager
    def around_handler(self, run):
        try:
            yield
        except MemoryError as error:
            frame = [frame for frame, _ in traceback.walk_tb(error.__traceback__)][-1]
            run.write(f"{os.getpid()} {type(frame.f_locals['picture']).__name__}")
            raise


class SharedStateTest(HostingTest):
    def check_exits(self):
        for name in ("SystemExit", "KeyboardInterrupt"):
            for where in ("handler", "task"):
                self.assertIn(name, self.error(exit_in, [where, name]))
            self.assertTrue(self.result(exit_in, ["background", name]))
        self.assertTrue(self.result(exit_in, ["nowhere", ""]))

    def test_an_exit_in_a_coroutine_fails_only_its_job(self):
        for processes in (False, True):
            with self.subTest(processes=processes), self.worker(exit_in, processes=processes):
                self.check_exits()

    def test_an_exit_does_not_stop_the_loop_of_the_application(self):
        async def application():
            async with self.worker(exit_in):
                await asyncio.to_thread(self.check_exits)
            return asyncio.get_running_loop().get_task_factory()

        self.assertIsNone(asyncio.run(application()))

    def test_each_job_starts_with_the_variables_of_the_program_and_the_lifespan(self):
        def check(processes):
            region.set("eu")
            with self.worker(swap_plain, swap_async, lifespan=sets_tenant, processes=processes):
                for one in (swap_plain, swap_plain, swap_async, swap_async, swap_plain):
                    self.assertEqual(self.result(one), ["lifespan", 20, "nowhere" if processes else "eu"])

        for processes in (False, True):
            with self.subTest(processes=processes):
                contextvars.Context().run(check, processes)

    def test_failed_jobs_free_their_variables_but_show_their_exception(self):
        self.addCleanup(gc.enable)
        for processes in (False, True):
            events = []
            worker = self.worker(fail_plain, fail_async, processes=processes, observe=events.append, middleware=[Witness()])
            with self.subTest(processes=processes), worker:
                for one in (fail_plain, fail_async):
                    for how in ("cause", "context", "group", "plain"):
                        job = self.enqueue(one, how)
                        self.assertEqual(self.result(one, "count"), 0, how)
                    pid, seen = next(job.stream()).data.decode().split()
                    self.assertEqual((int(pid) != os.getpid(), seen), (processes, "Picture"))
                    [error] = [event.error for event in events if event.job.id == job.id and event.error]
                    self.assertIsInstance(error, MemoryError)
                    self.assertIn(", in draw", "".join(traceback.format_exception(error)))

    def test_a_failure_does_not_close_the_coroutine_that_passed_it_on(self):
        requests = []

        @asynccontextmanager
        async def connection():
            async def reader():
                while True:
                    response = await requests[0].get()
                    try:
                        raise ConnectionError("no")
                    except ConnectionError as error:
                        response.set_exception(error)

            requests.append(asyncio.Queue())
            reading = asyncio.create_task(reader())
            yield
            reading.cancel()

        @task("ask")
        async def ask(args):
            requests[0].put_nowait(response := asyncio.get_running_loop().create_future())
            await response

        with self.worker(ask, lifespan=connection, grace=0):
            for _ in range(2):
                self.assertIn("ConnectionError", self.error(ask))


class HungTest(HostingTest):
    def setUp(self):
        super().setUp()
        self.over, self.copies = threading.Event(), []
        self.addCleanup(self.over.set)

        @task("fetch")
        def fetch(hang):
            if hang:
                self.copies.append(1)
                self.over.wait()
            return "done"

        self.fetch = fetch

    def test_a_hung_thread_takes_one_slot_and_its_job_ends(self):
        with self.worker(self.fetch, slots=2, stop_within=0) as worker:
            job = self.enqueue(self.fetch, True, max_run=1, max_attempts=3, backoff=0)
            until(lambda: job.get().final)
            self.assertLess(job.get().attempt, 10)
            self.assertTrue(until(lambda: self.logged("is still running on this worker")))
            self.assertEqual(self.result(self.fetch, False), "done")
            [warning] = until(lambda: self.logged("It is at:"))
            self.assertRegex(warning, r"(?s)processes=True.*in fetch\n +self.over.wait\(\)")
            self.assertEqual((len(self.copies), worker.health()), (1, Health(True, True)))
            self.over.set()

    def test_a_retry_waits_for_an_attempt_that_may_still_stop(self):
        with self.worker(self.fetch, slots=2, stop_within=3600):
            job = self.enqueue(self.fetch, True, max_run=1, max_attempts=10)
            until(lambda: self.logged("was snoozed", level=0))
            self.assertEqual(len(self.copies), 1)
            self.over.set()
            self.assertEqual(job.wait(PATIENCE), "done")

    def test_a_hung_coroutine_is_shown_and_fails_the_health_check(self):
        @task("stubborn")
        async def stubborn(args):
            while not self.over.is_set():
                try:
                    await asyncio.sleep(0.02)
                except asyncio.CancelledError:
                    pass

        with self.worker(stubborn, stop_within=0) as worker:
            self.assertRaises(JobTimedOut, self.result, stubborn, max_run=1)
            self.assertIn("in stubborn", until(lambda: self.logged("It is at:"))[0])
            self.assertFalse(worker.health().live)
            self.over.set()
            until(lambda: worker.health().ready)

    def test_a_hung_thread_does_not_keep_the_worker_from_registering_again(self):
        with self.worker(self.fetch, slots=2, stop_within=0) as worker:
            self.enqueue(self.fetch, True)
            until(lambda: self.copies)
            run(worker._core.end_session(worker._session.id))
            self.assertEqual(self.result(self.fetch, False), "done")
            # Its slot is still taken, so only one of these starts.
            jobs = [self.enqueue(self.fetch, True) for _ in range(2)]
            until(lambda: len(self.copies) == 2)
            self.assertEqual((jobs[1].get().state, worker._session.busy()), ("pending", 1))
            self.over.set()
            until(lambda: worker._session.busy() and not worker._former)

    def test_run_reports_the_handlers_that_it_leaves_behind(self):
        program = self.program("""
            import os, time
            from fairlane import Client, Worker, task
            hang = task("hang")(lambda args, run: (run.write("."), time.sleep(600)))
            Worker(Client(), os.environ["LANES"], [hang], grace=0, stop_within=0).run()
        """)
        next(self.enqueue(Task("hang")).stream())
        program.terminate()
        self.assertEqual(program.wait(PATIENCE), 0)
        self.assertIn("HANDLERS_LEFT", (self.directory / "stderr").read_text())


if __name__ == "__main__":
    unittest.main()
