"""Limits in the fake clients, and the cases that sdk/scenarios does not cover."""

import asyncio
import pickle
import unittest
from datetime import timedelta
from unittest import mock

from cluster import shared

from fairlane import Client, FairlaneError, GiveBack, InvalidArgument, JobFailed, NewJob, NoAnswer, RateLimited, Run, Worker, task
from fairlane._network._core import Core
from fairlane.testing import FakeAsyncClient, FakeClient, FakeRun


@task("ask", limited_by="llm", max_attempts=1)
def ask(run: Run, tokens: int | None = None, throttled: int = 0) -> int:
    if tokens is not None:
        run.set_cost(tokens)
    if run.attempt <= throttled:
        raise RateLimited("llm", 30)
    return run.attempt


def reason(call):
    try:
        call()
    except FairlaneError as error:
        return error.reason
    return "accepted"


def states(fl):
    return [job.state for job in fl.jobs]


class ValuesTest(unittest.TestCase):
    def test_a_string_is_one_limit(self):
        for given in ("llm", ["llm"], ("llm",), {"llm"}):
            self.assertEqual(NewJob.of(ask, limited_by=given).message["options"], {"limitedBy": ["llm"]})
        for bad in ([None], 7, [7], b"llm", {"site": "a"}):
            self.assertRaisesRegex(InvalidArgument, "a string or a list", NewJob.of, ask, limited_by=bad)

    def test_bad_values_are_rejected_where_they_are_given(self):
        run = FakeRun()
        run.set_cost(10**12)
        for bad in (-1, 10**12 + 1, 1.5, float("nan"), True, "7", None):
            self.assertRaisesRegex(InvalidArgument, "set_cost expects", run.set_cost, bad)
        self.assertEqual(run.actual_cost, 10**12)
        for bad in ((30,), ("", 30), ("llm", "30")):
            self.assertRaises(TypeError, RateLimited, *bad)
        self.assertEqual(str(pickle.loads(pickle.dumps(RateLimited("llm", 0)))), "rate limited by llm for 1 s")
        fl = FakeClient()
        for bad in (500, "500/1m", (500, 0), (1.5, 60)):
            self.assertRaisesRegex(InvalidArgument, "an amount and a period", fl.set_limit, "llm", rate=bad)
        self.assertRaisesRegex(InvalidArgument, "duration is 0", fl.pause_limit, "llm", 0)
        self.assertRaisesRegex(InvalidArgument, "key is empty", fl.delete_limit, "llm", user="ana", key="")
        self.assertRaisesRegex(InvalidArgument, "from 1 to 8", Worker, fl, tasks=[ask], warm=9)


