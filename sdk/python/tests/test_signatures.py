"""Which parameters a handler can have, which one gets the Run, and how calls are sent."""

from __future__ import annotations

import functools
import json
import pickle
import unittest
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Protocol
from unittest import mock

from cluster import shared

from fairlane import Client, FairlaneError, InvalidArgument, JobFailed, NewJob, RetryAfter, Run, Snooze, Task, Worker, task
from fairlane._filters import JobFilter
from fairlane._once import Once
from fairlane._options_gen import JOB, SCHEDULE
from fairlane.testing import FakeClient, FakeRun


@dataclass
class Person:
    name: str


class Writes(Protocol):
    def write(self, text: str) -> None: ...


@task("crop", queue="signatures", discard_on=KeyError)
def crop(url: str, width: int = 640, *, by: Person | None = None) -> str:
    return f"{url} {width} {by}"


@task("add", queue="signatures")
async def add(run: Run, x: int, y: int) -> int:
    return x + y + run.attempt


@task("tick", queue="signatures")
def tick() -> str:
    return "tock"


@task("mail", queue="signatures")
def mail(to, subject):
    return [to, subject]


def enqueued(handler, value):
    """Like received, for enqueue(task, value) on a fake."""

    @functools.wraps(handler)
    def recorded(*args, **kwargs):
        return ["run" if isinstance(one, Run) else one for one in handler(*args, **kwargs)]

    one = task("k", max_attempts=1)(recorded)
    return FakeClient([one]).enqueue(one, value).wait()


def received(handler, *args, **kwargs):
    """Return what a handler returns, with any Run replaced by the word."""
    one = task("k")(handler)
    got = one.invoke(one.read_arguments(one.with_args(*args, **kwargs).payload), FakeRun())
    return ["run" if isinstance(value, Run) else value for value in got]


def annotated(annotation, name="second", default=""):
    scope = {"Run": Run, "Writes": Writes, "Any": Any}
    exec(f"def handler(first, {name}{annotation and ': ' + annotation}{default}): return first, {name}", scope)
    return scope["handler"]


