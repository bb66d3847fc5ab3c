"""What a worker promises, on a real cluster whose leaders die."""

from __future__ import annotations

import asyncio
import atexit
import base64
import json
import os
import queue
import signal
import subprocess
import sys
import threading
import time
import unittest
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any

from cluster import Cluster, free_ports, shared

from fairlane import (
    AsyncClient,
    Client,
    Discard,
    FairlaneError,
    GiveBack,
    InvalidArgument,
    JobFailed,
    RetryAfter,
    Run,
    Snooze,
    Task,
    Worker,
    WorkerEvent,
    task,
)

# How long a handler blocks, in milliseconds: several of the shortest leases, or two minutes.
BLOCK = 120_000 if os.environ.get("FAIRLANE_LONG_TESTS") else 10_000
# Only a test of leases takes the shortest one, which expires when the machine stalls for a few seconds.
SHORT_LEASE = {"leaseMs": 3000, "heartbeatMs": 1000}
USUAL_LIMITS = {"leaseMs": 60_000, "heartbeatMs": 1000, "exclusionWindowMs": 0}  # no exclusion: one worker may take a job again
HOUR = 3_600_000


class Program:
    """The scenario program: a worker in a process of its own, which can be frozen and killed."""

    def __init__(self, cluster: Cluster, **variables: str) -> None:
        here = Path(__file__).parent
        environment = {**os.environ, "PYTHONPATH": f"{here.parent}:{here}", **variables}
        self.process = subprocess.Popen(
            [sys.executable, str(here / "scenario.py")],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env=environment,
        )
        self.events: queue.Queue[dict[str, Any]] = queue.Queue()
        self.log: queue.Queue[str] = queue.Queue()
        self._answers: dict[int, queue.Queue[dict[str, Any]]] = {}
        for reader in (self._read, self._read_log):
            threading.Thread(target=reader, daemon=True).start()
        self.call("client", name="c", endpoints=cluster.endpoints)

    def _read(self) -> None:
        assert self.process.stdout
        for line in self.process.stdout:
            message = json.loads(line)
            (self.events if "event" in message else self._answers[message["id"]]).put(message)

    def _read_log(self) -> None:
        assert self.process.stderr
        for line in self.process.stderr:
            sys.stderr.write(line.decode())
            self.log.put(line.decode())

    def logged(self, words: str, seconds: float = 30) -> str:
        """Wait for a line of the log."""
        while words not in (line := self.log.get(timeout=seconds)):
            pass
        return line

    def begin(self, call: str, **options: Any) -> queue.Queue[dict[str, Any]]:
        """Send a request."""
        number = len(self._answers) + 1
        answer = self._answers[number] = queue.Queue()
        assert self.process.stdin
        self.process.stdin.write(json.dumps({"id": number, "call": call, "with": options}).encode() + b"\n")
        self.process.stdin.flush()
        return answer

    def call(self, call: str, **options: Any) -> Any:
        """Send a request and wait for its answer."""
        answer = self.begin(call, **options).get(timeout=60)
        if "error" in answer:
            raise AssertionError(answer["error"])
        return answer["ok"]

    def enqueue(self, *steps: Any, **options: Any) -> str:
        """Add a job that takes these steps."""
        return self.call("enqueue", kind="steps", json=json.dumps({"do": steps}), **options)["id"]

    def event(self, name: str, job: str, seconds: float = 30) -> dict[str, Any]:
        """Wait for an event of a job; others are dropped."""
        end = time.monotonic() + seconds
        while True:
            message = self.events.get(timeout=max(end - time.monotonic(), 0.001))
            if (message["event"], message["job"]) == (name, job):
                return message

    def started(self, *jobs: str) -> None:
        """Wait until all these jobs run, whichever begins first."""
        missing = set(jobs)
        while missing:
            message = self.events.get(timeout=30)
            if message["event"] == "started":
                missing.discard(message["job"])

    def close(self) -> None:
        """Kill the program."""
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGCONT)
            self.process.kill()
        self.process.wait()
        for stream in (self.process.stdin, self.process.stdout, self.process.stderr):
            assert stream
            stream.close()


