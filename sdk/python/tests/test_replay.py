"""A resumed handler takes the same path and has the same output: in every mode of a worker, and in the fakes."""

import sys
import tempfile
import unittest
from unittest import mock

import replaying
from programs import PATIENCE
from resumable import HOUR, Log, echo
from test_batches import Reversing
from test_resume import Base, OnCluster

from fairlane import InvalidArgument, NoAnswer, Store, Suspended, Worker
from fairlane._network._core import logger
from fairlane._resumption._checkpoints import SAVE
from fairlane.testing import FakeClient, FakeRun

TASKS = [replaying.play, replaying.play_async, echo]


def output(job):
    text = b""
    for chunk in job.stream():
        text = (b"" if chunk.restarted else text) + chunk.data
    return text.decode()


class Replays(Base):
    handler = replaying.play

    def start(self, program, **labels):
        self.log = Log(self.stack.enter_context(tempfile.TemporaryDirectory()))
        return self.play(program, labels={name: str(value) for name, value in labels.items()})

    def approved(self, program, **labels):
        job = self.suspended(self.start(program, **labels), "go")
        job.signal("go", "yes")
        return job


class OnWorker(Replays, OnCluster):
    tasks = TASKS

    def work(self, slots=1, **options):
        client = self.stack.enter_context(self.connect("worker"))
        return self.stack.enter_context(Worker(client, f"{self.queue}:{slots}", self.tasks, processes=self.processes, **options))


class Cases(Replays):
    def test_the_approved_fallback_runs(self):
        self.work()
        self.assertEqual((self.approved(replaying.refund).wait(PATIENCE), self.log.calls.count("900")), ("refund:20", 1))

    def test_a_retry_loop_replays_each_call(self):
        self.work()
        self.assertEqual((self.approved(replaying.retry_loop).wait(PATIENCE), self.log.calls), (3, ["ask"] * 3))

    def test_polling_runs_the_step_again(self):
        self.work()
        for how in ("snooze", "waits"):
            self.assertEqual((self.start(replaying.polls, how=how).wait(PATIENCE), self.log.calls), (how, [how] * 4))

    def test_collected_errors_are_retried(self):
        self.work()
        self.assertEqual((self.start(replaying.collects_errors).wait(PATIENCE), self.log.calls), (None, [*"abcac"]))
        self.assertEqual((self.approved(replaying.collects_errors, waits=1).wait(PATIENCE), self.log.calls), (None, [*"abcac"]))

    def test_a_race_of_steps_keeps_its_winner(self):
        self.work()
        self.assertEqual((self.approved(replaying.races, against="step").wait(PATIENCE), self.log.calls), ("fast", ["fast", "slow"]))

    def test_a_race_of_waits_ends_with_the_first(self):
        self.work()
        job = self.suspended(self.start(replaying.review), mock.ANY)
        self.assertCountEqual([job.get().suspension.signal, *job.get().suspension.other_signals], ["approve", "reject"])
        job.signal("reject", "no")
        self.assertEqual(job.wait(PATIENCE), "no")
        self.assertEqual(self.start(replaying.child_or_signal).wait(PATIENCE), ["child"])

    def test_timeouts_run_together(self):
        self.work()
        job = self.suspended(self.start(replaying.two_timeouts), "go")
        self.assertEqual([(one.name, one.timed_out) for one in job.checkpoints()], [("short", True)])
        job.signal("go", "yes")
        self.assertEqual(job.wait(PATIENCE), ["yes", None])

    def test_a_signal_that_satisfies_two_waits_is_logged(self):
        self.work()
        with mock.patch.object(logger, "warning") as warning:
            self.assertEqual(self.approved(replaying.waits_twice).wait(PATIENCE), ["yes", "yes"])
        self.assertEqual(sum("second wait" in str(call) for call in warning.call_args_list), 1)

    def test_output_appears_once(self):
        self.options["codec"] = Reversing()
        self.work()
        for how in ("plain", "thread", "pool", "rewrite", "cursor", "preamble"):
            self.assertEqual(output(self.start(replaying.talks, how=how)), "One. Two. Two. ", how)
        self.assertEqual(output(self.start(replaying.talks, how="echo")), "One. " * 2 + "Two. " * 4)


