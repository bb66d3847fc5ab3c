"""Ordinary programs of earlier releases. Each is correct with the release that its table names, and must stay so."""

import asyncio
import collections
import copy
import dataclasses
import functools
import json
import os
import pickle
import sys
import unittest
import warnings
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from typing import Any, Protocol
from unittest import mock

from hosting import PATIENCE, HostingTest, endpoint
from optional import needs

from fairlane import AsyncClient, Chunk, Client, FairlaneError, InvalidArgument, Run, Task, ValueChangedWarning, Worker, task
from fairlane._gaps import Gaps


class Counts(Protocol):
    attempt: int


def number(run):
    return run.attempt if run else None


def optional(args, ctx=None):
    return number(ctx)


def optional_with_any_name(args, current=None):
    return current.attempt if current else None


def optional_context(args, context=None):
    return (lambda: context.attempt)()


def unused(args: str, _ctx: object):
    return int(isinstance(_ctx, Run))


def untyped(args: str, ctx: Any):
    return number(ctx)


def untyped_with_any_name(args: str, other: Any):
    return number(other)


def optional_protocol(args, counter: Counts | None = None):
    return number(counter)


async def coroutine(args, ctx=None):
    return ctx.attempt


def with_step(args, ctx=None):
    return ctx.step("one", lambda: 1)


def with_cursor(args, job_ctx: Any):
    job_ctx.save("at", job_ctx.attempt)
    return job_ctx.load("at")


def required(args, run):
    return run.attempt


def timed(handler):
    def wrapper(value, extra=None):
        return handler(value, extra)

    return wrapper


def timed_async(handler):
    async def wrapper(value, ctx=None):
        return await handler(value, ctx)

    return wrapper


def forwarded(handler):
    def wrapper(value: Any, *rest: Any):
        return handler(value, *rest)

    return wrapper


def wrapped(handler):
    return functools.wraps(handler)(timed(handler))


def with_database(database, args: str, ctx=None, *, table):
    return ctx.attempt


class Service:
    def __call__(self, args: str, ctx=None):
        return ctx.attempt

    async def handle(self, args, ctx: Any = None):
        return number(ctx)


class Decorator:
    def __init__(self, handler):
        functools.update_wrapper(self, handler)

    def __call__(self, args, ctx=None):
        return self.__wrapped__(args, ctx)


# Each returns 1 if it receives the Run, as it did with fc34218.
WANT_THE_RUN = [
    optional,
    optional_with_any_name,
    optional_context,
    unused,
    untyped,
    untyped_with_any_name,
    optional_protocol,
    coroutine,
    timed(required),
    timed(timed(optional_with_any_name)),
    timed_async(coroutine),
    forwarded(required),
    wrapped(required),
    wrapped(optional),
    Decorator(optional),
    Service(),
    Service().handle,
    functools.partial(with_database, "db", table="t"),
]


def printed(text, out=None):
    out = out or sys.stderr
    out.write("")
    return None if out is sys.stderr else "the Run"


def remember(key: str, value: Any):
    return value


# With 246fb86, each returns this for one argument, and its second argument if the job has two.
WANT_AN_ARGUMENT = [
    (lambda folder, force=False: force, False),
    (lambda query, limit=None: limit, None),
    (lambda a, b=None: b, None),
    (lambda a, dry_run=None: dry_run, None),
    (lambda question, context=None: context, None),
    (lambda template, ctx=None: ctx or {}, {}),
    (lambda template, ctx=None: ctx and {"a": ctx["a"]}, None),
    (lambda template, ctx=None: ctx and ctx.copy(), None),
    (lambda template, ctx="": ctx, ""),
]


@dataclass
class Command:
    args: int
    program: str


def spare_keywords(args, **unused):
    return args


def used_keywords(args, **options):
    return [args, options]


def typed_keywords(program: Command, **options):
    return [program.program, options]


