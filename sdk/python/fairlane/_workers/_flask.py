"""Treats a job as Flask treats a request. Every Worker in a process that has imported Flask uses this."""

from __future__ import annotations

import threading
import traceback
import weakref
from collections.abc import Generator
from contextlib import contextmanager
from typing import Any

import flask
import flask.globals

from .._middleware import Middleware
from .._run import Run, current_run

_checked: weakref.WeakSet[flask.Flask] = weakref.WeakSet()  # the applications whose connections are checked
_lock = threading.Lock()


class FreshAppContext(Middleware):
    """Replaces an application context that jobs would inherit, and with it ``g`` and Flask-SQLAlchemy's session."""

    @contextmanager
    def around_handler(self, run: Run) -> Generator[None, None, None]:
        inherited, error = _top(), None
        try:
            if inherited:
                inherited.app.app_context().push()
                with _lock:
                    if inherited.app not in _checked:
                        _check_connections(inherited.app)
                        _checked.add(inherited.app)
            yield
        except BaseException as raised:
            error = raised
            raise
        finally:
            while (top := _top()) and top is not inherited:  # also those that the handler has pushed
                _pop(top, error)
            del error  # its traceback refers to this frame


def _top() -> Any:
    proxy: Any = flask.globals.app_ctx
    return proxy._get_current_object() if flask.has_app_context() else None


def _pop(context: Any, error: BaseException | None) -> None:
    try:
        context.pop(error)
    except Exception as failed:
        in_rollback = any(frame.f_code.co_name == "_teardown_session" for frame, _ in traceback.walk_tb(failed.__traceback__))
        if not in_rollback or not getattr(failed, "connection_invalidated", False):
            raise
        # The database has rolled back for us, so the handler's outcome is valid. The session is only unregistered by another teardown.
        context.push()
        context.pop(error)


def _check_connections(app: flask.Flask) -> None:
    if "pool_pre_ping" not in app.config.get("SQLALCHEMY_ENGINE_OPTIONS", ()):  # the application has decided
        for engine in getattr(app.extensions.get("sqlalchemy"), "engines", {}).values():  # since Flask-SQLAlchemy 3
            _ping_in_jobs(engine)


def _ping_in_jobs(engine: Any) -> None:
    """Do what ``pool_pre_ping`` does, which cannot be turned on for an existing engine."""
    from sqlalchemy import event, exc

    dialect = engine.dialect

    def ping(connection: Any, *_: object) -> None:
        if current_run.get():
            try:
                alive = dialect.do_ping(connection)
            except dialect.dbapi.Error as error:
                if not dialect.is_disconnect(error, connection, None):
                    raise
                alive = False
            if not alive:
                raise exc.InvalidatePoolError("the connection was closed")  # the pool reconnects

    event.listen(engine, "checkout", ping)