class WorkerTest(unittest.TestCase):
    cluster: Cluster

    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster = Cluster()
        cls.cluster.set(**USUAL_LIMITS)

    @classmethod
    def tearDownClass(cls) -> None:
        cls.cluster.close()

    def program(self, lanes: str = "", **options: Any) -> Program:
        variables = options.pop("variables", {})
        program = Program(self.cluster, **variables)
        self.addCleanup(program.close)
        if lanes:
            program.call("worker", name=f"w{program.process.pid}", lanes=lanes, kinds=["steps"], **options)
        return program

    def test_outcomes(self) -> None:
        for options in ({}, {"async": True}, {"processes": True}):
            with self.subTest(**options):
                program = self.program("outcomes:2", **options)
                q = {"queue": "outcomes"}
                job = program.enqueue(["write", "Ä, 😀\n"], ["progress", 0.5, "half"], ["return", {"a": [1, None]}], **q)
                self.assertEqual(program.call("wait", id=job), {"a": [1, None]})
                self.assertEqual(program.call("output", id=job)["data"], "w4QsIPCfmIAK")

                job = program.enqueue(["fail", "no luck"], limits={"maxAttempts": 2, "backoffFirstMs": 0}, **q)
                error = program.begin("wait", id=job).get(timeout=30)["error"]
                self.assertEqual(error["reason"], "JOB_FAILED")
                self.assertIn("RuntimeError: no luck", error["message"])
                self.assertIn("scenario.py", error["message"])  # the stack
                self.assertEqual(program.call("get", id=job)["attempt"], 2)

                job = program.enqueue(["discard", "never"], **q)
                self.assertIn("never", program.begin("wait", id=job).get(timeout=30)["error"]["message"])
                self.assertEqual(program.call("get", id=job)["attempt"], 1)

                for word, charged in (("retry_after", 1), ("snooze", 0)):
                    job = program.enqueue([word, 600_000], **q)
                    program.event("ended", job)
                    end = time.monotonic() + 60
                    while (info := program.call("get", id=job))["state"] != "scheduled" and time.monotonic() < end:
                        time.sleep(0.02)
                    self.assertEqual((info["state"], info["charged"]), ("scheduled", charged))
                program.call("stop", name=f"w{program.process.pid}")
                self.assertEqual(program.call("close"), {"threads": []})

    def test_a_handler_that_blocks_keeps_its_lease(self) -> None:
        # In a thread without the interpreter's lock, on the loop, and in a process that holds the lock.
        cases: list[dict[str, Any]] = [{}, {"async": True}, {"processes": True, "variables": {"SCENARIO_HOLD_LOCK": "1"}}]
        running: list[tuple[Program, str]] = []
        for index, options in enumerate(cases):
            program = self.program(f"blocks{index}:1 other{index}:1", **options)
            running.append((program, program.enqueue(["block", BLOCK], ["return", "kept"], queue=f"blocks{index}", limits=SHORT_LEASE)))
        for index, (program, job) in enumerate(running):
            if not cases[index].get("async"):  # one loop runs one thing at a time
                other = program.enqueue(["return", 1], queue=f"other{index}")
                self.assertEqual(program.call("wait", id=other), 1)
            self.assertEqual(program.begin("wait", id=job).get(timeout=BLOCK / 1000 + 30).get("ok"), "kept")
            self.assertEqual(program.call("get", id=job)["attempt"], 1)

    def test_a_thread_that_holds_the_interpreters_lock_loses_its_job_and_is_told_why(self) -> None:
        program = self.program("holds:1", variables={"SCENARIO_HOLD_LOCK": "1"})
        job = program.enqueue(["block", 5000], ["return", "late"], queue="holds", limits={**SHORT_LEASE, "maxAttempts": 1})
        self.assertEqual(program.begin("wait", id=job).get(timeout=60)["error"]["reason"], "JOB_TIMED_OUT")
        self.assertIn("processes=True", program.logged("no thread of this process ran"))

    def test_a_cancel_reaches_the_handler_at_once(self) -> None:
        self.cluster.set(leaseMs=3 * HOUR, heartbeatMs=HOUR)  # so that no heartbeat can tell it
        self.addCleanup(self.cluster.set, **USUAL_LIMITS)
        for options in ({}, {"async": True}, {"processes": True}):
            with self.subTest(**options):
                program = self.program("cancels:1", **options)
                job = program.enqueue(["until_stopped"], queue="cancels")
                program.event("started", job)
                self.assertTrue(program.call("cancel", id=job)["cancelled"])
                self.assertEqual(program.event("stopped", job)["why"], "CANCELLED")
                following = program.enqueue(["return", 1], queue="cancels")
                self.assertEqual(program.call("wait", id=following), 1)
                program.call("stop", name=f"w{program.process.pid}")

    def test_a_frozen_worker_loses_its_job_and_its_late_result(self) -> None:
        first = self.program("freezes:1")
        job = first.enqueue(["hold"], ["return", "done"], queue="freezes", limits=SHORT_LEASE)
        started = first.event("started", job)
        first.process.send_signal(signal.SIGSTOP)
        second = self.program("freezes:1")
        second.call("go_on", id=job)
        again = second.event("started", job)
        self.assertGreater(int(again["fence"]), int(started["fence"]))
        self.assertEqual(second.call("wait", id=job), "done")
        first.process.send_signal(signal.SIGCONT)
        first.call("go_on", id=job)
        first.event("ended", job)  # told that it is lost, or sooner with a result, which is refused
        following = first.enqueue(["return", 1], queue="freezes")
        self.assertEqual(first.call("wait", id=following), 1)
        info = first.call("get", id=job)
        self.assertEqual((info["state"], info["fence"]), ("succeeded", again["fence"]))

    def test_draining_waits_for_a_handler(self) -> None:
        program = self.program("waits:1", graceMs=HOUR)
        job = program.enqueue(["hold"], ["return", "counts"], queue="waits")
        program.started(job)
        stopping = program.begin("stop", name=f"w{program.process.pid}")
        with self.assertRaises(queue.Empty):
            stopping.get(timeout=0.5)
        program.call("go_on", id=job)
        self.assertEqual(stopping.get(timeout=60).get("ok"), {})
        self.assertEqual(program.call("get", id=job)["state"], "succeeded")

    def test_draining_gives_back_what_does_not_end(self) -> None:
        program = self.program("drains:1", graceMs=500)
        endless = program.enqueue(["until_stopped"], queue="drains")
        program.started(endless)
        late = program.enqueue(["return", 1], queue="drains")
        stopping = program.begin("stop", name=f"w{program.process.pid}")
        self.assertEqual(program.event("stopped", endless)["why"], "DRAINING")
        self.assertEqual(stopping.get(timeout=60).get("ok"), {})
        for job in (endless, late):
            info = program.call("get", id=job)
            self.assertEqual((info["state"], info["charged"]), ("pending", 0))

    def test_a_main_program_ends_by_itself(self) -> None:
        for grace, state in ((HOUR, "succeeded"), (500, "pending")):
            with self.subTest(grace=grace):
                program = self.program()
                program.call("run", name=f"w{program.process.pid}", lanes="programs:1", kinds=["steps"], graceMs=grace)
                job = program.enqueue(["hold"], ["return", 1], queue="programs")
                program.started(job)
                for number in (signal.SIGTERM, signal.SIGINT):  # two kinds are one request
                    program.process.send_signal(number)
                if state == "succeeded":
                    with self.assertRaises(subprocess.TimeoutExpired):
                        program.process.wait(0.5)
                    program.begin("go_on", id=job)
                else:
                    self.assertEqual(program.event("ended", job)["why"], "DRAINING")
                self.assertEqual(program.process.wait(60), 0)
                with Client(*self.cluster.endpoints) as client:
                    info = client.job(int(job)).get()
                self.assertEqual((info.state, info.charged), (state, 0))

    def test_one_slot_never_runs_two_jobs_while_leaders_die(self) -> None:
        program = self.program("slot:1")
        jobs = [program.enqueue(["write", f"{i}\n"], ["sleep", 20], ["return", i], queue="slot") for i in range(200)]
        for _ in range(3):
            killed = self.cluster.kill_leader()
            time.sleep(1.5)
            self.cluster.start(killed)
        self.assertEqual([program.call("wait", id=job) for job in jobs], list(range(200)))
        running, started = 0, 0
        while not program.events.empty():
            running += {"started": 1, "ended": -1}.get((event := program.events.get())["event"], 0)
            started += event["event"] == "started"
            self.assertIn(running, (0, 1))
        self.assertEqual(started, 200)
        infos = [program.call("get", id=job) for job in jobs]
        self.assertEqual({(info["state"], info["attempt"]) for info in infos}, {("succeeded", 1)})
        self.assertEqual(program.call("output", id=jobs[-1])["data"], "MTk5Cg==")

    def test_a_silent_handler_keeps_its_lease_while_leaders_die(self) -> None:
        program = self.program("silent:1")
        job = program.enqueue(["sleep", 9000], ["return", "kept"], queue="silent", limits=SHORT_LEASE)
        program.event("started", job)
        for _ in range(2):
            killed = self.cluster.kill_leader()
            self.cluster.leader()
            self.cluster.start(killed)
            time.sleep(2)
        self.assertEqual(program.call("wait", id=job), "kept")
        self.assertEqual(program.call("get", id=job)["attempt"], 1)

    def test_readers_miss_nothing_while_leaders_die(self) -> None:
        program = self.program("writes:1")
        client = Client(*self.cluster.endpoints)
        self.addCleanup(client.close)
        start = next(iter(client.events("0"))).id
        lines = [f"Zeile {i}: Äh 😀\n" for i in range(60)]
        steps = [step for line in lines for step in (["write", line], ["sleep", 100])]
        job = program.enqueue(*steps, ["return", 1], queue="writes")
        events: list[str] = []

        def watch() -> None:
            for event in client.events(start, queue="writes"):
                events.append(event.id)
                if event.kind == "job_finished":
                    return

        watcher = threading.Thread(target=watch)
        watcher.start()
        reading = program.begin("output", id=job)
        for _ in range(2):
            killed = self.cluster.kill_leader()
            time.sleep(1.5)
            self.cluster.start(killed)
        text = "".join(lines).encode()
        for output in (reading.get(timeout=60), program.begin("output", id=job).get(timeout=30)):
            self.assertEqual(output.get("ok"), {"data": base64.b64encode(text).decode(), "restarted": False})
        watcher.join(30)
        late = client.events(start, queue="writes")
        self.assertEqual(events, [next(late).id for _ in events])
        self.assertEqual(len(events), 4)  # enqueued, ready, claimed, finished

    def test_the_text_of_a_failed_attempt_is_void(self) -> None:
        program = self.program("voids:1")
        job = program.enqueue(
            ["write", "half an ans"], ["sleep", 500], ["fail", "no"], queue="voids", limits={"maxAttempts": 2, "backoffFirstMs": 0}
        )
        reading = program.begin("output", id=job)
        self.assertEqual(reading.get(timeout=30)["error"]["reason"], "JOB_FAILED")
        client = Client(*self.cluster.endpoints)
        self.addCleanup(client.close)
        text, restarts = b"", 0
        with self.assertRaises(JobFailed):
            for chunk in client.job(int(job)).retry().stream():
                if chunk.restarted:
                    text, restarts = b"", restarts + 1
                text += chunk.data
        self.assertEqual((text, restarts), (b"half an ans", 1))

    def test_without_a_majority_handlers_are_told(self) -> None:
        program = self.program("majority:1")
        job = program.enqueue(["until_stopped"], queue="majority", limits=SHORT_LEASE)
        program.event("started", job)
        leader = self.cluster.leader()
        down = [leader, (leader + 1) % 3]
        for node in down:
            self.cluster.signal(node, signal.SIGKILL)
        try:
            self.assertEqual(program.event("stopped", job)["why"], "LOST_CLAIM")
        finally:
            for node in down:
                self.cluster.start(node)
        program.event("started", job)  # all goes on
        self.assertTrue(program.call("cancel", id=job)["cancelled"])


