"""Handler processes: their start, their programs, their replacement and their logging."""

import asyncio
import os
import signal
import sqlite3
import subprocess
import sys
import threading
import time
import unittest
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from hosting import PATIENCE, HostingTest, first_output, is_running, until

from fairlane import Health, InvalidArgument, Middleware, Task, task

linux = unittest.skipUnless(sys.platform == "linux", "needs /proc")
state = {}


def path(name):
    return Path(os.environ["HOSTING"]) / name


@asynccontextmanager
async def model():
    while path("slow").exists():
        await asyncio.sleep(0.02)
    if path("broken").exists():
        raise FileNotFoundError("voice.model")
    if path("crash").exists():
        os._exit(7)
    yield
    path(f"closed{os.getpid()}").touch()


@task("pid")
def pid(mebibytes):
    state["kept"] = b"x" * ((mebibytes or 0) << 20)
    return os.getpid()


class StartTest(HostingTest):
    def test_a_broken_start_stops_the_worker_and_fails_no_job(self):
        job = self.enqueue(pid)
        for name, words in (("crash", "exited with status 7"), ("broken", "voice.model")):
            path(name).touch()
            worker = self.worker(pid, slots=2, processes=True, lifespan=model)
            with self.assertRaisesRegex(Exception, words) as caught:
                worker.start()
            self.assertRaises(type(caught.exception), worker.join)
            self.assertFalse(worker.health().live)
        self.assertIsInstance(caught.exception, FileNotFoundError)
        self.assertIn("in model", str(caught.exception.__cause__))
        self.assertEqual((job.get().state, job.get().attempt), ("pending", 0))

    def test_no_job_is_claimed_while_replacements_cannot_start(self):
        with self.worker(pid, processes=True, jobs_per_process=1, lifespan=model) as worker:
            path("broken").touch()
            first, second = self.enqueue(pid), self.enqueue(pid)
            first.wait(PATIENCE)
            until(lambda: self.logged("cannot start a handler process"))
            self.assertEqual(worker.health(), Health(True, False, "no handler process can start: FileNotFoundError"))
            self.assertEqual(second.get().attempt, 0)
            path("broken").unlink()
            self.assertNotEqual(second.wait(PATIENCE), first.wait())
            self.assertEqual(second.get().attempt, 1)

    def test_jobs_get_the_warm_processes(self):
        with self.worker(pid, slots=3, processes=True, jobs_per_process=1, lifespan=model) as worker:
            until(lambda: worker._runner.pool.usable == 3)
            path("slow").touch()
            self.assertEqual(len({self.result(pid) for _ in range(3)}), 3)
            path("slow").unlink()

    def test_a_process_is_replaced_above_its_memory_limit(self):
        with self.worker(pid, processes=True, max_memory_per_process=150 << 20, lifespan=model):
            first, second, large, last = [self.result(pid, size) for size in (0, 0, 160, 0)]
            self.assertEqual((second, large), (first, first))
            self.assertNotEqual(last, first)
            self.assertTrue(path(f"closed{first}").exists())

    def test_an_idle_process_that_dies_is_replaced(self):
        with self.worker(pid, processes=True) as worker:
            first = self.result(pid)
            [child] = worker._runner.pool._all
            os.kill(first, signal.SIGKILL)
            self.assertTrue(child.gone.wait(PATIENCE))
            self.assertNotEqual(self.result(pid), first)

    def test_bad_options_are_rejected(self):
        locked = Middleware()
        locked.lock = threading.Lock()
        for options, words in (
            ({"max_memory_per_process": 1 << 30}, "requires processes=True"),
            ({"max_memory_per_process": 500, "processes": True}, "number of bytes"),
            ({"max_memory_per_process": "1GiB", "processes": True}, "number of bytes"),
            ({"middleware": [locked], "processes": True}, "cannot send the middleware Middleware"),
            ({"middleware": [Middleware]}, "expected an instance"),
            ({"grace": "30s"}, "grace"),
        ):
            with self.subTest(words), self.assertRaisesRegex(InvalidArgument, words):
                self.worker(pid, **options)

    def test_set_up_comes_before_the_lifespan_and_that_before_the_tasks(self):
        note = "import os\ndef note(word):\n    with open(os.environ['HOSTING'] + '/order', 'a') as file: print(word, file=file)\n"
        path("notes.py").write_text(note)
        path("late.py").write_text("import fairlane, notes\nnotes.note('task')\n@fairlane.task('late')\ndef late(args): ...\n")
        program = self.program("""
            import contextlib, functools, os, notes
            from fairlane import Client, Worker

            @contextlib.asynccontextmanager
            async def lifespan():
                notes.note("lifespan")
                yield

            if __name__ == "__main__":
                from late import late
                worker = Worker(Client(), os.environ["LANES"], [late], processes=True, lifespan=lifespan)
                worker._child_setup.append(functools.partial(notes.note, "setup"))
                with worker:
                    notes.note("started")
        """)
        self.assertEqual(program.wait(PATIENCE), 0)
        self.assertEqual(path("order").read_text().split(), ["task", "setup", "lifespan", "task", "started"])


