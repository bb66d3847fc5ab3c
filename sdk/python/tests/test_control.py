"""Updating, deleting and finding jobs, with both clients and both fakes."""

import asyncio
import inspect
import os
import tempfile
import time
import unittest
from contextlib import ExitStack
from datetime import datetime, timedelta, timezone
from unittest import mock

from cluster import shared

from fairlane import AsyncClient, Client, DirectoryStore, FairlaneError, InvalidArgument, JobFailed, NewJob, Task, Worker, task
from fairlane.testing import FakeAsyncClient, FakeClient

HOUR = timedelta(hours=1)


@task("measure", max_attempts=1)
def measure(text: str) -> int:
    if text == "bad":
        raise OSError("Connection refused")
    return len(text)


class Reversing:
    largest = 0

    def encode(self, data):
        self.largest = max(self.largest, len(data))
        return data[::-1]

    def decode(self, data):
        return data[::-1]


async def done(value):
    """Let one test drive both kinds of client."""
    return await value if inspect.isawaitable(value) else value


class ControlTest(unittest.TestCase):
    def work(self, queue, **options):
        client = Client(*shared().endpoints, **options)
        self.addCleanup(client.close)
        worker = Worker(client, f"{queue}:1", [measure], name=queue)
        stack = ExitStack()
        self.addCleanup(stack.close)
        stack.enter_context(worker)
        return client

    def eventually(self, read, want):
        deadline = time.monotonic() + 60
        while (got := read()) != want and time.monotonic() < deadline:
            time.sleep(0.02)
        self.assertEqual(got, want)

    async def refused(self, reason, call, *args):
        with self.assertRaises(FairlaneError) as caught:
            await done(call(*args))
        self.assertEqual(caught.exception.reason, reason)

    def test_single_jobs(self):
        for cls in (Client, AsyncClient, FakeClient, FakeAsyncClient):
            with (
                self.subTest(cls.__name__),
                tempfile.TemporaryDirectory() as folder,
                mock.patch("fairlane._network._core.logger.disabled", True),
            ):
                queue, options = f"control_{cls.__name__}", {"codec": Reversing(), "store": DirectoryStore(folder)}
                real = cls in (Client, AsyncClient)
                if real:
                    self.work(queue, **options)
                asyncio.run(self.single_jobs(cls(*(shared().endpoints if real else [[measure]]), **options), queue))
                self.assertGreater(options["codec"].largest, 2 << 20)
                self.assertTrue(os.listdir(folder))

    async def single_jobs(self, fl, queue):
        options = {"queue": queue, "idempotency_key": queue, "delay": HOUR}
        job = await done(fl.enqueue(measure, "bad", **options))
        await self.refused("WRONG_STATE", job.delete)
        due = datetime.now(timezone.utc).replace(microsecond=0) + 2 * HOUR
        updated = await done(job.update(priority=5, run_at=due))
        self.assertEqual((updated.changed, updated.state, updated.priority, updated.due), (True, "scheduled", 5, due))
        self.assertEqual((await done(job.run_now())).state, "pending")
        with self.assertRaises(JobFailed):
            await done(job.wait(60))
        (attempt,) = await done(job.attempts())
        self.assertEqual((attempt.number, attempt.outcome), (1, "failed"))
        self.assertIn("Connection refused", attempt.error)
        self.assertIsNotNone(attempt.duration)
        await self.refused("WRONG_STATE", job.run_now)
        await self.refused("INVALID_ARGUMENT", job.retry, "good")
        await self.refused("INVALID_ARGUMENT", job.retry, Task("other").with_args("good"))
        edited = await done(job.retry(measure.with_args("x" * (2 << 20))))
        self.assertEqual(await done(edited.wait(60)), 2 << 20)
        await done(job.delete())
        await self.refused("UNKNOWN_JOB", job.get)
        self.assertEqual((await done(fl.enqueue(measure, "bad", **options))).id, job.id)
        self.assertGreater((await done(fl.enqueue(measure, "new", queue=queue))).id, edited.id)
        await done(fl.close())

    def test_searches_counts_and_bulk_changes(self):
        for cls in (Client, AsyncClient):
            with self.subTest(cls.__name__), mock.patch("fairlane._network._core.logger.disabled", True):
                asyncio.run(self.bulk_changes(cls(*shared().endpoints), f"control_bulk_{cls.__name__}"))

    async def bulk_changes(self, operator, queue):
        fl = self.work(queue)
        delayed = fl.enqueue(measure, "later", queue=queue, delay=HOUR)
        job = fl.enqueue(measure, "bad", queue=queue, idempotency_key=queue, max_attempts=2, backoff=HOUR)
        self.eventually(lambda: fl.queue(queue).counts.retrying, 1)
        for one in ({"ids": [job.id]}, {"idempotency_key": queue}, {"worker": queue}, {"error_contains": "REFUSED"}, {"retrying": True}):
            self.eventually(lambda one=one: [info.id for info in fl.find_jobs(queue=queue, **one)], [job.id])
        self.assertEqual(await done(operator.update_jobs(queue=queue, priority=3)), 2)
        self.assertEqual(await done(operator.run_jobs_now(queue=queue, retrying=True)), 1)
        self.assertRaises(JobFailed, job.wait, 60)
        finished = job.get().finished
        self.eventually(lambda: [info.id for info in fl.find_jobs(queue=queue, finished_from=finished)], [job.id])
        self.assertEqual(await done(operator.delete_jobs(queue=queue, finished_before=finished)), 0)
        self.assertEqual(await done(operator.delete_jobs(queue=queue)), 1)
        self.assertEqual((delayed.get().state, delayed.get().priority), ("scheduled", 3))
        fl.set_limit(queue, max_running=1)
        self.assertEqual(await done(operator.update_jobs(queue=queue, add_limit=queue)), 1)
        self.assertEqual((delayed.update(add_limit=queue).changed, delayed.get().limited_by), (False, (queue,)))
        fl.put_schedule(queue, "@yearly", measure, "bad", queue=queue)
        self.addCleanup(fl.delete_schedule, queue)
        fl.trigger_schedule(queue)
        self.eventually(lambda: fl.schedule(queue).failed_in_a_row, 1)
        await done(operator.close())

    def test_a_refused_job_does_not_end_a_bulk_update(self):
        queue = "control_refusing"
        with Client(*shared().endpoints) as fl, mock.patch("fairlane._operations.STEP", 1):
            older, _ = fl.enqueue_many([NewJob.of(measure, "", queue=queue), NewJob.of(measure, "", queue=queue, start_within=HOUR)])
            self.assertRaisesRegex(FairlaneError, "start_within", fl.update_jobs, queue=queue, delay=2 * HOUR)
            self.assertEqual(older.get().state, "scheduled")
            fl.cancel_jobs(queue=queue)

    def test_the_fake_waits_for_a_backoff_above_the_default_maximum_and_cannot_add_a_limit(self):
        with mock.patch("fairlane._network._core.logger.disabled", True):
            first, second = FakeClient(tasks=[measure], eager=True).enqueue(measure, "bad", max_attempts=2, backoff=HOUR).attempts()
        self.assertGreaterEqual((second.started - first.ended).total_seconds(), 3600)
        self.assertRaises(NotImplementedError, FakeClient().enqueue(measure, "").update, add_limit="api")

    def test_values_that_would_widen_a_selection_are_rejected(self):
        fl = FakeClient()
        for bad in ({"ids": []}, {"ids": "12"}, {"ids": [0]}, {"retrying": False}, {"error_contains": ""}, {"worker": None}):
            self.assertRaises(InvalidArgument, list, fl.find_jobs(**bad))
            self.assertRaises(InvalidArgument, fl.delete_jobs, queue="q", **bad)
        for unset in (None, datetime.fromtimestamp(0, timezone.utc)):
            self.assertRaises(InvalidArgument, fl.delete_jobs, queue="q", finished_before=unset)
            self.assertRaises(InvalidArgument, list, fl.find_jobs(finished_from=unset))
        for bad in ({}, {"delay": -1}, {"delay": 0, "run_at": datetime.now(timezone.utc)}, {"run_at": datetime.now()}):
            self.assertRaises(InvalidArgument, fl.update_jobs, queue="q", **bad)