class FakeLimitsTest(unittest.TestCase):
    def test_a_rate_admits_jobs_as_the_clock_moves(self):
        fl = FakeClient([ask], eager=True)
        fl.set_limit("llm", rate=(12, 60))
        jobs = [fl.enqueue(ask) for _ in range(8)]
        self.assertEqual(states(fl).count("succeeded"), 2)  # the burst
        fl.advance(19.999)
        self.assertEqual((states(fl).count("succeeded"), fl.limit("llm").state.pending), (5, 3))
        jobs[-1].wait()
        self.assertEqual((set(states(fl)), fl.elapsed), ({"succeeded"}, timedelta(seconds=30)))

    def test_the_actual_cost_replaces_the_estimate(self):
        fl = FakeClient([ask])
        fl.set_limit("llm", cost_rate=(600, 60), max_cost=1000)
        fl.enqueue(ask.with_args(tokens=40), cost=1000).wait()
        self.assertEqual((fl.limit("llm").state.cost, fl.elapsed), (60, timedelta(0)))
        fl.enqueue(ask.with_args(tokens=5000)).wait()
        self.assertEqual((fl.limit("llm").state.cost, fl.limit("llm").total_cost), (-940, 1040))
        fl.enqueue(ask).wait()
        self.assertEqual(fl.elapsed, timedelta(seconds=94.1))

    def test_rate_limited_pauses_only_the_user_and_charges_no_attempt(self):
        fl = FakeClient([ask], eager=True)
        fl.set_limit("llm", per="user", max_pause=20)
        first = fl.enqueue(ask.with_args(throttled=1), user="ana")
        for user in ("ana", "ben"):
            fl.enqueue(ask, user=user)
        self.assertEqual(states(fl), ["pending", "pending", "succeeded"])
        self.assertEqual([(one.user, one.paused) for one in fl.limit("llm").states], [("ana", True), ("ben", False)])
        self.assertEqual((first.wait(), first.get().charged, fl.elapsed), (2, 0, timedelta(seconds=20)))
        fl.pause_limit("llm")
        last = fl.enqueue(ask)
        self.assertRaisesRegex(NoAnswer, "resume_limit", last.wait)
        fl.resume_limit("llm")
        self.assertEqual(set(states(fl)), {"succeeded"})

    def test_concurrency_per_key_with_an_override(self):
        running, peaks = [], {}

        @task("fetch")
        async def fetch(run: Run) -> None:
            running.append(key := run.limited_by[0])
            peaks[key] = max(peaks.get(key, 0), running.count(key))
            await asyncio.sleep(0)
            running.remove(key)

        async def main():
            fl = FakeAsyncClient([fetch])
            await fl.set_limit("site", per="key", max_running=1)
            await fl.set_limit("site", key="b", max_running=3)
            jobs = [await fl.enqueue(fetch, limited_by=f"site:{key}") for key in "ab" * 5]
            await asyncio.gather(*(job.wait() for job in jobs))

        asyncio.run(main())
        self.assertEqual(peaks, {"site:a": 1, "site:b": 3})

    def test_the_fake_rejects_what_a_cluster_rejects(self):
        def outcomes(fl):
            fl.set_limit("f.all", max_cost=9, queues="flow")
            fl.set_limit("f.other")
            fl.set_limit("f.user", per="user")
            fl.set_limit("f.key", per="key")
            names = ["f.all", "f.none", "f.key", "f.user:a", "f.key:", "f.key:a:b", "f.key:a\nb", "f.key:" + "k" * 256, ["f.all", "f.all"]]
            names += [["f.all", "f.other"], ["f.key:a", "f.key:b"], ["f.all", "f.user", "f.key:a"], "f.key:" + "k" * 257, "", []]
            cases = [{"limited_by": name} for name in names] + [{"limited_by": "f.all", "cost": 10}, {"limited_by": "f.all", "queue": "b"}]
            found = {str(case): reason(lambda: fl.enqueue(ask, **{"queue": "flow", **case})) for case in cases}  # noqa: B023
            calls = {
                "in use": lambda: fl.delete_limit("f.all"),
                "per in use": lambda: fl.set_limit("f.all", per="key"),
                "unused": lambda: fl.delete_limit("f.other"),
                "deleted": lambda: fl.pause_limit("f.other"),
                "user of a cluster": lambda: fl.set_limit("f.all", user="ana", max_running=1),
                "key of a user": lambda: fl.pause_limit("f.user", user="ana", key="a"),
                "no key": lambda: fl.pause_limit("f.key", user="ana"),
                "setting in an override": lambda: fl.set_limit("f.user", user="ana", max_cost=1),
                "negative": lambda: fl.set_limit("f.user", max_running=-1),
                "name": lambda: fl.set_limit("a b"),
            }
            return {**found, **{name: reason(call) for name, call in calls.items()}}

        with Client(*shared().endpoints) as real:
            actual = outcomes(real)
            real.cancel_jobs(queue="flow")
        self.maxDiff = None
        self.assertEqual(outcomes(FakeClient()), actual)
        self.assertLessEqual({"accepted", "UNKNOWN_LIMIT", "LIMIT_IN_USE", "INVALID_ARGUMENT"}, set(actual.values()))


class WorkerTest(unittest.TestCase):
    def test_a_cancelled_job_that_is_given_back_reports_its_cost(self):
        @task("leaves", queue="leaves", limited_by="f.leaves")
        def leaves(cancel: bool, run: Run) -> None:
            run.set_cost(70 if cancel else 0)
            if cancel:
                fl.job(run.id).cancel()
                run.stopped(60)
                raise GiveBack(0)

        with Client(*shared().endpoints) as fl, Worker(fl, "leaves:1", [leaves]), self.assertLogs("fairlane"):
            fl.set_limit("f.leaves", max_running=1)
            fl.enqueue(leaves, True)
            fl.enqueue(leaves, False).wait(60)
            self.assertEqual(fl.limit("f.leaves").total_cost, 70)

    def test_a_worker_omits_what_an_older_cluster_rejects(self):
        real, rejected = Core.call, set()

        async def call(core, method, build, **options):
            if method.startswith("LimitService"):
                raise FairlaneError("UNKNOWN_METHOD", "no such method")
            message = build(False)
            if method.startswith("WorkerService") and (new := {"warm", "cost", "limit"} & {*message, *message.get("snooze", ())}):
                rejected.update(new)
                raise FairlaneError("INVALID_ARGUMENT", "unknown", metadata={"field": min(new), "value": "not a field of this message"})
            return await real(core, method, build, **options)

        @task("older", queue="older", max_attempts=1)
        def older(run: Run) -> None:
            run.set_cost(0)
            raise RateLimited("llm", 0.001) if run.attempt == 1 else RuntimeError("its own error")

        with mock.patch.object(Core, "call", call), Client(*shared().endpoints) as fl, Worker(fl, "older:1", [older], warm=2):
            self.assertEqual(reason(fl.limits), "CLUSTER_TOO_OLD")
            with self.assertLogs("fairlane"), self.assertRaisesRegex(JobFailed, "its own error") as failure:
                fl.enqueue(older).wait(60)
        self.assertNotIn("rejected", str(failure.exception))
        self.assertEqual(rejected, {"warm", "cost", "limit"})
