"""Chains, callbacks, repairs and repeated batch blocks, against the fakes and against a cluster that requires API keys."""

import asyncio
import functools
import os
import subprocess
import tempfile
import threading
import unittest
from contextlib import ExitStack, contextmanager, suppress
from datetime import timedelta
from unittest import mock

from cluster import Cluster
from test_batches import IntoQueue, Reversing

from fairlane import (
    AsyncClient,
    BatchClosed,
    Client,
    DirectoryStore,
    Discard,
    FairlaneError,
    InvalidArgument,
    JobCancelled,
    JobError,
    JobFailed,
    Middleware,
    NewJob,
    QuotaExceeded,
    Run,
    Snooze,
    Task,
    Worker,
    task,
)
from fairlane._network._core import Core
from fairlane.testing import FakeAsyncClient, FakeClient

HOUR = timedelta(hours=1)
PATIENCE = 60

actions = {}
broken = set()
ran = []


@task("step", max_attempts=1)
def step(name: str) -> str:
    ran.append(name)
    if name in broken:
        raise OSError(f"{name} is broken")
    return name


@task("collect", max_attempts=1)
def collect(run: Run) -> str:
    ran.append(seen := " ".join(str(one.result) if one.succeeded else one.state for one in run.results()))
    return seen


@task("act", backoff=0.001, discard_on=PermissionError)
def act(run: Run) -> int:
    return actions["act"](run) or 0


@task("act_async", backoff=0.001)
async def act_async(run: Run) -> int:
    return await actions["act"](run) or 0


@task("plan_alone", backoff=0.001, max_attempts=2)
def plan_alone(run: Run, endpoints: list[str], key: str, discard: bool) -> int:
    """Shares nothing with the test, and closes its client before the attempt ends."""
    with Client(*endpoints, key=key) as fl, fl.batch(collect, queue=run.queue, idempotency_key=f"{run.id}") as batch:
        run.write(str(batch.id))
        batch.enqueue(step, "a", queue=run.queue, delay=HOUR if discard else 0)
        if run.attempt == 1:
            raise Discard if discard else OSError
        batch.enqueue(step, "b", queue=run.queue)
    return batch.id


TASKS = [step, collect, act, act_async, plan_alone]


def steps(*names, **options):
    return [NewJob.of(step, name, **options) for name in names]


class Recording(Middleware):
    """Sets the user of the first job only, and keeps the jobs of the last call."""

    @contextmanager
    def around_enqueue(self, jobs):
        jobs[0].options.setdefault("user", "ana")
        yield
        self.jobs = jobs


