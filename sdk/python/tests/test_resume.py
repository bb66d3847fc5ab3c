"""Steps, cursors, children and signals: in the fakes, and in every mode of a worker on a cluster that requires API keys."""

import asyncio
import functools
import os
import signal
import subprocess
import tempfile
import threading
import unittest
import warnings
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from datetime import timedelta
from unittest import mock

import resumable
from cluster import Cluster
from programs import PATIENCE, ProgramTest, until
from resumable import HOUR, NOON, TASKS, Log, Page, Watching, draw, echo, play, play_async, play_decorated
from test_batches import IntoQueue, Reversing

from fairlane import (
    AsyncClient,
    ChildFailed,
    Client,
    DirectoryStore,
    FairlaneError,
    InvalidArgument,
    JobCancelled,
    JobFailed,
    NoAnswer,
    Run,
    SignalTimeout,
    Suspended,
    ValueChangedWarning,
    Worker,
    task,
)
from fairlane._errors import Broken, Refused
from fairlane._fakes._memory_checkpoints import MemoryCheckpoints
from fairlane._network._core import Core
from fairlane._resumption._checkpoints import ENQUEUE, LIST, SAVE
from fairlane.testing import FakeAsyncClient, FakeClient, FakeRun


class Base:
    """A subclass provides ``connect``, ``work``, before which no job starts, and ``suspended``."""

    handler = play

    def setUp(self):
        super().setUp()
        self.stack = ExitStack()
        self.addCleanup(self.stack.close)
        self.stack.enter_context(mock.patch("fairlane._network._core.logger.disabled", True))
        self.stack.enter_context(warnings.catch_warnings())
        warnings.simplefilter("ignore", ValueChangedWarning)
        warnings.filterwarnings("ignore", "coroutine .* was never awaited")
        self.stack.enter_context(mock.patch.dict(os.environ, PYTHONWARNINGS="ignore"))
        self.log = Log(self.stack.enter_context(tempfile.TemporaryDirectory()))
        self.queue = f"{type(self).__name__}_{self._testMethodName[5:]}"[:63] + "_"
        self.options = {"middleware": [IntoQueue(self.queue)]}

    @functools.cached_property
    def fl(self):
        return self.stack.enter_context(self.connect())

    def play(self, program, **options):
        return self.fl.enqueue(self.handler.with_args(program, str(self.log.directory)), **options)

    def failure(self, job):
        self.assertRaises(JobFailed, job.wait, PATIENCE)
        return job.get()

    def assert_reason(self, reason, call, *args):
        with self.assertRaises(FairlaneError) as caught:
            call(*args)
        self.assertEqual(caught.exception.reason, reason)

    def saved(self, job):
        return {one.name: one.value for one in job.checkpoints(values=True)}


