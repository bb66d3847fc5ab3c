"""Each attempt has its own devices, and with isolate_gpus, no two live processes have the same GPU."""

import asyncio
import fcntl
import os
import random
import signal
import subprocess
import sys
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from unittest import mock

from hosting import PATIENCE, HostingTest, first_output, is_running, until

from fairlane import InvalidArgument, JobInfo, Run, Task, task
from fairlane._network._http import run as blocking
from fairlane.testing import FakeRun

VARIABLE = "CUDA_VISIBLE_DEVICES"
FOREVER = 3600  # seconds
ONE, TWO = {"gpu": 1}, {"gpu": 2}
locks = []


def path(name):
    return Path(os.environ["HOSTING"]) / name


def note(name, line):
    with open(path(name), "a") as file:
        print(line, file=file)


def lines(name):
    return path(name).read_text().splitlines() if path(name).exists() else []


@asynccontextmanager
async def driver():
    """Lock each visible GPU until this process and the programs that inherit the locks are dead. This does not rely on the SDK."""
    visible = os.environ[VARIABLE]
    if visible == "-1" and path("gpu required").exists():
        raise RuntimeError("no CUDA GPUs are available")
    while path(f"slow {visible}").exists():
        await asyncio.sleep(0.02)
    for entry in {*visible.split(",")} - {"-1"}:
        locks.append(os.open(path(f"lock {entry}"), os.O_CREAT | os.O_RDWR))
        try:
            fcntl.flock(locks[-1], fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            note("shared", f"process {os.getpid()} got {entry}, which is in use")
    note("loaded", visible)
    yield


@task("use")
def use(how: str | None, run: Run):
    how = how or ""
    note("attempts", run.id)
    seen = {"pid": os.getpid(), "visible": os.environ.get(VARIABLE), **{name: list(one) for name, one in run.devices.items()}}
    if "program" in how:
        seen["program"] = subprocess.Popen(["sleep", "600"], pass_fds=locks, start_new_session="detached" in how).pid
    if run.attempt == 1 and ("hang" in how or "hold" in how or "wait" in how):
        run.write(str(os.getpid()))
        while not path(f"finish {run.id}").exists() and path("").exists():
            if "wait" in how:
                run.check()
            with suppress(BaseException if "hang" in how else OSError):
                time.sleep(0.01)
    return seen


class DevicesTest(HostingTest):
    def hold(self, **options):
        job = self.enqueue(use, "hold", **options)
        first_output(job)
        self.addCleanup(path(f"finish {job.id}").touch)
        return job

    def finish(self, job):
        path(f"finish {job.id}").touch()
        return job.wait(PATIENCE)


class IndexTest(DevicesTest):
    def test_each_attempt_has_the_lowest_free_indexes(self):
        for processes in (False, True):
            resources = {"gpu": 3, "license": 1, "cpu_millis": 64000}
            with self.subTest(processes=processes), self.worker(use, slots=2, resources=resources, processes=processes):
                first = self.hold(needs=ONE)
                seen = self.result(use, needs={"gpu": 2, "license": 1, "cpu_millis": 500})
                self.assertEqual((seen["gpu"], seen["license"], "cpu_millis" in seen), ([1, 2], [0], False))
                self.assertEqual(seen["visible"], os.environ.get(VARIABLE))
                self.assertEqual(self.finish(first)["gpu"], [0])
                self.assertEqual(self.result(use, needs=ONE)["gpu"], [0])
                self.assertEqual(self.result(use).keys(), {"pid", "visible"})

    @mock.patch("fairlane._workers._devices.WARNING_GAP", FOREVER)
    def test_a_handler_that_ignores_its_stop_keeps_its_index(self):
        self.client.set_limit(self.queue, cost_rate=(10**6, 60), max_cost=1000)
        with self.worker(use, slots=3, resources=TWO, stop_within=0) as worker:
            hung = self.hold(needs=ONE)
            blocking(worker._core.end_session(worker._session.id))  # so the indexes must also outlive a session
            hung.cancel()
            self.assertEqual(self.result(use, needs=ONE)["gpu"], [1])
            both = self.enqueue(use, needs=TWO, max_run=10, limited_by=[self.queue], cost=100)
            until(lambda: both.get().attempt >= 3)
            self.assertNotIn(str(both.id), lines("attempts"))
            self.assertEqual(len(self.logged("a stopped attempt still uses the devices")), 1)
            path(f"finish {hung.id}").touch()
            self.assertEqual(both.wait(PATIENCE)["gpu"], [0, 1])
            self.assertEqual(self.client.limit(self.queue).total_cost, 100)  # the releases cost nothing

    @mock.patch("fairlane._workers._devices.MAX_WAIT", FOREVER)
    def test_a_job_waits_for_devices_until_they_are_free_or_it_is_stopped(self):
        def waiting():
            job = self.enqueue(use, needs=ONE, max_run=100 * FOREVER)
            until(lambda: job.id in started)
            return job

        started = set()
        options = {"resources": ONE, "grace": PATIENCE + 10, "observe": lambda event: started.add(event.job.id)}
        with self.worker(use, slots=2, **options) as worker:
            for ending in ("free", "shutdown"):
                hung = self.hold(needs=ONE, max_run=2)
                cancelled = waiting()
                cancelled.cancel()
                until(lambda job=cancelled: job.get().state == "cancelled")
                job = waiting()
                if ending == "shutdown":
                    worker._ask_to_stop()
                    until(lambda job=job: job.get().state == "pending")
                path(f"finish {hung.id}").touch()
                if ending == "free":
                    self.assertEqual((job.wait(PATIENCE)["gpu"], job.get().attempt), ([0], 1))
        self.assertEqual((len(lines("attempts")), job.get().charged), (3, 0))

    def test_a_fake_run_has_devices_that_cannot_be_changed(self):
        devices = FakeRun(JobInfo(needs=TWO)).devices
        self.assertEqual((devices, FakeRun().devices), ({"gpu": (0, 1)}, {}))
        with self.assertRaises(TypeError):
            devices["gpu"] = ()


PROGRAM = """
import os
os.environ["SEEN"] = os.environ["CUDA_VISIBLE_DEVICES"]
os.environ["CUDA_VISIBLE_DEVICES"] = "4,5"
from fairlane import Client, Worker, task

@task("see")
def see():
    return [os.environ["SEEN"], os.environ["CUDA_VISIBLE_DEVICES"]]

worker = Worker(Client(), os.environ["LANES"], [see], processes=True, isolate_gpus=True, resources={"gpu": 2})
if __name__ == "__main__":
    worker.run()
"""


class IsolatedTest(DevicesTest):
    def setUp(self):
        super().setUp()
        self.enter(mock.patch.dict(os.environ, {VARIABLE: "GPU-a, 7,MIG-c,-1,9"}))

    def isolated(self, slots, gpus=2, **options):
        return self.worker(use, slots=slots, resources={"gpu": gpus}, processes=True, isolate_gpus=True, lifespan=driver, **options)


class IsolateTest(IsolatedTest):
    def test_the_first_processes_have_a_gpu_each_and_keep_it(self):
        with self.isolated(slots=3):
            until(lambda: len(lines("loaded")) == 2)
            for _ in range(2):
                jobs = [self.hold(needs=ONE) for _ in range(2)]
                seen = [self.finish(job) for job in jobs]
                self.assertEqual(sorted((one["gpu"], one["visible"]) for one in seen), [([0], "GPU-a"), ([1], "7")])
                self.assertEqual(self.result(use)["visible"], "-1")
        self.assertEqual(sorted(lines("loaded")), ["-1", "7", "GPU-a"])
        self.assertEqual(subprocess.getoutput(f"echo ${VARIABLE}"), "GPU-a, 7,MIG-c,-1,9")

    def test_idle_processes_and_their_programs_end_before_their_gpus_are_used(self):
        with self.isolated(slots=1):
            small = self.result(use, "detached program" if sys.platform == "linux" else "program", needs=ONE)
            large = self.result(use, "program", needs=TWO)
            self.assertEqual((large["visible"], is_running(small["pid"]), is_running(small["program"])), ("GPU-a,7", False, False))
            self.assertEqual(self.result(use, needs=TWO)["pid"], large["pid"])
            self.assertEqual(self.result(use, needs=ONE)["visible"], "GPU-a")
        self.assertEqual(lines("shared"), [])

    @unittest.skipUnless(sys.platform == "linux", "needs /proc")
    def test_a_detached_program_of_a_crashed_process_ends_before_its_gpu_is_used(self):
        with self.isolated(slots=1, gpus=1):
            first = self.result(use, "detached program", needs=ONE)
            os.kill(first["pid"], signal.SIGKILL)
            until(lambda: len(lines("loaded")) == 2)
            self.assertEqual((is_running(first["program"]), lines("shared")), (False, []))

    def test_a_job_whose_process_cannot_start_is_released(self):
        path("gpu required").touch()
        with self.isolated(slots=2, gpus=1):
            job = self.enqueue(use)
            self.assertRegex(until(lambda: self.logged(f"releasing job {job.id}"))[0], f"{VARIABLE}=-1 .* no CUDA GPUs")
            self.assertEqual(job.get().charged, 0)
            job.cancel()
            self.assertEqual(self.result(use, needs=ONE)["visible"], "GPU-a")

    def test_a_job_that_waits_for_a_process_holds_only_its_own_slot(self):
        path("slow -1").touch()
        with self.isolated(slots=2, gpus=1) as worker:
            job = self.enqueue(use)
            until(lambda: len(worker._runner.pool._all) == 2)
            for _ in range(2):
                self.assertEqual(self.result(use, needs=ONE)["visible"], "GPU-a")
            path("slow -1").unlink()
            self.assertEqual(job.wait(PATIENCE)["visible"], "-1")

    def test_the_main_module_sees_the_variable_and_cannot_change_it(self):
        self.program(PROGRAM)
        self.assertEqual(self.result(Task("see"), needs=ONE), ["4", "4"])
        self.assertIn(f"the application changed {VARIABLE}", path("stderr").read_text())

    def test_refusals(self):
        for options, words in (
            ({"resources": ONE}, "requires processes=True"),
            ({"processes": True}, "requires the resource gpu"),
            ({"processes": True, "resources": {"gpu": 1025}}, "from 1 to 1024"),
            ({"processes": True, "resources": ONE, "isolate_gpus": "false"}, "expected True or False"),
        ):
            with self.subTest(words), self.assertRaisesRegex(InvalidArgument, words):
                self.worker(use, **{"isolate_gpus": True, **options})
        for own, listed in (("", 0), ("-1", 0), ("0,,1", 1), ("3,3", 1), ("0,-1,1", 1)):
            os.environ[VARIABLE] = own
            with self.subTest(own), self.assertRaisesRegex(InvalidArgument, f"gpu=2, but .* lists only {listed}; declare fewer"):
                self.isolated(slots=1).start()

    def test_the_command_has_both_flags(self):
        def refusal(*flags):
            done = subprocess.run([sys.executable, "-m", "fairlane", "worker", "test_devices", *flags], capture_output=True, text=True)
            self.assertEqual(done.returncode, 2, done.stderr)
            return done.stderr

        self.assertIn("--enforce-memory requires --processes", refusal("--enforce-memory"))
        self.assertIn("lists only 3", refusal("--processes", "--isolate-gpus", "--resource", "gpu=4"))


class SeededTest(IsolatedTest):
    """SEED repeats the choice of jobs."""

    ATTEMPTS = 2000
    ROUND = 100  # jobs

    def test_no_two_live_processes_share_a_gpu(self):
        seed = int(os.environ.get("SEED") or random.randrange(1 << 32))
        rng, names, self.struck = random.Random(seed), ["GPU-a", "7", "MIG-c"], []
        self.enter(mock.patch("fairlane._workers._interrupt.CLEANUP", 0.2))
        with self.subTest(seed=seed), self.isolated(slots=5, gpus=3, stop_within=0.2, grace=0), ThreadPoolExecutor(8) as pool:
            while len(lines("attempts")) < self.ATTEMPTS or {*self.struck} != {"timeout", "cancel", "kill"}:
                # Each change between needs of 1 and 2 starts processes, so one of them prevails in a round.
                usual = rng.choice((1, 2))
                plans = [self.plan(rng, usual) for _ in range(self.ROUND)]
                for (need, _, _), seen in zip(plans, pool.map(self.perform, plans), strict=True):
                    if seen:
                        self.assertEqual(len(seen.get("gpu", ())), need)
                        self.assertEqual(seen["visible"], ",".join(names[index] for index in seen.get("gpu", ())) or "-1")
                self.assertEqual(lines("shared"), [])
            faults = {fault: self.struck.count(fault) for fault in self.struck}
            print(f"seed {seed}: {len(lines('attempts'))} attempts, {len(lines('loaded'))} processes, {faults}", file=sys.stderr)

    def plan(self, rng, usual):
        need = rng.choices((usual, 3 - usual, 0), (96, 1, 3))[0]
        fault = rng.choices(("", "timeout", "cancel", "kill"), (97, 1, 1, 1))[0]
        program = rng.choices(("", "program"), (1, 1) if fault else (98, 2))[0]
        return need, fault, f"{program} {rng.choice(('wait', 'hold', 'hang')) if fault else ''}"

    def perform(self, plan):
        need, fault, how = plan
        options = {"needs": {"gpu": need} if need else None, "max_attempts": 50, "backoff": 0}
        job = self.enqueue(use, how, **options, **({"max_run": 2} if fault == "timeout" else {}))
        if fault:
            pid = next((int(chunk.data) for chunk in job.stream() if chunk.data), None)
            if pid:  # on a slow machine, the first attempt can end before its process has started
                self.struck.append(fault)
                if fault == "kill":
                    os.kill(pid, signal.SIGKILL)
                elif fault == "cancel":
                    job.cancel()
                    return None
        return job.wait(5 * PATIENCE)


if __name__ == "__main__":
    unittest.main()
