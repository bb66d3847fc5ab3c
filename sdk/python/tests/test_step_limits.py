"""Steps under a named limit, on a real cluster."""

import time
import unittest

from limited_steps import TASKS
from programs import PATIENCE, until
from test_resume import OnCluster

from fairlane import InvalidArgument, JobCancelled, Worker, task
from fairlane._resumption._checkpoints import AWAIT, SAVE


class ThreadsTest(OnCluster, unittest.TestCase):
    kind = "sync"

    def start(self, shape, suffix="", pause=True, **options):
        self.sent = []

        async def record(method, message, send):
            if method != SAVE or message.keys() & {"checkpoints", "startsStep", "waits"}:  # a busy machine also has slow steps to report
                self.sent.append(method)
            return await send(message)

        self.intercept(record)
        self.root = self.operator()
        self.assertIs(self.root.set_limit(self.queue, steps=True)["steps"], True)
        client = self.stack.enter_context(self.connect("worker"))
        self.worker = self.stack.enter_context(Worker(client, f"{self.queue}:1", TASKS.values(), processes=self.processes, grace=3600))
        call = TASKS[self.kind + suffix].with_args(shape, str(self.log.directory))
        job = self.fl.enqueue(call, limited_by=self.queue, max_attempts=1, **options)
        self.log.wait("running")
        if pause:
            self.root.pause_limit(self.queue)
        self.log.set("go")
        until(lambda: not pause or AWAIT in self.sent, "a step waits")
        return job

    def finish(self, job, outcomes):
        self.root.resume_limit(self.queue)
        self.assertEqual((job.wait(PATIENCE), len(self.log.calls)), (20, 21))
        self.assertEqual([one.outcome for one in job.attempts()], outcomes)
        self.assertEqual(self.root.limit(self.queue).total_cost, 105)

    def test_an_open_limit_adds_no_request(self):
        self.finish(self.start("line", pause=False, lease=600), ["succeeded"])
        self.assertEqual((self.sent.count(AWAIT), self.sent.count(SAVE)), (0, 23))

    def test_steps_wait_in_place(self):
        job = self.start("fan")
        self.assertEqual(self.log.calls, ["first"])
        self.finish(job, ["succeeded"])
        self.assertEqual(self.root.limit(self.queue).total_starts, 21)

    def test_a_long_wait_releases_the_job(self):
        job = self.start("fan", ".release")
        until(lambda: job.get().state == "pending", "the release")
        self.finish(job, ["released", "succeeded"])

    def test_a_shutdown_ends_the_wait(self):
        job = self.start("fan")
        self.worker.stop()
        self.assertEqual(([(one.outcome, one.cost) for one in job.attempts()], self.log.calls), ([("released", 5)], ["first"]))

    def test_a_cancellation_ends_the_wait(self):
        job = self.start("fan")
        job.cancel()
        self.assertRaises(JobCancelled, job.wait, PATIENCE)
        until(lambda: "WorkerService/Finish" in self.sent, "the handler ends")
        self.assertEqual(self.log.calls, ["first"])


class ProcessesTest(ThreadsTest):
    processes = True


class AsyncInProcessesTest(ProcessesTest):
    kind = "aio"


class AsyncTest(ThreadsTest):
    kind = "aio"

    def test_max_run_elapses_only_after_the_wait(self):
        job = self.start("impatient", max_run=3)
        time.sleep(3.5)
        self.assertEqual(job.get().state, "running")
        self.log.set("give up")
        until(lambda: job.get().state == "timed_out", job.get)
        self.assertEqual(self.log.calls, ["first"])

    def test_release_after_must_be_positive(self):
        for value in (0, -1, "soon"):
            self.assertRaisesRegex(InvalidArgument, "release_after", task, "kind", release_after=value)
