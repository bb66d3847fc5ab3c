"""Generates random annotations, each with a function that draws values which fit it."""

import collections
import dataclasses
import enum
import itertools
import random
import sys
import typing
import uuid
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Generic, Literal, NamedTuple, NewType, TypedDict, TypeVar

T = TypeVar("T")
names = (f"Class{n}" for n in itertools.count())

# Strings that look like other types are the ones that a union can get wrong.
TEXTS = ["", "a", "test", "1", "1.5", "true", "null", "2027-01-31", "2027-01-31T09:00:00+01:00", str(uuid.UUID(int=7)), "אנה 😀\0", "red"]


class Shape(NamedTuple):
    annotation: Any
    draw: Any
    certain: bool = True  # every value must be accepted
    hashable: bool = False


class Colour(enum.Enum):
    RED = "red"
    ONE = 1


@dataclasses.dataclass
class Page(Generic[T]):
    items: list[T]
    best: T | None = None


class Generator:
    def __init__(self, seed, pydantic):
        self.random = random.Random(seed)
        self.pydantic = pydantic

    def of(self, *values):
        return lambda: self.random.choice(values)

    def several(self, shape):
        return [shape.draw() for _ in range(self.random.randrange(3))]

    def leaf(self):
        of, zone = self.of, timezone(timedelta(hours=5, minutes=30))
        plain = of(None, 1, "a", [1, {"b": 2.5}], {"args": 1}, {"value": 1, "other": 2})
        shapes = [
            Shape(int, of(0, 1, -7, 2**53 + 1, 10**30), hashable=True),
            Shape(float, of(0.0, 0.1, 3.0, -1e300), hashable=True),
            Shape(bool, of(True, False), hashable=True),
            Shape(str, of(*TEXTS), hashable=True),
            Shape(bytes, of(b"", b"\x89PNG", b"null", b"123", b'"dGVzdA=="', b"test"), hashable=True),
            Shape(datetime, of(datetime(2027, 1, 31, 9, 0, 0, 123456, zone), datetime(1, 1, 2, tzinfo=timezone.utc)), hashable=True),
            Shape(date, of(date(2027, 1, 31)), hashable=True),
            Shape(time, of(time(9), time(23, 59, 59, 1, zone)), hashable=True),
            Shape(uuid.UUID, of(uuid.UUID(int=7)), hashable=True),
            Shape(Decimal, of(Decimal("1.10"), Decimal(1), Decimal("1E+400")), hashable=True),
            Shape(Colour, of(*Colour), hashable=True),
            Shape(Literal["a", 1, Colour.RED], of("a", 1, Colour.RED), hashable=True),
            Shape(typing.Dict, of({}, {"a": [1]})),  # noqa: UP006
            Shape(typing.List, of([], [1, "a"])),  # noqa: UP006
            Shape(tuple, of((), (1, "a"))),
            Shape(Any, plain, certain=False),
            Shape(Any, of((1,), b"", b"x", Colour.RED, {1: 2}, {1}, Page([]), float("nan"), date(2027, 1, 31)), certain=False),
            Shape(timedelta, of(timedelta(0), timedelta(days=-400, microseconds=1)), bool(self.pydantic), True),
            Shape(Path, of(Path("/a b"), Path(".")), bool(self.pydantic), True),
        ]
        if self.pydantic:
            shapes.append(Shape(self.pydantic.SecretStr, of(self.pydantic.SecretStr("hunter2")), certain=False))
        return self.random.choice(shapes)

    def shape(self, depth=3):
        if depth == 0 or self.random.random() < 0.2:
            return self.leaf()
        builders = [self.container, self.container, self.wrapper, self.union, self.record, self.record]
        return self.random.choice(builders + [self.model] * 2 * bool(self.pydantic))(self.shape(depth - 1), self.shape(depth - 1))

    def container(self, a, b):
        several = self.several
        shapes = [
            Shape(list[a.annotation], lambda: several(a), a.certain),
            Shape(typing.Iterable[a.annotation], lambda: several(a), a.certain),
            Shape(typing.Sequence[a.annotation], lambda: self.random.choice([list, tuple])(several(a)), False),
            Shape(tuple[a.annotation, ...], lambda: tuple(several(a)), a.certain),
            Shape(tuple[a.annotation, b.annotation], lambda: (a.draw(), b.draw()), a.certain and b.certain),
            Shape(dict[str, a.annotation], lambda: {self.random.choice(TEXTS): one for one in several(a)}, a.certain),
            Shape(dict[int, a.annotation], lambda: dict(enumerate(several(a))), False),
            Shape(collections.deque[a.annotation], lambda: collections.deque(several(a)), False),
            Shape(Page[a.annotation], lambda: Page(several(a), a.draw()), a.certain),
        ]
        if a.hashable:
            shapes += [Shape(cls[a.annotation], lambda cls=cls: cls(several(a)), False) for cls in (set, frozenset)]
        return self.random.choice(shapes)

    def wrapper(self, a, _):
        shapes = [
            a._replace(annotation=Annotated[a.annotation, "note"]),
            a._replace(annotation=NewType("New", a.annotation)),
            Shape(typing.Optional[a.annotation], lambda: self.random.choice([a.draw(), None]), a.certain),  # noqa: UP045
        ]
        if sys.version_info >= (3, 12):
            shapes.append(a._replace(annotation=typing.TypeAliasType("Alias", a.annotation)))
            many = typing.TypeAliasType("Many", list[T], type_params=(T,))
            shapes.append(Shape(many[a.annotation], lambda: self.several(a), a.certain))
        return self.random.choice(shapes)

    def union(self, a, b):
        return Shape(typing.Union[a.annotation, b.annotation], lambda: self.random.choice([a, b]).draw(), False)  # noqa: UP007

    def record(self, a, b):
        fields, certain = [("x", a.annotation), ("y", b.annotation)], a.certain and b.certain
        small, twin = (dataclasses.make_dataclass(next(names), fields[:1]) for _ in range(2))
        large = dataclasses.make_dataclass(next(names), fields[1:], bases=(small,))
        typed, named = TypedDict(next(names), dict(fields)), NamedTuple(next(names), fields)
        either = lambda: self.random.choice([small(a.draw()), large(a.draw(), b.draw())])  # noqa: E731
        return self.random.choice(
            [
                Shape(large, lambda: large(a.draw(), b.draw()), certain),
                Shape(typed, lambda: {"x": a.draw(), "y": b.draw()}, certain),
                Shape(named, lambda: named(a.draw(), b.draw()), certain),
                Shape(small | large, either, certain),
                Shape(large | small, either, certain),
                Shape(small, either, False),
                Shape(small | twin, lambda: self.random.choice([small, twin])(a.draw()), False),
            ]
        )

    def model(self, a, b):
        pydantic = self.pydantic
        alias = self.random.choice([{}, {"alias": "X"}, {"serialization_alias": "X"}, {"validation_alias": "X"}, {"exclude": True}])
        config = pydantic.ConfigDict(strict=self.random.random() < 0.5, extra=self.random.choice(["ignore", "forbid"]))
        try:
            cls = pydantic.create_model(
                next(names), __config__=config, x=(a.annotation, pydantic.Field(None, **alias)), y=(b.annotation, ...)
            )
        except pydantic.PydanticUserError:  # for example, typing.TypedDict before Python 3.12
            return a
        return Shape(cls, lambda: cls.model_construct(x=a.draw(), y=b.draw()), False)


def same(a, b):
    """Equal, and of the same types throughout."""
    if type(a) is not type(b):
        return type(a) in (int, float) and type(b) in (int, float) and a == b
    if isinstance(a, dict):
        return len(a) == len(b) and all(same(*pair) for pair in zip(a.items(), b.items(), strict=True))
    if isinstance(a, (list, tuple, collections.deque)):
        return len(a) == len(b) and all(map(same, a, b))
    if dataclasses.is_dataclass(a) or hasattr(a, "model_dump"):
        return all(same(value, getattr(b, name)) for name, value in vars(a).items())
    return a == b
