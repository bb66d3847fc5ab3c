"""Keeps a process that a handler forks from acting as the worker. _signals restores its signal handlers."""

from __future__ import annotations

import functools
import os
import sys
import threading
import weakref
from typing import TYPE_CHECKING, NoReturn

if TYPE_CHECKING:
    from ._session import Session

_sessions: weakref.WeakSet[Session] = weakref.WeakSet()
_forker: int | None = None  # the thread that forked this process


def disown_at_fork(session: Session) -> None:
    """End a session's calls in every forked process. Under gevent, its threads are greenlets, which survive a fork."""
    _watch_forks()
    _sessions.add(session)


@functools.cache
def _watch_forks() -> None:
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(after_in_child=_forked)


def _forked() -> None:
    global _forker
    _forker = threading.get_ident()
    # This takes no lock, because its owner may be gone, and shuts down no socket, because the parent still uses it.
    for session in list(_sessions):
        session.claims.over = True
        session.core.nodes.failover.close()
        for scope in (session.scope, session.taking):
            scope.ended = True
            for wire in list(scope._wires):
                wire.close()
    _sessions.clear()


def exit_forked(error: BaseException | None) -> NoReturn:
    """End a process that a handler forked and that has left the handler. Otherwise it would continue as a second worker."""
    if _forker not in (None, threading.get_ident()):
        threading.Event().wait()  # under gevent, this is the copy of another job, which must not end the process
    status = 1 if error else 0
    if isinstance(error, SystemExit):
        status = error.code if isinstance(error.code, int) else int(error.code is not None)
    try:
        if error and not isinstance(error, SystemExit):
            sys.excepthook(type(error), error, error.__traceback__)
        sys.stdout.flush()
        sys.stderr.flush()
    finally:
        os._exit(status)