class HandlersTest(HostingTest):
    def test_handlers_of_fc34218_receive_the_run(self):
        tasks = [task(f"k{place}")(handler) for place, handler in enumerate(WANT_THE_RUN)]
        with self.worker(*tasks):
            for one in tasks:
                with self.subTest(one.handler):
                    self.assertEqual([self.result(one, "a"), self.result(one, "a")], [1, 1])
        for one in tasks:
            for got in (one("a"), one("a", mock.Mock(Run, attempt=1))):
                self.assertEqual(asyncio.run(got) if asyncio.iscoroutine(got) else got, 1, one.handler)
        guesses = [WANT_THE_RUN.index(handler) for handler in (optional, untyped_with_any_name)]
        warned = [message.partition(":")[0] for message in self.logged("Annotate it as")]
        self.assertEqual(warned[:2], [f"k{place}" for place in guesses])
        self.assertEqual(len(warned), len(set(warned)))

    def test_a_name_for_the_run_keeps_it_with_newer_methods(self):
        tasks = [task(handler.__name__)(handler) for handler in (with_step, with_cursor)]
        for processes in (False, True):
            with self.subTest(processes=processes), self.worker(*tasks, processes=processes):
                self.assertEqual([self.result(one, "a") for one in tasks], [1, 1])
        self.assertEqual(self.logged("Annotate it as"), [])

    def test_other_names_keep_their_default_with_newer_methods(self):
        handlers = (
            lambda args, model=None: model and model.save(),
            lambda args, config=None: config and config.devices,
            lambda args, context=None: context and context.step("one", int),
            lambda args, current=None: current and current.save("at", current.attempt),
        )
        tasks = [task(f"k{place}")(handler) for place, handler in enumerate(handlers)]
        with self.worker(*tasks):
            self.assertEqual([self.result(one, "a") for one in tasks], [None] * 4)
        self.assertEqual([message.split()[1] for message in self.logged("keeps its default")], ["context", "current"])

    def test_a_worker_of_246fb86_takes_an_async_client(self):
        one = task("k")(required)
        with Worker(AsyncClient(endpoint()), f"{self.queue}:1", [one]):
            self.assertEqual(self.result(one, "a"), 1)

    def test_they_receive_it_in_processes_too(self):
        tasks = [task(f"k{place}")(handler) for place, handler in enumerate((optional, *WANT_THE_RUN[-3::2]))]
        with self.worker(*tasks, processes=True):
            self.assertEqual([self.result(one, "a") for one in tasks * 2], [1] * 6)
        self.assertEqual(len(self.logged("k0: ctx receives the Run")), 1)

    def test_handlers_of_246fb86_keep_their_arguments(self):
        tasks = [task(f"k{place}")(handler) for place, (handler, _) in enumerate(WANT_AN_ARGUMENT)]
        others = [task(handler.__name__)(handler) for handler in (printed, remember, optional)]

        def result(call):
            return self.client.enqueue(call, queue=self.queue, max_attempts=1).wait(PATIENCE)

        with self.worker(*tasks, *others):
            for one, (_, default) in zip(tasks, WANT_AN_ARGUMENT, strict=True):
                with self.subTest(one.kind):
                    self.assertEqual([self.result(one, "a"), result(one.with_args("a")), one("a")], [default] * 3)
                    self.assertEqual(result(one.with_args("a", {"a": 1})), {"a": 1})
            self.assertEqual([self.result(others[0], "a"), result(others[1].with_args("a", 2))], [None, 2])
            self.assertIsNone(result(others[2].with_args("a", None)))
            self.assertRaisesRegex(InvalidArgument, "is missing value", others[1].with_args, "a")
            self.assertIn("is missing value", self.error(Task("remember"), {"key": "a"}))
            self.assertIn("is missing key", self.error(Task("remember"), {"value": "a"}))
        (warning,) = self.logged("Annotate it as")
        self.assertIn("context keeps its default", warning)

    def test_a_value_can_have_keys_that_are_parameters(self):
        value = {"args": 1, "program": "ls"}
        spare, used, typed = (task(handler.__name__)(handler) for handler in (spare_keywords, used_keywords, typed_keywords))
        guessed = task("guessed")(untyped_with_any_name)
        with self.worker(spare, used, typed):
            self.assertEqual(
                [self.result(spare, value), self.result(used, value), self.result(typed, Command(**value))],
                [value, [value, {}], ["ls", {}]],
            )
            # A pending job, or one from another language, has only the payload.
            self.assertEqual(
                [self.result(Task(one.kind), value) for one in (spare, used, typed)], [value, [1, {"program": "ls"}], ["ls", {}]]
            )
            self.assertEqual(self.client.enqueue(spare.with_args(1, program="ls"), queue=self.queue).wait(PATIENCE), 1)
        self.assertEqual(len(self.logged("receives a whole object")), 1)
        self.assertEqual(guessed.read_arguments({"json": '{"args":"a","*":null}'}), {"args": "a"})


