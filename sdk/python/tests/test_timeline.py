"""What a job shows of its steps, and how a client finds and fixes it, on a cluster that requires API keys."""

import asyncio
import tempfile
import unittest
from unittest import mock

from programs import PATIENCE, until
from resumable import HOUR, Log
from test_batches import Reversing
from test_resume import OnCluster

from fairlane import AsyncClient, FairlaneError, InvalidArgument, JobFailed, Run, Worker, task
from fairlane._errors import Refused
from fairlane._resumption._checkpoints import SAVE
from fairlane.testing import FakeClient


@task("hang", max_attempts=1)
def hang(directory: str, run: Run) -> None:
    log = Log(directory)
    run.step("quick", int)
    run.step("outer", run.step, "inner", until, lambda: log.has("go") or run.stopped(), "go")
    log.wait("end")


@task("hang.async", max_attempts=1)
async def hang_async(directory: str, run: Run) -> None:
    log = Log(directory)
    await run.aio.step("quick", int)
    await run.aio.step("outer", run.aio.step, "inner", log.wait, "go")  # it blocks the event loop
    await asyncio.to_thread(log.wait, "end")


@task("review", max_attempts=1)
def review(directory: str, run: Run) -> str:
    log = Log(directory)

    def answer() -> str:
        run.set_cost(7)
        return "good" if log.has("fixed") else "bad"

    def check(text: str) -> None:
        assert text == "good"

    first = run.step("first", log.has, "fixed")
    run.step("check", check, run.step("answer", answer))
    return f"{first} {run.wait_for_signal('approved', HOUR)}"


class Base(OnCluster):
    def start(self, handler):
        client = self.stack.enter_context(self.connect("worker"))
        self.stack.enter_context(Worker(client, f"{self.queue}:1", [hang, hang_async, review], processes=self.processes))
        self.addCleanup(lambda: [self.log.set(flag) for flag in ("go", "end")])
        return self.fl.enqueue(handler, str(self.log.directory))

    def running(self, job):
        until(lambda: [step.name for step in job.get().running_steps] == ["inner"], job.get)
        return job.get().running_steps[0]


class ThreadsTest(Base, unittest.TestCase):
    handler = hang

    def test_a_slow_step_is_shown_until_it_is_saved(self):
        job = self.start(self.handler)
        step = self.running(job)
        self.assertGreaterEqual(step.started, job.get().started)
        self.log.set("go")
        until(lambda: len(job.checkpoints()) == 3, job.checkpoints)
        self.assertEqual((job.get().state, job.get().running_steps), ("running", ()))


class ProcessesTest(ThreadsTest):
    processes = True


class AsyncTest(ThreadsTest):
    handler = hang_async