class Cases(Base):
    def test_steps_and_cursors_outlive_an_attempt_and_costs_add_up(self):
        self.work()
        job = self.play(resumable.fails_midway)
        self.assertEqual((job.wait(PATIENCE), self.log.calls), ([2, None, mock.ANY], ["a", "b"]))
        info = job.get()
        self.assertEqual((info.total_cost, info.attempt_costs, [one.cost for one in job.attempts()]), (30, {1: 10, 2: 20}, [10, 20]))
        until(lambda: not job.checkpoints(), "the deletion of the checkpoints")

    def test_a_manual_retry_keeps_checkpoints_unless_it_is_fresh(self):
        self.work()
        self.log.set("broken")
        first = self.play(resumable.fails_midway, max_attempts=2)
        self.assertEqual(self.failure(first).checkpoints, 4)
        listed = [(one.type, one.name, one.attempt, one.value) for one in first.checkpoints()]
        self.assertEqual(listed[1:3], [("step", "page", 1, None), ("cursor", "attempts", 2, None)])
        self.failure(second := first.retry())
        self.assertEqual((self.saved(second)["attempts"], self.log.calls), (4, ["a", "b"]))
        (self.log.directory / "broken").unlink()
        third = second.retry(fresh=True)
        self.assertEqual((third.wait(PATIENCE), self.log.calls), ([2, None, mock.ANY], ["a", "b"] * 2))

    def test_a_manual_retry_keeps_the_key_of_a_step_that_was_never_saved(self):
        self.work()
        self.failure(job := self.play(resumable.fails_in_its_first_step))
        self.failure(job.retry())
        self.assertEqual(self.log.calls, [self.log.calls[0]] * 2)
        self.assertRegex(self.log.calls[0], r"^\d+:pay$")
        self.failure(self.fl.job(job.get().retried_as).retry(fresh=True))
        self.assertNotEqual(self.log.calls[2], self.log.calls[0])

    def test_a_step_returns_the_decoded_value_in_the_first_attempt(self):
        self.work()
        self.assertEqual(self.play(resumable.decodes_at_once).wait(PATIENCE), "[1, 2]")

    def test_a_step_that_raised_can_run_again(self):
        self.work()
        self.assertEqual(self.play(resumable.retries_a_step, max_attempts=1).wait(PATIENCE), [4, 0])

    def test_steps_can_be_concurrent(self):
        self.work()
        self.assertIs(self.play(resumable.parallel_steps, max_attempts=1).wait(PATIENCE), True)

    def test_a_mistake_fails_the_job_permanently_and_says_why(self):
        self.work()
        for problem in resumable.MISTAKES:
            with self.subTest(problem):
                info = self.failure(self.play(resumable.mistaken, labels={"mistake": problem}))
                self.assertRegex(info.error.partition("\n")[0], problem)
                self.assertEqual((info.attempt, self.log.calls), (1, []))

    def test_values_pass_the_codec_and_the_store(self):
        store = DirectoryStore(self.stack.enter_context(tempfile.TemporaryDirectory()))
        self.options.update(codec=Reversing(), store=store)
        self.work()
        job = self.suspended(self.play(resumable.large_values), "go")
        self.assertEqual(self.saved(job), {"small": "secret", "large": "large" * 100_000, "bytes": b"\xff" * 20_000})
        sizes = {one.name: one.size for one in job.checkpoints()}
        self.assertEqual((sizes["small"], len(os.listdir(store.path))), (len('\0flcb"terces"'), 2))
        job.signal("go", "a" * 300_000)
        self.assertEqual((job.wait(PATIENCE), self.log.calls), ([300_000, 20_000], ["large"]))

    def test_a_parent_and_its_children_share_one_slot_under_a_limit_of_one(self):
        self.options["middleware"].append(Watching(self.log.directory))
        self.operator().set_limit(self.queue, max_running=1)
        self.work()
        job = self.play(resumable.book, user="ana", limited_by=self.queue, max_attempts=2)
        self.assertEqual(job.wait(PATIENCE), ["b", "a", "cover1"])
        self.assertEqual(sorted(self.log.calls), ["a", "b", "cover1", "error", "suspended:True"])
        self.assertEqual([one.outcome for one in job.attempts()], ["failed", "suspended", "succeeded"])
        self.assertEqual((job.get().children.total, job.get().children.succeeded), (3, 3))
        cover = self.fl.job(job.id + 1).get()
        self.assertEqual((cover.parent, cover.child_name, cover.user, cover.max_attempts), (job.id, "cover", "ana", 1))
        self.assertEqual(cover.labels, {"seen": "yes"})

    def test_a_failed_child_fails_its_parent_whose_retry_renews_only_that_child(self):
        self.work()
        self.log.set("broken b")
        for flag, text in (("plain", "the child 'b' .* failed: OSError: no ink"), ("discard", "no book"), ("wrap", "no book")):
            self.log.set(flag)
            info = self.failure(job := self.play(resumable.needs_children))
            self.assertEqual((info.attempt, info.failed_child), (2, job.id + 2))
            self.assertRegex(info.error, text)
        (self.log.directory / "broken b").unlink()
        self.assertEqual((job.retry().wait(PATIENCE), self.log.calls), (["a", "b"], [*"ababab", "b"]))

    def test_a_deleted_child_is_missing_and_never_runs_again(self):
        self.work()
        self.log.set("broken b")
        self.failure(job := self.play(resumable.needs_children))
        self.fl.job(job.id + 1).delete()
        info = self.failure(job.retry())
        self.assertRegex(info.error, "ResultsMissing.*'a'")
        self.assertEqual((info.charged, self.log.calls.count("a")), (1, 1))

    def test_signals_arrive_before_or_during_the_wait_and_run_now_ends_none(self):
        job = self.play(resumable.approval, max_attempts=1)
        self.assertEqual([job.signal("late"), job.signal("late", "second")], [True, False])
        self.work()
        self.suspended(job, "page")
        self.assert_reason("WRONG_STATE", job.run_now)
        self.assertEqual((job.get().state, job.get().charged), ("scheduled", 0))
        job.signal("page", Page("ok", NOON))
        self.assertIsNone(job.wait(PATIENCE))
        self.assert_reason("WRONG_STATE", job.signal, "other")
        self.assertRaises(InvalidArgument, job.signal, "")

    def test_a_timeout_stays_a_timeout(self):
        self.work()
        job = self.suspended(self.play(resumable.approval, labels={"timeout": "0.05"}), "page")
        self.assertEqual([(one.name, one.timed_out) for one in job.checkpoints()], [("late", True)])
        self.assert_reason("WRONG_STATE", job.signal, "late")
        job.signal("page", Page("ok", NOON))
        self.assertEqual(job.wait(PATIENCE), "late timed out")

    def test_catching_the_suspension_changes_nothing(self):
        self.options["middleware"].append(Watching(self.log.directory))
        self.work()
        for flag in ("return", "raise"):
            self.log.set(flag)
            job = self.suspended(self.play(resumable.swallows_the_suspension), "first")
            self.assertEqual((job.checkpoints(), job.get().error), ([], ""))
        self.assertEqual(self.log.calls, ["suspended:True"] * 2)

    def test_a_step_that_catches_the_suspension_is_not_saved(self):
        self.work()
        job = self.suspended(self.play(resumable.swallows_it_in_a_step), "approved")
        self.assertEqual(job.checkpoints(), [])
        job.signal("approved", "yes")
        self.assertEqual(job.wait(PATIENCE), "yes")

    def test_a_concurrent_step_is_saved_before_a_suspension_or_a_failure(self):
        self.work()
        for flag in ("gather", "group"):
            self.log.set(flag)
            self.assertEqual(self.saved(self.suspended(self.play(resumable.concurrent), "go")), {"slow": "slow"})
        (self.log.directory / "group").unlink()
        self.log.set("fail")
        self.failure(job := self.play(resumable.concurrent))
        self.assertEqual(self.saved(job), {"slow": "slow"})


