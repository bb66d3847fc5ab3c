"""Fairlane's own tasks, on every supported version of Django. tests/test_django.py runs this with manage.py test."""

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.db import transaction
from django.test import SimpleTestCase, TestCase, TransactionTestCase, override_settings
from library.models import Book
from library.tasks import QUEUE, add, count, count_async

from fairlane import FairlaneError, InvalidArgument, NewJob, Worker
from fairlane.django import enqueue_on_commit, get_async_client, get_client


@override_settings(FAIRLANE={"EAGER": True})
class EagerTest(TestCase):
    def test_handlers_share_the_tests_transaction(self):
        Book.objects.create(title="a")
        get_client().enqueue(add, ["b"])
        self.assertEqual(Book.objects.count(), 2)
        self.assertEqual(get_client().enqueue(count_async, "").wait(), 2)

    async def test_async_code_shares_it_too(self):
        await Book.objects.acreate(title="a")
        for one in (count, count_async):
            job = await get_async_client().enqueue(one, "")
            self.assertEqual(await job.wait(), 1)
            self.assertEqual(get_client().jobs[-1].id, job.id)


class WorkerTest(TransactionTestCase):
    def test_on_commit(self):
        with override_settings(FAIRLANE={"FAKE": True}):
            with transaction.atomic():
                titles = ["a"]
                enqueue_on_commit(add, titles, user="ana")
                titles.append("added after the call")
                with self.assertRaises(InvalidArgument):
                    enqueue_on_commit(add, [object()])
                with self.assertRaises(KeyError), transaction.atomic():
                    enqueue_on_commit(add.with_args(["rolled back"]))
                    raise KeyError
                self.assertEqual(get_client().jobs, [])
            (job,) = get_client().jobs
            self.assertEqual((job.user, job.state, get_client().job(job.id).wait()), ("ana", "pending", 1))
            enqueue_on_commit(add, ["b"], idempotency_key="once")
            with self.assertRaisesRegex(FairlaneError, "FL1216"):
                enqueue_on_commit(add, ["c"], idempotency_key="once")

    def test_on_commit_with_a_callback(self):
        with override_settings(FAIRLANE={"EAGER": True}):
            with transaction.atomic():
                enqueue_on_commit(add, ["a"], user="ana", on_finish=NewJob.of(count, ""))
                self.assertEqual(get_client().jobs, [])
            job, callback = get_client().jobs
            self.assertEqual((callback.after, callback.user, callback.value), ((job.id,), "ana", 1))

    def test_on_commit_with_batches(self):
        with override_settings(FAIRLANE={"FAKE": True}):
            with get_client().batch(count, "", user="ana") as batch, transaction.atomic():
                enqueue_on_commit(add, ["a"], batch=batch, unique="a")
                with self.assertRaises(KeyError), transaction.atomic():
                    enqueue_on_commit(add, ["rolled back"], batch=batch)
                    raise KeyError
            self.assertEqual(batch.job.wait(), 1)
            with self.assertRaisesRegex(InvalidArgument, "its transaction"), transaction.atomic(), get_client().batch(count, "") as early:
                enqueue_on_commit(add, ["b"], batch=early)
            self.assertEqual(early.job.get().state, "cancelled")

    def test_a_plain_worker_replaces_broken_connections_and_rolls_back_open_transactions(self):
        for processes in (False, True):
            with Worker(get_client(), f"{QUEUE}:1", [count, count_async], processes=processes):
                for one in (count, count_async):
                    with self.subTest(task=one, processes=processes):
                        self.assertEqual([get_client().enqueue(one, then).wait(90) for then in ("break", "leak", "")], [0, 0, 0])


class SettingsTest(SimpleTestCase):
    def test_the_client_is_shared_until_the_setting_changes(self):
        first = get_client()
        self.assertIs(get_client(), first)
        with override_settings(FAIRLANE={**settings.FAIRLANE, "MIDDLEWARE": ["fairlane.Middleware"], "ENDPOINTS": "127.0.0.1:1"}):
            self.assertEqual((len(get_client()._config.middleware), len(get_client()._config.addresses)), (1, 1))

    def test_bad_settings(self):
        for value, text in (
            ("127.0.0.1", "must be a dict"),
            ({"ENDPOINT": "a"}, "did you mean ENDPOINTS"),
            ({"MIDDLEWARE": "a.B"}, "must be a list"),
            ({"EAGER": "0"}, "True or False"),
            ({"CODEC": "library.models.Nothing"}, "has no Nothing"),
        ):
            with self.subTest(value), override_settings(FAIRLANE=value), self.assertRaisesRegex(ImproperlyConfigured, text):
                get_client()
