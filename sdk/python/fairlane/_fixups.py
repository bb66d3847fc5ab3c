"""What every worker does for a framework that the application has already imported. This never imports the framework first."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ._middleware import Middleware


def _uses_django() -> bool:
    return "django.conf" in sys.modules and sys.modules["django"].VERSION >= (4, 2)


def middleware() -> list[Middleware]:
    """Return the middleware that runs outside the application's own."""
    if not _uses_django():
        return []
    from .django._connections import CloseConnections

    return [CloseConnections()]


def child_setup() -> list[Callable[[], object]]:
    """Return the functions that a child process calls before it imports the application's tasks."""
    if not _uses_django():
        return []
    from .django._connections import set_up_child

    return [set_up_child] if sys.modules["django.conf"].settings.configured else []
