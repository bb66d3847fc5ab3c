"""The backend for django.tasks. tests/test_django.py runs this with manage.py test, beside a worker."""

import copy
import importlib.util
import os
import sys
import time
from datetime import timedelta
from unittest import mock, skipUnless

from django.core import checks
from django.db import transaction
from django.tasks import Task as DjangoTask
from django.tasks import default_task_backend
from django.tasks.exceptions import InvalidTask, TaskResultDoesNotExist, TaskResultMismatch
from django.tasks.signals import task_finished, task_started
from django.test import TestCase, TransactionTestCase, override_settings
from django.utils import timezone
from library.builtin import QUEUE, approval, block, elsewhere, end, fail, join, later, second_try, signals, sleep, start_time, total
from library.models import Book

from fairlane import (
    Discard,
    FairlaneError,
    InvalidArgument,
    Job,
    JobCancelled,
    JobFailed,
    JobTimedOut,
    NewJob,
    NoAnswer,
    RetryAfter,
    Task,
    Worker,
)
from fairlane.django import enqueue_on_commit, get_client
from fairlane.django._adapter import adapters
from fairlane.django._errors import exception_path
from fairlane.django.backend import with_options


def reach(result, *statuses):
    end = time.monotonic() + 90
    while result.status not in (statuses or ("SUCCESSFUL", "FAILED")) and time.monotonic() < end:
        time.sleep(0.02)
        result.refresh()
    return result


