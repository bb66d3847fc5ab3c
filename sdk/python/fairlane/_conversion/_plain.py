"""Recognizes values that JSON preserves exactly, such as a chat's messages. They need not be converted, read back or compared."""

from __future__ import annotations

import math
from collections.abc import Sequence
from itertools import chain
from typing import Any

from ._annotations import NoneType, form

_TYPES = {NoneType, bool, int, float, str, list, dict}
_MAX_DEPTH = 16
_MAX_VALUES = 1 << 20  # on one level; a value that contains itself twice doubles with each level


def are_plain(level: Sequence[Any], annotation: Any) -> bool:
    """Report whether values have only JSON's own types, exactly as annotated. False can also mean that they are too complex to tell."""
    # Taking a whole level at a time keeps most loops in C.
    for _ in range(_MAX_DEPTH):
        _, origin, arguments = form(annotation)
        types = set(map(type, level))
        if not types <= _TYPES or origin is not Any and types and (len(types) > 1 or type(level[0]) is not origin):
            return False
        lists, dicts = _only(list, level, types), _only(dict, level, types)
        if float in types and not all(map(math.isfinite, _only(float, level, types))):
            return False
        if not (lists or dicts):
            return True
        if sum(map(len, chain(lists, dicts))) > _MAX_VALUES or arguments[:-1] != ((str,) if dicts and arguments else ()):
            return False
        if not set(map(type, chain.from_iterable(dicts))) <= {str}:
            return False
        level = [*chain.from_iterable(lists), *chain.from_iterable(map(dict.values, dicts))]
        annotation = arguments[-1] if arguments else Any
    return False


def _only(cls: type, values: Sequence[Any], types: set[type]) -> Sequence[Any]:
    if cls not in types:
        return ()
    return values if len(types) == 1 else [one for one in values if type(one) is cls]
