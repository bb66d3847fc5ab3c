"""Unique jobs, dependencies and batches. The same cases run against the fakes and against a cluster that requires API keys."""

import asyncio
import functools
import subprocess
import tempfile
import threading
import time
import unittest
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from datetime import timedelta
from unittest import mock

from cluster import Cluster

from fairlane import (
    AsyncClient,
    BatchClosed,
    Client,
    DirectoryStore,
    FairlaneError,
    InvalidArgument,
    JobCancelled,
    JobFailed,
    JobTimedOut,
    Middleware,
    NewJob,
    NoAnswer,
    ResultsMissing,
    Run,
    Task,
    UniqueConflict,
    Worker,
    task,
)
from fairlane.testing import FakeAsyncClient, FakeClient, FakeRun

HOUR = timedelta(hours=1)
PATIENCE = 60


@dataclass
class Image:
    name: str


@task("draw", max_attempts=1)
def draw(prompt: str) -> Image:
    if prompt == "bad":
        raise OSError("out of ink")
    return Image(prompt)


def summary(run, results):
    counts = run.prerequisites
    return f"{counts.succeeded}/{counts.failed}/{counts.cancelled} " + ",".join(x.result.name if x.succeeded else x.state for x in results)


@task("zip", max_attempts=1)
def make_zip(run: Run, allow_missing: bool = False) -> str:
    return summary(run, run.results(draw, allow_missing=allow_missing))


@task("zip_async", max_attempts=1)
async def make_zip_async(run: Run) -> str:
    return summary(run, [one async for one in run.results(draw)])


@task("collect", max_attempts=1)
def collect(run: Run) -> list[str]:
    return [str(one.result) for one in run.results()]


actions = {}


@task("act", max_attempts=1)
def act(run: Run, name: str) -> str:
    return str(actions[name](run))


TASKS = [draw, make_zip, make_zip_async, collect, act]


class Reversing:
    def encode(self, data):
        return data[::-1]

    def decode(self, data):
        return data[::-1]


class IntoQueue(Middleware):
    """Gives each test its own queue."""

    def __init__(self, queue):
        self.queue = queue

    @contextmanager
    def around_enqueue(self, jobs):
        for job in jobs:
            job.options.setdefault("queue", self.queue)
        yield


