"""What one client knows of the cluster in one process: its nodes, the idle connections to them, and its session."""

from __future__ import annotations

import os
import random
import ssl
import threading

from .._errors import Broken
from ._address import Address
from ._book import Book
from ._config import Config
from ._dial import Attach, Dialer
from ._failover import Failover
from ._http import IO, Connection, clock
from ._proxy import route
from ._tls import TLS, fixed

CONNECT = 3.0  # seconds for a connection
IDLE = 50.0  # seconds after which an idle connection is not used again; many proxies close it after 60
FRESH = 0.02  # seconds for which an idle connection is used without system calls that check it; a failure is retried anyway


class Node:
    """One endpoint and the idle connections to it. Safe for threads."""

    def __init__(self, address: Address, tls: TLS | None) -> None:
        way = route(address)
        self.dialer = Dialer(address, way, tls if address.tls else None)
        self._idle: list[Connection] = []
        host = f"{address.bracketed}:{address.port}"
        self._before_method = f"POST {f'http://{host}' if way.absolute else ''}{address.path}/fairlane.v1."
        self._after_method = f" HTTP/1.1\r\nHost: {host}\r\nConnect-Protocol-Version: 1\r\nUser-Agent: fairlane-python\r\n"
        if way.absolute:  # a tunnel has sent it to the proxy already
            self._after_method += way.authorization

    def request(self, method: str, body: bytes, content_type: str, key: str) -> bytes:
        """Build an HTTP request."""
        authorization = f"Authorization: Bearer {key}\r\n" if key else ""
        return (
            f"{self._before_method}{method}{self._after_method}{authorization}"
            f"Content-Type: {content_type}\r\nContent-Length: {len(body)}\r\n\r\n"
        ).encode() + body

    async def connect(self, io: IO, deadline: float, attach: Attach) -> Connection:
        """Return an idle connection or a new one, after passing its socket to ``attach``. Raises Broken."""
        while connection := self._take():
            idle = clock() - connection.idle_since
            usable = idle < IDLE and connection.idle_since > self.dialer.failed_at(connection.peer) and connection.wire.adopt()
            if usable and (idle < FRESH or not connection.wire.stale()):
                try:
                    attach(connection.wire)
                except Broken:
                    connection.wire.close()
                    raise
                return connection
            connection.wire.close()
        return await self.dialer.open(io, min(deadline, clock() + CONNECT), attach)

    def keep(self, connection: Connection) -> None:
        """Keep a connection for the next request."""
        connection.idle_since = clock()
        connection.wire.limit(None)
        self._idle.append(connection)

    def close(self) -> None:
        """Close the idle connections without sending anything, so that a forked child can drop those of its parent."""
        while connection := self._take():
            connection.wire.close()

    def _take(self) -> Connection | None:
        try:
            return self._idle.pop()
        except IndexError:
            return None


class Nodes:
    """The state that all threads and event loops of one client share."""

    def __init__(self, config: Config) -> None:
        tls = config.tls
        if any(address.tls for address in config.addresses) and not tls:
            tls = fixed(ssl.create_default_context())
        self.at = {address: Node(address, tls) for address in config.addresses}
        self.reached = False  # a node answered once
        self.current = 0  # the node that is asked next
        self.reader = random.randrange(len(config.addresses))  # and the next stream that only reads
        self.format_version = 0  # the highest that the cluster has reported
        self.untraced_until = 0.0  # until then, jobs are sent without their trace context
        self.unshared_until = 0.0  # until then, each wait sends its own requests
        # The cluster returns the same session for the same nonce, so callers that open it concurrently need not wait for each other.
        self.nonce = new_nonce()
        self.book: Book | None = None
        self.heard = 0.0  # the last response in the session
        self.failover = Failover(config, self)
        self._lock = threading.Lock()

    def opened(self, nonce: str, session: str) -> None:
        """Start to use a session, unless it is the current one."""
        with self._lock:
            if self.nonce == nonce:
                self.heard = clock()
                if not self.book or self.book.session != session:
                    self.book = Book(session)

    def drop_session(self, book: Book | None) -> None:
        """Make the next call open a new session, if ``book`` is still the current one. None stands for a failed opening."""
        with self._lock:
            if self.book is book:
                self.book, self.nonce = None, new_nonce()

    def close(self) -> None:
        """Close the idle connections, and end the watch for a failover."""
        self.failover.close()
        for node in self.at.values():
            node.close()


def new_nonce() -> str:
    """Draw the random number by which the cluster knows a repeated opening; never 0."""
    return str(int.from_bytes(os.urandom(8), "big") | 1)
