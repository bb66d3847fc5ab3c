"""Looks inside exception groups and chains of exceptions."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from ._errors import FairlaneError


def members(error: BaseException | None) -> Sequence[BaseException]:
    """Return the members of an exception group, including the backport for Python 3.10. Other exceptions have none."""
    is_group = any(kind.__name__ == "BaseExceptionGroup" for kind in type(error).__mro__)
    return getattr(error, "exceptions", ()) if is_group else ()


def leaves(error: BaseException) -> list[BaseException]:
    """Return the exceptions in nested groups, or the exception itself."""
    return [leaf for member in members(error) for leaf in leaves(member)] or [error]


def causes(error: BaseException | None) -> Iterator[BaseException]:
    """Yield an exception and those that it was raised ``from``."""
    seen: set[int] = set()
    while error is not None and id(error) not in seen:
        seen.add(id(error))
        yield error
        error = error.__cause__


def is_permanent(error: BaseException) -> bool:
    """Report whether an exception, or one of its causes, is an error of the SDK that another attempt would only repeat."""
    return any(isinstance(cause, FairlaneError) and cause._permanent for cause in causes(error))


def linked(error: BaseException | None, stop: Callable[[BaseException], object] = lambda _: False) -> Iterator[BaseException]:
    """Yield an exception with its causes, contexts and members, but nothing behind those that satisfy ``stop``."""
    pending, seen = [error], set[int]()
    while pending:
        one = pending.pop()
        if one is not None and id(one) not in seen:
            seen.add(id(one))
            yield one
            if not stop(one):
                pending += [one.__context__ if one.__cause__ is None else one.__cause__, *members(one)]
