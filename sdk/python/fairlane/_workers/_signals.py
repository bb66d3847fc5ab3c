"""The worker's signal handlers, which a forked process must not inherit."""

from __future__ import annotations

import contextlib
import functools
import os
import signal
import socket
import threading
from collections.abc import Callable
from types import FrameType
from typing import Any

_SIGNALS = (signal.SIGTERM, signal.SIGINT)
_Handler = Callable[[int, FrameType | None], None]

_replaced: dict[int, tuple[_Handler, Any]] = {}  # by signal: our handler, and the previous one
_replaced_wakeup: list[int] = []
_masks: dict[int, Any] = {}  # of the threads that are forking


def handle(handler: _Handler) -> None:
    """Handle SIGTERM and SIGINT in this process only. Call it from the main thread."""
    _watch_forks()
    for number in _SIGNALS:
        _replaced[number] = handler, signal.getsignal(number)
        signal.signal(number, handler)


def _restore(*, only_ours: bool = False) -> None:
    while _replaced:
        number, (ours, previous) = _replaced.popitem()
        if not only_ours or signal.getsignal(number) is ours:
            signal.signal(number, signal.SIG_DFL if previous is None else previous)
    while _replaced_wakeup:
        signal.set_wakeup_fd(_replaced_wakeup.pop())


@functools.cache
def _watch_forks() -> None:
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(before=_block, after_in_parent=_unblock, after_in_child=_forked)


def _block() -> None:
    # A pool can terminate its child before _forked has run there. Blocked, that signal stays pending.
    if _replaced:
        _masks[threading.get_ident()] = signal.pthread_sigmask(signal.SIG_BLOCK, _SIGNALS)


def _unblock() -> None:
    if (mask := _masks.pop(threading.get_ident(), None)) is not None:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _forked() -> None:
    try:
        _restore(only_ours=True)
    finally:
        _unblock()


class Shutdown:
    """Lets the main thread wait for SIGTERM, SIGINT or ``wake``.

    It waits on a socket, because gevent cannot switch away from a pipe, and Windows accepts only a socket as wakeup fd.
    """

    def __enter__(self) -> Shutdown:
        self._seen: set[int] = set()
        self._reading, self._writing = socket.socketpair()
        self._reading.setblocking(True)
        self._writing.setblocking(False)
        # Another thread may receive the signal, and then only the wakeup fd interrupts the main thread.
        _replaced_wakeup.append(signal.set_wakeup_fd(self._writing.fileno(), warn_on_full_buffer=False))
        handle(self._signalled)
        return self

    def __exit__(self, *_: object) -> None:
        _restore()
        self._reading.close()
        self._writing.close()

    def _signalled(self, number: int, frame: FrameType | None) -> None:
        if number in self._seen:
            _restore()
            signal.raise_signal(number)
        # Ctrl-C reaches all programs of a terminal, and their manager may send SIGTERM too: that is one request.
        self._seen.add(number)
        self.wake()

    def wake(self) -> None:
        """End ``wait``. Safe for threads."""
        with contextlib.suppress(OSError):
            self._writing.send(b"\0")  # no signal has the number 0

    def wait(self) -> None:
        """Block until a signal or ``wake``."""
        while b"\0" not in self._reading.recv(64):
            pass