@task("tick", queue="ticks")
def tick(args: str, run: Run) -> None:
    fired.append((run.fire_time, args, threading.current_thread().name))


tick.schedule("ticks/second", "@every 1s", "now", misfire_grace=None, catch_up="all")
fired: list[tuple[datetime | None, str, str]] = []


class Backwards:
    """A codec that anybody can undo, if he has the key."""

    def __init__(self, key: bool = True) -> None:
        self.key = key

    def encode(self, data: bytes) -> bytes:
        return data[::-1]

    def decode(self, data: bytes) -> bytes:
        if not self.key:
            raise KeyError("no such key")
        return data[::-1]


@task("shout", queue="coded")
def shout(args: Any, run: Run) -> str:
    assert (run.job.data or run.job.json) == (args if isinstance(args, bytes) else f'"{args}"')
    return "HELLO"


opened: list[asyncio.AbstractEventLoop | None] = []


@asynccontextmanager
async def connections() -> AsyncGenerator[None, None]:
    opened.append(asyncio.get_running_loop())
    task = asyncio.current_task()
    yield
    assert task is asyncio.current_task()  # for anyio
    opened.clear()


@task("where", queue="where", max_attempts=1)
async def where(args: None) -> tuple[int, bool]:
    return os.getpid(), opened == [asyncio.get_running_loop()]