@dataclass
class Order:
    number: int


@dataclass
class Rush(Order):
    hours: int


@dataclass
class Copy:
    number: int


def typed(handler, **annotations):
    handler.__annotations__ = annotations
    return task("k")(handler)


class ValuesTest(HostingTest):
    def setUp(self):
        super().setUp()
        self.warnings = self.enter(warnings.catch_warnings(record=True))
        warnings.simplefilter("always", ValueChangedWarning)
        warnings.simplefilter("ignore", ResourceWarning)

    def stored(self, value, annotation):
        """Run two jobs that return the value, and return what the cluster has."""
        self.warnings.clear()
        one = typed(lambda args: value, **({"return": annotation} if annotation else {}))
        with self.worker(one):
            jobs = [self.enqueue(one) for _ in range(2)]
            self.assertEqual([list(job.stream()) for job in jobs], [[], []])  # it raises unless the job succeeds
        self.assertEqual([one.category for one in self.warnings], [ValueChangedWarning])
        return jobs[1].get().value

    def test_a_result_that_fc34218_stored_does_not_fail_its_job(self):
        for value, annotation, stored in (
            (Rush(1, 2), Order, {"number": 1, "hours": 2}),
            (Copy(1), Order | Copy, {"number": 1}),
            ({"number": 1, "more": 2}, Order, {"number": 1, "more": 2}),
            (2**53 + 1, float, 2**53 + 1),
            ("test", str | bytes, "test"),
            ({"a": 1}, bytes, {"a": 1}),
            (b"12", int, 12),
            (object(), type(None), None),
        ):
            with self.subTest(value):
                self.assertEqual(self.stored(value, annotation), stored)

    @needs("pydantic")
    def test_a_result_with_a_secret_is_stored_without_it(self):
        import pydantic

        login = pydantic.create_model("Login", password=(pydantic.SecretStr, ...))
        for annotation in (login, None):
            self.assertEqual(self.stored([login(password="hunter2")], annotation and list[annotation]), [{"password": "**********"}])
            self.assertNotIn("hunter2", str(self.warnings[0].message))

    def test_arguments_that_lose_no_data_are_accepted(self):
        for value, annotation, arrives in (
            (Copy(1), Order, Order(1)),
            ([type("Special", (Order,), {})(1)], list[Order], [Order(1)]),
            ({"a": 1}, bytes, b'{"a":1}'),
            ({}, None, None),
            (collections.OrderedDict(number=1), Order, Order(1)),
        ):
            one = typed(lambda args: repr(args), args=annotation)
            with self.subTest(value), self.worker(one), self.assertWarns(ValueChangedWarning):
                self.assertEqual(self.result(one, value), repr(arrives))
        self.assertRaisesRegex(InvalidArgument, "would arrive as an Order", self.enqueue, typed(lambda args: 0, args=Order), Rush(1, 2))

    @needs("pydantic")
    def test_a_model_can_have_an_untyped_field(self):
        import pydantic

        event = pydantic.create_model("Event", details=(dict[str, Any], ...))
        one = typed(lambda args: args.details, args=event)
        details = {"at": datetime(2027, 1, 31, tzinfo=timezone.utc), "tags": {"b", "a"}, "counts": {1: 2}, "wait": timedelta(1)}
        with self.worker(one), self.assertWarns(ValueChangedWarning):
            got = self.result(one, event(details=details))
        self.assertEqual(got, {"at": "2027-01-31T00:00:00Z", "tags": ["a", "b"], "counts": {"1": 2}, "wait": "P1D"})
        self.assertRaisesRegex(InvalidArgument, "would arrive as None", self.enqueue, one, event(details={"a": float("inf")}))


