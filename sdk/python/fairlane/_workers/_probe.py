"""Serves a worker's health over HTTP, for liveness and readiness probes."""

from __future__ import annotations

import contextlib
import selectors
import socket
import threading
from collections.abc import Callable
from http import HTTPStatus
from typing import TYPE_CHECKING

from .._errors import FairlaneError

if TYPE_CHECKING:
    from .._health import Health

MAX_CONNECTIONS = 32
MAX_REQUEST_BYTES = 8192


class Probe:
    """Responds to /livez and /readyz from one thread, while its ``with`` block runs.

    A new connection evicts the oldest one, so clients that stall can neither use up the worker nor block a probe.
    """

    def __init__(self, address: tuple[str, int], health: Callable[[], Health]) -> None:
        host, port = address
        both = not host and socket.has_dualstack_ipv6()
        try:
            family = socket.AF_INET6 if both or ":" in host else socket.AF_INET
            self._listener = socket.create_server(address, family=family, dualstack_ipv6=both)
        except OSError as error:
            message = f"cannot serve the health probe on {host}:{port}: {error.strerror}; choose another --health-listen address"
            raise FairlaneError("LISTEN_FAILED", message) from None
        self._listener.setblocking(False)
        self._health = health
        self._requests: dict[socket.socket, bytes] = {}  # oldest first
        self._selector = selectors.DefaultSelector()
        self._selector.register(self._listener, selectors.EVENT_READ)
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._serve, name="fairlane probe", daemon=True)

    def __enter__(self) -> None:
        self._thread.start()

    def __exit__(self, *_: object) -> None:
        self._stopped.set()
        self._thread.join()
        for one in (*self._requests, self._listener, self._selector):
            one.close()

    def _serve(self) -> None:
        while not self._stopped.is_set():
            for key, _ in self._selector.select(0.2):
                if key.fileobj is self._listener:
                    self._accept()
                elif isinstance(key.fileobj, socket.socket) and key.fileobj in self._requests:
                    self._read(key.fileobj)

    def _accept(self) -> None:
        try:
            connection, _ = self._listener.accept()
        except OSError:
            self._stopped.wait(0.05)  # without a free file descriptor, the listener stays readable
            return
        if len(self._requests) == MAX_CONNECTIONS:
            self._drop(next(iter(self._requests)))
        connection.setblocking(False)
        self._requests[connection] = b""
        self._selector.register(connection, selectors.EVENT_READ)

    def _read(self, connection: socket.socket) -> None:
        with contextlib.suppress(OSError):
            data = connection.recv(MAX_REQUEST_BYTES)
            request = self._requests[connection] = self._requests[connection] + data
            if b"\r\n\r\n" in request:
                connection.send(self._response(request))
            elif data and len(request) < MAX_REQUEST_BYTES:
                return
        self._drop(connection)

    def _drop(self, connection: socket.socket) -> None:
        self._selector.unregister(connection)
        del self._requests[connection]
        connection.close()

    def _response(self, request: bytes) -> bytes:
        method, _, rest = request.partition(b" ")
        health = self._health()
        passed = {b"/livez": health.live, b"/readyz": health.ready}.get(rest.partition(b" ")[0].partition(b"?")[0])
        if passed is None or method not in (b"GET", b"HEAD"):
            status, text = HTTPStatus.NOT_FOUND, "use GET /livez or GET /readyz"
        else:
            status, text = (HTTPStatus.OK, "ok") if passed else (HTTPStatus.SERVICE_UNAVAILABLE, health.reason)
        body = f"{text}\n".encode(errors="replace")
        head = f"HTTP/1.1 {status.value} {status.phrase}\r\nContent-Type: text/plain; charset=utf-8\r\nContent-Length: {len(body)}\r\n"
        return f"{head}Connection: close\r\n\r\n".encode() + (b"" if method == b"HEAD" else body)
