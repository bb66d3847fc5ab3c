"""The values and errors of steps, as a later attempt gets them, also in a fresh process."""

import builtins
import copy
import enum
import json
import math
import subprocess
import sys
import unittest
import urllib.error
import uuid
import warnings
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime, timedelta
from decimal import Decimal
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple, TypedDict

from optional import needs
from resumable import NOON, Page

from fairlane import ChildFailed, Discard, InvalidArgument, RateLimited, Snooze, Suspended, ValueChangedWarning
from fairlane._conversion._classes import Classes
from fairlane._errors import permanent
from fairlane._resumption import _step_errors, _step_values
from fairlane.testing import FakeRun

PAGE = Page("a", NOON)
Color = enum.Enum("Color", "RED")


class Pair(NamedTuple):
    page: Page
    count: int


class Partial(TypedDict):
    a: int


@dataclass
class Cover(Page):
    art: Any


@dataclass(slots=True)
class Slotted(Exception):
    code: Color


class Opaque(LookupError):
    def __new__(cls, *, client):
        return super().__new__(cls)

    def __init__(self, *, client):
        self.client = client

    def __str__(self):
        return self.client.__name__


def resumed(run):
    with suppress(Suspended):
        run.sleep("pause", 1)
    return run.next_attempt()


def in_fresh_process(code, data):
    imports = "import sys, json; from fairlane._resumption import _step_errors, _step_values; classes = _step_values.Classes()"
    return (
        subprocess.check_output([sys.executable, "-c", f"{imports}; data = sys.stdin.buffer.read(); {code}"], input=data).decode().strip()
    )


class Outcomes(unittest.TestCase):
    def setUp(self):
        catcher = warnings.catch_warnings()
        catcher.__enter__()
        self.addCleanup(catcher.__exit__, None, None, None)
        warnings.simplefilter("error", ValueChangedWarning)

    def value(self, value, annotation=None):
        run = FakeRun()
        first, second = run.step_as(annotation, "a", lambda: value), resumed(run).step_as(annotation, "a", lambda: self.fail())
        self.assertEqual((type(first), first), (type(second), second))
        return second

    def error(self, error):
        def fail():
            raise error

        run, caught = FakeRun(), []
        for function in (fail, int):
            try:
                run.step("a", function)
            except type(error) as raised:
                caught.append(raised)
            run = resumed(run)
        self.assertEqual([one is error for one in caught], [True, False])
        return caught[1]


class StandardTest(Outcomes):
    def test_a_wrong_annotation_never_costs_the_value(self):
        cover = Cover("b", NOON, [PAGE, Color.RED])
        for value in (
            PAGE,
            cover,
            [PAGE, cover, 1],
            {"a": PAGE},
            {1: PAGE},
            Pair(PAGE, 1),
            (1, "a"),
            NOON,
            uuid.uuid4(),
            Decimal("1.5"),
            "a",
        ):
            with self.subTest(value):
                self.assertEqual(repr(self.value(value, bool)), repr(value))
        self.assertEqual(self.value(cover, Page), cover)
        self.assertEqual(self.value("kept", type(None)), "kept")
        self.assertEqual(self.value({"a": 1, "b": 2}, Partial), {"a": 1, "b": 2})
        self.assertEqual(self.value(b"\xff", str), b"\xff")

    def test_values_that_results_cannot_have(self):
        naive = datetime(2027, 1, 1)
        for value in ({1, 2}, naive, Page("a", naive), timedelta(1), Path("a"), [-math.inf, 1.5], {(1, 2): PAGE}, SimpleNamespace(a=PAGE)):
            with self.subTest(value):
                self.assertEqual(repr(self.value(value)), repr(value))

    def test_an_object_without_an_annotation_is_also_its_json(self):
        plain = {"text": "a", "at": NOON.isoformat()}
        page = self.value(PAGE)
        for got in (page, self.value({"pages": [PAGE]})["pages"][0], self.value(page), self.value([page])[0], copy.deepcopy(page)):
            self.assertEqual((got.at, got["text"], json.dumps(got), got, got), (NOON, "a", json.dumps(plain), plain, PAGE))
        self.assertIs(type(self.value(page, Page)), Page)
        self.assertEqual(json.loads(_step_values.dump("a", PAGE, Any, Classes()).encoded), plain)

    def test_the_keyword_type_still_goes_to_the_function(self):
        self.assertEqual(FakeRun().step("a", dict, type="pdf"), {"type": "pdf"})

    def test_errors_keep_their_class_text_and_fields(self):
        for error, *fields in (
            (FileNotFoundError(2, "missing", "a.txt"), "errno", "filename"),
            (KeyError(("a", 1)),),
            (StopIteration(5), "value"),
            (UnicodeDecodeError("utf-8", b"\xff", 0, 1, "bad"), "object", "start"),
            (json.JSONDecodeError("bad", "{", 1), "pos"),
            (subprocess.CalledProcessError(3, ["ls"], b"out"), "returncode", "stdout"),
            (urllib.error.HTTPError("http://127.0.0.1/", 429, "slow down", {"retry-after": "1"}, None), "code", "headers"),
            (Snooze(timedelta(minutes=1)), "delay"),
            (RateLimited("llm", 3), "limit", "delay"),
            (Discard("no"), "why"),
            (ChildFailed("a", 7, "failed"), "job", "metadata"),
            (permanent(InvalidArgument("bad")), "_permanent"),
        ):
            with self.subTest(repr(error)):
                got = self.error(error)
                self.assertEqual((type(got), str(got), got.args), (type(error), str(error), error.args))
                self.assertEqual([getattr(got, name) for name in fields], [getattr(error, name) for name in fields])

    def test_unusual_errors(self):
        def local():
            class Local(Exception):
                pass

            return Local

        for namesake in [local(), local()]:
            self.error(namesake())
        self.assertEqual(str(self.error(Opaque(client=json))), "json")
        self.assertIs(self.error(Slotted(Color.RED)).code, Color.RED)
        large = OSError(5, "é" * 100_000)
        large.__cause__ = KeyError("cause")
        self.assertEqual((self.error(large).errno, self.error(large).__cause__.args), (5, ("cause",)))
        self.assertLessEqual(len(_step_errors.dump(large, Classes())), 16 << 10)

    @unittest.skipIf(sys.version_info < (3, 11), "needs exception groups")
    def test_groups(self):
        group = builtins.ExceptionGroup("outer", [OSError(5, "a"), builtins.ExceptionGroup("inner", [Snooze(1)])])
        self.assertEqual(repr(self.error(group)), repr(group))
        self.assertTrue(self.error(builtins.ExceptionGroup("many", [*map(KeyError, range(5000)), OSError()])).subgroup(OSError))

    def test_a_fresh_process_imports_nothing(self):
        code = "print(_step_values.load(data, object, classes).text, 'resumable' in sys.modules)"
        self.assertEqual(in_fresh_process(code, _step_values.dump("a", PAGE, Any, Classes()).encoded), "a False")
        code = "e = _step_errors.load(json.loads(data), classes)"
        code += "; print(isinstance(e, LookupError), type(e).__name__, 'resumable' in sys.modules)"
        self.assertEqual(in_fresh_process(code, _step_errors.dump(Opaque(client=json), Classes())), "True Opaque False")


