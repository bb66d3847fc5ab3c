"""Which work survives a worker's own stop of its handlers. Leases last an hour, and the tests set how much of them is left."""

import asyncio
import os
import unittest
from argparse import ArgumentParser
from contextlib import suppress
from pathlib import Path
from unittest import mock

from hosting import PATIENCE, HostingTest, endpoint, until

from fairlane import Cancelled, ClaimLost, InvalidArgument, Run, task
from fairlane._network._core import Core
from fairlane._network._http import Broken
from fairlane._workers import _command, _flags
from fairlane._workers._lease import Claim

HOUR = 3600


def flag(name: str) -> Path:
    return Path(os.environ["HOSTING"], name)


def work(run: Run, how: str) -> str:
    """Return "first" in the first attempt, after the test has allowed it."""
    if run.attempt > 1:
        return "again"
    run.set_output_interval(60)
    run.write("before")
    flag("started").touch()
    if how == "wait":
        run.stopped(HOUR)
    until(flag("continue").exists)
    if how != "early" and hasattr(run._sink, "stopped"):
        run._sink.stopped.wait()  # the stop may still be in the pipe
    with suppress(ClaimLost):
        if how == "poll":
            run.stopped()
        elif how == "check":
            run.check()
        elif how == "new step":
            run.step("new", int)
        elif how == "cursor" and run.stopped():
            run.save("cursor", 1)
        elif how == "fail":
            raise RuntimeError("failed after the stop")
        elif how == "cancel":
            run.stopped()
            flag("observed").touch()
            until(lambda: run._sink.why(0) is Cancelled)
            flag("cancelled").touch()
        elif how == "write":
            run.write("after")
            flag("written").touch()
        elif how == "replay":
            run._resume.show(b"replayed")
        else:
            run.progress(1)
    return "first"


@task("plain")
def plain(how: str, run: Run) -> str:
    return "partial cursor" if run.load("cursor") else work(run, how)


@task("stepped")
def stepped(how: str, run: Run) -> str:
    return run.step("work", work, run, how)


@task("coroutine")
async def coroutine(how: str, run: Run) -> str:
    if how != "await" or run.attempt > 1:
        return work(run, how)
    flag("started").touch()
    with suppress(asyncio.CancelledError):
        await asyncio.sleep(HOUR)
    return "first"


@task("stepped_coroutine")
async def stepped_coroutine(how: str, run: Run) -> str:
    return await run.aio.step("work", coroutine.handler, how, run)


class OutageTest(HostingTest):
    processes = False

    def setUp(self):
        super().setUp()
        self.left, self.down, self.renewals = HOUR, (), 0
        original = Core._attempt

        async def attempt(core, call, scope, address, method, message, deadline):
            if method.startswith(self.down):
                raise Broken("the test has cut the connection", sent=False)
            self.renewals += method.endswith("Heartbeat") and bool(message["fences"])
            return await original(core, call, scope, address, method, message, deadline)

        self.enter(mock.patch.object(Core, "_attempt", attempt))
        self.enter(mock.patch.object(Claim, "left", lambda claim: self.left if claim.job.attempt == 1 else HOUR))

    def start(self, **options):
        options = {"processes": self.processes, "stop_within": PATIENCE, "grace": 0, **options}
        self.running = self.enter(self.worker(plain, stepped, coroutine, stepped_coroutine, **options))
        self.claims = self.running._session.claims
        self.addCleanup(self.recover)

    def begin(self, handler, how):
        """Start a job, and then an outage."""
        until(lambda: not self.claims.listed())
        for path in self.directory.iterdir():
            path.unlink()
        self.left = HOUR
        self.job = self.enqueue(handler, how, lease=HOUR, heartbeat=1)
        until(flag("started").exists)
        (self.claim,) = self.claims.listed()
        self.down = ("WorkerService", "ResumeService")

    def expire(self, seconds_ago=0):
        self.left = -seconds_ago
        with self.claims.changed:
            self.claims.changed.notify_all()
        until(lambda: self.claim.outage_stop)

    def recover(self):
        self.down = ()
        flag("continue").touch()

    def expect(self, result, attempt):
        self.recover()
        self.assertEqual((self.job.wait(PATIENCE), self.job.get().attempt), (result, attempt))  # max_attempts is 1

    def await_renewals(self):
        self.down, before = (), self.renewals
        until(lambda: self.renewals >= before + 2)


