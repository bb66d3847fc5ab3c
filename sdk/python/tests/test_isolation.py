"""Resources, quotas, prefixes and suspended workers, on a real cluster that requires API keys."""

from __future__ import annotations

import asyncio
import os
import re
import signal
import subprocess
import sys
import time
import unittest
from datetime import timedelta
from typing import Any
from unittest import mock

from cluster import Cluster

from fairlane import AsyncClient, Client, FairlaneError, InvalidArgument, JobTimedOut, NewJob, QuotaExceeded, Run, Worker, task
from fairlane._network._core import Core
from fairlane._network._http import run
from fairlane.testing import FakeClient

GIB = 1 << 30
MINUTE = timedelta(minutes=1)

SLEEPER = """
from fairlane import Client, Worker, task
Worker(Client(), "sleep:1", [task("size")(lambda args: "sleeper")], name="sleeper").run()
"""


@task("size")
def size(args: None, run: Run) -> Any:
    return [run.memory, dict(run.needs)]


def call(client: Client, method: str, **message: Any) -> dict[str, Any]:
    """Call a method that the SDK does not wrap."""
    return run(client._operations.core.read(method, message, time.monotonic() + 3600))


class IsolationTest(unittest.TestCase):
    cluster: Cluster
    root: Client

    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster = Cluster()
        cls.addClassCleanup(cls.cluster.close)
        data = f"--data={cls.cluster.directory}/n{cls.cluster.leader()}"
        told = subprocess.check_output([cls.cluster.binary, "key", "create", "root", "--role=admin", data], stderr=subprocess.STDOUT)
        subprocess.run([cls.cluster.binary, "auth", "on", "--yes", data], check=True, capture_output=True)
        cls.root = Client(*cls.cluster.endpoints, key=re.findall(r"flk_\w+", told.decode())[0])
        cls.addClassCleanup(cls.root.close)

    def secret(self, name: str, role: str, **limits: Any) -> str:
        return call(self.root, "KeyService/PutKey", key={"name": name, "roles": [f"ROLE_{role.upper()}"], **limits})["secret"]

    def client(self, name: str, role: str, **limits: Any) -> Client:
        client = Client(*self.cluster.endpoints, key=self.secret(name, role, **limits))
        self.addCleanup(client.close)
        return client

    def test_memory_and_resources_reach_the_handler(self) -> None:
        web, gpu = self.client("web", "client"), self.client("gpu", "worker")
        greedy = web.enqueue(size, None, queue="images", needs={"gpu": 3}, start_within=timedelta(hours=1))
        with Worker(gpu, "fast:1@2GiB..4GiB images:4", [size], memory=24 * GIB, resources={"gpu": 2}):
            fits = web.enqueue(size, None, queue="images", memory=22 * GIB, needs={"gpu": 2})
            self.assertEqual(fits.wait(MINUTE), [22 * GIB, {"gpu": 2}])
            info = greedy.get()
            self.assertEqual((info.state, info.needs), ("pending", {"gpu": 3}))
            assert info.start_by and info.enqueued
            self.assertEqual(info.start_by - info.enqueued, timedelta(hours=1))
            self.assertIn("gpu", " ".join(greedy.why().blocked_by))
            # The last 2 GiB are reserved for the other lane.
            with self.assertRaises(JobTimedOut):
                web.enqueue(size, None, queue="images", memory=22 * GIB + 1, start_within=timedelta(seconds=1)).wait(MINUTE)

    def test_a_result_that_the_key_cannot_read_is_an_error(self) -> None:
        with Worker(self.client("private", "worker"), "private:1", [size]):
            job = self.client("owner", "client").enqueue(size, None, queue="private")
            self.assertEqual(job.wait(MINUTE), [0, {}])
        with self.assertRaisesRegex(FairlaneError, "cannot read its result"):
            self.client("other", "client").job(job.id).wait(MINUTE)

    def test_an_invalid_job_in_a_later_request_affects_only_itself(self) -> None:
        jobs = [NewJob.of(size, None, queue="a/b" if place == 1002 else "later") for place in range(1005)]
        outcomes = self.client("later", "client").enqueue_many(jobs)
        self.assertEqual([place for place, one in enumerate(outcomes) if isinstance(one, FairlaneError)], [1002])
        self.assertRegex(str(outcomes[1002]), r"^jobs\[1002\]\.queue .* This job was not enqueued")

    def test_pruning_keeps_to_the_schedules_of_the_key(self) -> None:
        for user in ("ana", "ben"):
            self.root.put_schedule(f"{user}/old", "@yearly", size, None, user=user, group="shop")
        ana = self.client("ana", "worker", roles=["ROLE_WORKER", "ROLE_CLIENT"], users=["ana"])
        with Worker(ana, "shop:1", [size], user="ana", prune_schedules="shop"):
            self.assertEqual(self.root.schedule("ben/old").revision, 1)
            self.assertRaises(FairlaneError, self.root.schedule, "ana/old")

    def test_a_quota_is_an_error_of_its_own(self) -> None:
        web = self.client("flood", "client")
        self.assertEqual(self.root.set_queue("small", max_jobs=1).settings, {"max_jobs": 1})
        first, second = web.enqueue_many([NewJob.of(size, None, queue="small")] * 2)
        self.assertNotIsInstance(first, FairlaneError)
        self.assertIsInstance(second, QuotaExceeded)
        with self.assertRaises(QuotaExceeded) as caught:
            web.enqueue(size, None, queue="small")
        self.assertEqual((caught.exception.metadata["of"], caught.exception.metadata["most"]), ("queue", "1"))

    def test_closing_a_client_ends_its_session(self) -> None:
        key = self.secret("script", "client", quota={"maxSessions": 1})

        async def enqueue() -> None:
            async with AsyncClient(*self.cluster.endpoints, key=key) as client:
                await client.enqueue(size, None, queue="scripts")

        with Client(*self.cluster.endpoints, key=key) as client:
            client.enqueue(size, None, queue="scripts")
            with self.assertRaises(QuotaExceeded):
                asyncio.run(enqueue())
        asyncio.run(enqueue())
        asyncio.run(enqueue())
        self.assertEqual(self.root.queue("scripts").counts.pending, 3)

    def test_a_default_name_gets_the_prefix_of_the_key(self) -> None:
        web, shop = self.client("shop_web", "client", prefix="shop_", users=["*"]), self.client("shop", "worker", prefix="shop_")
        with Worker(shop, "shop_mail:1", [size]):
            job = web.enqueue(size, None, queue="shop_mail")
            job.wait(MINUTE)
            self.assertRegex(job.get().worker, f"^shop_.*-{os.getpid()}-")
        with self.assertRaisesRegex(FairlaneError, "shop_") as caught:
            Worker(shop, "shop_mail:1", [size], name="mine").start()
        self.assertEqual(caught.exception.reason, "OUTSIDE_KEY")

    def test_a_worker_waits_for_the_previous_session_of_its_key(self) -> None:
        laptop = self.client("laptop", "worker", maxSlots=1)
        crashed = call(laptop, "WorkerService/Register", name="crashed", nonce="1", lanes="one:1")
        with self.assertRaises(FairlaneError):
            Worker(laptop, "one:2", [size]).start()  # waiting cannot help
        impatient, patient = Worker(laptop, "one:1", [size]), Worker(laptop, "one:1", [size])
        with self.assertLogs("fairlane", "WARNING") as logs:
            impatient._launch()
            patient._launch()
            self.addCleanup(patient.stop)
            for _ in range(1200):
                if len(logs.output) == 2:
                    break
                time.sleep(0.05)
            impatient.stop()
            call(laptop, "WorkerService/Deregister", session=crashed["session"])
            self.root.enqueue(size, None, queue="one").wait(MINUTE)
        waits = [line for line in logs.output if re.search(r"previous session to expire, in about \d+ s", line)]
        self.assertEqual(len(waits), 2, logs.output)

    def test_a_suspended_worker_gets_no_job(self) -> None:
        variables = {"FAIRLANE_ENDPOINTS": ",".join(self.cluster.endpoints), "FAIRLANE_API_KEY": self.secret("sleeper", "worker")}
        # In a session of its own, because the kernel resumes the stopped members of a process group whose parent shell exits.
        with subprocess.Popen([sys.executable, "-c", SLEEPER], env={**os.environ, **variables}, start_new_session=True) as sleeper:
            try:
                self.assertEqual(self.root.enqueue(size, None, queue="sleep").wait(MINUTE), "sleeper")
                time.sleep(1)  # for its next claim to be parked
                sleeper.send_signal(signal.SIGSTOP)
                time.sleep(5)  # the claim waits 3 s
                job = self.root.enqueue(size, None, queue="sleep")
                with Worker(self.client("awake", "worker"), "sleep:1", [size], name="awake"):
                    job.wait(timedelta(seconds=50))
                self.assertEqual((job.get().worker, job.get().attempt), ("awake", 1))
                sleeper.send_signal(signal.SIGCONT)
                self.assertEqual(self.root.enqueue(size, None, queue="sleep").wait(MINUTE), "sleeper")
            finally:
                sleeper.kill()

    def test_an_empty_value_does_not_widen_a_bulk_change(self) -> None:
        web = self.client("bulk", "client")
        job = web.enqueue(size, None, queue="bulk")
        empty: dict[str, Any] = {"queue": "", "user": "", "kind": None, "schedule": "", "states": [], "labels": {}}
        other = AsyncClient(*self.cluster.endpoints)
        for name, value in empty.items():
            for change in (web.cancel_jobs, web.retry_jobs):
                with self.assertRaisesRegex(InvalidArgument, f"omit {name}"):
                    change(**{name: value})
            for coroutine in (other.cancel_jobs, other.retry_jobs):
                with self.assertRaisesRegex(InvalidArgument, f"omit {name}"):
                    asyncio.run(coroutine(**{name: value}))
        self.assertEqual([one.id for one in web.find_jobs(queue="bulk", kind="", states=[])], [job.id])
        self.assertEqual(web.cancel_jobs(queue="bulk"), 1)


