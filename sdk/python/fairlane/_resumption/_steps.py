"""Steps, cursors and signals: converts a handler's values to and from checkpoints."""

from __future__ import annotations

import asyncio
import inspect
import warnings
from collections import abc
from collections.abc import Callable, Mapping, Sequence
from datetime import timedelta
from typing import Any

from .._conversion._annotations import form
from .._conversion._hints import function_of, resolve
from .._conversion._values import Chosen, ValueChangedWarning, caller_level, read_result, write_result
from .._errors import InvalidArgument, permanent
from .._network._http import clock
from .._options import duration
from .._options_gen import Duration
from ._checkpoints import CURSOR, STEP, check_name
from ._resume import Resume, until_done

MAX_TIMEOUT = timedelta(days=30)
_JSON_TYPES = (type(None), bool, int, float, str, list, dict)


def encode(what: str, name: str, value: Any, annotation: Any) -> Chosen:
    """Encode a value as a result is encoded."""
    try:
        return write_result(value, annotation)
    except ValueError as error:
        raise permanent(InvalidArgument(f"cannot encode the value of the {what} {name!r}: {getattr(error, 'message', error)}")) from None


def _decode(what: str, name: str, data: bytes, annotation: Any) -> Any:
    try:
        return read_result(data, annotation)
    except ValueError as error:
        problem = (
            f"the saved value of the {what} {name!r} does not have the expected type: {getattr(error, 'message', error)}. Correct the "
            "type or use another name and then retry the job, or retry it with fresh=True"
        )
        raise permanent(InvalidArgument(problem)) from None


def _return_type(function: Callable[..., Any], args: Sequence[Any]) -> Any:
    """Return the annotation of the value that a step's function returns or, if that is an awaitable, resolves to."""
    if function is asyncio.to_thread and args:
        function = args[0]
    function = function_of(function)
    if isinstance(function, type):
        return function
    try:
        annotation = resolve(function, ["return"])[0].get("return", Any)
    except (NameError, TypeError, AttributeError):  # a local class, or a callable that is not written in Python
        return Any
    _, origin, arguments = form(annotation)
    if origin in (abc.Awaitable, abc.Coroutine, asyncio.Future, asyncio.Task):
        return arguments[-1] if arguments else Any
    return annotation


class Step:
    """One call of ``run.step``."""

    def __init__(self, resume: Resume, name: str, function: Callable[..., Any], args: Sequence[Any], kwargs: Mapping[str, Any]) -> None:
        if not callable(function):
            if inspect.iscoroutine(function):
                function.close()
            problem = f"the step {name!r} was given a {type(function).__name__}; pass a function and its arguments: step(name, draw, text)"
            raise permanent(InvalidArgument(problem))
        self._resume = resume
        self._name = name
        self._function = function
        self._call = lambda: function(*args, **kwargs)
        self._type = _return_type(function, args)
        self._change = ""

    def run(self) -> Any:
        """Return the saved value, or call the function and save its value."""
        with self._resume.operation("step", [self._name]):
            data = self._resume.checkpoints.begin_step(self._name)
            if data is None:
                began = clock()
                with self._resume.step_function():
                    value = self._call()
                if inspect.iscoroutine(value):
                    value.close()
                    raise permanent(InvalidArgument(f"the function of the step {self._name!r} is async; use await run.aio.step(...)"))
                data = self._save(value, clock() - began)
            return self._value(data)

    async def run_async(self) -> Any:
        """Like ``run``, and await what the function returns."""
        resume = self._resume
        with resume.operation("step", [self._name], asyncio.get_running_loop()):
            data = await resume.offload(resume.checkpoints.begin_step, self._name)
            if data is None:
                data = await until_done(asyncio.ensure_future(self._call_and_save()), resume.may_cancel_steps)
            return self._value(data)

    async def _call_and_save(self) -> bytes:
        began = clock()
        with self._resume.step_function():
            value = self._call()
            if inspect.isawaitable(value):
                value = await value
        return await self._resume.offload(self._save, value, clock() - began)

    def _save(self, value: Any, seconds: float) -> bytes:
        data, self._change = encode("step", self._name, value, self._type)
        self._resume.checkpoints.save(STEP, self._name, data, int(seconds * 1000))
        return data

    def _value(self, data: bytes) -> Any:
        value = _decode("step", self._name, data, self._type)
        if self._change:  # only after the save, because a filter can turn a warning into an exception
            function = getattr(self._function, "__qualname__", type(self._function).__name__)
            warnings.warn(f"the step function {function}: {self._change}", ValueChangedWarning, stacklevel=caller_level())
        return value


def encode_cursor(name: str, value: Any) -> bytes:
    """Validate and encode the arguments of ``run.save``."""
    check_name("cursor", name)
    return encode("cursor", name, value, type(value)).encoded


def save(resume: Resume, name: str, data: bytes) -> None:
    """Store a cursor."""
    resume.checkpoints.save(CURSOR, name, data)


def load(resume: Resume, name: str, default: Any, annotation: Any) -> Any:
    """Read a cursor. Without an annotation, a default that JSON has no type for supplies it."""
    check_name("cursor", name)
    data = resume.checkpoints.cursor(name)
    if data is None:
        return default
    if annotation is None:
        annotation = Any if type(default) in _JSON_TYPES else type(default)
    return _decode("cursor", name, data, annotation)


def wait_for_signal(resume: Resume, name: str, timeout: Duration, annotation: Any) -> Any:
    """Return a signal's value, or suspend the job."""
    with resume.operation():
        check_name("signal", name)
        try:
            limit = duration(timeout, "timeout")
        except InvalidArgument as error:
            permanent(error)
            raise
        if not timedelta(0) < limit <= MAX_TIMEOUT:
            raise permanent(InvalidArgument(f"the timeout of the signal {name!r} is {limit}; it must be positive and at most 30 days"))
        data = resume.checkpoints.signal(name)
        if data is None:
            resume.suspend(name, max(limit, timedelta(milliseconds=1)))
        return _decode("signal", name, data, Any if annotation is None else annotation)
