"""Finds classes by their saved names among those that are already loaded. Nothing is imported."""

from __future__ import annotations

import sys
from typing import Any

STAND_IN = "_fairlane_stand_in"  # marks a class that only borrows its name


def class_name(cls: type) -> str:
    """Return MODULE:QUALIFIED_NAME, which is the same in a worker and in its handler processes."""
    module = getattr(cls, "__module__", "")
    return f"{'__main__' if module == '__mp_main__' else module}:{cls.__qualname__}"


def loaded_classes(name: str, base: type = object) -> list[type]:
    """Return the subclasses of ``base`` with this name, oldest first. A function creates its local classes again in each call."""
    module, _, qualified = name.partition(":")
    found: Any = sys.modules.get(module)
    for part in qualified.split("."):
        found = getattr(found, "__dict__", {}).get(part)  # a module's __getattr__ could import
    if isinstance(found, type) and issubclass(found, base):
        return [found]
    classes, seen = [base], set[int]()
    for cls in classes:
        new: list[type] = [one for one in type.__subclasses__(cls) if id(one) not in seen]
        seen.update(map(id, new))
        classes += new
    return [cls for cls in classes if cls.__qualname__ == qualified and class_name(cls) == name and STAND_IN not in vars(cls)]


class Classes:
    """The classes of one attempt's values. It caches them, because a search visits every class."""

    def __init__(self) -> None:
        self._known: dict[str, type | None] = {}

    def name(self, cls: type) -> str:
        """Return the name to save."""
        name = class_name(cls)
        self._known[name] = cls
        return name

    def find(self, name: str) -> Any:
        """Return the newest class with a saved name, or None."""
        if name not in self._known:
            self._known[name] = next(reversed(loaded_classes(name)), None)
        return self._known[name]
