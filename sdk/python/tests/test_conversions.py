"""Particular types that must arrive equal or be refused; test_round_trip generates many more."""

import json
import numbers
import os
import subprocess
import sys
import typing
import unittest
import uuid
import warnings
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from pathlib import Path
from unittest import mock

from optional import needs

from fairlane import InvalidArgument, NewJob, Task, ValueChangedWarning, _converters, register_converter, task
from fairlane.testing import FakeClient

T = typing.TypeVar("T")
NOW = datetime(2027, 1, 31, 9, tzinfo=timezone.utc)


@dataclass
class Refund:
    order: int


@dataclass
class PartRefund(Refund):
    cents: int


@dataclass
class Voucher:
    order: int


@dataclass
class Page(typing.Generic[T]):
    items: list[T]


@dataclass
class Refunds(Page[Refund]):
    total: int


@dataclass
class Sum:
    left: "Sum | Product | int"
    op: typing.Literal["+"]


@dataclass
class Product:
    left: "Sum | Product | int"
    op: typing.Literal["*"]


def echo(annotation, returns=None):
    def handler(value):
        return value

    handler.__annotations__ = {"value": annotation, "return": returns or annotation}
    return task("echo")(handler)


class Conversions(unittest.TestCase):
    def arrives(self, annotation, value):
        one = echo(annotation)
        with warnings.catch_warnings():
            warnings.simplefilter("error")
            back = FakeClient([one]).enqueue(one, value).wait()
        self.assertIs(type(back), type(value))
        self.assertEqual(repr(back), repr(value))

    def refused(self, annotation, value, words):
        fl = FakeClient()
        with self.assertRaises(InvalidArgument) as caught:
            fl.enqueue(echo(annotation), value)
        self.assertIn(words, str(caught.exception))
        self.assertEqual(fl.jobs, [])
        return str(caught.exception)


class StandardTypesTest(Conversions):
    def test_values_that_arrive(self):
        self.arrives(Refund | PartRefund, PartRefund(1, 50))
        self.arrives(Page[Refund], Page([Refund(1)]))
        self.arrives(Refunds, Refunds([Refund(1)], 1))
        for value in (b"", b"null", b"\x89PNG"):
            self.arrives(bytes, value)
            self.arrives(bytes | None, value)

    def test_values_that_are_refused(self):
        loop = []
        loop.append(loop)
        self.refused(Refund, PartRefund(1, 50), "args is a PartRefund, but would arrive as a Refund")
        self.refused(list[Refund | Voucher], [Voucher(1)], "args[0] is a Voucher, but would arrive as a Refund")
        self.refused(Refund, {"order": 1, "cents": 50}, "would arrive as a Refund")
        self.refused(list[str | bytes], ["test"], "args[0] is a str, but would arrive as")
        self.refused(str | uuid.UUID, str(uuid.uuid4()), "would arrive as a UUID")
        self.refused(dict[str, int], {"a": "1"}, 'args.a is "1"; expected a number')
        self.refused(float, 2**53 + 1, "would arrive as a float")
        self.refused(typing.Any, {1: 2}, "JSON keys must be strings")
        self.refused(typing.Callable[[], int], int, "register_converter")
        self.refused(list, loop, "contains itself")

    def test_a_change_of_form_is_a_warning_only_where_earlier_releases_allowed_it(self):
        for annotation, value, arrives in (
            (dict, {"at": NOW}, {"at": NOW.isoformat()}),
            (Refund, {"order": 1}, Refund(1)),
            (list[int], (1,), [1]),
        ):
            one = echo(annotation)
            self.assertRaisesRegex(InvalidArgument, "would arrive as", one.with_args, value)
            with self.assertWarnsRegex(ValueChangedWarning, "would arrive as") as caught:
                job = FakeClient([one]).enqueue(one, value)
            self.assertEqual((job.wait(), caught.filename), (arrives, __file__))
        self.assertEqual(NewJob.of(Task("in.go"), Refund(1)).message["json"], '{"order":1}')

    def test_a_result_that_does_not_match_its_annotation_is_stored_with_a_warning(self):
        one = echo(PartRefund, Refund)
        with self.assertWarnsRegex(ValueChangedWarning, "result is a PartRefund, but would arrive as a Refund"):
            job = FakeClient([one], eager=True).enqueue(one, PartRefund(1, 50))
        self.assertEqual((job.wait(), job.get().value), (Refund(1), {"order": 1, "cents": 50}))
        one = echo(str, int)
        with self.assertWarns(ValueChangedWarning):
            job = FakeClient([one], eager=True).enqueue(one, "a")
        self.assertEqual(job.get().state, "succeeded")
        self.assertRaisesRegex(InvalidArgument, "expected a number", job.wait)

    def test_nested_unions_do_not_take_exponential_time(self):
        value = 1
        for _ in range(40):
            value = Product(value, "*")
        self.arrives(Sum | Product, value)

    @mock.patch.dict(_converters._registered)
    def test_converters(self):
        register_converter(set, list, set)
        register_converter(Path, str, Path)
        register_converter(timedelta, timedelta.total_seconds, lambda seconds: timedelta(seconds=seconds))
        self.arrives(dict[str, set[Path]], {"a": {Path("/a")}})
        self.arrives(timedelta | None, timedelta(seconds=1.5))
        self.assertEqual(echo(set[int]).with_args({8, 1}).payload, {"json": "[1,8]"})
        self.refused(timedelta, timedelta(days=999_999, microseconds=1), "a different timedelta")
        self.refused(list, [Path("/a")], "would arrive as a str")
        self.assertRaises(InvalidArgument, register_converter, str, str, str)

    def test_an_empty_filter_never_widens_a_bulk_change(self):
        empty = {
            "queue": "",
            "user": "",
            "kind": "",
            "schedule": "",
            "states": [],
            "labels": {},
            "enqueued_before": datetime.fromtimestamp(0, timezone.utc),
        }
        for change in (FakeClient().cancel_jobs, FakeClient().retry_jobs):
            for name, value in [*empty.items(), *dict.fromkeys([*empty, "enqueued_from"]).items(), ("states", iter([]))]:
                self.assertRaisesRegex(InvalidArgument, "would not restrict", change, **{"kind": "k", name: value})


