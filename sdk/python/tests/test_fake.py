"""The fake clients: where they run handlers, and that they reject what a real cluster rejects."""

import asyncio
import contextvars
import logging
import tempfile
import threading
import unittest
from datetime import datetime, timedelta, timezone

from cluster import shared

from fairlane import Client, DirectoryStore, FairlaneError, JobCancelled, JobFailed, NewJob, Run, Snooze, Task, current_run, task
from fairlane._options_gen import JOB, RANGES
from fairlane.testing import FakeAsyncClient, FakeClient

MIB = 1 << 20
tenant = contextvars.ContextVar("tenant", default="")


@task("where")
def where() -> int:
    tenant.set("leaked")
    return threading.get_ident()


@task("where.async")
async def where_async() -> int:
    tenant.set("leaked")
    await asyncio.sleep(0)
    return threading.get_ident()


@task("own.loop")
def own_loop() -> str:
    return asyncio.run(asyncio.sleep(0, "done"))


@task("sized")
def sized(size: int) -> bytes:
    return bytes(size)


def reason(call):
    try:
        call()
    except FairlaneError as error:
        return error.reason
    return "accepted"


def boundary_options():
    """Each option at and just past both ends of its range."""
    for name, (least, most) in RANGES.items():
        for n in (least - 1, least, most, most + 1):
            make = {
                "text": lambda n=n: "a" * n,
                "labels": lambda n=n: {f"k{i}": "v" for i in range(n)},
                "amounts": lambda n=n: {f"k{i}": 1 for i in range(n)},
                "list": lambda n=n: ["a b"] * n,  # test_flow has the valid ones
                "ids": lambda n=n: range(1 << 62, (1 << 62) + n),  # jobs that do not exist
                "duration": lambda n=n: timedelta(milliseconds=n),
                "time": lambda n=n: datetime(1970, 1, 1, tzinfo=timezone.utc) + timedelta(milliseconds=n),
            }.get(JOB[name].unit, lambda n=n: n)
            if name != "priority" or least <= n <= most:  # the cluster cannot even parse these
                yield {name: make()}
            if name in ("debounce", "max_debounce"):
                yield {"unique": f"{name} {n}", "debounce": 0.001, name: make()}