class Cases:
    """A subclass provides ``connect``, and ``work``, before which no job starts."""

    def setUp(self):
        self.stack = ExitStack()
        self.addCleanup(self.stack.close)
        self.stack.enter_context(mock.patch("fairlane._network._core.logger.disabled", True))
        self.key = self._testMethodName[5:69]
        self.options = {"middleware": [IntoQueue(self.key)]}
        broken.clear()
        ran.clear()

    @functools.cached_property
    def fl(self):
        return self.stack.enter_context(self.connect())

    def use_codec_and_store(self):
        self.options.update(codec=Reversing(), store=DirectoryStore(self.stack.enter_context(tempfile.TemporaryDirectory()), threshold=20))

    def attempt(self, action, **options):
        """Run a handler until its job has finished."""
        actions["act"] = action
        job = self.fl.enqueue(act, **options)
        with suppress(JobError):
            job.wait(PATIENCE)
        return job

    # ---- chains and callbacks

    def test_a_chain_runs_in_order_and_is_safe_to_repeat(self):
        jobs = [NewJob.of(step, "a", user="ana", idempotency_key=self.key, on_finish=NewJob.of(collect)), *steps("b", "c")]
        a, b, c = self.fl.chain(iter(jobs))
        self.assertEqual([(job.get().after, job.get().user) for job in (b, c)], [((a.id,), "ana"), ((b.id,), "ana")])
        self.assertEqual([(job.id, job.deduplicated) for job in self.fl.chain(jobs)], [(job.id, True) for job in (a, b, c)])
        self.assertEqual((self.fl.chain([]), self.fl.enqueue(step, "next", delay=HOUR).id, a.get().origin), ([], c.id + 1, a.id))
        self.work()
        self.assertEqual((c.wait(PATIENCE), self.fl.job(a.id + 1).wait(PATIENCE)), ("c", "a"))
        self.assertEqual(sorted(set(ran), key=ran.index), ["a", "b", "c"])

    def test_a_rejected_job_or_callback_leaves_nothing_and_names_the_cause(self):
        fl, bad = self.fl, NewJob.of(step, "bad", limited_by="nowhere")
        before = fl.enqueue(step, "before")
        for call in (lambda: fl.chain([*steps("a"), bad]), lambda: fl.enqueue(step, "a", on_finish=bad)):
            with self.assertRaises(FairlaneError) as caught:
                call()
            self.assertEqual(caught.exception.reason, "UNKNOWN_LIMIT")
        good = NewJob.of(collect)
        outcomes = fl.enqueue_many(NewJob.of(step, "a", on_finish=callback) for callback in (good, bad, None, bad, good))
        self.assertEqual(
            [getattr(one, "reason", None) or one.id - before.id for one in outcomes], [1, "UNKNOWN_LIMIT", 3, "UNKNOWN_LIMIT", 4]
        )

    def test_a_callback_passes_middleware_codec_and_store_and_joins_no_batch(self):
        self.use_codec_and_store()
        self.options["middleware"].append(recording := Recording())
        broken.add("bad")
        with self.fl.batch(collect, when="ended") as batch:
            member = batch.enqueue(step, "bad", on_finish=NewJob.of(collect))
            after_member = recording.jobs[1].id
        self.assertEqual(recording.jobs[0].id, member.id)
        self.fl.enqueue(step, "a", on_finish=NewJob.of(step, "x" * 99)).cancel()
        callback = self.fl.job(recording.jobs[1].id)
        info = callback.get()
        self.assertEqual((info.user, info.queue, info.max_attempts, self.fl.job(after_member).get().batch), ("ana", self.key, 1, 0))
        self.assertEqual(len(os.listdir(self.options["store"].path)), 1)
        self.work()
        self.assertEqual([job.wait(PATIENCE) for job in (callback, self.fl.job(after_member), batch.job)], ["x" * 99, "failed", "failed"])

    def test_the_callback_of_a_batch_waits_for_its_whole_tree(self):
        broken.add("bad")
        self.work()
        with self.fl.batch(collect, on_finish=NewJob.of(collect)) as outer, outer.batch(collect) as inner:
            slow = inner.enqueue(step, "slow", delay=HOUR)
            self.assertRaises(JobFailed, inner.enqueue(step, "bad").wait, PATIENCE)
        self.assertRaises(JobCancelled, inner.job.wait, PATIENCE)
        callback = self.fl.job(outer.id + 1)
        self.assertTrue(callback.get().prerequisites.blocked)
        slow.run_now()
        self.assertEqual((callback.wait(PATIENCE), ran[-2:]), ("cancelled", ["slow", "cancelled"]))

    def test_the_newest_debounced_job_wins(self):
        broken.add("second")
        old = self.fl.enqueue(step, "first", unique="k", debounce=HOUR, priority=1, labels={"a": "b"})
        self.fl.enqueue(step, "second", unique="k", debounce=HOUR, priority=2)
        self.assertEqual((old.get().priority, old.get().labels), (2, {}))
        self.work()
        old.run_now()
        self.assertRaises(JobFailed, old.wait, PATIENCE)
        new = self.fl.enqueue(step, "third", unique="k", debounce=HOUR)
        self.assertEqual(old.get().superseded_by, new.id)
        self.assertRaisesRegex(FairlaneError, f"job {new.id}", old.retry)

    # ---- batch blocks

    def test_a_retried_block_neither_cancels_nor_doubles_its_members(self):
        def plan(run):
            with self.fl.batch(collect, idempotency_key=self.key) as batch:
                same = [batch.enqueue(step, "same") for _ in range(min(run.attempt, 2))]
                batch.enqueue_many(steps("x" * 99, "many"))
                with batch.batch(collect) as inner:
                    inner.enqueue(step, "inner")
                    if run.attempt == 1:
                        raise OSError
                    inner.enqueue(step, "later")
                if run.attempt == 2:
                    raise Snooze(0)
            seen.append([job.deduplicated for job in same])
            if run.attempt == 3:
                raise OSError  # the batch is sealed now
            return batch.id

        seen = []
        self.use_codec_and_store()
        self.work()
        batch = self.fl.job(self.attempt(plan).wait())
        self.assertEqual((batch.wait(PATIENCE), seen), (f"same {'x' * 99} many inner later same", [[True, True]] * 2))

    def test_a_retried_block_matches_whole_chains(self):
        def plan(run):
            with self.fl.batch(collect, idempotency_key=self.key) as batch:
                for name in "a" if run.attempt == 1 else "baa":
                    seen.append([job.deduplicated for job in batch.chain(steps(name, "publish"))])
                if run.attempt == 1:
                    raise OSError
            return batch.id

        seen = []
        self.work()
        self.assertEqual(self.fl.job(self.attempt(plan).wait()).wait(PATIENCE), "a publish b publish a publish")
        self.assertEqual(seen[1:], [[False, False], [True, True], [False, False]])

    def test_a_retried_block_seals_although_it_adds_nothing(self):
        def plan(run):
            with self.fl.batch(collect, idempotency_key=f"{self.key}/other"):
                pass
            with self.fl.batch(collect, idempotency_key=self.key) as batch:
                if run.attempt == 1:
                    raise OSError
            return batch.id

        other = self.fl.batch(collect, idempotency_key=f"{self.key}/other")
        self.work()
        self.assertEqual(self.fl.job(self.attempt(plan).wait()).wait(PATIENCE), "")
        self.assertTrue(other.job.get().prerequisites.open)

    def test_the_end_of_the_attempt_decides_whether_a_batch_is_cancelled(self):
        def plan(run, raised, instead, keyed):
            if run.attempt > 1:
                return
            try:
                with self.fl.batch(collect, idempotency_key=f"{run.id}" if keyed else None) as batch:
                    jobs[:] = batch.job, batch.enqueue(step, "a", delay=HOUR)
                    raise raised
            except type(raised):
                if instead:
                    raise instead from None

        jobs = []
        self.work()
        for raised, instead, max_attempts, keyed, state in (
            (OSError(), OSError(), 2, True, "scheduled"),
            (OSError(), OSError(), 2, False, "cancelled"),
            (OSError(), OSError(), 1, True, "cancelled"),
            (OSError(), None, 2, True, "cancelled"),
            (OSError(), Discard(), 2, True, "cancelled"),
            (OSError(), PermissionError(), 2, True, "cancelled"),
            (Discard(), Snooze(0), 1, True, "scheduled"),
        ):
            with self.subTest(raised=raised, instead=instead, max_attempts=max_attempts, keyed=keyed):
                self.attempt(functools.partial(plan, raised=raised, instead=instead, keyed=keyed), max_attempts=max_attempts)
                self.assertEqual(jobs[0].get().state, state)
                if state == "cancelled":
                    self.assertRaises(JobCancelled, jobs[1].wait, PATIENCE)

    def test_a_timeout_keeps_the_batch_although_the_handler_returns(self):
        def plan(run):
            with suppress(OSError), self.fl.batch(collect, idempotency_key=self.key) as batch:
                batch.enqueue(step, "a")
                if run.attempt == 1 and run.stopped(PATIENCE):
                    raise OSError
            return batch.id

        self.work()
        self.assertEqual(self.fl.job(self.attempt(plan, max_run=0.5, max_attempts=99).wait()).wait(PATIENCE), "a")

    def test_a_handler_can_catch_the_error_and_continue(self):
        def plan(run):
            for first in (True, False):
                with suppress(OSError), self.fl.batch(collect, idempotency_key=self.key, when="ended") as batch:
                    batch.enqueue(step, "a")
                    if first:
                        raise OSError
                    with suppress(OSError), batch.batch(collect):
                        raise OSError
            seen.append(batch.job.wait(PATIENCE))

        seen = []
        self.work()
        self.attempt(plan)
        self.assertEqual(seen, ["a cancelled"])

    def test_a_repeated_block_fails_instead_of_doubling_or_using_cancelled_members(self):
        def block(name, **options):
            with self.fl.batch(collect, idempotency_key=f"{self.key}/{name}") as batch:
                return batch, batch.enqueue(step, "a", **options)

        sealed, _ = block("sealed", idempotency_key=self.key)
        self.assertTrue(block("sealed", idempotency_key=self.key)[1].deduplicated)
        self.assertRaisesRegex(BatchClosed, "already sealed", block, "sealed")
        self.fl.enqueue(step, "by ID", batch=sealed.id)
        again = self.fl.batch(collect, idempotency_key=f"{self.key}/sealed")
        self.assertRaises(BatchClosed, again.enqueue_many, [*steps("b", unique="b"), *steps("c")], all_or_nothing=True)
        self.assertEqual(sealed.job.get().prerequisites.total, 2)
        sealed.cancel()
        self.assertRaisesRegex(BatchClosed, f"job repair {sealed.id}", block, "sealed", idempotency_key=self.key)
        with self.fl.batch(collect, idempotency_key=f"{self.key}/sealed") as looked_at:
            self.assertEqual(looked_at.job.get().state, "cancelled")
        shared = self.fl.batch(collect, idempotency_key=f"{self.key}/shared")
        self.assertNotEqual(shared.enqueue(step, "a").id, block("shared")[1].id)

    def test_the_async_client(self):
        async def plan(run):
            async with fl.batch(collect, idempotency_key=self.key) as batch:
                await asyncio.gather(*(batch.enqueue(step, "a") for _ in range(run.attempt + 1)))
                await batch.chain(steps("b", "c"))
                if run.attempt == 1:
                    raise OSError
            return batch.id

        async def main():
            async with fl:
                batch = fl.job(await (await fl.enqueue(act_async)).wait(PATIENCE))
                self.assertEqual(await batch.wait(PATIENCE), "a a b c a")
                job = await fl.enqueue(step, "d", on_finish=NewJob.of(collect))
                self.assertEqual(await fl.job(job.id + 1).wait(PATIENCE), "d")

        actions["act"], fl = plan, self.connect(asynchronous=True)
        self.work()
        asyncio.run(main())