class LibraryTypesTest(Conversions):
    @needs("numpy")
    def test_numpy_scalars(self):
        import numpy as np

        pairs = [
            *((cls(7), 7) for cls in (np.int8, np.int64, np.uint16)),
            *((cls(0.5), 0.5) for cls in (np.float16, np.float32, np.float64, np.longdouble)),
            (np.uint64(2**64 - 1), 2**64 - 1),
            (np.float32(0.1), 0.10000000149011612),
            (np.True_, True),
            (np.str_("a"), "a"),
            (np.array(3), 3),
        ]
        for sent, want in [*pairs, (np.datetime64("2027-01-31"), NOW.date())]:
            for annotation, value, expected in (
                (type(want), sent, want),
                (dict[str, list[type(want) | None]], {np.str_("k"): [sent, None]}, {"k": [want, None]}),
                (Page[type(want)], Page([sent]), Page([want])),
            ):
                with self.subTest(value), warnings.catch_warnings():
                    warnings.simplefilter("error")
                    one = Task("k", annotation, annotation)
                    got = one.read_args(one.with_args(value).payload), one.read_result(one.write_result(value))
                    self.assertEqual(repr(got), repr((expected, expected)))
        for sent, want in pairs:
            self.assertEqual(Task("k").with_args([sent]).payload, Task("k").with_args([want]).payload)
        for value in (np.float32(0.1), np.int8(3), np.False_):
            self.arrives(type(value), value)
        self.refused(np.int8, 300, "expected a value of the type int8")
        self.refused(int, np.float32(0.5), "expected a number")
        self.refused(int, np.True_, "expected a number")
        self.refused(float, np.float32("nan"), "is nan")
        self.refused(datetime, np.datetime64("2027-01-31T09:00:00", "ns"), "naive datetime")
        lossy = [np.complex64(1j), np.timedelta64(1, "ns"), np.timedelta64(1), np.datetime64("NaT", "s"), np.ma.array([1], mask=[True])]
        for value in lossy + [np.longdouble(1) / 3] * (np.finfo(np.longdouble).nmant > 52):
            self.refused(typing.Any, value, "JSON cannot represent")

    @needs("numpy")
    @needs("pydantic")
    def test_numpy_in_results_and_options(self):
        import numpy as np
        import pydantic

        report = pydantic.create_model("Report", details=(dict, ...))
        self.assertEqual(Task("k", None, report).write_result(report(details={"n": np.int64(1)})), b'{"details":{"n":1}}')
        self.assertRaisesRegex(InvalidArgument, "JSON cannot represent", Task("k").write_result, report(details={"n": object()}))
        for result, stored in (
            ({"mean": np.array([[0.5, 2]], np.float32)}, b'{"mean":[[0.5,2.0]]}'),
            (dict(zip(*np.unique([7, 7, 8], return_counts=True), strict=True)), b'{"7":2,"8":1}'),
        ):
            with self.assertWarns(ValueChangedWarning):
                self.assertEqual(Task("k").write_result(result), stored)
        self.assertRaises(InvalidArgument, Task("k").write_result, {np.int64(7): 1, "7": 2})
        self.assertRaisesRegex(InvalidArgument, "would arrive as a list", echo(list[float]).with_args, np.zeros(2))

        def options(integer, real, ids, minute):
            given = {"priority": integer(3), "cost": integer(9), "needs": {"gpu": integer(1)}, "batch": integer(5)}
            return json.dumps(NewJob.of(Task("k"), delay=real(1.5), max_run=minute, after=ids([1, 2]), **given).message)

        self.assertEqual(options(np.int64, np.float32, np.array, np.timedelta64(60 * 10**9, "ns")), options(int, float, list, 60))
        progress = task("progress")(lambda args, run: (run.progress(np.float32(0.5)), run.stopped(np.int64(0)))[1])
        self.assertIs(FakeClient([progress]).enqueue(progress, 1).wait(), False)

    def test_integers_of_other_libraries(self):
        integer = numbers.Integral.register(type("Integer", (), {"__int__": lambda _: 7}))
        self.assertEqual(NewJob.of(Task("k", int), integer(), priority=integer()).message, {"kind": "k", "json": "7", "priority": 7})

    @needs("numpy")
    @mock.patch.dict(_converters._registered)
    def test_numpy(self):
        import numpy as np
        from numpy.typing import NDArray

        self.refused(np.ndarray, np.zeros(2), "register_converter(ndarray")
        register_converter(np.ndarray, lambda a: [a.dtype.str, a.tolist()], lambda pair: np.array(pair[1], pair[0]))
        register_converter(np.int64, int, np.int64)
        self.arrives(NDArray[np.float32], np.array([[0.1, 2]], np.float32))
        self.arrives(list[np.int64], [np.int64(3)])
        register_converter(np.ndarray, np.ndarray.tolist, lambda items: np.array(items, int))
        self.refused(np.ndarray, np.array([0.5]), "a different ndarray")

    @needs("pydantic")
    def test_pydantic(self):
        from pydantic import BaseModel, ConfigDict, Field, Json, PlainSerializer, PlainValidator, RootModel, computed_field

        class Aliases(BaseModel):
            sent: int = Field(0, serialization_alias="Sent")
            both: int = Field(0, alias="Both")
            read: int = Field(0, validation_alias="Read")

        class Strict(BaseModel):
            model_config = ConfigDict(strict=True, extra="forbid")
            at: datetime
            pair: tuple[int, uuid.UUID]
            raw: Json[list[int]]

            @computed_field
            def year(self) -> int:
                return self.at.year

        class Box(BaseModel, typing.Generic[T]):
            item: T

        class Order(BaseModel):
            order: int

        class Part(Order):
            cents: int

        class Money:
            def __init__(self, cents):
                self.cents = cents

            def __eq__(self, other):
                return self.cents == other.cents

            def __repr__(self):
                return f"Money({self.cents})"

        self.arrives(Aliases, Aliases(sent=1, Both=2, Read=3))
        self.arrives(Box[Order], Box[Order](item=Order(order=1)))
        self.arrives(Order | Part, Part(order=1, cents=2))
        self.arrives(RootModel[dict[str, int]], RootModel[dict[str, int]]({"a": 1, "b": 2}))
        self.arrives(dict[int, set[Path]], {1: {Path("/a")}})
        self.arrives(set[bytes], {b"a"})
        self.arrives(Page[timedelta], Page([timedelta(days=1)]))
        self.arrives(Page[typing.Annotated[Money, PlainValidator(Money), PlainSerializer(lambda money: money.cents)]], Page([Money(5)]))
        strict = Strict(at=NOW, pair=(1, uuid.uuid4()), raw="[1]")
        self.assertEqual(echo(Strict).read_args(echo(Strict).with_args(strict).payload), strict)
        self.refused(Order, Part(order=1, cents=2), "would arrive as an Order")
        self.refused(Box[str | uuid.UUID], Box[str | uuid.UUID](item=uuid.uuid4()), "args.item is a UUID")

    @needs("pydantic")
    def test_a_secret_is_refused_and_not_shown(self):
        from pydantic import BaseModel, SecretStr

        class Login(BaseModel):
            passwords: list[SecretStr]

        for annotation in (Login, typing.Any):
            self.assertNotIn("hunter2", self.refused(annotation, Login(passwords=["hunter2"]), "args.passwords[0] is a SecretStr"))
        self.refused(SecretStr, SecretStr("hunter2"), "asterisks")

    @needs("pydantic")
    def test_a_set_has_the_same_payload_in_every_process(self):
        program = """
import fairlane, pydantic
class Tags(pydantic.BaseModel):
    tags: list[set[str]] = pydantic.Field(alias="Tags")
print(fairlane.Task("k", tuple[Tags, set[str]]).with_args((Tags(Tags=[set("abcdef")]), set("uvwxyz"))).payload)
"""
        payloads = {subprocess.check_output([sys.executable, "-c", program], env={**os.environ, "PYTHONHASHSEED": seed}) for seed in "12"}
        self.assertEqual(len(payloads), 1, payloads)