class FakeTest(unittest.TestCase):
    def setUp(self):
        logging.getLogger("fairlane").addHandler(quiet := logging.NullHandler())
        self.addCleanup(logging.getLogger("fairlane").removeHandler, quiet)

    def test_handlers_run_in_the_calling_thread_and_leak_no_context(self):
        fl = FakeClient([where, where_async])
        self.assertEqual({fl.enqueue(one).wait() for one in (where, where_async)}, {threading.get_ident()})
        self.assertEqual((tenant.get(), current_run.get()), ("", None))

    def test_on_an_event_loop(self):
        async def main():
            fl = FakeAsyncClient([where_async, own_loop], eager=True)
            self.assertEqual(await (await fl.enqueue(where_async)).wait(), threading.get_ident())
            self.assertEqual(await (await fl.enqueue(own_loop)).wait(), "done")
            self.assertEqual(FakeClient([own_loop]).enqueue(own_loop).wait(), "done")
            self.assertEqual(tenant.get(), "")

        asyncio.run(main())

    def test_eager_runs_each_job_once_at_enqueue(self):
        seen = []

        @task("chain")
        def chain(n: int, run: Run) -> None:
            seen.append(n)
            run.progress(1, "done")
            if n == 3:
                fl.enqueue(chain, 4)

        fl = FakeClient([chain], eager=True)
        for _ in range(2):
            job = fl.enqueue(chain, 1, idempotency_key="once", delay=60)
        fl.enqueue_many([NewJob.of(chain, 2), NewJob.of(chain, 3)])
        self.assertEqual((seen, {one.state for one in fl.jobs}, job.get().progress.message), ([1, 2, 3, 4], {"succeeded"}, "done"))
        with self.assertRaisesRegex(FairlaneError, "no handler for where"):
            fl.enqueue(where)
        self.assertEqual(len(fl.jobs), 4)

    def test_an_eager_failure_is_logged_and_stored(self):
        fl = FakeClient([sized], eager=True)
        with self.assertLogs("fairlane", "WARNING") as logs:
            job = fl.enqueue(sized, -1, max_attempts=2)
        self.assertEqual((job.get().state, len(logs.output)), ("failed", 2))
        self.assertIn("negative count", logs.output[0])

    def test_endless_snoozing_and_ctrl_c_end_the_test(self):
        @task("raises")
        def raises(interrupt: bool) -> None:
            raise KeyboardInterrupt if interrupt else Snooze(1)

        fl = FakeClient([raises], eager=True)
        self.assertRaisesRegex(RuntimeError, "snoozed", fl.enqueue, raises, False)
        self.assertRaises(KeyboardInterrupt, fl.enqueue, raises, True)

    def test_a_result_must_fit_or_go_into_a_store(self):
        fl = FakeClient([sized])
        self.assertEqual(len(fl.enqueue(sized, MIB).wait()), MIB)
        self.assertRaisesRegex(JobFailed, "limit is 1048576", fl.enqueue(sized, MIB + 1).wait)
        with tempfile.TemporaryDirectory() as folder:
            self.assertEqual(len(FakeClient([sized], store=DirectoryStore(folder)).enqueue(sized, 3 * MIB).wait()), 3 * MIB)

    def test_all_or_nothing(self):
        fl = FakeClient()
        jobs = [NewJob.of(where, idempotency_key="k"), NewJob.of(where, queue="a/b")]
        self.assertRaises(FairlaneError, fl.enqueue_many, jobs, all_or_nothing=True)
        self.assertRaises(FairlaneError, fl.enqueue_many, jobs)
        self.assertEqual(fl.jobs, [])

    def test_an_eager_job_that_failed_can_be_retried_without_a_wait(self):
        fl = FakeClient([sized], eager=True)
        job = fl.enqueue(sized, -1)
        self.assertEqual((job.cancel(), job.retry(sized.with_args(1)).wait(), fl.elapsed), (False, b"\0", timedelta()))

    def test_a_delay_that_nobody_waited_for_does_not_move_other_jobs(self):
        fl = FakeClient([where], eager=True)
        fl.enqueue(where, delay=3600)
        fl.enqueue(where)
        delayed, prompt = fl.jobs
        self.assertLess(prompt.finished, delayed.started - timedelta(minutes=30))

    def test_cancelling_stops_an_async_handler(self):
        async def main():
            started = asyncio.Event()

            @task("forever")
            async def forever() -> None:
                started.set()
                await asyncio.Event().wait()

            job = await FakeAsyncClient([forever]).enqueue(forever)
            waiting = asyncio.ensure_future(job.wait())
            await started.wait()
            await job.cancel()
            await asyncio.wait_for(waiting, 30)

        self.assertRaises(JobCancelled, asyncio.run, main())

    def test_a_closed_fake_works_and_warns_once(self):
        with FakeClient([own_loop]) as fl:
            job = fl.enqueue(own_loop)
        with self.assertLogs("fairlane", "WARNING") as logs:
            self.assertEqual((job.wait(), job.wait()), ("done", "done"))
        (line,) = logs.output
        self.assertRegex(line, "closed.*use a test cluster")

    def test_the_limits_are_those_of_a_real_cluster(self):
        soon = datetime.now(timezone.utc) + timedelta(hours=1)
        cases = [("k", None, options) for options in boundary_options()]
        cases += [("k" * n, None, {}) for n in (128, 129)]
        cases += [("k", value, {}) for n in (MIB, MIB + 1) for value in (bytes(n), "a" * (n - 2))]
        cases += [
            ("k", None, options)
            for options in (
                {"queue": "a/b"},
                {"queue": "é"},
                {"user": "é" * 65},
                {"user": "\ud83d"},
                {"coordinator": "db/main-1.a"},
                {"coordinator": "a b"},
                {"labels": {"": "v"}},
                {"labels": {"k" * 128: "v" * 128}},
                {"labels": {"k" * 129: ""}},
                {"labels": {"k": "v" * 129}},
                {"labels": {"k": 1}},
                {"needs": {"memory": 1}},
                {"needs": {"a-b": 1}},
                {"delay": 1, "run_at": soon},
                {"delay": 0, "run_at": soon},
                {"lease": 9, "heartbeat": 3},
                {"lease": 8, "heartbeat": 3},
            )
        ]
        seen = set()
        with Client(*shared().endpoints) as real:
            for kind, value, options in cases:
                with self.subTest(kind=len(kind), options=str(options)[:80]):
                    options = {"queue": "limits", **options}
                    fake, actual = (reason(lambda fl=fl: fl.enqueue(Task(kind), value, **options)) for fl in (FakeClient(), real))  # noqa: B023
                    self.assertEqual(fake, actual)
                    seen.add(actual)
            real.cancel_jobs(kind="k")
        self.assertEqual(seen, {"accepted", "TOO_LARGE", "INVALID_ARGUMENT", "UNKNOWN_JOB"})