class FakeTest(Cases, unittest.TestCase):
    def connect(self, asynchronous=False):
        return (FakeAsyncClient if asynchronous else FakeClient)(TASKS, **self.options)

    def work(self):
        pass

    def test_what_cannot_work_is_rejected_before_anything_is_sent(self):
        fl, callback = self.fl, NewJob.of(collect)
        for problem, call in (
            ("NewJob.of", lambda: fl.enqueue(step, "a", on_finish=collect)),
            ("debounce", lambda: fl.enqueue(step, "a", unique="k", debounce=5, on_finish=callback)),
            ("have unique", lambda: fl.enqueue(step, "a", on_finish=NewJob.of(Task("other", unique="k")))),
            ("have after", lambda: fl.enqueue(step, "a", on_finish=NewJob.of(collect, after=1))),
            ("have on_finish", lambda: fl.enqueue(step, "a", on_finish=NewJob.of(collect, on_finish=callback))),
            ("any outcome", lambda: fl.enqueue(step, "a", on_finish=NewJob.of(collect, when="succeeded"))),
            ("schedule", lambda: fl.put_schedule("s", "@daily", step, "a", on_finish=callback)),
            ("default", lambda: Task("other", on_finish=callback)),
            ("chain was given a FunctionTask", lambda: fl.chain([collect])),
            ("1002 jobs were given, including callbacks, but a chain", lambda: fl.chain(steps("a", on_finish=callback) * 501)),
            ("limit for a chain", lambda: fl.chain(steps("a" * 600_000) * 2)),
            ("and its callback", lambda: fl.enqueue(step, "a" * 600_000, on_finish=steps("a" * 600_000)[0])),
        ):
            with self.subTest(problem):
                self.assertRaisesRegex(FairlaneError, problem, call)
        self.assertEqual(fl.jobs, [])

    def test_a_superseded_job_starts_no_further_attempt(self):
        def edit_and_fail(run):
            self.fl.enqueue(act, unique="k", debounce=HOUR)
            raise OSError

        info = self.attempt(edit_and_fail, unique="k", debounce=1).get()
        self.assertEqual((info.state, info.attempt, info.superseded_by), ("cancelled", 1, info.id + 1))

    def test_repairs_and_retries_in_place_need_a_cluster(self):
        first, _ = self.fl.chain(steps("a", "b"))
        first.cancel()
        for call in (first.repair, first.plan_repair, lambda: self.fl.repair_jobs(kind="step")):
            self.assertRaisesRegex(NotImplementedError, "repairs; use a test cluster", call)
        with mock.patch("fairlane._network._core.logger.disabled", False), self.assertLogs("fairlane") as logs:
            self.assertEqual(first.retry().wait(), "a")
        self.assertIn("use a test cluster", logs.output[0])