class FakeTest(Cases, unittest.TestCase):
    handler = replaying.play_async

    def connect(self):
        return FakeClient(TASKS, **self.options)

    def work(self):
        pass

    def suspended(self, job, signal):
        for _ in range(2):
            self.assertRaises(NoAnswer, job.wait)
            self.fl.advance(1)
        return job

    def test_a_fake_run_sleeps_until_its_next_attempt(self):
        run = FakeRun()
        self.assertRaisesRegex(InvalidArgument, "30 days", run.sleep, "long", 31 * 24 * HOUR)
        self.assertRaisesRegex(Suspended, "sleep 'nap'", run.sleep, "nap", HOUR)
        self.assertEqual(run.suspension.sleep, "nap")
        run = run.next_attempt()
        run.sleep("nap", HOUR)
        self.assertRaisesRegex(InvalidArgument, "used twice", run.sleep, "nap", HOUR)


class ThreadsTest(OnWorker, Cases, unittest.TestCase):
    def test_a_later_failure_never_reuses_the_approval(self):
        self.work()
        for labels in ({"inside": 2}, {"outside": 1}):
            self.assertEqual(self.approved(replaying.refund, **labels).wait(PATIENCE), "refund:20")
        self.assertIn("FL1208", self.failure(self.approved(replaying.refund, outside=2)).error)
        self.assertNotIn("refund:900", self.log.calls)

    def test_polling_with_a_cursor_runs_the_step_again(self):
        self.work()
        self.assertEqual(self.start(replaying.polls, how="cursor").wait(PATIENCE), "cursor")

    def test_a_new_step_renews_the_attempts(self):
        self.work()
        self.assertEqual(self.start(replaying.renews).wait(PATIENCE), [True, False, True])
        self.assertEqual(self.play(replaying.renews, max_attempts=4).wait(PATIENCE), [True, True, False])

    def test_a_step_loses_to_a_sleep_or_a_timer_again(self):
        self.work()
        for against, winner in (("sleep", None), ("timer", "fast")):
            self.assertEqual(self.approved(replaying.races, against=against).wait(PATIENCE), winner)

    def test_slow_work_after_a_race_does_not_wait_for_the_loser(self):
        self.work()
        job = self.suspended(self.start(replaying.review, work=1.3), mock.ANY)
        job.signal("reject", "no")
        self.assertEqual((job.wait(PATIENCE), self.log.calls), ("no", ["no"]))

    def test_a_branch_that_goes_on_after_the_suspension_counts(self):
        self.work(3)
        outliving = () if self.processes else ("race",)  # a handler process cannot report after its handler has ended
        jobs = [self.start(replaying.late_branch, how=how) for how in ("listener", "inline", *outliving)]
        for job in jobs:
            job.signal("reject", "no")
        self.assertEqual({job.wait(PATIENCE) for job in jobs}, {"no"})

    def test_a_waiting_branch_lets_the_other_finish(self):
        self.work()
        job = self.suspended(self.start(replaying.waiting_branch), "go")
        self.assertEqual(self.log.calls, [*"abcdefgh"])
        job.signal("go", "yes")
        self.assertEqual((job.wait(PATIENCE), len(self.log.calls)), (["yes", "abcdefgh"], 8))

    def test_a_deploy_can_reorder_concurrent_steps(self):
        self.work()
        self.assertEqual((self.approved(replaying.reordered).wait(PATIENCE), sorted(self.log.calls)), ([*"cda"], [*"abcd"]))

    def test_a_reader_sees_that_the_job_waits(self):
        self.work()
        job, seen = self.start(replaying.waits_twice), []
        for chunk in job.stream():
            seen.append((chunk.waiting, chunk.signal, chunk.restarted, chunk.data))
            if chunk.waiting:
                job.signal("go")
        self.assertEqual(seen, [(True, "go", False, b""), (False, "", True, b"")])

    def test_a_shutdown_releases_the_job_between_steps(self):
        async def watch(method, message, send):
            if method == "WorkerService/Drain":
                self.log.set("draining")
            return await send(message)

        self.intercept(watch)
        worker, job = self.work(grace=PATIENCE), self.start(replaying.two_paid_calls)
        self.log.wait("running")
        worker.stop()
        self.assertEqual((job.get().state, job.get().charged, self.log.calls), ("pending", 0, ["first", "nested"]))
        self.work()
        self.assertEqual((job.wait(PATIENCE), self.log.calls), ("second", ["first", "nested", "second"]))

    def test_an_older_cluster_gets_no_field_for_replays(self):
        fields = set()

        async def older(method, message, send):
            response = await send(message)
            if method == SAVE:
                fields.update(message, *message.get("checkpoints", ()))
            return {} if method == SAVE else response

        self.intercept(older)
        self.work()
        self.assertEqual(self.approved(replaying.retry_loop).wait(PATIENCE), 1)
        self.assertIn("FL1109", self.failure(self.start(replaying.talks, how="plain")).error)
        self.assertEqual(fields, {"session", "fence", "sequence", "startsStep", "checkpoints", "type", "name", "value", "durationMs"})