class ClientTest(Base, unittest.TestCase):
    def warnings(self):
        warning = self.stack.enter_context(mock.patch("fairlane._network._core.logger.warning"))
        return lambda: "\n".join(call.args[0] % call.args[1:] for call in warning.call_args_list)

    def test_a_cancellation_names_the_step(self):
        self.running(job := self.start(hang))
        job.cancel()
        until(lambda: job.get().failed_step == "inner", job.get)

    def test_a_rejected_report_does_not_fail_the_step(self):
        async def reject(method, message, send):
            if method == SAVE and "running" in message and "checkpoints" not in message:
                self.log.set("go")
                raise Refused(FairlaneError("INVALID_ARGUMENT", "no"), 400)
            return await send(message)

        self.intercept(reject)
        self.log.set("end")
        self.assertIsNone(self.start(hang).wait(PATIENCE))

    def test_a_job_is_retried_from_a_step_approved_and_keeps_its_record(self):
        self.options["codec"] = Reversing()
        warnings, job = self.warnings(), self.start(review)
        self.assertEqual((self.failure(job).failed_step, job.attempts()[0].failed_step.name), ("check", "check"))

        def found(**selected):
            return [one.id for one in self.fl.find_jobs(queue=self.queue, **selected)]

        self.assertEqual((found(not_retried=True), found(suspended=True), job.current().id), ([job.id], [], job.id))
        self.log.set("fixed")
        retry = self.suspended(job.retry(from_step="answer"), "approved")
        self.assertEqual([found(not_retried=True), found(suspended=True), found(signal="approved")], [[retry.id]] * 3)
        self.assertEqual((found(signal="other"), self.fl.cancel_jobs(queue=self.queue, signal="other")), ([], 0))
        retry.signal("aproved")
        self.assertIn("approved", warnings())
        retry.signal("approved", "yes")
        self.assertEqual(job.current().wait(PATIENCE), "False yes")
        self.assertEqual((job.get().current_job, job.get().current_state), (retry.id, "succeeded"))
        kept = {one.name: one for one in retry.checkpoints(values=True, kept=True)}
        self.assertEqual(retry.checkpoints(values=True), [])
        self.assertEqual((kept["answer"].cost, kept["answer"].value, kept["answer"].value_dropped), (7, None, True))
        self.assertIn("web", kept["approved"].by)

    def test_a_queue_can_keep_values(self):
        self.assertIs(self.operator().set_queue(self.queue, keep_step_values=True).settings["keep_step_values"], True)
        self.log.set("fixed")
        job = self.start(review)
        job.signal("approved", "yes")
        job.wait(PATIENCE)
        kept = {one.name: one.value for one in job.checkpoints(values=True, kept=True)}
        self.assertEqual(kept, {"first": True, "answer": "good", "check": None, "approved": "yes"})

    def test_retries_log_their_warnings(self):
        warnings, first = self.warnings(), self.fl.enqueue(hang, "")
        second, third, fourth = (self.fl.enqueue(hang, "", after=first) for _ in range(3))
        first.cancel()
        for retry in (second.retry, lambda: third.retry(hang.with_args("")), lambda: self.fl.retry_jobs(ids=[fourth.id])):
            before = warnings()
            retry()
            self.assertRegex(warnings().removeprefix(before), rf"\b{first.id}\b")

    def test_position_and_current_in_both_clients(self):
        first, second, later = (self.fl.enqueue(hang, "", delay=delay) for delay in (0, 0, HOUR))
        self.assertEqual([job.position() for job in (first, second, later)], [0, 1, None])
        first.cancel()
        retry = first.retry()

        async def main():
            async with self.connect(kind=AsyncClient) as fl:
                with self.assertRaisesRegex(InvalidArgument, "only one"):
                    await fl.job(first.id).retry(from_step="a", fresh=True)
                current = await fl.job(first.id).current()
                return current.id, await current.position()

        self.assertEqual(asyncio.run(main()), (retry.id, 1))

    def test_an_older_cluster(self):
        async def old_node(method, message, send):
            for field in {"keepStepValues", "current", "allowDropped", "kept"} & {*message, *message.get("settings", ())}:
                unknown = {"field": field, "value": "not a field of this message"}
                raise Refused(FairlaneError("INVALID_ARGUMENT", "unknown field", metadata=unknown), 400)
            response = await send(message)
            return {**response, "rules": 9, "clusterRules": 9} if method == "ClusterService/Status" else response

        self.intercept(old_node)
        jobs = [self.fl.enqueue(hang, "")]
        for _ in range(2):
            jobs[-1].cancel()
            jobs.append(jobs[-1].retry())
        self.assertEqual((jobs[0].current().id, jobs[0].checkpoints(kept=True)), (jobs[2].id, []))
        jobs[2].cancel()
        jobs[2].delete()
        self.assertEqual(jobs[0].current().id, jobs[1].id)
        for call in (
            lambda: jobs[0].retry(from_step="a"),
            lambda: list(self.fl.find_jobs(suspended=True)),
            lambda: self.fl.cancel_jobs(queue=self.queue, signal="a"),
            lambda: self.fl.repair_jobs(queue=self.queue, not_retried=True),
            lambda: self.fl.set_queue(self.queue, keep_step_values=True),
        ):
            self.assert_reason("CLUSTER_TOO_OLD", call)

    def test_empty_values_are_rejected(self):
        for selected in ({"signal": ""}, {"suspended": False}, {"not_retried": None}):
            self.assertRaises(InvalidArgument, list, self.fl.find_jobs(**selected))
            self.assertRaises(InvalidArgument, self.fl.cancel_jobs, queue=self.queue, **selected)
        self.assertRaises(InvalidArgument, self.fl.job(1).retry, from_step="")

    def test_the_fake_rejects_a_retry_from_a_step(self):
        with tempfile.TemporaryDirectory() as directory:
            job = FakeClient([review]).enqueue(review, directory)
            self.assertRaises(JobFailed, job.wait)
        self.assertRaisesRegex(NotImplementedError, "a retry from a step", job.retry, from_step="answer")