def until(condition):
    deadline = time.monotonic() + 90
    while not condition():
        assert time.monotonic() < deadline, "the condition never became true"
        time.sleep(0.02)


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
        waiting, running = join.using(run_after=due).enqueue("a"), reach(block.enqueue(), "RUNNING")
        self.assertEqual(
            (get_client().job(waiting.id).get().due, join.get_result(waiting.id).status, running.status), (due, "READY", "RUNNING")
        )
        for result in (waiting, running):
            get_client().job(result.id).cancel()
            self.assertEqual((reach(result).status, result.errors[0].exception_class), ("FAILED", JobCancelled))

    def test_get_result_equals_what_enqueue_returned(self):
        tomorrow = timezone.now() + timedelta(days=1)
        for one in (
            join.using(queue_name="unserved"),
            with_options(join, user="ana").using(run_after=tomorrow, priority=3),
            fail.using(run_after=tomorrow),
        ):
            result = one.enqueue(("a", 1))
            self.assertEqual(one.get_result(result.id), result)
            get_client().job(result.id).cancel()
        past = timezone.now()
        result = reach(start_time.using(run_after=past).enqueue())
        self.assertEqual((start_time.get_result(result.id), result.return_value), (result, past.isoformat()))
        once = with_options(join, idempotency_key=QUEUE)
        self.assertEqual(reach(once.enqueue("a")), once.enqueue("a"))
        options = {"queue": QUEUE, "run_at": past, "idempotency_key": f"{QUEUE}_old", "priority": 0, **default_task_backend.options}
        old = get_client().enqueue(Task(join.module_path), {"args": ["a"], "kwargs": {}}, **options)  # as 246fb86 enqueued it
        again = with_options(join.using(run_after=past), idempotency_key=f"{QUEUE}_old")
        self.assertEqual(again.enqueue("a").id, str(old.id))
        self.assertRaisesRegex(FairlaneError, "FL1216", again.enqueue, "b")
        with mock.patch.object(Job, "get", side_effect=NoAnswer("no leader")):
            result = join.enqueue("a")
        self.assertEqual(reach(result).status, "SUCCESSFUL")

    def test_errors_name_the_real_class(self):
        for how, cls in (
            ("exit", SystemExit),
            ("nested", Book.DoesNotExist),
            ("syntax", SyntaxError),
            ("discard", Discard),
            ("retry", RetryAfter),
        ):
            (error,) = reach(end.enqueue(how)).errors
            self.assertEqual((error.exception_class_path, error.exception_class), (f"{cls.__module__}.{cls.__qualname__}", cls))
            self.assertIn("in end", error.traceback)
        (error,) = reach(end.enqueue("unloaded")).errors
        self.assertEqual((error.exception_class_path, error.exception_class, "wave" in sys.modules), ("wave.Error", JobFailed, False))
        import wave

        self.assertIs(error.exception_class, wave.Error)
        for text in ("timeout: the attempt exceeded max_run", "the worker was lost", ""):
            self.assertIsNone(exception_path(text))

    def test_a_suspension_does_not_finish_a_task(self):
        queue = f"{QUEUE}_suspended"
        job = get_client().job(approval.using(queue_name=queue).enqueue().id)
        signals.clear()
        with Worker(get_client(), f"{queue}:1", [adapters[approval.module_path]]):
            until(lambda: job.get().suspension)
            job.signal("approved", "yes")
            self.assertEqual(job.wait(90), "yes")
        self.assertEqual(signals, [("RUNNING", 0), ("RUNNING", 0), ("SUCCESSFUL", 0)])

    def test_task_finished_after_a_stop(self):
        started, finished, queue = set(), {}, f"{QUEUE}_here"

        def record(task_result, **_):
            finished.setdefault(task_result.id, []).append((task_result.status, task_result.errors[-1].exception_class))

        def record_start(task_result, **_):
            started.add(task_result.id)

        task_finished.connect(record)
        task_started.connect(record_start)
        self.addCleanup(task_finished.disconnect, record)
        self.addCleanup(task_started.disconnect, record_start)
        calls = [(block, ()), (end, ("check",)), (sleep, ())]  # they return, raise, and are cancelled
        with Worker(get_client(), f"{queue}:6", [adapters[one.module_path] for one, _ in calls], grace=0):
            timed = [with_options(one.using(queue_name=queue), max_run=2).enqueue(*args) for one, args in calls]
            cancelled = [one.using(queue_name=queue).enqueue(*args) for one, args in calls]
            until(lambda: all(result.id in started for result in cancelled))
            for result in cancelled:
                get_client().job(result.id).cancel()
            want = {
                result.id: [("FAILED", cls)] for results, cls in ((timed, JobTimedOut), (cancelled, JobCancelled)) for result in results
            }
            until(lambda: len(finished) >= len(want))
            self.assertEqual([reach(result).errors[0].exception_class for result in timed], [JobTimedOut] * 3)
            released = [with_options(one.using(queue_name=queue), max_attempts=1).enqueue(*args) for one, args in calls[1:]]
            until(lambda: all(result.id in started for result in released))
        self.assertEqual(finished, want)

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
        self.assertIsNone(exception_path("colorsys.Error: text that a job chose"))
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

    def test_sys_exit_finishes_the_task(self):
        with self.assertLogs("django.tasks", "ERROR"):
            result = end.enqueue("exit")
        self.assertEqual((signals[-2], result.status, result.errors[0].exception_class), (("FAILED", 2), "FAILED", SystemExit))

    def test_enqueue_returns_the_finished_task(self):
        result = later.enqueue(1)
        self.assertEqual((result.return_value, result.attempts, later.get_result(result.id)), (2, 1, result))

    @skipUnless(importlib.util.find_spec("numpy") or os.environ.get("CI"), "numpy is not installed")
    def test_numpy(self):
        import numpy

        self.assertEqual(total.enqueue([numpy.int64(1), 2]).return_value, {"total": 3})

    def test_a_task_that_is_not_at_its_functions_path(self):
        with mock.patch.object(DjangoTask, "__reduce__", side_effect=TypeError("as since Django 6.1"), create=True):
            self.assertEqual(later.get_result(later.enqueue(1).id).return_value, 2)

    def test_options(self):
        one = copy.deepcopy(with_options(fail, max_attempts=None, queue=None, user="ana")).using(queue_name="high-priority.eu")
        self.assertEqual(one.fairlane_options, {"max_attempts": 3, "user": "ana"})
        self.assertEqual(len({join, with_options(join, user="ana")}), 1)
        self.assertNotEqual(with_options(join, user="ana"), with_options(join, user="ben"))

    def test_a_callback(self):
        callback = NewJob.of(adapters[join.module_path], {"args": ["b"], "kwargs": {}})
        with self.captureOnCommitCallbacks(execute=True):
            enqueue_on_commit(with_options(join, user="ana", on_finish=callback), "a")
        first, second = get_client().jobs
        self.assertEqual((second.after, second.user, second.state), ((first.id,), "ana", "succeeded"))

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
        self.assertRaisesRegex(InvalidTask, "underscores", join.using, queue_name="my queue")
        self.assertRaisesRegex(InvalidArgument, "queue_name", with_options, join, queue="a")
        self.assertRaisesRegex(InvalidArgument, "did you mean user", with_options, join, usr="a")
        backend = {"BACKEND": "fairlane.django.backend.FairlaneBackend", "QUEUES": ["a/b", "high-priority"], "OPTIONS": {"retries": 1}}
        with override_settings(TASKS={"default": backend}, FAIRLANE={"URL": ""}):
            self.assertEqual(sorted(error.id for error in checks.run_checks()), ["fairlane.E001", "fairlane.E002", "fairlane.E002"])
