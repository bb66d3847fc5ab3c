"""Opens a connection: the addresses of a DNS name in turn, then the proxy's tunnel, then TLS."""

from __future__ import annotations

import os
import socket
import tempfile
from collections.abc import Callable
from typing import Any

from .._errors import Broken
from ._address import Address
from ._http import IO, Connection, Wire, clock, explain
from ._proxy import Route
from ._tls import TLS

MIN_CONNECT = 0.25  # seconds that one of many addresses gets
MAX_FAILURES = 256  # addresses whose failure is remembered
MAX_SOCKET_PATH = 100  # bytes that every system accepts

Attach = Callable[[Wire], None]


class Dialer:
    """Connects to one endpoint, and remembers which addresses of its name failed. Safe for threads."""

    def __init__(self, address: Address, route: Route, tls: TLS | None) -> None:
        self._address = address
        self._route = route
        self._tls = tls
        self._failed_at: dict[Any, float] = {}

    def failed(self, peer: Any) -> None:
        """Try this address last from now on. A node that is frozen or has no leader still accepts connections."""
        if peer is not None:
            if len(self._failed_at) >= MAX_FAILURES:
                self._failed_at.clear()
            self._failed_at[peer] = clock()

    def failed_at(self, peer: Any) -> float:
        """Return when an address last failed, or 0."""
        return self._failed_at.get(peer, 0.0)

    async def open(self, io: IO, deadline: float, attach: Attach = lambda _: None) -> Connection:
        """Connect. ``attach`` gets each socket before it connects, and so can abort it. Raises Broken."""
        route = self._route
        try:
            if self._address.socket:
                return Connection(await self._unix(io, deadline, attach))
            return await self._tcp(io, deadline, attach)
        except (OSError, Broken) as error:
            broken = error if isinstance(error, Broken) else explain(error, self._address)
            through = f" (through the proxy {route.host}:{route.port}; see NO_PROXY)" if route.tunnel or route.absolute else ""
            raise Broken(f"{broken}{through}", sent=False, hopeless=broken.hopeless) from error

    async def _connect(self, io: IO, family: int, peer: Any, deadline: float, attach: Attach) -> Wire:
        wire = io.wire(family, self._address)
        try:
            attach(wire)
            await wire.connect(peer, deadline)
        except BaseException:
            wire.close()
            raise
        return wire

    async def _unix(self, io: IO, deadline: float, attach: Attach) -> Wire:
        path = self._address.socket
        if len(os.fsencode(path)) <= MAX_SOCKET_PATH:
            return await self._connect(io, socket.AF_UNIX, path, deadline, attach)
        with tempfile.TemporaryDirectory() as directory:
            link = os.path.join(directory, "s")
            os.symlink(os.path.abspath(path), link)
            return await self._connect(io, socket.AF_UNIX, link, deadline, attach)

    async def _tcp(self, io: IO, deadline: float, attach: Attach) -> Connection:
        peers = sorted(await io.resolve(self._route.host, self._route.port, deadline), key=lambda one: self.failed_at(one[1]))
        for place, (family, peer) in enumerate(peers):
            # An address that drops packets must leave time for the others.
            share = max((deadline - clock()) / (len(peers) - place), MIN_CONNECT)
            try:
                wire = await self._connect(io, family, peer, min(deadline, clock() + share), attach)
                return Connection(await self._prepare(wire, deadline), peer if len(peers) > 1 else None)
            except (OSError, Broken):
                self.failed(peer)
                if place == len(peers) - 1 or clock() >= deadline:
                    raise
        raise Broken(f"{self._route.host} has no IP address")

    async def _prepare(self, wire: Wire, deadline: float) -> Wire:
        try:
            if self._tls:
                wire.limit(deadline)
                if self._route.tunnel:
                    await self._tunnel(wire)
                await wire.start_tls(self._tls())
        except BaseException:
            wire.close()
            raise
        return wire

    async def _tunnel(self, wire: Wire) -> None:
        target = f"{self._address.bracketed}:{self._address.port}"
        await wire.send(f"CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{self._route.authorization}\r\n".encode())
        connection = Connection(wire)
        await connection.read_head()
        if connection.status == 407:
            raise proxy_wants_credentials(self._address)
        if connection.status >= 300:
            why = f"the proxy refused to connect to {self._address}: HTTP status {connection.status}"
            raise Broken(why, hopeless=connection.status < 500)


def proxy_wants_credentials(address: Address) -> Broken:
    """Give the error for HTTP status 407."""
    name = "HTTPS_PROXY" if address.tls else "HTTP_PROXY"
    return Broken(
        f"the proxy requires valid credentials (HTTP status 407): set {name} to http://user:password@host:port, or add "
        f"{address.host} to NO_PROXY",
        sent=False,
        hopeless=True,
    )