class Cases:
    """A subclass provides ``connect``, and ``work``, before which no job starts."""

    def setUp(self):
        self.stack = ExitStack()
        self.addCleanup(self.stack.close)
        self.stack.enter_context(mock.patch("fairlane._network._core.logger.disabled", True))
        self.stack.enter_context(mock.patch("fairlane._results.PAGE", 2))
        self.queue = self._testMethodName[:64]
        self.options = {"middleware": [IntoQueue(self.queue)]}

    @functools.cached_property
    def fl(self):
        return self.stack.enter_context(self.connect())

    def refused(self, reason, call, *args, **options):
        with self.assertRaises(FairlaneError) as caught:
            call(*args, **options)
        self.assertEqual(caught.exception.reason, reason, caught.exception)

    def test_a_unique_key_is_held_until_the_first_claim(self):
        fl = self.fl
        first, second = fl.enqueue_many([NewJob.of(draw, name, unique="k") for name in "ab"])
        self.assertEqual((second.id, first.deduplicated, second.deduplicated, first.get().unique), (first.id, False, True, "k"))
        for other in ({"user": "ben"}, {"queue": f"{self.queue[:60]}_2"}, {"unique": "l"}):
            self.assertFalse(fl.enqueue(draw, "c", **{"unique": "k", **other}).deduplicated)
        self.assertTrue(fl.enqueue(draw, "c", unique="l").cancel())
        self.assertFalse(fl.enqueue(draw, "c", unique="l").deduplicated)
        jobs = {}
        for until in ("claimed", "ended"):
            actions[until] = lambda run, until=until: fl.enqueue(act, until, unique=until, delay=HOUR).deduplicated
            jobs[until] = fl.enqueue(act, until, unique=until, unique_until=until)
        self.work()
        self.assertEqual([job.wait(PATIENCE) for job in (first, *jobs.values())], [Image("a"), "False", "True"])
        self.assertFalse(fl.enqueue(act, "ended", unique="ended", delay=HOUR).deduplicated)

    def test_debouncing_keeps_the_last_arguments_and_the_maximum_delay(self):
        first = self.fl.enqueue(draw, "a", unique="k", debounce=HOUR, max_debounce=2 * HOUR)
        due = first.get().due
        self.assertEqual(self.fl.enqueue(draw, "b", unique="k", debounce=5 * HOUR).id, first.id)
        self.fl.enqueue(draw, "ignored", unique="k")
        self.assertEqual((first.get().state, first.get().due), ("scheduled", due + HOUR))
        first.run_now()
        self.work()
        self.assertEqual(first.wait(PATIENCE), Image("b"))

    def test_invalid_requests_create_nothing(self):
        fl = self.fl
        plain, foreign, batch = fl.enqueue(draw, "a", unique="k"), fl.enqueue(draw, "a", user="ben"), fl.batch(make_zip)
        for options in (
            {"debounce": 5},
            {"unique_until": "ended"},
            {"unique": "k", "max_debounce": 5},
            {"unique": "k", "debounce": 5, "max_debounce": 4},
            {"unique": "k", "debounce": 5, "unique_until": "ended"},
            {"unique": "k", "debounce": 5, "delay": 5},
            {"batch": plain},
            {"batch": batch, "after": plain},
            {"after": range(1, 102)},
        ):
            with self.subTest(options):
                self.refused("INVALID_ARGUMENT", fl.enqueue, draw, "a", **options)
        for options in ({"after": [plain, 2**64 - 1]}, {"after": foreign}, {"batch": 2**53 + 1}, {"batch": batch, "user": "ben"}):
            with self.subTest(options):
                self.refused("UNKNOWN_JOB", fl.enqueue, draw, "a", **options)
        for options in ({"batch": batch}, {"after": batch}, {"open": True}):
            with self.subTest(options):
                self.assertRaises(UniqueConflict, fl.enqueue, draw, "a", unique="k", **options)
        self.refused("INVALID_ARGUMENT", plain.seal)
        jobs = [NewJob.of(draw, "b", unique="k", debounce=5), NewJob.of(draw, "c", batch=batch), NewJob.of(draw, "d", after=foreign)]
        self.assertEqual([error.reason for error in fl.enqueue_many(jobs, all_or_nothing=True)], ["NOT_ALL", "NOT_ALL", "UNKNOWN_JOB"])
        self.refused("UNKNOWN_JOB", batch.enqueue_many, jobs[1:], all_or_nothing=True)
        self.assertEqual((plain.get().json, batch.job.get().prerequisites.total, list(batch.job.results())), ('"a"', 0, []))
        lenient = fl.enqueue(draw, "a", unique="l", after=plain, when="ended")
        self.assertEqual([lenient.id, fl.enqueue(draw, "a", unique="l", after=plain, when="ended").id], [batch.id + 1] * 2)
        self.assertRaises(UniqueConflict, fl.enqueue, draw, "a", unique="l", after=plain)

    def test_a_job_runs_or_is_cancelled_by_the_outcomes_of_its_prerequisites(self):
        fl = self.fl
        a, b, bad = (fl.enqueue(draw, name) for name in ("a", "b", "bad"))
        both, doomed = fl.enqueue(make_zip, after=[b, a.id, a]), fl.enqueue(make_zip, after=[a, bad])
        indirect, always = fl.enqueue(make_zip, after=doomed), fl.enqueue(make_zip_async, after=[bad, doomed], when="ended")
        self.assertEqual(both.run_now().state, "scheduled")
        info = both.get()
        self.assertEqual((info.after, info.due, info.prerequisites.blocked, info.prerequisites.unfinished), ((a.id, b.id), None, True, 2))
        self.work()
        self.assertEqual(both.wait(PATIENCE), "2/0/0 a,b")
        self.assertEqual(always.wait(PATIENCE), "0/1/1 failed,cancelled")
        self.assertRaisesRegex(JobCancelled, f"prerequisite job {bad.id} failed", doomed.wait, PATIENCE)
        self.assertRaises(JobCancelled, indirect.wait, PATIENCE)
        self.assertEqual([job.get().prerequisites.cause for job in (doomed, indirect)], [bad.id, doomed.id])
        self.assertEqual([fl.enqueue(make_zip, after=one).get().state == "cancelled" for one in (a, bad)], [False, True])
        retry = doomed.retry()
        self.assertEqual((retry.get().origin, retry.get().after), (doomed.id, (a.id, bad.id)))
        self.assertRegex(retry.wait(PATIENCE), "/1/0 a,failed")

    def test_missing_results_are_an_error_unless_allowed(self):
        self.work()
        a, b = self.fl.enqueue(draw, "a"), self.fl.enqueue(draw, "b")
        a.wait(PATIENCE), b.wait(PATIENCE)
        strict, lenient = (self.fl.enqueue(make_zip, allow, after=[a, b], delay=HOUR) for allow in (False, True))
        a.delete()
        self.assertRaises(ResultsMissing, list, strict.results())
        strict.run_now(), lenient.run_now()
        self.assertRaisesRegex(JobFailed, "allow_missing=True", strict.wait, PATIENCE)
        self.assertEqual(lenient.wait(PATIENCE), "2/0/0 b")

    def test_a_batch_completes_after_its_seal_and_its_members(self):
        self.work()
        with self.fl.batch(make_zip, when="ended", user="ana") as batch:
            first = batch.enqueue(draw, "a")
            first.wait(PATIENCE)
            self.refused("WRONG_STATE", first.delete)
            counts = batch.job.get().prerequisites
            self.assertEqual((counts.is_batch, counts.open, counts.blocked, counts.total, counts.succeeded), (True, True, True, 1, 1))
            batch.enqueue_many(NewJob.of(draw, name) for name in ("b", "bad"))
            batch.enqueue(draw, "c", after=first)
            batch.enqueue(draw, "d", delay=HOUR).cancel()
        self.assertEqual(batch.job.wait(PATIENCE), "3/1/1 a,b,failed,c,cancelled")
        self.assertEqual((first.get().batch, first.get().user, batch.seal()), (batch.id, "ana", False))
        failed = list(batch.job.results(draw))[2]
        self.assertIn("out of ink", failed.error)
        self.assertRaises(JobFailed, lambda: failed.result)
        self.assertRaisesRegex(InvalidArgument, "has the kind draw", lambda: next(batch.job.results(make_zip)).result)
        self.assertRaises(BatchClosed, batch.enqueue, draw, "late")
        self.assertRaises(BatchClosed, batch.enqueue_many, [NewJob.of(draw, "late")])
        first.delete()

    def test_empty_nested_and_growing_batches(self):
        actions["grow"] = lambda run: self.fl.enqueue(draw, "more", batch=run.job.batch).deduplicated
        with self.fl.batch(collect) as outer:
            with outer.batch(make_zip):
                pass
            with outer.batch(make_zip) as inner:
                inner.enqueue(draw, "a")
            outer.enqueue(act, "grow")
        self.work()
        self.assertEqual(outer.job.wait(PATIENCE), ["0/0/0 ", "1/0/0 a", "False", "{'name': 'more'}"])

    def test_a_failed_member_cancels_only_the_completion_job(self):
        batch = self.fl.enqueue(make_zip, open=True)
        _, other = self.fl.enqueue(draw, "bad", batch=batch), self.fl.enqueue(draw, "a", batch=batch.id, delay=HOUR)
        last = self.fl.enqueue(draw, "b", batch=batch, delay=HOUR)
        self.assertEqual([self.fl.job(batch.id).seal(), batch.seal()], [True, False])
        self.work()
        self.assertRaises(JobCancelled, batch.wait, PATIENCE)
        other.run_now()
        self.assertEqual(other.wait(PATIENCE), Image("a"))
        self.assertFalse(batch.cancel())
        self.assertRaisesRegex(JobCancelled, f"with batch {batch.id}", last.wait, PATIENCE)

    def test_an_exception_cancels_the_batch_and_its_members(self):
        with self.assertRaises(KeyError), self.fl.batch(make_zip, when="ended") as batch:
            with batch.batch(make_zip, when="ended") as inner:
                jobs = [batch.job, batch.enqueue(draw, "a"), inner.job, inner.enqueue(draw, "b")]
            raise KeyError
        for job in jobs:
            self.assertRaises(JobCancelled, job.wait, PATIENCE)
        with self.assertRaises(KeyError), self.fl.batch(make_zip) as batch:
            batch.seal()
            raise KeyError
        self.assertEqual(batch.job.get().state, "pending")

    def test_a_duplicate_does_not_end_the_batch_of_another_producer(self):
        original = self.fl.batch(make_zip, idempotency_key=self.queue)
        original.enqueue(draw, "a", idempotency_key=f"{self.queue}/a")
        with self.assertRaises(KeyError), self.fl.batch(make_zip, idempotency_key=self.queue):
            raise KeyError
        with self.fl.batch(make_zip, idempotency_key=self.queue) as batch:
            self.assertTrue(batch.job.deduplicated)
        self.assertTrue(original.job.get().prerequisites.open)
        with self.fl.batch(make_zip, idempotency_key=self.queue) as resumed:
            resumed.enqueue_many(NewJob.of(draw, name, idempotency_key=f"{self.queue}/{name}") for name in "ab")
        self.work()
        self.assertEqual(original.job.wait(PATIENCE), "2/0/0 a,b")

    def test_a_cancelled_prerequisite_counts_once_its_handler_has_returned(self):
        def cancel_itself(run):
            first.cancel()
            seen.append(second.get().prerequisites.unfinished)

        actions["cancel"], seen = cancel_itself, []
        first = self.fl.enqueue(act, "cancel")
        second = self.fl.enqueue(make_zip, after=first, when="ended")
        self.work()
        self.assertEqual((second.wait(PATIENCE), seen), ("0/0/1 cancelled", [1]))

    def use_codec_and_store(self):
        store = DirectoryStore(self.stack.enter_context(tempfile.TemporaryDirectory()), threshold=20)
        self.options.update(codec=Reversing(), store=store)
        self.stack.enter_context(mock.patch("fairlane._results.MAX_PAGE_BYTES", 50))

    def test_the_async_client_with_a_codec_and_a_store(self):
        async def main():
            async with self.connect(asynchronous=True) as fl:
                async with fl.batch(make_zip_async, user="ana") as batch:
                    await batch.enqueue(draw, "a" * 99)
                    await batch.enqueue_many(NewJob.of(draw, name) for name in "bc")
                self.assertEqual(await batch.job.wait(PATIENCE), f"3/0/0 {'a' * 99},b,c")
                self.assertEqual([one.result.name[0] async for one in batch.job.results(draw)], list("abc"))
                outer = await fl.batch(collect)
                with self.assertRaises(asyncio.CancelledError):
                    async with outer.batch(make_zip) as inner:
                        member = await inner.enqueue(draw, "a", delay=HOUR)
                        raise asyncio.CancelledError
                for job in (member, outer.job):
                    with self.assertRaises(JobCancelled):
                        await job.wait(PATIENCE)

        self.use_codec_and_store()
        self.work()
        asyncio.run(main())