@asynccontextmanager
async def background():
    async def tick():
        while True:
            path("tick").touch()
            await asyncio.sleep(0.01)

    state["database"], state["loop"] = sqlite3.connect(":memory:"), asyncio.get_running_loop()
    ticking = asyncio.create_task(tick())
    yield
    ticking.cancel()
    state["database"].close()


def await_tick():
    path("tick").unlink(missing_ok=True)
    until(path("tick").exists)


@task("blocking")
def blocking(args):
    await_tick()
    signal.signal(signal.SIGALRM, signal.SIG_DFL)  # only the main thread may
    state["database"].execute("select 1")  # only the thread that connected may
    state["loop"].run_until_complete(asyncio.sleep(0))
    await_tick()
    return True


@asynccontextmanager
async def fragile():
    yield_to, loop = asyncio.current_task(), asyncio.get_running_loop()
    state["break"] = lambda: loop.call_soon_threadsafe(yield_to.cancel)
    try:
        yield
    except asyncio.CancelledError:
        raise ConnectionError("a task of the group failed") from None


@task("break")
async def break_lifespan(args):
    if args:
        state["break"]()
        await asyncio.sleep(0.01)
    return os.getpid()


class LifespanTest(HostingTest):
    def test_background_tasks_run_while_idle_and_during_a_def_handler(self):
        with self.worker(blocking, processes=True, lifespan=background):
            for _ in range(2):
                await_tick()
                self.assertTrue(self.result(blocking))

    def test_a_lifespan_that_fails_later_gets_no_further_jobs(self):
        with self.worker(break_lifespan, processes=True, lifespan=fragile) as worker:
            [child] = worker._runner.pool._all
            first = self.result(break_lifespan, True)
            self.assertTrue(child.gone.wait(PATIENCE))
            self.assertNotEqual(self.result(break_lifespan), first)
        worker = self.worker(break_lifespan, lifespan=fragile)
        worker.start()
        self.result(break_lifespan, True)
        self.assertRaises(ConnectionError, worker.join)


@asynccontextmanager
async def server():
    state["server"] = subprocess.Popen(["sleep", "600"])
    yield


@task("encode")
def encode(how, run):
    if how == "server":
        return state["server"].pid
    if how == "nothing":
        run.write("0\n")
    else:
        state["program"] = subprocess.Popen(["sleep", "600"], start_new_session=how.endswith("detached"))
        run.write(f"{state['program'].pid}\n")
    if how == "crash":
        if not os.fork():  # it keeps the pipes open
            time.sleep(600)
        os._exit(9)
    if how.startswith("wait"):
        state["program"].wait()
    elif how != "return":
        run.stopped(600)
    return None


