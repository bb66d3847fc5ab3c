"""What every worker does for a framework that the application has already imported. This never imports the framework first."""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from .._middleware import Middleware


def _uses_django() -> bool:
    return "django.conf" in sys.modules and sys.modules["django"].VERSION >= (4, 2)


def middleware(own: Sequence[Middleware]) -> list[Middleware]:
    """Return the middleware that runs outside the application's own."""
    added: list[Middleware] = []
    if hasattr(sys.modules.get("sentry_sdk"), "isolation_scope"):
        from ..sentry import Sentry

        if not any(isinstance(one, Sentry) for one in own):
            added.append(Sentry())
    if _uses_django():
        from ..django._connections import CloseConnections

        added.append(CloseConnections())
    if hasattr(sys.modules.get("flask.globals"), "app_ctx"):  # since Flask 2.2
        from ._flask import FreshAppContext

        added.append(FreshAppContext())
    return added


def child_setup() -> list[Callable[[], object]]:
    """Return the functions that a child process calls before it imports the application's tasks."""
    if not _uses_django():
        return []
    from ..django._connections import set_up_child

    return [set_up_child] if sys.modules["django.conf"].settings.configured else []