class FakeTest(Cases, unittest.TestCase):
    def connect(self, asynchronous=False):
        return (FakeAsyncClient if asynchronous else FakeClient)(TASKS, **self.options)

    def work(self):
        pass

    def test_eager_mode_runs_a_job_when_it_is_unblocked(self):
        fl = FakeClient(TASKS, eager=True)
        with fl.batch(make_zip) as batch:
            batch.enqueue(draw, "a")
            last = fl.enqueue(collect, after=batch)
            self.assertEqual([job.state for job in fl.jobs], ["scheduled", "succeeded", "scheduled"])
            self.assertRaisesRegex(NoAnswer, "not sealed", last.wait)
        self.assertEqual({job.state for job in fl.jobs}, {"succeeded"})

    def test_eager_mode_debounces_until_a_pause_or_the_maximum(self):
        fl = FakeClient(TASKS, eager=True)
        for n in range(21):
            last = fl.enqueue(draw, str(n), unique="k", debounce=1)
            fl.advance(0.5)
        self.assertEqual([(job.json, job.state) for job in fl.jobs], [('"19"', "succeeded"), ('"20"', "scheduled")])
        fl.advance(0.499)
        self.assertEqual(last.get().state, "scheduled")
        fl.advance(0.001)
        self.assertEqual(last.get().state, "succeeded")
        hurried = fl.enqueue(draw, "a", unique="k", debounce=HOUR)
        hurried.update(priority=1)
        self.assertEqual(hurried.get().state, "scheduled")
        hurried.run_now()
        self.assertEqual((hurried.get().state, fl.elapsed), ("succeeded", timedelta(seconds=11)))
        postponed = fl.enqueue(draw, "a", unique="k", debounce=HOUR)
        postponed.update(delay=HOUR)  # replaces the debounce, and the fake ignores delays
        self.assertEqual(postponed.get().state, "succeeded")

    def test_a_wait_skips_the_debounce_time(self):
        with self.fl.batch(make_zip) as batch:
            batch.enqueue(draw, "a", unique="k", debounce=HOUR)
        self.assertEqual((batch.job.wait(), self.fl.elapsed), ("1/0/0 a", HOUR))

    def test_a_pending_job_takes_new_arguments_without_a_new_delay(self):
        job = self.fl.enqueue(draw, "a", unique="k", debounce=HOUR)
        self.fl.advance(HOUR)
        self.fl.enqueue(draw, "b", unique="k", debounce=HOUR)
        self.assertEqual((job.get().state, job.get().due, job.wait(), self.fl.elapsed), ("pending", None, Image("b"), HOUR))

    def test_a_debounce_that_ends_skips_no_prerequisite(self):
        fl = FakeClient(TASKS, eager=True)
        batch = fl.batch(make_zip, unique="k", debounce=HOUR)
        fl.advance(11 * HOUR)
        fl.enqueue(make_zip, unique="k", debounce=HOUR)
        self.assertEqual((batch.job.get().state, batch.job.get().due), ("scheduled", None))
        batch.seal()
        self.assertEqual(batch.job.get().state, "succeeded")

    def test_an_unsealed_batch_expires_with_its_members(self):
        fl = self.fl
        with fl.batch(make_zip) as sealed:
            sealed.enqueue(draw, "a")
        fl.enqueue_many([NewJob.of(make_zip, open=True), NewJob.of(draw, "a", after=999)], all_or_nothing=True)
        fl.advance(HOUR)
        batch = fl.batch(make_zip)
        member, strict, lenient = batch.enqueue(draw, "a"), fl.enqueue(collect, after=batch), fl.enqueue(collect, after=batch, when="ended")
        fl.advance(24 * HOUR - timedelta(milliseconds=1))
        self.assertEqual((batch.job.get().state, strict.get().state), ("scheduled", "scheduled"))
        fl.advance(0.001)
        self.assertRaisesRegex(JobTimedOut, "not sealed within 24 hours", batch.job.wait)
        self.assertRaisesRegex(JobCancelled, f"with batch {batch.id}", member.wait)
        self.assertRaisesRegex(JobCancelled, f"prerequisite job {batch.id} timed out", strict.wait)
        self.assertEqual((lenient.get().state, lenient.get().prerequisites.timed_out, batch.seal()), ("pending", 1, False))
        self.assertEqual((batch.job.retry().wait(), sealed.job.wait()), ("0/0/1 cancelled", "1/0/0 a"))
        batch.job.delete()

    def test_a_long_chain_needs_no_recursion(self):
        for first, outcome in (("a", "succeeded"), ("bad", "cancelled")):
            job = self.fl.enqueue(draw, first)
            for _ in range(1100):
                job = self.fl.enqueue(draw, "a", after=job)
            self.fl.enqueue(draw, "a", after=job, when="ended").wait()
            self.assertEqual(job.get().state, outcome)

    def test_bad_references_are_rejected_before_they_are_sent(self):
        for bad in (0, -1, True, 1.0, [None], "seven", draw, [[1]], iter([1]), [FairlaneError("BUSY", "")]):
            self.assertRaisesRegex(InvalidArgument, "an enqueued job or its ID", NewJob.of, draw, "a", after=bad)
            self.assertRaisesRegex(InvalidArgument, "an enqueued job or its ID", NewJob.of, draw, "a", batch=bad)
            self.assertRaises(InvalidArgument, self.fl.cancel_jobs, batch=bad)
        self.assertRaisesRegex(InvalidArgument, "omit batch", self.fl.batch(make_zip).enqueue, draw, "a", batch=7)
        self.assertRaisesRegex(InvalidArgument, "omit open", self.fl.batch, make_zip, open=False)
        self.assertRaisesRegex(InvalidArgument, "pass the task", FakeRun().results, True)

    def test_task_defaults_apply_to_jobs_but_not_to_schedules(self):
        index = Task("index", unique="all", debounce=5, cost=2)
        self.assertEqual([self.fl.enqueue(index).deduplicated for _ in range(2)], [False, True])
        self.assertEqual(index.schedule_message("s", "@daily", None, {})["job"]["options"], {"cost": 2})
        self.assertRaisesRegex(InvalidArgument, "cannot have unique", index.schedule, "s", "@daily", unique="k")

    def test_a_fake_run_has_results(self):
        self.assertEqual(make_zip(FakeRun(results=[Image("a"), OSError("out of ink")])), "1/1/0 a,failed")
        self.assertEqual(make_zip(FakeRun()), "0/0/0 ")