class ThreadsTest(OutageTest):
    def test_work_that_never_observes_the_stop_is_kept_with_its_output(self):
        self.start()
        for handler in (plain, stepped, coroutine):
            with self.subTest(handler.kind):
                self.begin(handler, "busy")
                self.expire()
                self.expect("first", 1)
                self.assertEqual(b"".join(chunk.data for chunk in self.job.stream()), b"before")

    def test_replayed_output_does_not_observe_the_stop(self):
        self.start()
        self.begin(plain, "replay")
        self.expire()
        self.expect("first", 1)
        self.assertEqual(b"".join(chunk.data for chunk in self.job.stream()), b"beforereplayed")

    def test_nothing_counts_after_the_stop_is_observed(self):
        self.start()
        cases = [(handler, how) for handler in (plain, stepped) for how in ("poll", "wait", "check", "write", "new step", "fail")]
        for handler, how in (*cases, (plain, "cursor"), (coroutine, "await"), (stepped_coroutine, "await")):
            with self.subTest(handler.kind, how=how):
                self.begin(handler, how)
                self.expire()
                self.expect("again", 2)
                self.assertFalse(flag("written").exists())

    def test_a_step_that_waits_for_its_save_is_kept(self):
        self.start()
        for handler, attempt in ((stepped, 1), (stepped_coroutine, 2)):
            self.begin(handler, "early")
            flag("continue").touch()
            until(lambda: self.claim.saves)
            self.expire()
            if handler is stepped_coroutine:
                until(lambda: self.claim.why)
            self.expect("first", attempt)

    def test_a_stopped_claim_is_renewed_and_can_be_cancelled(self):
        self.start()
        self.begin(stepped, "cancel")
        self.expire()
        self.recover()
        until(flag("observed").exists)
        self.await_renewals()
        self.job.cancel()
        until(flag("cancelled").exists)
        until(lambda: self.job.get().state == "cancelled")
        self.assertEqual(list(self.job.checkpoints()), [])

    def test_run_through_outages(self):
        self.start(run_through_outages=True)
        self.begin(plain, "early")
        self.left = -HOUR
        self.await_renewals()
        self.assertFalse(self.claim.outage_stop)
        self.expect("first", 1)


class ProcessesTest(ThreadsTest):
    processes = True

    def test_a_long_outage_interrupts_the_handler(self):
        self.start()
        self.begin(stepped, "busy")
        self.expire(HOUR)
        until(lambda: self.claim.completed)
        self.expect("again", 2)

    def test_the_release_of_an_interrupted_handler_waits_for_its_save(self):
        self.start()
        self.begin(stepped, "early")
        flag("continue").touch()
        until(lambda: self.claim.saves)
        self.expire(HOUR)
        until(lambda: self.claim.completed)
        self.down, before = ("ResumeService",), self.renewals
        until(lambda: self.renewals >= before + 2)
        self.expect("first", 2)


class WorkerTest(OutageTest):
    def test_an_unobserved_stop_does_not_fail_the_liveness_probe(self):
        self.start(stop_within=0)
        self.begin(plain, "busy")
        self.expire(HOUR)
        self.assertTrue(self.running.health().live)
        self.expect("first", 1)

    def test_a_stopped_handler_is_hung_once_the_cluster_reports_the_loss(self):
        self.start(stop_within=0)
        self.begin(plain, "busy")
        self.expire(HOUR)
        with self.assertLogs("fairlane", "WARNING") as logs:
            self.down = ()
            self.running._session.release([self.claim.fence])  # the next heartbeat reports the claim as lost
            until(lambda: not self.running.health().live)
            until(lambda: any("after it was told to stop" in line for line in logs.output))
        self.recover()
        self.assertEqual(self.job.wait(PATIENCE), "again")

    def test_the_option_and_its_flag(self):
        self.assertRaisesRegex(InvalidArgument, "True or False", self.worker, plain, run_through_outages="false")
        parser = ArgumentParser()
        _flags.add_flags(parser)
        for flags in ([], ["--run-through-outages"]):
            worker = _command._worker(parser.parse_args(flags), _command.Application((__name__,), endpoints=endpoint()))
            self.assertEqual(worker._run_through_outages, bool(flags))


if __name__ == "__main__":
    unittest.main()
