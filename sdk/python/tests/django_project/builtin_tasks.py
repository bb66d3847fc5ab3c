"""The backend for django.tasks. tests/test_django.py runs this with manage.py test, beside a worker."""

import os
import sys
import time
from datetime import timedelta

from django.core import checks
from django.db import transaction
from django.tasks import default_task_backend
from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist, TaskResultMismatch
from django.test import TestCase, TransactionTestCase, override_settings
from django.utils import timezone
from library.builtin import QUEUE, block, elsewhere, fail, join, second_try, signals

from fairlane import InvalidArgument, JobCancelled, JobFailed, Task
from fairlane.django import enqueue_on_commit, get_client
from fairlane.django._results import _exception_path
from fairlane.django.backend import with_options


def reach(result, *statuses):
    end = time.monotonic() + 90
    while result.status not in (statuses or ("SUCCESSFUL", "FAILED")) and time.monotonic() < end:
        time.sleep(0.02)
        result.refresh()
    return result


class ClusterTest(TransactionTestCase):
    def test_result(self):
        result = with_options(join, user="ana").using(priority=7).enqueue(("a",), second=2)
        self.assertEqual((result.status, result.attempts), ("READY", 0))
        self.assertEqual(reach(result).return_value, {"joined": [["a"], 2]})
        stored = join.get_result(result.id)
        self.assertEqual((stored.args, stored.kwargs, stored.task.priority, stored.errors), ([["a"]], {"second": 2}, 7, []))
        self.assertTrue(stored.enqueued_at <= stored.started_at <= stored.finished_at)
        job = get_client().job(result.id).get()
        self.assertEqual((job.user, job.kind, job.max_attempts, [job.worker]), ("ana", "library.builtin.join", 2, stored.worker_ids))
        self.assertRaises(TaskResultMismatch, fail.get_result, result.id)

    async def test_async_task_with_context(self):
        result = reach(await second_try.aenqueue())
        self.assertEqual((await second_try.aget_result(result.id)).return_value, [2, result.id, 0])

    def test_failure(self):
        result = reach(fail.enqueue("lost"))
        self.assertEqual((result.status, result.attempts, result.errors[0].exception_class), ("FAILED", 3, KeyError))
        self.assertIn("raise KeyError(text)", result.errors[0].traceback)

    def test_run_after_and_cancel(self):
        due = (timezone.now() + timedelta(days=1)).replace(microsecond=0)
        later, running = join.using(run_after=due).enqueue("a"), reach(block.enqueue(), "RUNNING")
        self.assertEqual(
            (get_client().job(later.id).get().due, join.get_result(later.id).status, running.status), (due, "READY", "RUNNING")
        )
        for result in (later, running):
            get_client().job(result.id).cancel()
            self.assertEqual((reach(result).status, result.errors[0].exception_class), ("FAILED", JobCancelled))

    def test_task_of_another_backend(self):
        self.assertEqual(with_options(elsewhere, user="ana").enqueue().return_value, os.getpid())
        self.assertNotEqual(reach(elsewhere.using(backend="default").enqueue()).return_value, os.getpid())

    def test_a_job_can_select_only_a_declared_task(self):
        arguments = {"args": [], "kwargs": {}}
        foreign = [get_client().enqueue(Task(kind), arguments, queue=QUEUE) for kind in ("library.builtin.undeclared", "colorsys.x")]
        for bad in ("text", {"args": "ab", "kwargs": {}}, arguments):
            job = get_client().enqueue(Task("library.builtin.join"), bad, queue=QUEUE, priority=-1000)
            self.assertRaises(JobFailed, job.wait, 90)
            self.assertEqual((join.get_result(str(job.id)).attempts, join.get_result(str(job.id)).args), (1, []))
        for job in foreign:
            self.assertEqual(job.get().attempt, 0)
            self.assertRaises(TaskResultDoesNotExist, default_task_backend.get_result, str(job.id))
            job.cancel()
        self.assertIsNone(_exception_path("colorsys.Error: text that a job chose"))
        self.assertNotIn("colorsys", sys.modules)
        for unknown in ("", "abc", "0", "99999999"):
            self.assertRaises(TaskResultDoesNotExist, join.get_result, unknown)


class FakeTest(TestCase):
    def setUp(self):
        self.enterContext(override_settings(FAIRLANE={"EAGER": True}))
        signals.clear()

    def test_signals(self):
        join.enqueue("a")
        self.assertEqual(signals, [("RUNNING", 0), ("SUCCESSFUL", 0), ("READY", 0)])
        signals.clear()
        with self.assertLogs("django.tasks", "ERROR"):
            fail.enqueue("a")
        self.assertEqual(signals, [("RUNNING", 0), ("RUNNING", 1), ("RUNNING", 1), ("FAILED", 2), ("READY", 0)])

    def test_on_commit(self):
        with self.captureOnCommitCallbacks(execute=True):
            first = ["a"]
            enqueue_on_commit(join, first, second="c", using="default")
            first.append("added after the call")
            self.assertRaises(TypeError, enqueue_on_commit, join, object())
            self.assertRaisesRegex(TypeError, "third", enqueue_on_commit, join, "a", third=3)
            self.assertRaises(InvalidArgument, enqueue_on_commit, join, float("nan"))
            self.assertRaisesRegex(TypeError, "by position", enqueue_on_commit, elsewhere, using="default")
            with transaction.atomic():
                enqueue_on_commit(join, "rolled back")
                transaction.set_rollback(True)
            self.assertEqual(get_client().jobs, [])
        (job,) = get_client().jobs
        self.assertEqual(join.get_result(str(job.id)).return_value, {"joined": [["a"], "c"]})

    def test_validation(self):
        self.assertRaisesRegex(InvalidTask, "underscores", join.using, queue_name="my-queue")
        self.assertRaisesRegex(InvalidArgument, "queue_name", with_options, join, queue="a")
        self.assertRaisesRegex(InvalidArgument, "did you mean user", with_options, join, usr="a")
        backend = {"BACKEND": "fairlane.django.backend.FairlaneBackend", "QUEUES": ["a-b"], "OPTIONS": {"retries": 1}}
        with override_settings(TASKS={"default": backend}, FAIRLANE={"URL": ""}):
            self.assertEqual(sorted(error.id for error in checks.run_checks()), ["fairlane.E001", "fairlane.E002", "fairlane.E002"])
