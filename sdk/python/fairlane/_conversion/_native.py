"""Values of numpy and other numeric libraries as Python's own. This never imports numpy: whoever has such a value already has."""

from __future__ import annotations

import sys
from datetime import date, timedelta
from numbers import Integral
from typing import Any


def native(value: Any) -> Any:
    """Return the built-in value that is equal to a scalar, or the list of an array's items. Return any other value itself."""
    if numpy := sys.modules.get("numpy"):
        if isinstance(value, getattr(numpy, "generic", ())):  # another thread can be importing it
            return _scalar(value)
        if type(value) in (getattr(numpy, "ndarray", None), getattr(numpy, "memmap", None)):  # other subclasses can have a mask or a unit
            if not value.ndim:
                return native(value[()])
            return value.tolist() if value.dtype.kind in "biufUO" else list(value)
    return int(value) if not isinstance(value, int) and isinstance(value, Integral) else value


def _scalar(value: Any) -> Any:
    kind = value.dtype.kind
    if kind in "biuUS":
        return value.item()
    if kind == "f":
        number = float(value)
        return number if number == value or number != number else value  # a longdouble can have more digits
    if kind in "Mm":
        for one in (value, value.astype(f"{kind}8[us]")):  # item() is an int for nanoseconds, and for a duration without a unit
            if isinstance(one.item(), (date, timedelta)) and one == value and not value.dtype.name.endswith("64"):
                return one.item()
    return value


def is_scalar_type(cls: type) -> bool:
    """Report whether an annotation is one of numpy's scalar types."""
    return issubclass(cls, getattr(sys.modules.get("numpy"), "generic", ()))
