"""Handlers that are not plain annotated functions: decorated ones, objects, and those whose types are for type checkers only."""

import asyncio
import functools
import importlib
import inspect
import os
import subprocess
import sys
import textwrap
import threading
import unittest
from datetime import date
from unittest import mock

from hosting import PATIENCE, HostingTest, endpoint

from fairlane import InvalidArgument, Run, Task, task
from fairlane.testing import FakeClient

DAY = date(2027, 1, 31)


class Session:
    def __repr__(self):
        return "db"


def first(handler):
    @functools.wraps(handler)
    def wrapper(*args, **kwargs):
        return handler(Session(), *args, **kwargs)

    return wrapper


def last(handler):
    return functools.wraps(handler)(lambda *args, **kwargs: handler(*args, Session(), **kwargs))


def keyword(handler):
    @functools.wraps(handler)
    def wrapper(*args, **kwargs):
        session = Session()
        return handler(*args, db=session, **kwargs)

    return wrapper


def unless_given(handler):
    @functools.wraps(handler)
    def wrapper(*args, **kwargs):
        if kwargs.get("db") is None:
            kwargs["db"] = Session()
        return handler(*args, **kwargs)

    return wrapper


def named(handler, name="db"):
    @functools.wraps(handler)
    def wrapper(*args, **kwargs):
        kwargs.setdefault(name, Session())
        return handler(*args, **kwargs)

    return wrapper


def provided(handler, **provide):
    provide = provide or {"db": Session()}
    return functools.wraps(handler)(lambda *args, **kwargs: handler(*args, **{**provide, **kwargs}))


def in_thread(handler):
    @functools.wraps(handler)
    async def wrapper(*args, **kwargs):
        return await asyncio.to_thread(handler, Session(), *args, **kwargs)

    return wrapper


def explicit(handler):
    @functools.wraps(handler)
    def wrapper(value, **options):
        return handler(Session(), value, **options)

    return wrapper


def passing(handler):
    return functools.wraps(handler)(lambda *args, **kwargs: handler(*args, **kwargs))


class First:
    def __init__(self, handler):
        functools.update_wrapper(self, handler)
        self.handler = handler

    def __call__(self, *args, **kwargs):
        return self.handler(Session(), *args, **kwargs)


def db_first(db: Session, day: date, count: int = 1):
    return f"{db} {day.year} {count}"


def db_between(day: date, db, count: int = 1):
    return f"{db} {day.year} {count}"


def db_last(day: date, count: int = 1, db=None):
    return f"{db} {day.year} {count}"


class Model:
    def __init__(self, locked=False):
        self.lock = threading.Lock() if locked else None  # which cannot be pickled

    def __call__(self, day: date, run: Run) -> int:
        return day.year + run.attempt

    @keyword
    def method(self, db, day: date) -> int:
        return day.year + isinstance(db, Session)


class AsyncModel:
    async def __call__(self, day: date, plus: int = 1) -> int:
        return day.year + plus

    async def method(self, day: date) -> int:
        return day.year + 1


def year(db, day: date) -> int:
    return day.year + isinstance(db, Session)


@task
@first
def bare(db, day: date, run: Run) -> int:
    return day.year + run.attempt


with_lock = task("with_lock")(Model(True))
method_with_lock = task("method_with_lock")(Model(True).method)
decorated_later = task("decorated_later")(first(year))
anonymous = task("anonymous")(lambda day: 2028)


def result(one, *args, **kwargs):
    return FakeClient([one]).enqueue(one.with_args(*args, **kwargs), max_attempts=1).wait()