SIZE = 3_000_000


@task("build")
def build(args, run):
    run.progress(1)
    run.write(bytes(SIZE))


class StreamTest(HostingTest):
    def readers(self):
        """Return functions that apply a function to each chunk of a job whose beginning was dropped."""
        with self.worker(build):
            job = self.enqueue(build)
            job.wait(PATIENCE)

        async def read(look):
            async with AsyncClient(endpoint()) as client:
                return [look(chunk) async for chunk in client.job(job.id).stream()]

        return lambda look: [look(chunk) for chunk in job.stream()], lambda look: asyncio.run(read(look))

    def test_readers_that_get_no_wrong_text_get_no_error(self):
        for read in self.readers():
            self.assertEqual(sum(read(lambda chunk: len(chunk.data) + chunk.skipped)), SIZE)
            self.assertEqual(max(read(lambda chunk: len(chunk.data) + chunk.offset)), SIZE)
            self.assertEqual([one.fraction for one in read(lambda chunk: chunk.progress) if one], [1])
            self.assertEqual(sum(chunk.skipped + len(chunk.data) for chunk in read(lambda chunk: chunk)), SIZE)
            with self.assertRaisesRegex(FairlaneError, "OUTPUT_DROPPED"):
                read(lambda chunk: chunk.data)
            chunks = read(lambda chunk: chunk)
            with self.assertRaisesRegex(FairlaneError, "OUTPUT_DROPPED"):
                b"".join(chunk.data for chunk in chunks)
            self.assertEqual(chunks[-1].offset + len(chunks[-1].data), SIZE)
            self.assertEqual(chunks[0].data[:1], b"\0")

    def test_a_copy_of_a_chunk_has_its_gap(self):
        plain = Chunk(b"tail", 1, False, 9, 9)
        for duplicate in (copy.copy, copy.deepcopy, pickle.dumps, repr, hash, vars, dataclasses.asdict, dataclasses.replace):
            gaps = Gaps(1, False)
            chunk = gaps.watch(plain)
            gaps.advance()
            got, want = (pickle.loads(duplicate(one)) if duplicate is pickle.dumps else duplicate(one) for one in (chunk, plain))
            self.assertEqual((got, chunk, plain, chunk), (want, plain, chunk, chunk))

    def test_the_gap_of_a_discarded_attempt_does_not_count(self):
        gaps, chunks = Gaps(1, False), []
        for chunk in (Chunk(b"tail", 1, False, 9, 9), Chunk(b"whole", 2, True)):
            chunks.append(gaps.watch(chunk))
            gaps.advance()
        self.assertEqual([chunk.data for chunk in chunks], [b"tail", b"whole"])


class SettingsTest(HostingTest):
    def test_a_tls_key_without_a_certificate_is_ignored(self):
        with mock.patch.dict(os.environ, FAIRLANE_TLS_KEY="/missing.key"):
            for _ in range(2):
                with Client(endpoint()) as client:
                    self.assertEqual(client.enqueue(Task("k"), queue=self.queue).get().state, "pending")
        self.assertEqual(len(self.logged("FAIRLANE_TLS_KEY is ignored")), 1)

    def test_short_addresses(self):
        with Client(endpoint().replace("127.0.0.1", "127.1")) as client:
            self.assertEqual(json.loads(client.enqueue(Task("k"), 1, queue=self.queue).get().json), 1)
        self.assertEqual(str(Client("fd00::1:2")._config.addresses[0]), "http://[fd00::1:2]:7171")
        self.assertEqual(len(self.logged("is read as")), 2)
        for address, words in (
            ("::1:7171", r"write \[::1\]:7171"),
            ("10.0.0.256", "not an IP address"),
            ("1.2.3.4.5", "not an IP address"),
        ):
            self.assertRaisesRegex(InvalidArgument, words, Client, address)


if __name__ == "__main__":
    unittest.main()
