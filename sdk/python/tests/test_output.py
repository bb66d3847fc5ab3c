"""The output interval, and how a worker batches output. sdk/scenarios/output_interval.txt has what all SDKs share."""

import asyncio
import base64
import threading
import time
import unittest
from contextlib import contextmanager
from datetime import timedelta
from unittest import mock

from hosting import PATIENCE, HostingTest, endpoint, first_output, until

from fairlane import Client, InvalidArgument, Middleware, Run, task
from fairlane._workers import _output
from fairlane._workers._output import Output, Sender
from fairlane.testing import FakeClient, FakeRun


class Patient(Middleware):
    @contextmanager
    def around_handler(self, run):
        run.set_output_interval(60)
        yield


@task("tokens")
def tokens(run: Run) -> None:
    run.set_output_interval(0)
    run.write("a")
    run.write("b")


@task("held")
async def held(directory: str, run: Run) -> None:
    run.write("sent.")
    run.write("held")
    await asyncio.sleep(0.5)
    open(f"{directory}/{run.id}", "w").close()
    await asyncio.sleep(PATIENCE)


@task("every_token")
async def every_token(run: Run) -> None:
    run.write("a")
    run.set_output_interval(0)
    run.write("b")
    await run.drain()
    await asyncio.sleep(PATIENCE)


class FakeTest(unittest.TestCase):
    def test_bad_intervals_are_rejected(self):
        run = FakeRun()
        for good in (0, 0.05, 60, timedelta(minutes=1)):
            run.set_output_interval(good)
        for bad in (-0.001, 60.001, timedelta(hours=1), float("nan"), float("inf"), True, "0", None):
            self.assertRaisesRegex(InvalidArgument, "the output interval is", run.set_output_interval, bad)

    def test_the_fake_client_has_all_output(self):
        job = FakeClient([tokens], middleware=[Patient()]).enqueue(tokens)
        self.assertEqual(b"".join(chunk.data for chunk in job.stream()), b"ab")

    def test_drain_needs_no_thread_while_there_is_room(self):
        async def drain():
            with mock.patch.object(asyncio.get_running_loop(), "run_in_executor") as in_thread:
                await FakeRun().drain()
            in_thread.assert_not_called()

        asyncio.run(drain())


class SenderTest(unittest.TestCase):
    """Runs a sender whose clock stands still, and whose calls are answered by the test."""

    def setUp(self):
        self.now, self.calls, self.answer = 0.0, [], threading.Semaphore(0)
        self.sender = Sender(mock.Mock())
        for patch in (mock.patch.object(_output, "clock", lambda: self.now), mock.patch.object(self.sender, "_deliver", self.deliver)):
            patch.start()
            self.addCleanup(patch.stop)
        thread = threading.Thread(target=self.sender.run)
        thread.start()
        self.addCleanup(thread.join)
        self.addCleanup(self.answer.release)
        self.addCleanup(self.sender.end)

    def deliver(self, flights):
        parts = [base64.b64decode(part["data"]) for _, part in flights]
        self.calls.append(parts)
        self.answer.acquire()
        with self.sender.changed:
            for (output, _), data in zip(flights, parts, strict=True):
                output.acknowledge(output.base + len(data), None)
        return True

    def output(self, interval):
        output = Output(self.sender, mock.Mock(why=None))
        output.set_interval(interval)
        return output

    def test_writes_during_a_call_share_the_next_one(self):
        one, two, waiting = self.output(0), self.output(0), self.output(0.25)
        waiting.write(b"later", True)
        with mock.patch.object(waiting, "wait") as visited:
            one.write(b"a", True)
            until(lambda: self.calls)
            for output, data in ((two, b"x"), (one, b"b"), (two, b"y")):
                output.write(data, True)
            self.answer.release()
            until(lambda: len(self.calls) == 2)
        self.assertEqual(self.calls, [[b"a"], [b"xy", b"b"]])
        visited.assert_not_called()
        self.sender.session.scope_sleep.assert_not_called()

    def test_only_urgent_text_is_sent_within_the_gap(self):
        def sent():
            """Return the calls once the sender sleeps, having seen all writes."""
            return until(lambda: self.sender.changed._waiters) and self.calls

        # No timeout ends a wait, so the sender runs only when it is notified.
        wait = self.sender.changed.wait
        self.sender.changed.wait = lambda _: wait()
        self.answer.release(100)
        for _ in range(50):
            self.output(0.25).write(b".", True)
            sent()
        self.assertEqual(self.calls, [[b"."]])
        with self.sender.changed:
            self.now = _output.GAP
            self.sender.changed.notify_all()
        self.assertEqual(sent()[1:], [[b"."] * 49])
        for interval, data in ((0, b"a"), (0.25, b"a" * _output.APPEND)):
            self.calls.clear()
            self.output(0.25).write(b".", True)
            self.assertEqual(sent(), [])
            self.output(interval).write(data, True)
            self.assertEqual([part[:1] for part in sent()[0]], [b".", b"a"])

    def test_text_keeps_its_earliest_deadline(self):
        output = self.output(60)
        for interval, data in ((60, b"a"), (0.01, b"b"), (60, b"c")):
            output.set_interval(interval)
            output.write(data, True)
        time.sleep(0.05)
        self.assertEqual(self.calls, [])
        self.now = 0.01
        self.assertEqual(until(lambda: self.calls), [[b"abc"]])


class WorkerTest(HostingTest):
    def test_middleware_and_async_handlers_set_the_interval(self):
        client = self.enter(Client(endpoint(), middleware=[Patient()]))
        for processes in (False, True):
            with self.subTest(processes=processes), self.worker(held, every_token, client=client, processes=processes):
                job = self.enqueue(held, str(self.directory))
                until((self.directory / str(job.id)).exists)
                self.assertEqual(first_output(job), "sent.")
                job.cancel()
                job = self.enqueue(every_token)
                self.assertEqual(first_output(job), "ab")
                job.cancel()