class FakeTest(Cases, unittest.TestCase):
    def connect(self):
        return FakeClient(TASKS, **self.options)

    def operator(self):
        return self.fl

    def work(self):
        pass

    def suspended(self, job, signal):
        for _ in range(2):
            self.assertRaisesRegex(NoAnswer, "waits for the signal", job.wait)
            self.fl.advance(1)
        self.assertEqual(job.get().suspension.signal, signal)
        return job


class FakeAsyncHandlerTest(FakeTest):
    handler = play_async


class WithoutClusterTest(Base, unittest.TestCase):
    def connect(self):
        return FakeClient(TASKS, eager=True)

    def test_a_fake_run_continues_with_its_checkpoints(self):
        @task
        def order(run: Run, text: str) -> list[str]:
            page = run.step("page", self.log.page, text)
            run.save("attempt", run.attempt)
            drawn = run.wait_for([run.enqueue("cover", draw.with_args(page.text, ""), queue="gpu")])
            return [drawn[0].text, run.wait_for_signal("approved", HOUR)]

        run = FakeRun()
        self.assertRaises(Suspended, order, run, "a")
        self.assertEqual((run.steps["page"]["text"], run.cursors, run.suspension.signal), ("a", {"attempt": 1}, ""))
        self.assertEqual([(name, job.kind, job.queue) for name, job in run.children.items()], [("cover", "draw", "gpu")])
        run = run.next_attempt(children={"cover": Page("drawn", NOON)})
        self.assertRaises(Suspended, order, run, "b")
        self.assertEqual((run.suspension.signal, run.attempt, run.job.charged), ("approved", 2, 0))
        self.assertEqual((order(run.next_attempt(signals={"approved": "yes"}), "c"), self.log.calls), (["drawn", "yes"], ["a"]))
        self.assertRaises(ChildFailed, order, FakeRun(children={"cover": OSError()}), "a")
        self.assertRaises(SignalTimeout, order, FakeRun(children={"cover": Page("", NOON)}, signals={"approved": SignalTimeout}), "a")
        self.assertRaises(Suspended, order, "a")

    def test_a_suspension_misses_no_call_in_another_thread(self):
        run, called, suspended = FakeRun(), threading.Event(), threading.Event()

        def stall(*_):  # just after the call has found the attempt running
            called.set()
            suspended.wait(2)

        with mock.patch("fairlane._resumption._resume.check_name", stall), ThreadPoolExecutor() as pool:
            nap = pool.submit(run.sleep, "nap", HOUR)
            called.wait()
            self.assertRaises(Suspended, run.wait_for_signal, "approve", HOUR)
            suspended.set()
            self.assertRaises(Suspended, nap.result)
        report = run._resume.suspension.report
        self.assertTrue(len(report["waits"]) == 2 or "busyMs" in report, report)

    def test_an_eager_fake_resumes_jobs(self):
        self.assertEqual(self.play(resumable.book).get().value, ["b", "a", "cover1"])
        job = self.play(resumable.approval)
        job.signal("page", Page("ok", NOON))
        self.fl.advance(HOUR - 1)
        self.assertEqual(job.get().state, "scheduled")
        self.fl.advance(1)
        self.assertEqual(job.get().value, "late timed out")

    def test_a_forgotten_child_delays_dependents_and_is_cancelled_with_its_parent(self):
        self.fl = FakeClient(TASKS)
        for end in ("finish", "cancel"):
            self.log = Log(self.stack.enter_context(tempfile.TemporaryDirectory()))
            job = self.play(resumable.deployed)
            self.assertRaises(NoAnswer, job.wait)
            child = self.fl.job(job.id + 1)
            if end == "cancel":
                job.cancel()
                self.assertRaises(JobCancelled, child.wait)
                continue
            self.log.set("new")
            job.signal("deployed")
            self.assertEqual((self.fl.enqueue(echo, 1, after=job).wait(), child.get().state), (1, "succeeded"))

    def test_the_async_fake_runs_children_and_signals(self):
        async def main():
            fl = FakeAsyncClient(TASKS)
            book, approval = [await fl.enqueue(play_async.with_args(name, str(self.log.directory))) for name in ("book", "approval")]
            self.assertEqual([await approval.signal("late", 1), await approval.signal("page", Page("ok", NOON))], [True, True])
            self.assertEqual([one.name for one in await approval.checkpoints()], ["late", "page"])
            return [await book.wait(), await approval.wait()]

        self.assertEqual(asyncio.run(main()), [["b", "a", "cover1"], 1])

    def test_a_child_keeps_its_kind(self):
        self.assertRegex(self.failure(self.play(resumable.changes_a_kind)).error, "already exists with the kind echo, not draw")

    def test_a_replay_encodes_and_sends_nothing(self):
        run = FakeRun()
        for n in range(10_000):
            run.step(str(n), int, n) if n % 2 else run.enqueue(str(n), echo, n)
        self.assert_reason("CHECKPOINT_LIMIT", run.save, "one more", 1)
        run = run.next_attempt()
        with mock.patch.object(MemoryCheckpoints, "_send", autospec=True, side_effect=MemoryCheckpoints._send) as send:
            for n in range(10_000):
                run.step(str(n), self.fail) if n % 2 else run.enqueue(str(n), echo, object())
        self.assertEqual([call.args[1] for call in send.call_args_list], [LIST])

    def test_a_step_warns_of_a_changed_form_and_rejects_a_coroutine(self):
        run = FakeRun()
        with self.assertWarnsRegex(ValueChangedWarning, "annotat") as caught:
            self.assertEqual(run.step("a", lambda: NOON), NOON.isoformat())
        self.assertEqual(caught.filename, __file__)
        self.assertRaisesRegex(InvalidArgument, r"run\.aio\.step", run.step, "b", asyncio.sleep, 0)

    def test_a_timeout_around_an_async_step_cancels_it(self):
        async def main(run):
            with suppress(asyncio.TimeoutError):
                await asyncio.wait_for(run.aio.step("a", asyncio.sleep, HOUR), 0.05)
            return await run.aio.step("a", asyncio.sleep, 0, "second")

        self.assertEqual(asyncio.run(main(FakeRun())), "second")

    def test_a_parameter_with_such_a_method_is_not_mistaken_for_the_run(self):
        @task
        def store(name, model=None):
            return model.save() if name else "no model"

        with self.assertRaisesRegex(AttributeError, "NoneType"):
            store("a")


