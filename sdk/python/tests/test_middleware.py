"""Middleware around enqueues and handlers, and retries by exception class."""

import asyncio
import builtins
import contextvars
import logging
import os
import unittest
from contextlib import asynccontextmanager, contextmanager, suppress

from cluster import shared

from fairlane import AsyncClient, Client, Discard, InvalidArgument, JobFailed, Middleware, NewJob, RetryAfter, Run, Snooze, Worker, task
from fairlane.testing import FakeClient

tenant = contextvars.ContextVar("tenant", default="")
TRACEPARENT = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b716920333%d-01"


class Declined(Exception):
    def __init__(self, *, card):  # pickle cannot restore this
        self.card = card


class Tenant(Middleware):
    @contextmanager
    def around_enqueue(self, jobs):
        for job in jobs:
            job.options.setdefault("labels", {})["tenant"] = tenant.get()
        yield

    @contextmanager
    def around_handler(self, run):
        tenant.set(run.labels["tenant"])
        try:
            yield
        except Declined as error:
            raise Discard(f"card {error.card} in process {os.getpid()}") from error


class Writes(Middleware):
    def __init__(self, name):
        self.name = name

    @contextmanager
    def around_handler(self, run):
        run.write(f"<{self.name}>")
        yield
        run.write(f"</{self.name}>")


@task("pay", queue="middleware", labels={"app": "shop"})
def pay(card: int) -> str:
    if card:
        raise Declined(card=card)
    return tenant.get()


@task("pay.async", queue="middleware")
async def pay_async(card: int) -> str:
    await asyncio.sleep(0)
    return pay(card)


class MiddlewareTest(unittest.TestCase):
    def setUp(self):
        logging.getLogger("fairlane").addHandler(quiet := logging.NullHandler())
        self.addCleanup(logging.getLogger("fairlane").removeHandler, quiet)

    def test_around_handlers_in_threads_and_processes(self):
        with Client(*shared().endpoints, middleware=[Tenant(), Writes("client")]) as fl:
            for processes in (False, True):
                with Worker(fl, "middleware:1", [pay, pay_async], processes=processes, middleware=[Writes("worker")]):
                    for one in (pay, pay_async):
                        token = tenant.set("ana")
                        job = fl.enqueue(one, 0)
                        tenant.reset(token)
                        self.assertEqual(job.wait(60), "ana")
                        self.assertEqual(b"".join(chunk.data for chunk in job.stream()), b"<client><worker></worker></client>")
                        with self.assertRaisesRegex(JobFailed, "card 7 in process") as caught:
                            fl.enqueue(one, 7).wait(60)
                        self.assertEqual(caught.exception.error.endswith(f" {os.getpid()}"), not processes)
        self.assertEqual(pay.defaults["labels"], {"app": "shop"})

    def test_around_enqueues(self):
        calls = []

        class Traces(Middleware):
            @contextmanager
            def around_enqueue(self, jobs):
                for job in jobs:
                    job.trace["traceparent"] = TRACEPARENT % len(calls)
                    job.options["user"] = "ana"
                yield
                calls.append([(job.task.kind, job.id, job.error and job.error.reason) for job in jobs])

        async def main():
            async with AsyncClient(*shared().endpoints, middleware=[Traces()]) as fl:
                job = await fl.enqueue(pay, 0, queue="traced", idempotency_key="once")
                await fl.enqueue_many([NewJob.of(pay, card, queue="traced", idempotency_key="once") for card in (0, 1)])
                return await job.get()

        job = asyncio.run(main())
        self.assertEqual(calls, [[("pay", job.id, None)], [("pay", job.id, None), ("pay", None, "KEY_REUSED")]])
        self.assertEqual((job.user, job.json, job.labels), ("ana", "0", {"app": "shop"}))
        self.assertIn(job.trace, ({"traceparent": TRACEPARENT % 0}, {}))  # a new cluster drops it until it has agreed on a format

    def test_middleware_can_stop_an_enqueue_but_not_hide_its_error(self):
        class Forbids(Middleware):
            def around_enqueue(self, jobs):
                raise PermissionError

        class Hides(Middleware):
            def around_enqueue(self, jobs):
                return suppress(Exception)

        fl = FakeClient(middleware=[Forbids()])
        self.assertRaises(PermissionError, fl.enqueue, pay, 0)
        self.assertEqual(fl.jobs, [])
        self.assertRaisesRegex(RuntimeError, "suppressed", FakeClient(middleware=[Hides()]).enqueue, pay, 0, queue="a/b")
        for bad in (Hides(), [Hides]):
            self.assertRaises(InvalidArgument, FakeClient, middleware=bad)

    def test_middleware_can_await(self):
        class Awaits(Middleware):
            @asynccontextmanager
            async def around_async_handler(self, run):
                tenant.set(await asyncio.sleep(0, "ben"))
                yield

        fl = FakeClient([pay, pay_async], middleware=[Awaits()])
        self.assertEqual([fl.enqueue(one, 0).wait() for one in (pay_async, pay)], ["ben", ""])

    def attempts(self, error, **rules):
        @task("raises", max_attempts=3, **rules)
        def raises(run: Run) -> None:
            predicted.append(run.will_retry(error))
            raise error

        predicted = []
        job = FakeClient([raises], eager=True).enqueue(raises).get()
        self.assertEqual(predicted, [True] * (job.attempt - 1) + [False])
        return job.attempt, job.error

    def test_retries_by_exception_class(self):
        rules = {"retry_on": OSError, "discard_on": [FileNotFoundError]}
        cases = [(ConnectionError(), 3), (FileNotFoundError(), 1), (KeyError(), 1), (RetryAfter(1), 3), (Discard(), 1)]
        if group := getattr(builtins, "ExceptionGroup", None):
            cases += [(group("", [KeyError(), ConnectionError()]), 3), (group("", [FileNotFoundError()]), 1)]
        for error, attempts in cases:
            self.assertEqual(self.attempts(error, **rules)[0], attempts, repr(error))
        self.assertEqual(self.attempts(KeyError(), discard_on=ValueError)[0], 3)
        self.assertRegex(self.attempts(KeyError("k"), discard_on=LookupError)[1], r"(?s)^KeyError: 'k'.*in raises")
        self.assertRaises(InvalidArgument, task, "k", retry_on=OSError())

    def test_the_last_attempt(self):
        seen = []

        @task("last", queue="last", backoff=0)
        def last(run: Run) -> None:
            seen.append(run.last_attempt)
            raise Snooze(0) if run.attempt == 2 else KeyError

        with Client(*shared().endpoints) as fl, Worker(fl, "last:1", [last]):
            fl.set_queue("last", max_attempts=3)
            self.assertRaises(JobFailed, fl.enqueue(last).wait, 60)
        self.assertEqual(seen, [False, False, False, True])