class ClusterTest(Cases, unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = Cluster()
        cls.addClassCleanup(cls.cluster.close)
        data = f"--data={cls.cluster.directory}/n{cls.cluster.leader()}"

        def fairlane(*arguments):
            return subprocess.run([cls.cluster.binary, *arguments, data], check=True, capture_output=True, text=True).stdout.strip()

        roles = {"root": ["--role=admin"], "web": ["--role=client", "--user=*"], "cleo": ["--role=client"], "worker": ["--role=worker"]}
        cls.keys = {name: fairlane("key", "create", name, *flags) for name, flags in roles.items()}
        fairlane("auth", "on", "--yes")

    def connect(self, asynchronous=False, key="web"):
        return (AsyncClient if asynchronous else Client)(*self.cluster.endpoints, key=self.keys[key], **self.options)

    def work(self, **options):
        client = self.stack.enter_context(self.connect(key="worker"))
        return self.stack.enter_context(Worker(client, f"{self.key}:2", TASKS, **options))

    def test_a_duplicate_that_drops_options_is_logged_once(self):
        debounced = {"unique": "k", "debounce": HOUR}
        with mock.patch("fairlane._network._core.logger.disabled", False), self.assertLogs("fairlane") as logs:
            for _ in range(2):
                job = self.fl.enqueue(step, "a", cost=7, **debounced)
                self.fl.enqueue(step, "b", **debounced)
                self.fl.enqueue_many([NewJob.of(step, "c", affinity="gpu", **debounced), NewJob.of(step, "d", **debounced)])
        self.assertEqual(len(logs.output), 2, logs.output)
        self.assertRegex(logs.output[0], f"job {job.id}: .* waiting job: cost[.]")
        self.assertIn("waiting job: affinity.", logs.output[1])

    def test_a_repair_completes_a_chain_and_calls_back_again(self):
        broken.add("b")
        self.work()
        fl = self.stack.enter_context(self.connect(key="cleo"))
        _, b, c = fl.chain([*steps("a", "b"), NewJob.of(step, "c", on_finish=NewJob.of(collect))])
        self.assertEqual(fl.job(c.id + 1).wait(PATIENCE), "cancelled")
        plan = c.plan_repair()
        self.assertEqual((plan.retried, plan.refused, c.why().needs_retry, b.get().retried_as), (3, None, (b.id,), 0))
        self.assertLessEqual({b.id, c.id}, {job.id for job in plan.jobs})
        broken.clear()
        current = c.repair()
        self.assertEqual((current.wait(PATIENCE), current.deduplicated, current.get().origin), ("c", False, c.id))
        self.assertEqual(fl.job(fl.job(c.id + 1).get().retried_as).wait(PATIENCE), "c")
        self.assertEqual([(job.id, job.deduplicated) for job in (c.repair(), c.retry())], [(current.id, True)] * 2)
        self.assertEqual(ran, ["a", "b", "cancelled", "b", "c", "c"])
        self.assertRaises(FairlaneError, fl.job(self.fl.enqueue(step, "other", user="ana").id).repair)

    def test_a_refused_repair_says_how_far_it_got(self):
        broken.add("a")
        self.work()
        failed, dropped = self.fl.enqueue(step, "a"), self.fl.enqueue(step, "dropped", delay=HOUR)
        dropped.cancel()
        last = self.fl.enqueue(step, "last", after=[failed, dropped])
        self.assertRaises(JobFailed, failed.wait, PATIENCE)
        self.assertRaises(JobCancelled, last.wait, PATIENCE)
        self.assertEqual(last.plan_repair().refused.metadata["job"], str(dropped.id))
        with self.assertRaisesRegex(FairlaneError, r"retried \d jobs?, .*repeat the repair") as caught:
            last.repair()
        self.assertEqual((caught.exception.reason, caught.exception.metadata["job"]), ("WRONG_STATE", str(dropped.id)))
        self.assertTrue(failed.get().retried_as)

    def test_a_bulk_repair_with_the_async_client(self):
        async def main():
            async with self.connect(asynchronous=True) as fl:
                chains = [await fl.chain(steps("a", "b")) for _ in range(3)]
                for _, last in chains:
                    with self.assertRaises(JobCancelled):
                        await last.wait(PATIENCE)
                broken.clear()
                self.assertEqual((await chains[0][0].plan_repair()).retried, 2)
                await chains[0][0].repair()
                counts = [await fl.repair_jobs(queue=self.key, states=["failed"], dry_run=dry) for dry in (True, False, False)]
                self.assertEqual(counts, [4, 4, 0])
                self.assertEqual([await (await last.repair()).wait(PATIENCE) for _, last in chains], ["b"] * 3)

        broken.add("a")
        self.work()
        with mock.patch("fairlane._aio.STEP", 1):
            asyncio.run(main())
        self.assertRaises(InvalidArgument, self.fl.repair_jobs, queue="")

    def test_a_handler_sees_its_origin_and_resumes_in_a_manual_retry(self):
        def plan(run):
            with self.fl.batch(collect, idempotency_key=f"{run.origin}") as batch:
                batch.enqueue(step, "a")
                if not run.job.retry_of:
                    raise OSError
            return batch.id

        self.work()
        first = self.attempt(plan, max_attempts=2, on_finish=NewJob.of(step, "callback"))
        self.assertEqual(self.fl.job(first.retry().wait(PATIENCE)).wait(PATIENCE), "a")

    def test_a_block_follows_the_repair_of_its_batch(self):
        def block():
            with self.fl.batch(collect, idempotency_key=self.key) as batch:
                batch.enqueue(step, "a", idempotency_key=f"{self.key}/a")
            return batch

        batch = block()
        batch.cancel()
        self.assertRaises(BatchClosed, block)
        current = batch.job.repair()
        block()
        self.work()
        self.assertEqual(current.wait(PATIENCE), "a")

    def test_short_pages_of_results_continue_after_a_retried_member(self):
        broken.add("a")
        self.work()
        with self.fl.batch(collect, when="ended") as batch:
            first, *_ = batch.enqueue_many(steps(*"abc"))
            self.assertRaises(JobFailed, first.wait, PATIENCE)
            broken.clear()
            first.retry()
            self.stack.enter_context(mock.patch("fairlane._results.MAX_PAGE_BYTES", 0))
        self.assertEqual(batch.job.wait(PATIENCE), "a b c")

    def test_blocks_in_handler_processes(self):
        self.work(processes=True)
        retried, discarded = (
            self.fl.enqueue(plan_alone.with_args(self.cluster.endpoints, self.keys["cleo"], one)) for one in (False, True)
        )
        cleo = self.stack.enter_context(self.connect(key="cleo"))
        self.assertEqual(cleo.job(retried.wait(PATIENCE)).wait(PATIENCE), "a b")
        output = []
        self.assertRaises(JobFailed, lambda: output.extend(chunk.data for chunk in discarded.stream()))
        self.assertEqual(cleo.job(int(b"".join(output))).get().state, "cancelled")

    def test_a_shutdown_keeps_the_batch_and_a_cancellation_does_not(self):
        def plan(run):
            with self.fl.batch(collect, idempotency_key=f"{run.id}") as batch:
                batch.enqueue(step, "a")
                batches.append(batch.job)
                if run.attempt == 1:
                    started.release()
                    run.stopped(PATIENCE)
                    run.check()

        actions["act"], batches, started = plan, [], threading.Semaphore(0)
        worker = self.work(grace=0)
        self.fl.enqueue(act, max_attempts=1)
        self.assertTrue(started.acquire(timeout=PATIENCE))
        worker.stop()
        self.work()
        self.assertEqual(batches[0].wait(PATIENCE), "a")
        job = self.fl.enqueue(act, heartbeat=1)
        self.assertTrue(started.acquire(timeout=PATIENCE))
        job.cancel()
        self.assertRaises(JobCancelled, batches[-1].wait, PATIENCE)

    def test_splitting_keeps_each_job_with_its_callback(self):
        with self.connect(key="root") as root:
            root.set_user(self.key, max_jobs=1202)
        job, invalid = (NewJob.of(step, "a", user=self.key, on_finish=NewJob.of(collect, coordinator=name)) for name in (None, "a b"))
        outcomes = self.fl.enqueue_many([*steps("plain", user=self.key), *[job] * 550, invalid, *[job] * 52])
        self.assertEqual(outcomes.pop(551).metadata["field"], "jobs[551].on_finish.coordinator")
        self.assertEqual([one.id - outcomes[0].id for one in outcomes[1:601]], list(range(1, 1201, 2)))
        self.assertEqual([type(one) for one in outcomes[601:]], [QuotaExceeded] * 2)

    def test_a_retried_block_finds_its_members_without_the_export(self):
        async def read(core, method, message, deadline):
            return await original(core, method.replace("ExportJobs", "Missing"), message, deadline)

        original = Core.read
        with mock.patch.object(Core, "read", read):
            self.test_a_retried_block_matches_whole_chains()

    def test_an_old_cluster_gets_no_request(self):
        async def read(core, method, message, deadline):
            return {"rules": 8, "clusterRules": 8} if method == "ClusterService/Status" else await original(core, method, message, deadline)

        job, original = self.fl.enqueue(step, "a"), Core.read
        job.cancel()
        with mock.patch.object(Core, "read", read):
            for call in (
                job.repair,
                job.plan_repair,
                lambda: self.fl.repair_jobs(ids=[job.id], dry_run=True),
                lambda: self.fl.chain(steps("a", "b")),
                lambda: self.fl.enqueue(step, "a", on_finish=NewJob.of(collect)),
            ):
                self.assertRaisesRegex(FairlaneError, "needs format version 9.*FL1109", call)
        self.assertEqual(self.fl.enqueue(step, "a").id, job.id + 1)


if __name__ == "__main__":
    unittest.main()