@functools.cache
def secured():
    cluster = Cluster()
    unittest.addModuleCleanup(secured.cache_clear)
    unittest.addModuleCleanup(cluster.close)
    data = f"--data={cluster.directory}/n{cluster.leader()}"

    def fairlane(*arguments):
        return subprocess.run([cluster.binary, *arguments, data], check=True, capture_output=True, text=True).stdout.strip()

    roles = {"root": ["--role=admin"], "web": ["--role=client", "--user=*"], "worker": ["--role=worker", "--role=client", "--user=*"]}
    keys = {name: fairlane("key", "create", name, *flags) for name, flags in roles.items()}
    fairlane("auth", "on", "--yes")
    return cluster, keys


class OnCluster(Base):
    processes = False

    def connect(self, key="web", kind=Client):
        cluster, keys = secured()
        return kind(*cluster.endpoints, key=keys[key], **self.options)

    def operator(self):
        return self.stack.enter_context(self.connect("root"))

    def work(self, slots=1, **options):
        client = self.stack.enter_context(self.connect("worker"))
        return self.stack.enter_context(Worker(client, f"{self.queue}:{slots}", TASKS, processes=self.processes, **options))

    def suspended(self, job, signal):
        until(lambda: (info := job.get()).final or (info.suspension and info.suspension.signal == signal), job.get)
        self.assertEqual(job.get().state, "scheduled", job.get().error)
        return job

    def intercept(self, change):
        """Let ``change(method, message, send)`` stand between the SDK and the cluster."""
        real = Core._attempt

        async def attempt(core, call, scope, address, method, message, deadline):
            return await change(method, message, lambda sent: real(core, call, scope, address, method, sent, deadline))

        self.stack.enter_context(mock.patch.object(Core, "_attempt", attempt))