class ClusterTest(Cases, unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = Cluster()
        cls.addClassCleanup(cls.cluster.close)
        data = f"--data={cls.cluster.directory}/n{cls.cluster.leader()}"

        def fairlane(*arguments):
            return subprocess.run([cls.cluster.binary, *arguments, data], check=True, capture_output=True, text=True).stdout.strip()

        fairlane("key", "create", "root", "--role=admin")
        cls.keys = {
            "web": fairlane("key", "create", "web", "--role=client", "--user=*"),
            "cleo": fairlane("key", "create", "cleo", "--role=client"),
            "worker": fairlane("key", "create", "worker", "--role=worker"),
        }
        fairlane("auth", "on", "--yes")

    def connect(self, asynchronous=False, key="web"):
        return (AsyncClient if asynchronous else Client)(*self.cluster.endpoints, key=self.keys[key], **self.options)

    def work(self, **options):
        client = self.stack.enter_context(self.connect(key="worker"))
        self.stack.enter_context(Worker(client, f"{self.queue}:1", TASKS, **options))

    def test_handler_processes_read_results_through_the_worker(self):
        self.use_codec_and_store()
        self.work(processes=True)
        for completion in (make_zip, make_zip_async):
            with self.fl.batch(completion, when="ended") as batch:
                batch.enqueue_many(NewJob.of(draw, name) for name in ("a" * 99, "bad", "c"))
            self.assertEqual(batch.job.wait(PATIENCE), f"2/1/0 {'a' * 99},failed,c")

    def test_the_filter_and_why(self):
        with self.connect(key="cleo") as fl:
            with fl.batch(make_zip) as batch:
                members = batch.enqueue_many(NewJob.of(draw, name) for name in "ab")
                fl.enqueue(draw, "other")
            deadline = time.monotonic() + PATIENCE
            while len(found := [job.id for job in fl.find_jobs(batch=batch)]) < 2 and time.monotonic() < deadline:
                time.sleep(0.02)  # a follower can lag
            self.assertEqual(found, [job.id for job in reversed(members)])
            self.assertTrue(batch.job.why().blocked_by)
            self.assertEqual(fl.cancel_jobs(batch=batch.id), 2)
            self.assertRaises(FairlaneError, list, fl.job(self.fl.batch(make_zip, user="ana").id).results())

    def test_reading_results_ends_when_the_handler_should_stop(self):
        def read_after_the_cancellation(run):
            job.cancel()
            run.stopped(PATIENCE)
            try:
                list(run.results())
            except BaseException as error:
                seen.append(type(error).__name__)
            finally:
                done.set()

        actions["read"], seen, done = read_after_the_cancellation, [], threading.Event()
        job = self.fl.enqueue(act, "read", after=self.fl.enqueue(draw, "a"))
        self.work()
        done.wait(PATIENCE)
        self.assertEqual(seen, ["Cancelled"])


if __name__ == "__main__":
    unittest.main()