class SignaturesTest(unittest.TestCase):
    def test_the_second_parameter_gets_the_run_only_if_it_asks(self):
        for handler in (
            annotated(""),
            annotated("Run"),
            annotated("'Run | None'", default="=None"),
            annotated("Writes"),
            annotated("", "run", "=None"),
            annotated("Any", "run"),
        ):
            self.assertEqual(received(handler, 1), [1, "run"])
        for handler in (annotated("", default="=False"), annotated("bool | None", default="=False"), annotated("Any", default="=False")):
            self.assertEqual(received(handler, 1), [1, False])
        for handler in (annotated("int"), annotated("Any"), annotated("int", "run")):
            self.assertEqual(received(handler, 1, 2), [1, 2])
        self.assertEqual(received(lambda a, b, c: (a, b, c), 1, 2, 3), [1, 2, 3])
        self.assertEqual(received(lambda run: [run], 1), [1])

    def test_two_unannotated_parameters_are_bound_by_name(self):
        fl, both = FakeClient([mail]), {"subject": "Hi", "to": "ana"}
        with self.assertNoLogs("fairlane"):
            jobs = [fl.enqueue(mail.with_args("ana", "Hi")), fl.enqueue(mail, both), fl.enqueue(Task("mail"), both)]
            self.assertEqual([job.wait() for job in jobs], [["ana", "Hi"]] * 3)
        self.assertEqual([mail("ana", "Hi"), mail(**both), mail("ana", None)], [["ana", "Hi"], ["ana", "Hi"], ["ana", None]])
        self.assertEqual(received(lambda x, y: (x, y), "a", None), ["a", None])
        self.assertEqual(received(lambda x, y, *, z=0: (x, y, z), 1, 2, z=3), [1, 2, 3])
        self.assertEqual(received(lambda x, y: (x, y), {"x": 1, "y": 2}), [{"x": 1, "y": 2}, "run"])
        value = {"first": 1, "second": 2}
        for handler in (annotated(""), annotated("int"), annotated("Any"), annotated("", default="=None"), annotated("int", default="=0")):
            self.assertEqual(enqueued(handler, value), [1, 2])
        self.assertRaisesRegex(InvalidArgument, "is missing y", NewJob.of, add, {"x": 1})

    def test_any_other_payload_is_the_first_argument(self):
        def typed(args: dict, ctx):
            return args, ctx

        for handler, value in (
            (lambda args, ctx: (args, ctx), {"args": 1}),
            (lambda args, ctx: (args, ctx), {"args": 1, "ctx": 2, "more": 3}),
            (lambda args, ctx: (args, ctx), [1, 2]),
            (typed, {"args": 1, "ctx": 2}),  # 1 is not a dict
            (annotated("", "run"), {"first": 1, "run": 2}),
            (annotated("Run"), {"first": 1, "second": 2}),
        ):
            with self.subTest(value), self.assertNoLogs("fairlane"):
                self.assertEqual(NewJob.of(task("k")(handler), value).message, NewJob.of(Task("k"), value).message)
                self.assertEqual(enqueued(handler, value), [value, "run"])
        self.assertEqual(task("k")(lambda args, ctx: ctx.attempt)("a", None), 1)
        with self.assertLogs("fairlane") as logs:
            self.assertEqual(enqueued(lambda to, subject: (to, subject), {"to": "ana"}), [{"to": "ana"}, "run"])
        self.assertIn("subject receives the Run, because the job has no value for it", logs.output[0])

    def test_kinds_of_parameters(self):
        self.assertEqual(received(lambda a=1, b=2, /, c=3, *, d=4: (a, b, c, d), d=0), [1, 2, 3, 0])
        self.assertEqual(received(lambda a=1: [a]), [1])
        self.assertEqual(received(lambda a=1: [a], None), [None])
        self.assertEqual(received(lambda *, a, **rest: (a, rest), a=1, self=2, args=3), [1, {"self": 2, "args": 3}])
        self.assertEqual(received(lambda *args, **kwargs: args, 1), [1])
        self.assertEqual(received(lambda args, *, other=1: (args, other), {"args": 5}), [{"args": 5}, 1])
        self.assertEqual(received(lambda args, *, other=1: (args, other), {"args": 5, "other": 2}), [{"args": 5, "other": 2}, 1])

    def test_a_decorator_can_supply_arguments(self):
        def handler(args: int, run: Run, *, database) -> list[Any]:
            return [args, run, database]

        self.assertEqual(received(functools.wraps(handler)(lambda a, b: handler(a, b, database="db")), 1), [1, "run", "db"])

    def test_a_wrong_call_is_refused(self):
        for words, call in (
            ("is missing url", lambda: crop.with_args(width=1)),
            ("has no parameter height", lambda: crop.with_args("u", height=1)),
            ("got 3 positional", lambda: crop.with_args("u", 1, None)),
            ("got url twice", lambda: crop.with_args("u", url="v")),
            ('args.width is "1"; expected a number', lambda: crop.with_args("u", "1")),
            ("is missing y", lambda: NewJob.of(add, 1)),
            ("got 1 positional", lambda: NewJob.of(tick, 1)),
            ("already has its arguments", lambda: NewJob.of(add.with_args(1, 2), 3)),
        ):
            with self.subTest(words), self.assertRaises(InvalidArgument) as caught:
                call()
            self.assertIn(words, str(caught.exception))

    def test_the_payloads_that_other_languages_see(self):
        self.assertEqual(tick.with_args().payload, {})
        self.assertEqual(crop.with_args(url="u").payload, {"json": '"u"'})
        self.assertEqual(add.with_args(y=2, x=1).payload, {"json": '{"x":1,"y":2}'})
        for payload in ("u", {"url": "u"}, {"url": "u", "width": 640, "by": None}):
            self.assertEqual(crop.invoke(crop.read_arguments({"json": json.dumps(payload)}), FakeRun()), "u 640 None")

    def test_an_unknown_argument_is_never_dropped(self):
        fl = FakeClient([add, crop])
        for kind, payload, attempts in (("add", {"x": 1, "y": 2, "dry": True}, 4), ("crop", {"url": "u", "dry": True}, 4), ("add", [1], 1)):
            with self.assertLogs("fairlane"), self.assertRaises(JobFailed):
                fl.enqueue(Task(kind), payload).wait()
            self.assertEqual(fl.jobs[-1].attempt, attempts)  # a newer worker may know the argument

    def test_direct_calls(self):
        @dataclass
        class Local:
            n: int

        @task("local")
        def local(args: Local, context: Run) -> Any:
            return context

        run = mock.Mock()
        self.assertEqual([local(Local(1), run), local(args=Local(1), run=run), local(Local(1), context=run)], [run] * 3)
        self.assertIsInstance(local(Local(1)), Run)
        self.assertEqual([tick(), crop("u", 1), crop("u", FakeRun())], ["tock", "u 1 None", "u 640 None"])

    def test_through_a_cluster(self):
        self.assertIs(pickle.loads(pickle.dumps(crop)), crop)
        with Client(*shared().endpoints) as fl:
            for processes in (False, True):
                with self.subTest(processes=processes), Worker(fl, "signatures:1", [crop, add, tick, mail], processes=processes):
                    jobs = [fl.enqueue(crop.with_args("u", by=Person("Ana"))), fl.enqueue(add.with_args(1, y=2)), fl.enqueue(tick)]
                    fl.put_schedule("sum", "@yearly", add.with_args(3, 4))
                    jobs.append(fl.trigger_schedule("sum"))
                    self.assertEqual([job.wait(60) for job in jobs], ["u 640 Person(name='Ana')", 4, "tock", 8])
                    fl.put_schedule("sum", "@yearly", mail, {"to": "ana", "subject": "Hi"})
                    jobs = [fl.trigger_schedule("sum"), fl.enqueue(Task("mail"), {"subject": "Hi", "to": "ana"}, queue="signatures")]
                    self.assertEqual([job.wait(60) for job in jobs], [["ana", "Hi"]] * 2)
            fl.delete_schedule("sum")

    def test_a_schedule_can_precede_a_type(self):
        @task("early")
        def early(args: int) -> DefinedLater: ...  # noqa: F821

        early.schedule("early", "@daily", 1)
        self.assertEqual(early.schedules[0]["job"], {"kind": "early", "json": "1"})

    def test_durations_take_seconds(self):
        seconds, deltas = ({"delay": 1.5 * unit, "max_run": 60 * unit} for unit in (1, timedelta(seconds=1)))
        self.assertEqual(NewJob.of(tick, **seconds).message, NewJob.of(tick, **deltas).message)
        self.assertEqual(NewJob.of(tick, max_run=1e-5).message["limits"], {"maxRunMs": "1"})  # 0 would mean no limit
        self.assertEqual((RetryAfter(2).delay, Snooze(0.5).delay), (timedelta(seconds=2), timedelta(seconds=0.5)))
        for bad in (True, "60", float("nan"), float("inf"), -1):
            self.assertRaises(InvalidArgument, NewJob.of, tick, delay=bad)

    def test_none_is_an_option_that_was_not_given(self):
        nothing = dict.fromkeys([*JOB, "backoff_most"])
        one = task("k", **{**nothing, "queue": "mail", "max_backoff": 5}, retry_on=None, discard_on=None)(lambda: 0)
        self.assertEqual(NewJob.of(one, **nothing).message, {"kind": "k", "queue": "mail", "limits": {"backoffMostMs": "5000"}})
        one.schedule("s", "@daily", **nothing, **dict.fromkeys(SCHEDULE))
        self.assertEqual(one.schedules, [{"name": "s", "spec": "@daily", "job": NewJob.of(one).message, "misfireGraceMs": "-1"}])
        fl = FakeClient([one])
        with fl.batch(one, **{**nothing, "user": "ana"}) as batch:
            members = [batch.enqueue(one, **nothing), *batch.enqueue_many([NewJob.of(one, **nothing)])]
        self.assertEqual([(job.get().user, job.get().batch) for job in members], [("ana", batch.id)] * 2)
        self.assertRaisesRegex(InvalidArgument, "did you mean user", NewJob.of, one, usr=None)

    def test_none_never_widens_a_filter_silently(self):
        with Client(*shared().endpoints) as fl:
            fl.enqueue(tick, queue="unserved").cancel()
            for name in JobFilter.__annotations__:
                self.assertRaises(InvalidArgument, fl.cancel_jobs, **{name: None})
            reads = [(fl.find_jobs, name) for name in JobFilter.__annotations__] + [(fl.schedules, "prefix"), (fl.schedules, "group")]
            reads += [(functools.partial(fl.events, "0"), name) for name in ("queue", "user", "schedule", "states")]
            for read, name in reads:
                with self.subTest(name), mock.patch("fairlane._filters.warn_once", Once().warn):
                    if name in ("queue", "user", "kind", "labels", "schedule", "prefix", "group"):  # the releases accept these
                        with self.assertLogs("fairlane") as logs:
                            next(iter(read(**{name: None})), None)
                        self.assertIn(f"the filter {name} is None", logs.output[0])
                    else:
                        self.assertRaises(InvalidArgument, next, read(**{name: None}))
            self.assertRaises(FairlaneError, fl.cancel_jobs, labels={"team": None})
            with mock.patch("fairlane._filters.warn_once", Once().warn), self.assertLogs("fairlane") as logs:
                Worker(fl, "unserved:1", [tick], user=None)
            self.assertIn("user is None", logs.output[0])
            self.assertRaises(InvalidArgument, fl.set_queue, "unserved", max_running=None)

    def test_celery_habits_get_a_hint(self):
        for words, call in (
            ("use run: Run", lambda: received(lambda self, x: 0, 1)),
            ("use a list", lambda: received(lambda *numbers: 0, 1, 2)),
            ("task.with_args", lambda: add.delay(1, 2)),
            (r"with_args\(x=", lambda: NewJob.of(add, x=1, y=2)),
            ("did you mean max_run", lambda: task("k", time_limit=1)),
            ("@every", lambda: tick.schedule("tick", 2.0)),
            ("@asynccontextmanager", lambda: Worker(Client(*shared().endpoints), "default:1", [tick], lifespan=dict).start()),
        ):
            with self.subTest(words):
                self.assertRaisesRegex((InvalidArgument, AttributeError, TypeError), words, call)
        with self.assertLogs("fairlane") as logs:
            FakeClient([task("sum", max_attempts=1)(lambda x, y: x + y)], eager=True).enqueue(Task("sum"), 1)
        self.assertIn("sum: y receives the Run", logs.output[0])