class ThreadsTest(OnCluster, Cases, unittest.TestCase):
    def test_a_deploy_can_change_steps_and_a_forgotten_child_delays_dependents(self):
        self.work()
        job = self.suspended(self.play(resumable.deployed), "deployed")
        dependent = self.fl.enqueue(echo, 1, after=job)
        self.log.set("new")
        job.signal("deployed")
        self.assertEqual((job.wait(PATIENCE), self.log.calls), (["added", "second", "first"], ["removed", "first", "second", "added"]))
        self.fl.enqueue(echo, "after the dependent, if that were pending").wait(PATIENCE)
        self.assertEqual(dependent.get().state, "scheduled")
        self.assertEqual(self.fl.run_jobs_now(parent=job), 1)
        self.assertEqual((dependent.wait(PATIENCE), self.log.calls[-1]), (1, "forgotten"))

    def test_a_step_that_finishes_after_a_cancellation_is_saved(self):
        self.work()
        job = self.play(resumable.cancelled_in_a_step)
        self.log.wait("running")
        job.cancel()
        self.fl.enqueue(echo, "the slot is free").wait(PATIENCE)
        self.assertEqual((self.saved(job), self.log.calls), ({"slow": "slow"}, ["slow"]))
        self.assertEqual((job.retry().wait(PATIENCE), self.log.calls), ("next", ["slow", "next"]))

    def test_a_shutdown_keeps_a_finished_step_and_the_cost(self):
        for program, saved, cost in ((resumable.cancelled_in_a_step, {"slow": "slow"}, None), (resumable.released, {}, 7)):
            worker, job = self.work(grace=0), self.play(program)
            self.log.wait("running")
            worker.stop()
            self.assertEqual((job.get().state, job.get().charged, self.saved(job), job.get().total_cost), ("pending", 0, saved, cost))
            job.cancel()
            (self.log.directory / "running").unlink()

    def test_a_lost_response_duplicates_no_child_and_reverts_no_cursor(self):
        seen, saves = set(), []

        async def lose_each_first_response(method, message, send):
            response = await send(message)
            if method == SAVE:
                saves.append(message)
                await send(next(one for one in saves if one["fence"] == message["fence"]))  # a delayed copy of the first request
            if method in (SAVE, ENQUEUE) and repr(message) not in seen:
                seen.add(repr(message))
                raise Broken("the response was lost")
            return response

        self.intercept(lose_each_first_response)
        self.work()
        job = self.play(resumable.counts_and_enqueues, max_attempts=1)
        self.assertEqual((job.wait(PATIENCE), self.log.calls, len(saves)), (2, ["a"], 12))
        self.assertEqual(job.get().children.total, 1)


