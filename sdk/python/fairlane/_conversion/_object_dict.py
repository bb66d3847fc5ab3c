"""The form in which a step returns a model or a dataclass that no annotation describes."""

from __future__ import annotations

import copy
from typing import Any


class ObjectDict(dict[str, Any]):
    """An object's JSON, which also has the object's public attributes and methods: ``value["city"]`` and ``value.city``.

    The methods of dict take precedence. ``_object`` is a namespace with the fields if the object's class is not loaded.
    """

    __slots__ = ("_object", "_shape")
    _object: Any
    _shape: Any

    @classmethod
    def of(cls, plain: dict[str, Any], original: Any, shape: Any) -> ObjectDict:
        """Combine the two forms. The constructor remains that of dict, which libraries call to copy a mapping."""
        both = cls(plain)
        both._object, both._shape = original, shape
        return both

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        return getattr(self._object, name)

    def __eq__(self, other: object) -> bool:
        return super().__eq__(other) if isinstance(other, dict) else hasattr(self, "_object") and self._object == other

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __reduce__(self) -> tuple[Any, ...]:
        return dict, (dict(self),)

    def __deepcopy__(self, memo: dict[int, Any]) -> dict[str, Any]:
        plain = copy.deepcopy(dict(self), memo)
        return self.of(plain, copy.deepcopy(self._object, memo), self._shape) if hasattr(self, "_object") else plain