class ProgramsTest(HostingTest):
    def start(self, how):
        job = self.enqueue(encode, how)
        return job, int(first_output(job))

    @linux
    def test_a_stopped_job_takes_its_programs_along(self):
        for stop_within, cases in ((0, ("wait", "wait detached")), (3600, ("prompt", "prompt detached"))):
            with self.worker(encode, processes=True, stop_within=stop_within):
                for how in cases:
                    job, program = self.start(how)
                    job.cancel()
                    until(lambda program=program: not is_running(program))

    def test_a_crash_and_a_replacement_end_programs(self):
        with self.worker(encode, processes=True, jobs_per_process=1, stop_within=0):
            for how, expected in (("crash", "failed"), ("return", "succeeded")):
                job, program = self.start(how)
                until(lambda job=job, program=program: job.get().final and not is_running(program))
                self.assertEqual(job.get().state, expected)
        self.assertEqual(len(self.logged("start_new_session=True")), sys.platform == "linux")

    @linux
    def test_the_programs_of_the_lifespan_live_as_long_as_their_process(self):
        with self.worker(encode, processes=True, lifespan=server):
            program = self.result(encode, "server")
            self.start("nothing")[0].cancel()
            self.assertEqual(self.result(encode, "server"), program)
            self.assertTrue(is_running(program))
        until(lambda: not is_running(program))
        self.assertEqual(self.logged("start_new_session=True"), [])

    @linux
    def test_a_killed_worker_leaves_nothing_even_if_a_handler_holds_the_gil(self):
        worker = self.program("""
            import ctypes, os, subprocess
            from fairlane import Client, Worker, task

            @task("hold")
            def hold(args, run):
                run.write(f"{os.getpid()} {subprocess.Popen(['sleep', '600']).pid}\\n")
                ctypes.PyDLL(None).sleep(600)

            Worker(Client(), os.environ["LANES"], [hold], processes=True).run()
        """)
        pids = [int(word) for word in first_output(self.enqueue(Task("hold"))).split()]
        worker.kill()
        try:
            until(lambda: not any(map(is_running, pids)))
        except AssertionError:
            with suppress(OSError):
                os.killpg(pids[0], signal.SIGKILL)
            raise


class LoggingTest(HostingTest):
    def test_every_line_appears_once_with_its_job(self):
        program = self.program("""
            import contextlib, logging, multiprocessing, os, threading
            from fairlane import Client, JobFilter, Worker, task

            def to_file(name):
                handler = logging.FileHandler(os.path.join(os.environ["HOSTING"], name))
                handler.addFilter(JobFilter())
                handler.setFormatter(logging.Formatter("%(job)s %(message)s"))
                return handler

            log, audit = logging.getLogger("app"), logging.getLogger("audit")
            log.addHandler(to_file("imported"))

            @contextlib.asynccontextmanager
            async def lifespan():
                log.info("starting")
                yield
                log.info("stopping")

            def chatter(letter):
                for _ in range(20):
                    logging.info(letter * 20_000)

            @task("log")
            def write(args):
                log.debug("hidden")
                log.info("lock %s", "held", extra={"lock": threading.Lock()})
                logging.info("root")
                try:
                    1 / 0
                except ZeroDivisionError:
                    audit.exception("audited")
                forks = [multiprocessing.get_context("fork").Process(target=chatter, args=(letter,)) for letter in "ab"]
                [fork.start() for fork in forks]
                [fork.join() for fork in forks]

            if __name__ == "__main__":
                logging.basicConfig(level=logging.INFO, handlers=[to_file("main")])
                logging.getLogger("fairlane").setLevel(logging.ERROR)
                audit.propagate = False
                audit.addHandler(to_file("audit"))
                Worker(Client(), os.environ["LANES"], [write], processes=True, lifespan=lifespan).run()
        """)
        job = self.enqueue(Task("log"))
        job.wait(PATIENCE)
        program.terminate()
        self.assertEqual(program.wait(PATIENCE), 0)
        lines = ["- starting", f"{job.id} lock held", "- stopping"]
        self.assertEqual(path("imported").read_text().splitlines(), lines)
        forked = [f"{job.id} {letter * 20_000}" for letter in "ab" * 20]
        self.assertCountEqual(path("main").read_text().splitlines(), [*lines, f"{job.id} root", *forked])
        self.assertRegex(path("audit").read_text(), rf"(?s)^{job.id} audited\nTraceback.*ZeroDivisionError")
        self.assertNotIn("root", path("stderr").read_text())


if __name__ == "__main__":
    unittest.main()