class ProcessesTest(ThreadsTest):
    processes = True

    def test_a_step_survives_sigkill_of_the_handler_process(self):
        self.work()
        job = self.play(resumable.killed_after_a_step)
        self.assertEqual((job.wait(PATIENCE), self.log.calls, job.get().attempt_costs), ("paid", ["paid"], {1: 1, 2: 2}))

    def test_a_decorated_async_handler_finishes_its_steps(self):
        self.handler = play_decorated
        self.test_a_concurrent_step_is_saved_before_a_suspension_or_a_failure()


class AsyncTest(ThreadsTest):
    handler = play_async


class AsyncInProcessesTest(ProcessesTest):
    handler = play_async


class WorkerTest(OnCluster, ProgramTest):
    """What does not depend on how handlers run."""

    def test_a_step_survives_sigkill_of_the_worker(self):
        cluster, keys = secured()
        settings = {"FAIRLANE_ENDPOINTS": ",".join(cluster.endpoints), "FAIRLANE_API_KEY": keys["worker"], "QUEUE": self.queue}
        for self.handler in (play, play_async):
            job = self.play(resumable.killed_after_a_step)
            self.assertEqual(self.start(resumable.__file__, **settings).wait(), -signal.SIGKILL)
            heir = self.start(resumable.__file__, **settings)
            self.assertEqual((job.wait(PATIENCE), job.get().attempt_costs), ("paid", {1: 1, 2: 2}))
            heir.stop()
        self.assertEqual(self.log.calls, ["paid"] * 2)

    def hide_claim_statuses(self):
        async def hide(method, message, send):
            response = await send(message)
            if method == "WorkerService/Heartbeat":
                return {**response, "statuses": ["CLAIM_STATUS_LIVE"] * len(message["fences"])}
            return response

        self.intercept(hide)

    def test_a_cancelled_attempt_can_save_but_not_enqueue(self):
        self.hide_claim_statuses()
        self.work()
        job = self.play(resumable.enqueues_when_cancelled)
        self.log.wait("running")
        job.cancel()
        self.log.set("cancelled")
        self.assertEqual((until(lambda: self.saved(job), "the save"), self.log.calls), ({"cleaned up": True}, ["Cancelled"]))

    def test_a_stale_attempt_runs_no_step_and_cannot_write(self):
        self.hide_claim_statuses()
        self.work()
        job = self.play(resumable.stale, max_run=1, lease=3, heartbeat=1)
        self.log.wait("running")
        self.work()
        self.suspended(job, "go")
        self.log.set("thawed")
        until(lambda: len(self.log.calls) >= 2, "the stale attempt")
        self.assertEqual((self.log.calls, self.saved(job)["owner"]), (["TimedOut"] * 2, job.get().attempt))

    def test_requests_are_split_and_steps_need_one_commit_each(self):
        sent = []

        async def record(method, message, send):
            sent.append((method.partition("/")[2], message))
            return await send(message)

        def count(method):
            return sum(name == method for name, _ in sent)

        self.intercept(record)
        self.work()  # with one slot, the parent must be suspended
        self.assertEqual(self.play(resumable.many_children, labels={"count": "1001"}).wait(PATIENCE), sum(range(1001)))
        self.assertEqual((count("EnqueueChildren"), count("ListCheckpoints"), count("SaveCheckpoints")), (2, 2, 3))
        self.assertLessEqual(count("ListPrerequisites"), 4)
        self.play(resumable.parallel_steps, lease=HOUR).wait(PATIENCE)
        self.assertEqual((count("SaveCheckpoints"), count("ListCheckpoints")), (3 + 21, 2))

    def test_a_quota_suspends_a_parent_until_its_children_have_made_room(self):
        self.operator().set_user(self.queue, max_jobs=3)
        self.work()
        job = self.play(resumable.many_children, user=self.queue, labels={"count": "5"}, max_attempts=1)
        self.assertEqual((job.wait(PATIENCE), job.get().children.total), (10, 5))
        self.operator().set_user(self.queue, max_jobs=1)
        job = self.play(resumable.many_children, user=self.queue, labels={"count": "1"}, max_attempts=1)
        self.assertEqual((job.wait(PATIENCE), job.get().children.total), (0, 1))

    def test_a_save_is_resent_while_a_quota_rejects_it(self):
        rejections = [FairlaneError("STATE_FULL", "full"), FairlaneError("QUOTA_EXCEEDED", "used up")]

        async def reject(method, message, send):
            if method == SAVE and "checkpoints" in message and rejections:
                raise Refused(rejections.pop(), 429)
            return await send(message)

        self.intercept(reject)
        self.stack.enter_context(mock.patch("fairlane._resumption._claim_checkpoints.QUOTA_PAUSE", 0.01))
        self.work()
        self.assertEqual((self.play(resumable.one_step).wait(PATIENCE), self.log.calls), ("paid", ["paid"]))
        rejections.append(FairlaneError("STATE_FULL", "full"))
        with mock.patch("fairlane._resumption._claim_checkpoints.QUOTA_PATIENCE", 0):
            job = self.play(resumable.decodes_at_once)
            self.assertEqual((job.wait(PATIENCE), job.get().attempt), ("[1, 2]", 2))

    def test_a_worker_runs_on_an_old_cluster_and_resumes_jobs_after_the_upgrade(self):
        async def old_node(method, message, send):
            if not self.log.has("upgraded") and "resumable" in message:
                self.log.set(method.partition("/")[2])
                unknown = {"field": "resumable", "value": "not a field of this message"}
                raise Refused(FairlaneError("INVALID_ARGUMENT", "unknown field", metadata=unknown), 400)
            if not self.log.has("upgraded") and method.startswith("ResumeService"):
                raise Refused(FairlaneError("UNKNOWN_METHOD", "no such method"), 404)
            if method == "WorkerService/Register":
                self.assertEqual(message["warm"], 2)
                return {**await send(message), "heartbeatMs": "100"}
            return await send(message)

        self.intercept(old_node)
        self.stack.enter_context(mock.patch("fairlane._workers._session.UNDECLARED", 0.2))
        self.work(warm=2)
        self.log.wait("Heartbeat")
        job = self.play(resumable.one_step)
        self.assertEqual((job.wait(PATIENCE), self.log.calls), ("CLUSTER_TOO_OLD", []))
        self.assert_reason("CLUSTER_TOO_OLD", job.signal, "a")
        self.assert_reason("CLUSTER_TOO_OLD", job.checkpoints)
        self.log.set("upgraded")
        job = self.play(resumable.one_step, delay=HOUR)
        job.signal("any checkpoint needs a worker that can resume")
        job.run_now()
        self.assertEqual(job.wait(PATIENCE), "paid")

    def test_a_repair_of_the_child_brings_back_its_parent(self):
        self.work()
        self.log.set("broken b")
        child = self.fl.job(self.failure(job := self.play(resumable.needs_children)).failed_child)
        (self.log.directory / "broken b").unlink()
        child.repair()
        self.assertEqual(self.fl.job(until(lambda: job.get().retried_as, "the parent's retry")).wait(PATIENCE), ["a", "b"])

    def test_the_async_client_and_plain_json_signals_beside_a_codec(self):
        plain = self.stack.enter_context(self.connect())
        self.options["codec"] = Reversing()
        self.work()
        self.log.set("broken")
        failed = self.play(resumable.fails_midway, max_attempts=1)
        self.failure(failed)
        parent, approval = self.play(resumable.book), self.play(resumable.approval)
        parent.wait(PATIENCE)
        plain.job(approval.id).signal("late", {"by": "ana"})

        async def main():
            async with self.connect(kind=AsyncClient) as fl:
                self.assertTrue(await fl.job(approval.id).signal("page", Page("ok", NOON)))
                page = (await fl.job(failed.id).checkpoints(values=True))[1]
                self.assertEqual((page.value["text"], page.job, type(page.duration)), ("a", failed.id, timedelta))
                self.assertEqual([job.child_name async for job in fl.find_jobs(parent=parent.id)], ["b", "a", "cover"])
                self.assertEqual(await fl.retry_jobs(ids=[failed.id], fresh=True), 1)

        asyncio.run(main())
        self.assertEqual(approval.wait(PATIENCE), {"by": "ana"})
        self.failure(self.fl.job(failed.get().retried_as))
        self.assertEqual(self.log.calls.count("a"), 3)  # also once for the book


if __name__ == "__main__":
    unittest.main()
