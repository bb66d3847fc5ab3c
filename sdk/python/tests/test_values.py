"""Values that cross the wire: equal on the other side, or refused by the sender."""

from __future__ import annotations

import asyncio
import enum
import unittest
import uuid
from dataclasses import dataclass, field
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from typing import Any, Literal, NewType, TypedDict

from fairlane import Discard, InvalidArgument, JobFailed, Run, Task, task
from fairlane._errors import FairlaneError
from fairlane.testing import FakeAsyncClient, FakeClient, FakeRun


def dump(value, where):
    return Task("untyped").message(value, {})["json"]


def load(text, kind, where):
    return Task("typed", kind).read_args({"json": text})


class Colour(enum.Enum):
    RED = "red"


class Size(TypedDict, total=False):
    width: int


UserId = NewType("UserId", str)


@dataclass
class Inner:
    data: bytes
    size: Size


@dataclass
class Everything:
    id: uuid.UUID
    at: datetime
    day: date
    price: Decimal
    inner: list[Inner]
    colour: Colour | None
    user: UserId
    number: int = 2**53 + 1
    fraction: float = 0.1
    pair: tuple[int, str] = (1, "\0")
    mode: Literal["a", "b"] = "a"
    either: int | str = "1"
    words: dict[str, str] = field(default_factory=dict)


class ValuesTest(unittest.TestCase):
    def test_everything_comes_back(self) -> None:
        value = Everything(
            id=uuid.uuid4(),
            at=datetime(2027, 1, 31, 9, 0, 0, 123456, timezone(timedelta(hours=1))),
            day=date(2027, 1, 31),
            price=Decimal("1.10"),
            inner=[Inner(b"\xff\0", {"width": 3}), Inner(b"", {})],
            colour=Colour.RED,
            user=UserId("אנה 😀"),
            words={"": "\u202e"},
        )
        self.assertEqual(load(dump(value, "args"), Everything, "args"), value)

    def test_what_other_languages_write(self) -> None:
        cases: list[tuple[str, Any, Any]] = [
            ('"2027-01-31T09:00:00Z"', datetime, datetime(2027, 1, 31, 9, tzinfo=timezone.utc)),
            ('"2027-01-31T09:00:00.123456789Z"', datetime, datetime(2027, 1, 31, 9, 0, 0, 123456, timezone.utc)),
            ('"2027-01-31T09:00:00.5+01:00"', datetime, datetime(2027, 1, 31, 9, 0, 0, 500000, timezone(timedelta(hours=1)))),
            ("3", float, 3.0),
            ("3.0", int, 3),
            ("null", int | None, None),
            ('{"data": "", "size": {}, "newer": 1}', Inner, Inner(b"", {})),
            ("[1, 2]", list[int], [1, 2]),
            ("1", int | str, 1),
        ]
        for text, kind, want in cases:
            with self.subTest(text):
                got = load(text, kind, "args")
                self.assertEqual((got, type(got)), (want, type(want)))

    def test_refusals_name_the_place(self) -> None:
        for value, words in (
            ({"a": [1, float("nan")]}, "args.a[1] is nan"),
            ({1: 2}, "args has the key 1"),
            ({"a": {1, 2}}, "args.a is a set"),
            ({"a": datetime(2027, 1, 1)}, "args.a is a naive datetime"),
            ("\ud83d", "unpaired surrogate"),
        ):
            with self.subTest(words), self.assertRaises(InvalidArgument) as caught:
                dump(value, "args")
            self.assertIn(words, str(caught.exception))
        for text, kind, words in (
            ('{"data": ""}', Inner, "args is missing size"),
            ('{"data": 1, "size": {}}', Inner, "args.data is 1; expected a string"),
            ('"x"', int, "expected a number"),
            ("true", int, "expected a number"),
            ('"2027-01-31T09:00:00"', datetime, "expected a time with a UTC offset"),
            ('"blue"', Colour, "expected 'red'"),
            ("{", int, "is not valid JSON"),
        ):
            with self.subTest(words), self.assertRaises(InvalidArgument) as caught:
                load(text, kind, "args")
            self.assertIn(words, str(caught.exception))

    def test_a_task_is_a_function(self) -> None:
        @task("count")
        def count(args: int, run: Run) -> int:
            run.write("one\n")
            run.progress(1)
            if args < 0:
                raise Discard("negative")
            return args + 1

        run = FakeRun()
        self.assertEqual((count(1, run), run.output, run.reports), (2, b"one\n", [(1, "")]))
        self.assertRaises(Discard, count, -1)
        producer: Task[int, int] = Task("count", int, int)
        self.assertEqual(producer.message(1, {"queue": "a"}), {"kind": "count", "queue": "a", "json": "1"})

    def test_code_that_adds_jobs_needs_no_cluster(self) -> None:
        @task("half", max_attempts=2)
        async def half(args: int, run: Run) -> float:
            run.write(f"{run.attempt}")
            if args % 2 and run.attempt < args:
                raise ValueError("odd")
            return args / 2

        fl = FakeClient([half])
        job = fl.enqueue(half, 4, user="ana", idempotency_key="k", delay=timedelta(hours=1))
        self.assertEqual([(one.kind, one.user, one.state, one.json) for one in fl.jobs], [("half", "ana", "scheduled", "4")])
        self.assertTrue(fl.enqueue(half, 4, user="ana", idempotency_key="k", delay=timedelta(hours=1)).deduplicated)
        same = fl.enqueue(half, 4, user="ana", idempotency_key="k", delay=timedelta(hours=1), queue="default", priority=0)
        self.assertEqual(same.id, job.id)
        with self.assertRaisesRegex(FairlaneError, "a different job"):
            fl.enqueue(half, 6, user="ana", idempotency_key="k", delay=timedelta(hours=1))
        self.assertEqual((job.wait(), [chunk.data for chunk in job.stream()]), (2.0, [b"1"]))
        with self.assertRaises(JobFailed) as caught:
            fl.enqueue(half, 3).wait()
        self.assertIn("ValueError: odd", str(caught.exception))
        self.assertEqual(fl.jobs[1].attempt, 2)
        self.assertTrue(fl.enqueue(half, 1).cancel())
        self.assertRaises(NotImplementedError, fl.queues)

        async def main() -> None:
            self.assertEqual(await (await FakeAsyncClient([half]).enqueue(half, 2)).wait(), 1.0)

        asyncio.run(main())


if __name__ == "__main__":
    unittest.main()
