"""Maps a handler's parameters to a job's payload and back.

A call that passes only the first parameter is sent as that value. Any other call is a JSON object of parameter names, and so
is a value that would be mistaken for one.
"""

from __future__ import annotations

import base64
import contextlib
import functools
from collections.abc import Callable, Generator, Mapping
from inspect import Parameter
from typing import Any

from .._errors import InvalidArgument
from .._run import Run
from ._annotations import NoneType, admits, form
from ._decoding import Reader, parse
from ._encoding import encode, to_text
from ._parameters import ByKeyword
from ._run_parameter import POSITIONAL, receiver, uses
from ._values import STYLES, Chosen, Style, choose, plain_text, texts

Arguments = dict[str, Any]
Payload = dict[str, str]  # the field json or data of a job, or neither

_NAMED = "*"  # a key that marks an object as one of parameter names; no parameter can have this name


class Signature:
    """The parameters of a task. ``hints`` has their annotations and that of ``return``."""

    def __init__(self, kind: str, parameters: list[Parameter], hints: Mapping[str, Any], handler: Callable[..., Any] | None = None) -> None:
        self.kind = kind
        self.hints = hints
        if parameters and parameters[0].name == "self" and "self" not in hints:
            raise InvalidArgument(
                f"the first parameter of {kind} is self, but a task is not a method; for Celery's bind=True, use run: Run"
            )
        self._receiver = receiver(parameters, hints, handler)
        self.run = "" if self._receiver.unless_passed else self._receiver.name
        self._spare = self._receiver.name if self._receiver.unless_passed else ""
        implicit = self.run not in ("", "run") and self.run not in hints
        self.run_hint = f"{self.run} receives the Run, so annotate it if it is an argument" if implicit else ""
        self._variadic = any(one.kind is Parameter.VAR_POSITIONAL and one.name != self.run for one in parameters)
        # *args counts as one parameter where it is the only place for a value or for the Run.
        self._all = [
            one.replace(kind=Parameter.POSITIONAL_ONLY) if one.kind is Parameter.VAR_POSITIONAL else one
            for i, one in enumerate(parameters)
            if one.kind is not Parameter.VAR_KEYWORD and (one.kind is not Parameter.VAR_POSITIONAL or i == 0 or one.name == self.run)
        ]
        self._rest = next((one.name for one in parameters if one.kind is Parameter.VAR_KEYWORD), "")
        self._named = {one.name: one for one in self._all if one.name != self.run}
        # A decorator may supply keyword-only arguments.
        decorated = hasattr(handler, "__wrapped__")
        self._required = [
            name
            for name, one in self._named.items()
            if one.default is one.empty and (one.kind in POSITIONAL or not decorated) and (name != self._spare or self._receiver.guessed)
        ]
        self.first = next((name for name, one in self._named.items() if one.kind in POSITIONAL), "")
        self.takes_one = bool(self.first) and set(self._required) <= {self.first, self._spare}
        self._only_one = self.takes_one and len(self._named) == 1 and not self._rest
        # In def f(args, **unused), keys beside "args" are more likely a part of the value than keywords that nobody reads.
        self._ignores_rest = self.first == "args" and bool(self._rest) and not uses(handler, self._rest)

    def type_of(self, name: str) -> Any:
        """Return the annotation of an argument."""
        return self.hints.get(name if name in self._named else self._rest, Any)

    def bind(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> Arguments:
        """Name the arguments of a call, or refuse a call that the handler would not accept."""
        places = [name for name, one in self._named.items() if one.kind in POSITIONAL]
        arguments = dict(zip(places, args, strict=False))
        if len(args) > len(places):
            problem = f"got {len(args)} positional arguments"
        elif twice := [name for name in kwargs if name in arguments]:
            problem = f"got {twice[0]} twice"
        else:
            arguments.update(kwargs)
            problem = self._mismatch(arguments)
        if problem:
            hint = self.run_hint or "a *parameter cannot take several values, so use a list" * self._variadic
            raise InvalidArgument(f"{self.kind} {problem}; call it as with_args({', '.join(self._named)})" + (hint and f"; {hint}"))
        return {name: arguments[name] for name in [*self._named, *sorted(kwargs)] if name in arguments}  # one order, for idempotency

    def bind_direct(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> Arguments:
        """Like ``bind``, for a call in which one argument is always enough for a handler of one argument and the Run."""
        return {self.first: args[0]} if self.takes_one and len(args) == 1 and not kwargs else self.bind(args, kwargs)

    def bind_value(self, value: Any) -> Arguments:
        """Bind the one value of ``enqueue(task, value)``. A dict has the arguments by name if it has to, or if it names both of two."""
        if isinstance(value, dict) and not self._only_one and all(isinstance(key, str) for key in value):
            places = {name for name, one in self._named.items() if one.kind in POSITIONAL}
            both = len(places) == 2 and places <= value.keys() <= self._named.keys()
            if not self.takes_one or both and not self._fits_only_whole(value):
                return self.bind((), value)
        return self.bind_direct((value,), {})

    def doubt(self, arguments: Arguments) -> str:
        """Return a warning if earlier releases disagree about what the handler receives for these arguments."""
        if list(arguments) != [self.first]:
            return ""
        value = arguments[self.first]
        if self._ignores_rest and isinstance(value, dict) and self.first in value and len(value) > 1:
            return f"args receives a whole object that has the key args. Remove **{self._rest}, or rename args if the keys are parameters"
        return self._receiver.doubt

    def without_run(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> tuple[tuple[Any, ...], dict[str, Any], Any]:
        """Take the Run, or a test's stand-in for it, out of a direct call. ``task(args, run)`` works for every handler of one argument."""
        if self.takes_one and not args and "args" in kwargs and "args" not in self._named and not self._rest:
            args = (kwargs.pop("args"),)
        for name in (self.run, "run"):
            if name in kwargs and name not in self._named:
                return args, kwargs, kwargs.pop(name)
        if len(args) == 2 and args[1] is None and self._spare and not self._receiver.doubt:
            return args[:1], kwargs, None
        at = next((i for i, one in enumerate(args) if isinstance(one, Run)), None)
        if at is None and len(args) == 1 + sum(one.kind in POSITIONAL for one in self._named.values()):
            at = next((i for i, one in enumerate(self._all) if one.name == self.run), 1 if self.takes_one else None)
        return (args, kwargs, None) if at is None or at >= len(args) else (args[:at] + args[at + 1 :], kwargs, args[at])

    def _mismatch(self, arguments: Mapping[str, Any]) -> str:
        if unknown := [name for name in arguments if name not in self._named and (not self._rest or name == self.run)]:
            return f"has no parameter {unknown[0][:60]}"
        missing = [name for name in self._required if name not in arguments]
        return f"is missing {', '.join(missing)}" if missing else ""

    def call(self, handler: Callable[..., Any], arguments: Arguments, run: Run | None) -> Any:
        """Call the handler, by position as far as possible, because a decorator may use other names."""
        keywords = {self._receiver.name: run, **arguments} if self._receiver.name else dict(arguments)
        positional: list[Any] = []
        for one in self._all:
            if one.kind is Parameter.POSITIONAL_ONLY:
                positional.append(keywords.pop(one.name, one.default))
            elif one.kind is Parameter.POSITIONAL_OR_KEYWORD and one.name in keywords and not isinstance(one, ByKeyword):
                positional.append(keywords.pop(one.name))
            else:
                break
        return handler(*positional, **keywords)

    # ---- producers

    def write(self, arguments: Arguments) -> Chosen:
        """Encode the arguments as a payload that ``read`` turns back into them."""
        if not arguments and not self.first:
            return Chosen({})
        if self.takes_one and self.first not in arguments:
            arguments = {self.first: self._named[self.first].default, **arguments}  # without it, the payload would be ambiguous
        if not (self.takes_one and len(arguments) == 1):
            marked = self._ignores_rest and not arguments.keys() <= self._named.keys()
            return choose(arguments, self._objects(arguments, marked), self._read, "args")
        value = arguments[self.first]
        if (
            self._only_one
            and (type(value) in (str, int, bool) or type(value) is bytes and value)
            and self.type_of(self.first) in (type(value), Any)
        ):
            return Chosen(untyped_payload(value))
        if (self._only_one or type(value) is list) and (text := plain_text(value, self.type_of(self.first))):
            return Chosen({"json": text})

        def read(reader: Reader, payload: Payload) -> Any:
            got = self._read(reader, payload)
            if len(got) > 1:
                raise InvalidArgument(f"args would be read as several arguments of {self.kind}")
            return got.get(self.first, self._named[self.first].default)

        try:
            return choose(value, self._values(value), read, "args")
        except InvalidArgument:
            if not self._only_one:
                with contextlib.suppress(InvalidArgument):
                    return choose(value, self._objects(arguments, marked=True), read, "args")
            raise

    def _values(self, value: Any) -> Generator[Callable[[], Payload], None, None]:
        if value is None or isinstance(value, (bytes, bytearray)) and value:
            yield lambda: untyped_payload(value)
        elif isinstance(value, (bytes, bytearray)):
            yield dict  # the cluster does not distinguish empty data from no payload
        for text in texts(value, self.type_of(self.first), "args"):
            yield lambda text=text: {"json": text()}

    def _objects(self, arguments: Arguments, marked: bool) -> Generator[Callable[[], Payload], None, None]:
        def write(style: Style) -> Payload:
            fields = {name: style(value, self.type_of(name), f"args.{name}") for name, value in arguments.items()}
            return {"json": to_text({**fields, _NAMED: None} if marked else fields, "args")}

        for style in STYLES:
            yield functools.partial(write, style)

    # ---- workers

    def read(self, job: Mapping[str, Any]) -> Arguments:
        """Decode a payload.

        Raises ValueError if it is invalid, and TypeError if it has other parameters, which another version of the
        handler may accept.
        """
        try:
            return self._read(Reader(), job)
        except RecursionError:
            raise InvalidArgument("args is nested too deeply") from None

    def _read(self, reader: Reader, job: Mapping[str, Any]) -> Arguments:
        if not self.takes_one:
            if job.get("data"):
                raise InvalidArgument(f"args is binary data; expected a JSON object with {', '.join(self._named) or 'no fields'}")
            return self._read_object(reader, parse(job.get("json", "null"), "args"))
        annotation = self.type_of(self.first)
        if job.get("data"):
            return {self.first: base64.b64decode(job["data"])}
        if "json" not in job:
            if self.first not in self._required and not admits(annotation, NoneType):
                return {}
            return {self.first: b"" if form(annotation).origin is bytes else None}
        raw = form(annotation).origin is bytes
        if raw and self._only_one:
            return {self.first: job["json"].encode()}
        value = parse(job["json"], "args")
        if not self._only_one and isinstance(value, dict) and (self.first in value or self._receiver.guessed and self._spare in value):
            if self.first in value and value.get(_NAMED, "") is None:
                del value[_NAMED]
                if len(value) == 1:
                    return {self.first: reader.read(value[self.first], annotation, "args")}
                return self._read_object(reader, value)
            if self._receiver.guessed or len(value) > 1 and not self._mismatch(value) and not self._is_one_value(value):
                return self._read_object(reader, value)
        try:
            return {self.first: job["json"].encode() if raw else reader.read(value, annotation, "args")}
        except ValueError:
            if not isinstance(value, dict) or not (self.first in value or value and not self._only_one and not self._mismatch(value)):
                raise
        return self._read_object(reader, value)

    def _is_one_value(self, value: dict[str, Any]) -> bool:
        """Report whether an object that could name the parameters is rather the first argument, as fc34218 read it."""
        if self._ignores_rest and not value.keys() <= self._named.keys():
            return True
        if any(one.kind in POSITIONAL and name not in (self.first, self._spare) for name, one in self._named.items()):
            return False
        return self._fits_only_whole(value)

    def _fits_only_whole(self, value: dict[str, Any]) -> bool:
        """Report whether the first parameter accepts an object, but not the field of it that has the parameter's name."""
        inner, annotation = value[self.first], self.type_of(self.first)
        return inner is not None and not _fits(inner, annotation) and _fits(value, annotation)

    def _read_object(self, reader: Reader, value: Any) -> Arguments:
        if not isinstance(value, dict) and value is not None:
            raise InvalidArgument(f"args is not an object; expected a JSON object with {', '.join(self._named) or 'no fields'}")
        if problem := self._mismatch(value or {}):
            raise TypeError(f"the handler of {self.kind} {problem}; deploy workers that match the producer")
        return {
            name: None
            if one is None and name in self._named and self._named[name].default is None
            else reader.read(one, self.type_of(name), f"args.{name}")
            for name, one in (value or {}).items()
        }


def _fits(value: Any, annotation: Any) -> bool:
    reader = Reader()
    try:
        reader.read(value, annotation, "args")
    except Exception:  # a constructor or a validator can raise anything
        return False
    return not reader.ignored


def untyped_payload(value: Any) -> Payload:
    """Encode a value without checking how it is read."""
    if isinstance(value, (bytes, bytearray)):
        return {"data": base64.b64encode(value).decode("ascii")}
    return {} if value is None else {"json": to_text(encode(value, "args"), "args")}