class DecoratorsTest(unittest.TestCase):
    def test_a_decorator_supplies_a_parameter(self):
        by_keyword = [
            decorate(handler) for decorate in (keyword, unless_given, named, provided) for handler in (db_first, db_between, db_last)
        ]
        by_position = [decorate(db_first) for decorate in (first, First, in_thread, explicit)]
        partial = functools.update_wrapper(functools.partial(db_first, Session()), db_first)
        for handler in (*by_keyword, *by_position, last(db_between), partial, passing(first(db_first)), first(passing(db_first))):
            with self.subTest(handler, wrapper=getattr(handler, "__code__", None)):
                one = task("k")(handler)
                self.assertEqual(FakeClient([one]).enqueue(one, DAY).wait(), "db 2027 1")
                self.assertEqual([result(one, DAY, 2), result(one, count=2, day=DAY)], ["db 2027 2"] * 2)
                self.assertEqual(one.with_args(DAY).payload, {"json": '"2027-01-31"'})
                self.assertRaisesRegex(InvalidArgument, "is missing day", one.with_args)

    def test_the_run_is_found_beside_it(self):
        def renamed(handler):
            @functools.wraps(handler)
            def wrapper(args, run):
                return handler(args, Session()) + run.attempt

            return wrapper

        def by_keyword(handler):
            return functools.wraps(handler)(lambda args, run, **options: handler(args, ctx=run, **options))

        def with_context(args, ctx: Run):
            return args + ctx.attempt

        def with_session(args, db: Session):
            return args

        for handler in (
            first(lambda db, args, ctx: args + ctx.attempt),
            keyword(lambda args, db, run: args + run.attempt),
            last(lambda args, run, db: args + run.attempt),
            keyword(lambda args, db=None: args + isinstance(db, Session)),
            renamed(with_session),
            by_keyword(with_context),
        ):
            self.assertEqual([result(task("k")(handler), 1), task("k")(handler)(1)], [2, 2])
        self.assertEqual([result(task("k")(decorate(lambda db: repr(db)))) for decorate in (first, last, keyword, named)], ["db"] * 4)

    def test_mock_patch(self):
        @task
        @mock.patch("os.getlogin", return_value="ana")
        @mock.patch("os.getcwd", return_value="/")
        @mock.patch("os.curdir", "!")
        @mock.patch.multiple("os", getppid=mock.DEFAULT)
        def patched(day: date, getcwd, getlogin, getppid):
            return f"{day.year} {getcwd()} {getlogin()} {os.curdir} {getppid is os.getppid}"

        self.assertEqual(result(patched, DAY), "2027 / ana ! True")

    def test_a_decorator_that_converts_an_argument_supplies_nothing(self):
        def lower(handler):
            @functools.wraps(handler)
            def wrapper(*args, **kwargs):
                if name := kwargs.get("name"):
                    kwargs["name"] = name.lower()
                return handler(*args, **kwargs)

            return wrapper

        def retry(function, attempts, *args, **kwargs):
            return function(*args, **kwargs)

        def retrying(handler):
            return functools.wraps(handler)(lambda *args, **kwargs: retry(handler, 3, *args, **kwargs))

        def upper(handler):
            return functools.wraps(handler)(lambda name, *args: handler(name.upper(), *args))

        self.assertEqual(
            [task("k")(decorate(lambda name: name)).with_args("a").payload for decorate in (lower, upper)], [{"json": '"a"'}] * 2
        )
        self.assertEqual(result(task("k")(named(db_last, "count")), DAY, 2, "mine"), "mine 2027 2")
        self.assertEqual(result(task("k")(retrying(db_last)), DAY), "None 2027 1")
        shorter = functools.wraps(db_last)(lambda value: db_last(value.replace(year=2030)))
        self.assertEqual(result(task("k")(shorter), day=DAY), "None 2030 1")


class ObjectsTest(HostingTest):
    def test_objects_methods_and_partials(self):
        asynchronous = [AsyncModel(), AsyncModel().method, functools.partial(AsyncModel(), plus=1), functools.partial(AsyncModel().method)]
        handlers = [Model(), Model().method, functools.partial(year, Session()), *asynchronous]
        tasks = [task(f"k{i}")(handler) for i, handler in enumerate(handlers)]
        self.assertEqual([inspect.iscoroutinefunction(one.handler) for one in tasks], [False] * 3 + [True] * 4)
        tasks += [bare, with_lock, method_with_lock, decorated_later, anonymous]
        for processes in (False, True):
            with self.subTest(processes=processes), self.worker(*tasks, processes=processes):
                self.assertEqual([self.result(Task(one.kind), "2027-01-31") for one in tasks], [2028] * len(tasks))

    def test_a_process_that_would_skip_a_decorator_is_reported(self):
        with self.worker(task("inline")(passing(year)), processes=True):
            self.assertEqual(len(self.logged("may lack its decorators")), 1)

    def test_the_default_kind_is_the_name(self):
        mail = task(queue="mail", max_attempts=2)
        self.assertEqual(
            [(one.kind, one.defaults["queue"]) for one in (mail(year), mail(Model().method))], [("year", "mail"), ("Model.method", "mail")]
        )
        for handler in (lambda: 0, Model(), functools.partial(year, 1)):
            self.assertRaisesRegex(InvalidArgument, "has no name", task, handler)
        self.assertRaisesRegex(InvalidArgument, "expected a name", task, "")
        self.assertRaisesRegex(InvalidArgument, "did you mean queue", task, queu="mail")

    def test_the_default_kind_is_the_same_in_a_script(self):
        source = """
            import os
            from fairlane import Client, Worker, task

            @task
            def double(number: int) -> int:
                return 2 * number

            if __name__ == "__main__":
                Worker(Client(), os.environ["LANES"], [double], processes=True).run()
        """
        program = self.program(source)
        producer = (
            f"import fairlane, program; print(fairlane.Client({endpoint()!r}).enqueue(program.double, 4, queue={self.queue!r}).wait())"
        )
        self.assertEqual(subprocess.check_output([sys.executable, "-c", producer], cwd=self.directory, timeout=PATIENCE), b"8\n")
        program.terminate()
        self.assertEqual(program.wait(PATIENCE), 0)