@task("picky", queue="picky", max_attempts=1)
def picky(args: None, run: Run) -> int:
    if run.attempt == 1:
        raise GiveBack(timedelta(milliseconds=10), "no graphics card")
    return run.attempt


@task("busy", queue="busy")
def busy(forever: bool, run: Run) -> int:
    run.write("begun\n")
    while forever:
        run.progress(0.5)
        time.sleep(0.05)
    return 1


class Unfinished(Snooze):
    def __init__(self) -> None:  # without that of Snooze
        pass


KINDS_HEARD = ("started", "returned", "finished")


class ReplicasTest(unittest.TestCase):
    """Workers in the process of the test."""

    def setUp(self) -> None:
        self.client = Client(*shared().endpoints)
        self.addCleanup(self.client.close)

    def test_replicas_declare_one_schedule(self) -> None:
        with Worker(self.client, "ticks:1", [tick]), Worker(self.client, "ticks:1", [tick]), Worker(self.client, "ticks:1", [tick]):
            end = time.monotonic() + 60
            while len(fired) < 4 and time.monotonic() < end:
                time.sleep(0.05)
        self.client.delete_schedule("ticks/second")
        times = [at for at, *_ in fired]
        self.assertGreaterEqual(len(times), 4)
        self.assertEqual(len(times), len(set(times)))
        self.assertTrue(all(at and at.microsecond == times[0].microsecond for at in times if times[0]))  # on the grid, not by the clock

    def test_processes_are_prepared_and_replaced(self) -> None:
        with Worker(self.client, "where:1", [where], processes=True, jobs_per_process=2, lifespan=connections):
            places = [self.client.enqueue(where, None).wait() for _ in range(4)]
        self.assertEqual([prepared for _, prepared in places], [True] * 4)
        first, second, third, fourth = [process for process, _ in places]
        self.assertEqual((first, third), (second, fourth))
        self.assertEqual(len({first, third, os.getpid()}), 3)
        with self.assertRaises(InvalidArgument):
            Worker(self.client, "where:1", [where], processes=True, lifespan=lambda: connections())

    def test_a_forked_process_leaves_those_of_its_parent_alone(self) -> None:
        with Worker(self.client, "where:1", [where], processes=True, lifespan=connections):
            first, _ = self.client.enqueue(where, None).wait()
            if not (child := os.fork()):
                os.close(2)  # multiprocessing complains there about children that aren't its own
                atexit._run_exitfuncs()  # what sys.exit does
                os._exit(0)
            self.assertEqual(os.waitpid(child, 0)[1], 0)
            self.assertEqual(self.client.enqueue(where, None).wait()[0], first)

    def test_handlers_share_the_loop_of_a_program(self) -> None:
        async def program() -> tuple[int, bool]:
            async with AsyncClient(*shared().endpoints) as client, Worker(self.client, "where:1", [where], lifespan=connections):
                self.assertEqual(opened, [asyncio.get_running_loop()])
                return await (await client.enqueue(where, None)).wait()

        self.assertEqual(asyncio.run(program()), (os.getpid(), True))
        self.assertEqual(opened, [])

    def test_jobs_without_a_task_and_what_an_observer_hears(self) -> None:
        @task("anything")
        def anything(args: int, run: Run) -> str:
            return f"{run.job.kind} {1 // args}"

        heard: list[WorkerEvent] = []
        with Worker(self.client, "rest:1", [], rest=anything, observe=heard.append):
            good, bad = (self.client.enqueue(Task("other"), args, queue="rest", max_attempts=1) for args in (1, 0))
            self.assertEqual(good.wait(), "other 1")
            self.assertRaises(JobFailed, bad.wait)
        self.assertEqual([(event.kind, event.job.id) for event in heard if event.job.id == good.id], [(k, good.id) for k in KINDS_HEARD])
        errors = [event.error for event in heard if event.error]
        self.assertEqual([type(error) for error in errors], [ZeroDivisionError])

    def test_a_worker_gives_back_what_it_cannot_do(self) -> None:
        with Worker(self.client, "picky:1", [picky]), self.assertLogs("fairlane", "WARNING") as logs:
            job = self.client.enqueue(picky, None)
            self.assertEqual(job.wait(), 2)
        self.assertEqual(job.get().charged, 0)
        self.assertIn("no graphics card", str(logs.output))

    def test_the_cluster_sees_what_a_codec_made(self) -> None:
        coded = Client(*shared().endpoints, codec=Backwards())
        self.addCleanup(coded.close)
        for processes in (False, True):
            with self.subTest(processes=processes), Worker(coded, "coded:1", [shout], processes=processes):
                for args, kind in (("Ä 😀", b"j"), (b"hello", b"b")):
                    plain = f'"{args}"'.encode() if isinstance(args, str) else args
                    job = coded.enqueue(shout, args)
                    self.assertEqual(job.wait(), "HELLO")
                    # The marks are those of the Go SDK.
                    stored, seen = self.client.job(job.id).get(), job.get()
                    self.assertEqual((stored.json, stored.data), (None, b"\0flc" + kind + plain[::-1]))
                    self.assertEqual(stored.result, b"\0flcb" + b'"HELLO"'[::-1])
                    self.assertEqual((seen.json or "").encode() or seen.data, plain)
                # What was added without one is read as it is.
                self.assertEqual(coded.job(self.client.enqueue(shout, "plain").id, shout).wait(), "HELLO")
        put = [coded.put_schedule("coded", "@yearly", shout, "a") for _ in range(2)]
        self.assertEqual(put, ["created", "unchanged"])
        self.client.delete_schedule("coded")

    def test_a_worker_without_the_key_fails_the_attempt(self) -> None:
        with Client(*shared().endpoints, codec=Backwards(key=False)) as keyless, Worker(keyless, "coded:1", [shout]):
            job = keyless.enqueue(shout, "a", max_attempts=1)
            with self.assertRaises(JobFailed) as caught:
                job.wait()
            self.assertIn("args: codec: 'no such key'", str(caught.exception))
            with self.assertLogs("fairlane", "WARNING"):
                self.assertEqual(job.get().data, b'\0flcj"a"')

    def test_what_is_refused_is_told_at_the_start(self) -> None:
        with self.assertRaises(FairlaneError) as caught:
            Worker(self.client, "ticks", [tick]).start()
        self.assertEqual(caught.exception.reason, "BAD_LANES")

        one: Any = tick
        for tasks in ([], [Task("tick")], [tick, tick], one):
            with self.assertRaises(InvalidArgument):
                Worker(self.client, "ticks:1", tasks)

    def test_a_result_that_is_too_large_fails_the_job_once(self) -> None:
        @task("large", queue="large")
        def large(args: int) -> bytes:
            return b"a" * args

        with Worker(self.client, "large:1", [large]):
            self.assertEqual(len(self.client.enqueue(large, 1 << 20).wait()), 1 << 20)
            for size in ((1 << 20) + 1, 8 << 20):
                job = self.client.enqueue(large, size)
                with self.assertRaises(JobFailed) as caught:
                    job.wait(timedelta(seconds=20))
                self.assertIn("result", str(caught.exception))
                self.assertEqual(job.get().attempt, 1)

    def test_what_a_handler_raises_wrongly_fails_no_other_job(self) -> None:
        number: Any = "30s"
        raised = {
            "'colour'": lambda: Discard(KeyError("colour")),
            "for example RetryAfter(30)": lambda: RetryAfter(number),
            "for example Snooze(30)": lambda: Snooze(number),
            "no attribute 'delay'": Unfinished,
        }
        begun, go_on = threading.Event(), threading.Event()
        self.addCleanup(go_on.set)

        @task("wrong", queue="wrong", max_attempts=1)
        def wrong(args: str) -> None:
            raise raised[args]()

        @task("good", queue="wrong", max_attempts=1)
        def good(args: None, run: Run) -> bool:
            begun.set()
            go_on.wait()
            return run.stopped()

        with Worker(self.client, "wrong:2", [wrong, good]):
            other = self.client.enqueue(good, None)
            self.assertTrue(begun.wait(20))
            for words in raised:
                with self.subTest(words), self.assertRaises(JobFailed) as caught:
                    self.client.enqueue(wrong, words).wait(timedelta(seconds=20))
                self.assertIn(words, str(caught.exception))
            go_on.set()
            self.assertIs(other.wait(timedelta(seconds=20)), False)

    def test_a_delay_that_the_cluster_refuses_fails_the_attempt(self) -> None:
        @task("never", queue="never", max_attempts=1)
        def never(args: None) -> None:
            raise RetryAfter(timedelta.max)

        with Worker(self.client, "never:1", [never]), self.assertRaises(JobFailed) as caught:
            self.client.enqueue(never, None).wait(timedelta(seconds=20))
        self.assertIn("rejected", str(caught.exception))

    def test_much_output_at_the_end_is_stored_once(self) -> None:
        @task("report", queue="report")
        async def report(size: int, run: Run) -> int:
            run.progress(0.5, "half\0")  # the cluster takes no NUL there
            run.write(b"a" * size + b"end")
            return run.attempt

        with Worker(self.client, "report:1", [report]):
            job = self.client.enqueue(report, 1_900_000)
            self.assertEqual(job.wait(timedelta(seconds=20)), 1)
        self.assertTrue(b"".join(chunk.data for chunk in job.stream(allow_gaps=True)).endswith(b"aend"))  # the cluster keeps the last MiB

    def test_a_process_that_reports_progress_is_killed_too(self) -> None:
        with Worker(self.client, "busy:1", [busy], processes=True, stop_within=timedelta(milliseconds=100)):
            job = self.client.enqueue(busy, True)
            next(iter(job.stream()))  # it runs
            job.cancel()
            self.assertEqual(self.client.enqueue(busy, False).wait(timedelta(seconds=20)), 1)

    def test_a_process_that_does_not_find_its_task_says_so(self) -> None:
        @task("hidden", queue="hidden", max_attempts=1)
        def hidden(args: int) -> int:
            return args

        with Worker(self.client, "hidden:1", [hidden], processes=True), self.assertRaises(JobFailed) as caught:
            self.client.enqueue(hidden, 1).wait(timedelta(seconds=60))
        self.assertIn("at the top level of a module", str(caught.exception))

    def test_a_name_is_taken_over(self) -> None:
        first = Worker(self.client, "named:1", [tick], name="only")
        first.start()
        with Worker(self.client, "named:1", [tick], name="only"):
            with self.assertRaises(FairlaneError) as caught:
                first.join()
            self.assertEqual(caught.exception.reason, "SESSION_REPLACED")

    def test_a_worker_can_be_stopped_while_no_node_answers(self) -> None:
        with Client(f"127.0.0.1:{free_ports(1)[0]}") as nowhere:
            worker = Worker(nowhere, "ticks:1", [tick])
            starting = threading.Thread(target=worker.start)
            starting.start()
            time.sleep(0.2)
            worker.stop()  # it would try to register for ever
            starting.join(60)
            self.assertFalse(starting.is_alive())


if __name__ == "__main__":
    unittest.main()