@needs("openai", "langchain_core")
class LibrariesTest(Outcomes):
    def chat(self, status=200, finish_reason="stop"):
        import httpx
        import openai

        choice = {"index": 0, "finish_reason": finish_reason, "message": {"role": "assistant", "content": '{"city": "Oslo"}'}}
        answer = {"id": "1", "object": "chat.completion", "created": 1, "model": "m", "choices": [choice], "x_provider": {"a": 1}}
        body = answer if status == 200 else {"error": {"message": "slow down", "code": "quota"}}
        transport = httpx.MockTransport(lambda _: httpx.Response(status, json=body, headers={"Retry-After": "7", "Set-Cookie": "SECRET"}))
        options = {"base_url": "http://127.0.0.1", "max_retries": 0, "http_client": httpx.Client(transport=transport)}
        return openai.OpenAI(api_key="SECRET", **options).chat.completions

    def test_completions(self):
        import pydantic
        from openai.types.chat import ChatCompletion

        class Place(pydantic.BaseModel):
            city: str

        for reason in ("stop", "eos"):
            chat, run = self.chat(finish_reason=reason), FakeRun()
            for _ in range(2):
                created = run.step("create", chat.create, model="m", messages=[])
                parsed = run.step("parse", chat.parse, model="m", messages=[], response_format=Place)
                self.assertEqual((type(created), created.choices[0].finish_reason, created.x_provider), (ChatCompletion, reason, {"a": 1}))
                self.assertEqual(parsed.choices[0].message.parsed.model_dump(), {"city": "Oslo"})
                run = resumed(run)
        code = "import openai; choice = _step_values.load(data, object, classes).choices[0]"
        code += "; print(choice.message.parsed.city, choice.finish_reason)"
        self.assertEqual(in_fresh_process(code, _step_values.dump("a", parsed, Any, Classes()).encoded), "Oslo eos")

    def test_models_and_messages(self):
        import pydantic
        from langchain_core.messages import AIMessage, BaseMessage, HumanMessage, convert_to_messages

        class State(pydantic.BaseModel):
            messages: list[BaseMessage] = pydantic.Field(alias="Messages")

        messages = [HumanMessage("hi"), AIMessage("", tool_calls=[{"name": "refund", "args": {"amount": 20}, "id": "1"}])]
        self.assertEqual(self.value(messages, list[BaseMessage]), messages)
        self.assertEqual(self.value(State(Messages=messages), State).messages, messages)
        self.assertEqual(self.value({"messages": messages})["messages"][1].tool_calls, messages[1].tool_calls)
        self.assertEqual(convert_to_messages(self.value(messages))[1].tool_calls, messages[1].tool_calls)
        self.assertEqual(self.value(pydantic.RootModel[list[int]]([1]), str).root, [1])

    def test_a_providers_error_keeps_its_response_but_no_secret(self):
        import openai

        with self.assertRaises(openai.RateLimitError) as caught:
            self.chat(429).create(model="m", messages=[])
        error, got = caught.exception, self.error(caught.exception)
        self.assertEqual((type(got), str(got), got.status_code, got.code, got.body), (type(error), str(error), 429, "quota", error.body))
        self.assertEqual((got.response.status_code, got.response.headers.get("Retry-After")), (429, "7"))
        self.assertEqual(got.response.json(), error.response.json())
        self.assertNotIn(b"SECRET", data := _step_errors.dump(error, Classes()))
        code = "import openai; print(type(_step_errors.load(json.loads(data), classes)) is openai.RateLimitError)"
        self.assertEqual(in_fresh_process(code, data), "True")

    def test_a_validation_error(self):
        import pydantic

        class Order(pydantic.BaseModel):
            amount: int = pydantic.Field(gt=0)
            city: str
            code: str

            @pydantic.field_validator("code")
            def check(cls, code):
                raise ValueError("unknown code")

        for text in ('{"amount": 0, "code": "a"}', "{"):
            with self.assertRaises(pydantic.ValidationError) as caught:
                Order.model_validate_json(text)
            got = self.error(caught.exception)
            self.assertEqual((str(got), got.json()), (str(caught.exception), caught.exception.json()))


if __name__ == "__main__":
    unittest.main()