TASKS = """
    import dataclasses
    import typing
    from typing import TYPE_CHECKING, Optional

    from fairlane import task

    if TYPE_CHECKING:
        import datetime as dt
        from collections.abc import Sequence

        import fairlane
        from fairlane import Run as Attempt
        from only_stubs import Settings

        from .orders import Order

    if typing.TYPE_CHECKING:
        Alias = dict[str, int]

    @dataclasses.dataclass
    class Shipment:
        days: Optional[Sequence[dt.date]]

    @task
    def ship(attempt: Attempt, order: Order, shipment: Shipment) -> Order:
        return dataclasses.replace(order, number=order.number + shipment.days[0].year + attempt.attempt)

    @task
    def configure(settings: Settings | None, context: fairlane.Run, more: Alias = {}) -> list[Settings]:
        return [settings, context.attempt]

    class Store:
        def __call__(self, order: Order) -> int:
            return order.number

    by_object, by_method = task("by_object")(Store()), task("by_method")(Store().__call__)

    @task
    def weekly(order: Order) -> int:
        return order.number

    weekly.schedule("weekly", "@weekly", {"number": 1})

    @task
    def mistyped(order: Ordr): ...
"""
ORDERS = """
    import dataclasses

    from .tasks import mistyped

    @dataclasses.dataclass
    class Order:
        number: int
"""


class TypeCheckingTest(HostingTest):
    def check(self, name, header):
        package = self.directory / name
        package.mkdir()
        for file, text in (("__init__", ""), ("tasks", header + textwrap.dedent(TASKS)), ("orders", textwrap.dedent(ORDERS))):
            (package / f"{file}.py").write_text(text)
        self.enter(mock.patch.object(sys, "path", [str(self.directory), *sys.path]))
        tasks, order = importlib.import_module(f"{name}.tasks"), importlib.import_module(f"{name}.orders").Order
        for processes in (False, True):
            with self.subTest(processes=processes), self.worker(tasks.ship, tasks.configure, tasks.weekly, processes=processes):
                job = self.client.enqueue(tasks.ship.with_args(order(1), tasks.Shipment([DAY])), queue=self.queue, max_attempts=1)
                self.assertEqual(job.wait(PATIENCE), order(2029))
                self.assertEqual(self.result(tasks.configure, {"a": 1}), [{"a": 1}, 1])
                self.assertEqual(self.result(tasks.weekly, order(7)), 7)
        self.client.delete_schedule("weekly")
        self.assertEqual([result(one, order(7)) for one in (tasks.by_object, tasks.by_method)], [7, 7])
        self.assertNotIn("Order", vars(tasks))
        self.assertRaisesRegex(InvalidArgument, "cannot resolve .*Ordr", tasks.mistyped.with_args, 1)

    def test_postponed_annotations(self):
        self.check("postponed", "from __future__ import annotations\n")

    @unittest.skipIf(sys.version_info < (3, 14), "annotations are lazy since Python 3.14")
    def test_lazy_annotations(self):
        self.check("lazy", "")

    def test_without_source(self):
        scope = {"TYPE_CHECKING": False}
        exec("def handler(run: 'Run', order: 'Order', count: 'int'): return [run.attempt, order, count]", scope)
        self.assertEqual(result(task(scope["handler"]), {"number": 1}, 2), [1, {"number": 1}, 2])