class AsyncTest(ThreadsTest):
    handler = replaying.play_async

    def test_a_step_that_timed_out_times_out_again(self):
        self.work()
        self.assertEqual((self.approved(replaying.times_out).wait(PATIENCE), self.log.calls), ("fallback", ["fallback"]))

    def test_a_step_runs_if_the_handler_no_longer_cancels_it(self):
        self.work()
        job = self.suspended(self.start(replaying.times_out), "go")
        self.log.set("patient")
        job.signal("go")
        self.assertEqual(job.wait(PATIENCE), "again")

    def test_holding_an_outcome_causes_no_timeout(self):
        self.work()
        job = self.approved(replaying.timeout_beside_a_backoff)
        self.assertEqual((job.wait(PATIENCE), job.get().attempt), ("ask", 2))

    @unittest.skipIf(sys.version_info < (3, 11), "needs task groups")
    def test_a_wait_does_not_cancel_a_task_that_is_about_to_call_a_step(self):
        self.work()
        job = self.start(replaying.cancelled_branch)
        self.log.wait("asked")
        job.signal("go", "yes")
        self.assertEqual(job.wait(PATIENCE), "yes")

    @unittest.skipIf(sys.version_info < (3, 11), "needs task groups")
    def test_outcomes_keep_their_meaning_in_a_task_group(self):
        self.work()
        for error in ("snooze", "limit"):
            (job := self.start(replaying.grouped, error=error)).wait(PATIENCE)
            self.assertEqual([one.outcome for one in job.attempts()], ["snoozed", "succeeded"])
        for error in ("discard", "timeout"):
            self.assertEqual(self.failure(self.start(replaying.grouped, error=error)).attempt, 1)


class ProcessesTest(ThreadsTest):
    processes = True


class AsyncInProcessesTest(AsyncTest):
    processes = True


class MemoryStore(Store):
    def __init__(self):
        self.objects = {}

    def put(self, key, data):
        self.objects[key] = data

    def get(self, key, size):
        return self.objects[key]


class StoreTest(OnWorker, unittest.TestCase):
    def test_steps_can_exceed_the_size_limit(self):
        self.options["store"] = MemoryStore()
        self.work()
        self.assertEqual(self.start(replaying.many_steps, size=12_000, count=200).wait(PATIENCE), 2_400_000)

    def test_the_maximum_number_of_steps_fits(self):
        self.fl = FakeClient(TASKS, store=MemoryStore())  # it has the cluster's limits, without the time for 20,000 commits
        for size in (300, 12_000):
            self.assertEqual(self.start(replaying.many_steps, size=size, count=10_000).wait(), size * 10_000)


if __name__ == "__main__":
    unittest.main()