class WithoutClusterTest(unittest.TestCase):
    def test_bad_amounts_are_rejected(self) -> None:
        fake = FakeClient([size])
        bad: Any
        for bad in ({"gpu": 0}, {"gpu": 1.5}, {"gpu": True}, {1: 1}, ["gpu"]):
            with self.assertRaisesRegex(InvalidArgument, "^needs"):
                fake.enqueue(size, None, needs=bad)
            with self.assertRaisesRegex(InvalidArgument, "^resources"):
                Worker(fake, "a:1", [size], resources=bad)
        for bad in (-1, "24GiB", 1.5):
            with self.assertRaisesRegex(InvalidArgument, "^memory"):
                Worker(fake, "a:1", [size], memory=bad)

    def test_the_fake_passes_memory_and_needs_on(self) -> None:
        self.assertEqual(FakeClient([size]).enqueue(size, None, memory=600, needs={"gpu": 1}).wait(), [600, {"gpu": 1}])

    def test_a_leader_that_ignores_resources_is_an_error(self) -> None:
        with (
            mock.patch.object(Core, "call", return_value={"session": "7", "lanes": [{"slots": 1}]}),
            mock.patch.object(Core, "end_session") as end_session,
            self.assertRaisesRegex(FairlaneError, "upgrade every node"),
        ):
            Worker(Client("127.0.0.1:1"), "a:1", [size], resources={"gpu": 1}).start()
        end_session.assert_awaited_once_with("7")
