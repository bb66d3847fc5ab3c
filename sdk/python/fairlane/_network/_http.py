"""HTTP/1.1 as the cluster speaks it, over blocking sockets and over asyncio.

The protocol is written once, in coroutines. ``run`` drives them on blocking sockets, where nothing ever suspends.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import selectors
import socket
import ssl
import threading
import time
from collections.abc import Callable, Coroutine
from typing import Any, Protocol, TypeVar

from .._errors import Broken
from ._address import Address

T = TypeVar("T")
Peer = tuple[int, Any]  # an address family and a socket address

MAX_HEAD = 1 << 16  # bytes of a response's headers, or of one line in a chunked body
SLOW = 0.25  # seconds after which a wire reports that it is slow; no election is that fast

# The clock of deadlines and leases. It goes on while the machine sleeps, where the system has such a clock, and never jumps.
_BOOTTIME = getattr(time, "CLOCK_BOOTTIME", None)


def clock() -> float:
    """Give the time in seconds on a clock that nobody sets."""
    return time.monotonic() if _BOOTTIME is None else time.clock_gettime(_BOOTTIME)


def run(coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine whose input and output block, on the caller's thread and without an event loop."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return end.value
    coroutine.close()
    raise RuntimeError("a blocking call was suspended")


class Event(Protocol):
    """Something to wait for."""

    def set(self) -> None: ...
    async def wait(self, seconds: float | None) -> bool: ...


class Wire(Protocol):
    """One socket. ``abort`` may be called from everywhere and ends what waits on it."""

    aborted: bool
    on_slow: Callable[[], None] | None  # called once, when the wire has waited for SLOW

    def limit(self, deadline: float | None) -> None: ...
    async def connect(self, peer: Any, deadline: float) -> None: ...
    async def send(self, data: bytes) -> None: ...
    async def receive(self) -> bytes: ...
    async def start_tls(self, context: ssl.SSLContext) -> None: ...
    def adopt(self) -> bool: ...
    def stale(self) -> bool: ...
    def abort(self) -> None: ...
    def close(self) -> None: ...


class IO(Protocol):
    """What differs between threads and an event loop."""

    def event(self) -> Event: ...
    def lock(self) -> Any: ...
    def few(self) -> Any: ...
    async def resolve(self, host: str, port: int, deadline: float) -> list[Peer]: ...
    def wire(self, family: int, address: Address) -> Wire: ...


def explain(error: BaseException, address: Address) -> Broken:
    """Turn the error of a socket into words; ``sent`` is for the caller to judge."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return Broken(
            f"{address} presented an untrusted certificate ({error.verify_message}): set FAIRLANE_TLS_CA to the "
            "cluster's ca.pem, or pass tls= to the client",
            hopeless=True,
        )
    if isinstance(error, ssl.SSLError) and error.reason in ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "HTTP_REQUEST"):
        return Broken(
            f"{address} does not use TLS, but the client does: remove tls= and FAIRLANE_TLS_CA, and use http://",
            hopeless=True,
        )
    if isinstance(error, (TimeoutError, asyncio.TimeoutError)):
        return Broken(f"{address} did not respond in time")
    return Broken(f"{address}: {getattr(error, 'strerror', None) or error or type(error).__name__}")


def _peers(found: list[Any]) -> list[Peer]:
    return list(dict.fromkeys((family, peer) for family, _, _, _, peer in found))


def _new_socket(family: int) -> socket.socket:
    sock = socket.socket(family, socket.SOCK_STREAM)
    if family in (socket.AF_INET, socket.AF_INET6):
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return sock


def _report_slow(wire: Wire) -> None:
    report, wire.on_slow = wire.on_slow, None
    if report:
        report()


# ---- threads


class _BlockingEvent:
    def __init__(self) -> None:
        self._event = threading.Event()

    def set(self) -> None:
        self._event.set()

    async def wait(self, seconds: float | None) -> bool:
        return self._event.wait(seconds)


class _BlockingLock:
    def __init__(self) -> None:
        self._lock = threading.Lock()

    async def __aenter__(self) -> None:
        self._lock.acquire()

    async def __aexit__(self, *_: object) -> None:
        self._lock.release()


class _Unbounded:
    """Threads bound by themselves how many calls there are at a time."""

    async def __aenter__(self) -> None:
        pass

    async def __aexit__(self, *_: object) -> None:
        pass

    def locked(self) -> bool:
        return False


class _BlockingWire:
    def __init__(self, sock: socket.socket, address: Address) -> None:
        self._sock = sock
        self._address = address
        self._deadline = 0.0
        self._timeout = 0.0  # that the socket has; 0: unknown
        self.aborted = False
        self.on_slow: Callable[[], None] | None = None

    def limit(self, deadline: float | None) -> None:
        self._deadline = deadline or 0.0

    def _ready(self) -> socket.socket:
        left = self._deadline - clock()
        if left <= 0:
            raise Broken(f"{self._address} did not respond in time")
        if self.on_slow:
            left = min(left, SLOW)
        # Setting it is a system call, which hands the GIL to another thread.
        slack = min(left / 50, 0.1)
        if not left <= self._timeout <= left + slack:
            self._timeout = left + slack / 2
            self._sock.settimeout(self._timeout)
        return self._sock

    def _wait(self, operation: Callable[..., T], *arguments: Any) -> T:
        """Run an operation that can be resumed after a timeout. That detects a slow one without a timer thread."""
        while True:
            self._ready()
            try:
                return operation(*arguments)
            except TimeoutError as error:
                if not self.on_slow or error.errno:  # with an errno, the connection itself has timed out
                    raise
            _report_slow(self)

    async def connect(self, peer: Any, deadline: float) -> None:
        self.limit(max(deadline, clock() + 0.001))
        if self._address.socket:  # a full backlog is an error unless the call blocks
            return self._ready().connect(peer)
        self._sock.setblocking(False)
        code = self._sock.connect_ex(peer)
        if code in (errno.EINPROGRESS, errno.EWOULDBLOCK):
            code = self._wait(self._connected)
        self._timeout = 0.0
        if code:
            raise OSError(code, os.strerror(code))

    def _connected(self) -> int:
        with selectors.DefaultSelector() as selector:
            selector.register(self._sock, selectors.EVENT_WRITE)
            if not selector.select(self._timeout):
                raise TimeoutError
        return self._sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)

    async def send(self, data: bytes) -> None:
        try:
            sent = self._wait(self._sock.send, data)
            while sent < len(data):
                sent += self._wait(self._sock.send, memoryview(data)[sent:])
        except OSError as error:
            raise explain(error, self._address) from error

    async def receive(self) -> bytes:
        try:
            data = self._wait(self._sock.recv, 65536)
        except OSError as error:
            raise explain(error, self._address) from error
        return b"" if self.aborted else data

    async def start_tls(self, context: ssl.SSLContext) -> None:
        self._sock = context.wrap_socket(self._ready(), server_hostname=self._address.host, do_handshake_on_connect=False)
        self._wait(self._sock.do_handshake)

    def adopt(self) -> bool:
        return not self.aborted

    def stale(self) -> bool:
        # An idle connection with something to read was closed by the other side.
        self._timeout = 0.0
        self._sock.settimeout(0)
        try:
            if isinstance(self._sock, ssl.SSLSocket):
                self._sock.recv(1)
            else:
                self._sock.recv(1, socket.MSG_PEEK)
        except (BlockingIOError, ssl.SSLWantReadError):
            return False
        except OSError:
            pass
        return True

    def abort(self) -> None:
        self.aborted = True
        try:
            # Not SSLSocket's own method, which would let the reader go on without TLS.
            socket.socket.shutdown(self._sock, socket.SHUT_RDWR)
        except OSError:
            pass

    def close(self) -> None:
        self._sock.close()


class BlockingIO:
    """Sockets and locks for threads."""

    def event(self) -> Event:
        return _BlockingEvent()

    def lock(self) -> _BlockingLock:
        return _BlockingLock()

    def few(self) -> _Unbounded:
        return _Unbounded()

    async def resolve(self, host: str, port: int, deadline: float) -> list[Peer]:
        return _peers(socket.getaddrinfo(host, port, type=socket.SOCK_STREAM))

    def wire(self, family: int, address: Address) -> Wire:
        return _BlockingWire(_new_socket(family), address)


# ---- asyncio

# On Windows a socket belongs to the first loop that used it, and only closing it is sure to end a pending operation.
_PROACTOR: Any = getattr(asyncio, "ProactorEventLoop", ())


def call_on(loop: asyncio.AbstractEventLoop, function: Callable[[], object]) -> None:
    """Call a function on a loop, from any thread. In one of its tasks, that needs no system call."""
    with contextlib.suppress(RuntimeError):  # the loop is closed, so nothing waits
        if asyncio._get_running_loop() is loop and asyncio.current_task(loop):
            function()
        else:
            loop.call_soon_threadsafe(function)


class _LoopEvent:
    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._is_set = False
        self._waiters: list[asyncio.Event] = []

    def set(self) -> None:
        call_on(self._loop, self._set)

    def _set(self) -> None:
        self._is_set = True
        for waiter in self._waiters:
            waiter.set()

    async def wait(self, seconds: float | None) -> bool:
        if self._is_set:
            return True
        # Before Python 3.12, wait_for costs a task and can swallow a cancellation.
        self._waiters.append(waiter := asyncio.Event())
        timer = None if seconds is None else self._loop.call_later(seconds, waiter.set)
        try:
            await waiter.wait()
        finally:
            self._waiters.remove(waiter)
            if timer:
                timer.cancel()
        return self._is_set


class _LoopWire:
    """A non-blocking socket. Unlike an asyncio transport, it belongs to no loop while idle, so any loop can reuse or close it."""

    def __init__(self, sock: socket.socket, address: Address) -> None:
        self._sock = sock
        self._address = address
        self._loop = asyncio.get_running_loop()
        self._tls: ssl.SSLObject | None = None
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._timer: asyncio.TimerHandle | None = None
        self._late = False
        self._reading = False  # the last operation was a read
        self.aborted = False
        self.on_slow: Callable[[], None] | None = None

    def limit(self, deadline: float | None) -> None:
        # One timer for the whole attempt costs less than wait_for at each read, and does not swallow a cancellation.
        if self._timer:
            self._timer.cancel()
            self._timer = None
        if deadline is not None:
            left = max(deadline - clock(), 0)
            if self.on_slow and left > SLOW:
                self._timer = self._loop.call_later(SLOW, self._slow, deadline)
            else:
                self._timer = self._loop.call_later(left, self._expire)

    def _slow(self, deadline: float) -> None:
        _report_slow(self)
        self.limit(deadline)

    def _expire(self) -> None:
        self._late = True
        self._interrupt()

    def _interrupt(self) -> None:
        with contextlib.suppress(OSError):
            self._sock.shutdown(socket.SHUT_RDWR)
        if isinstance(self._loop, _PROACTOR):
            with contextlib.suppress(RuntimeError):  # the loop is closed, so nothing waits
                self._loop.call_soon_threadsafe(self._sock.close)

    async def connect(self, peer: Any, deadline: float) -> None:
        self.limit(deadline + SLOW)  # only for on_slow: not every system lets shutdown interrupt a connect
        await _until(deadline, self._loop.sock_connect(self._sock, peer))
        self.limit(None)

    async def send(self, data: bytes) -> None:
        self._reading = False
        try:
            if self._tls:
                rest = memoryview(data)
                while rest:
                    rest = rest[self._tls.write(rest) :]
                data = self._outgoing.read()
            await self._loop.sock_sendall(self._sock, data)
        except OSError as error:
            raise self._why(error) from error

    async def receive(self) -> bytes:
        if self._reading:
            await asyncio.sleep(0)  # a read that finds data does not suspend, so a fast stream would starve the other tasks
        self._reading = True
        try:
            tls = self._tls
            data = await (self._drive(lambda: tls.read(65536)) if tls else self._loop.sock_recv(self._sock, 65536))
        except (ssl.SSLEOFError, ssl.SSLZeroReturnError):
            data = b""
        except OSError as error:
            raise self._why(error) from error
        if not data and self._late:
            raise self._why(TimeoutError())
        return b"" if self.aborted else data

    async def start_tls(self, context: ssl.SSLContext) -> None:
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname=self._address.host)
        try:
            await self._drive(self._tls.do_handshake)  # its last message is sent with the first request
        except OSError as error:
            raise self._why(error) from error

    async def _drive(self, step: Callable[[], T]) -> T:
        """Exchange TLS records until a step of the protocol completes."""
        while True:
            try:
                return step()
            except ssl.SSLWantReadError:
                pass
            if self._outgoing.pending:
                await self._loop.sock_sendall(self._sock, self._outgoing.read())
            if data := await self._loop.sock_recv(self._sock, 65536):
                self._incoming.write(data)
            else:
                self._incoming.write_eof()

    def _why(self, error: OSError) -> Broken:
        return explain(TimeoutError() if self._late else error, self._address)

    def adopt(self) -> bool:
        before, self._loop = self._loop, asyncio.get_running_loop()
        return not self.aborted and not self._late and (before is self._loop or not isinstance(before, _PROACTOR))

    def stale(self) -> bool:
        try:
            self._sock.recv(1, socket.MSG_PEEK)
        except BlockingIOError:
            return self._incoming.pending > 0
        except OSError:
            pass
        return True

    def abort(self) -> None:
        self.aborted = True
        self._interrupt()

    def close(self) -> None:
        self.limit(None)
        self._sock.close()


class LoopIO:
    """Sockets and locks for the running event loop."""

    def __init__(self) -> None:
        self._loop = asyncio.get_running_loop()

    def event(self) -> Event:
        return _LoopEvent(self._loop)

    def lock(self) -> asyncio.Lock:
        return asyncio.Lock()

    def few(self) -> asyncio.Semaphore:
        return asyncio.Semaphore(100)

    async def resolve(self, host: str, port: int, deadline: float) -> list[Peer]:
        try:
            return _peers(socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST))
        except socket.gaierror:  # a name, whose lookup blocks
            return _peers(await _until(deadline, self._loop.getaddrinfo(host, port, type=socket.SOCK_STREAM)))

    def wire(self, family: int, address: Address) -> Wire:
        sock = _new_socket(family)
        sock.setblocking(False)
        return _LoopWire(sock, address)


async def _until(deadline: float, operation: Coroutine[Any, Any, T]) -> T:
    try:
        return await asyncio.wait_for(operation, max(deadline - clock(), 0.001))
    except asyncio.TimeoutError:
        raise TimeoutError from None  # another class before Python 3.11


# ---- the protocol


def _size(text: str | bytes, base: int) -> int:
    try:
        size = int(text, base)
    except ValueError:
        size = -1
    if size < 0:
        raise Broken("the response is malformed")
    return size


class Connection:
    """One request after the other on one socket."""

    def __init__(self, wire: Wire, peer: Any = None) -> None:
        self.wire = wire
        self.peer = peer  # the socket address, if the node's name has several
        self.status = 0
        self.headers: dict[str, str] = {}
        self._buffer = bytearray()
        self._left = 0  # bytes of the body, or of its current chunk, that are still to come; -1: until the end
        self._chunked = False
        self._over = True
        self.idle_since = 0.0

    async def _more(self) -> None:
        data = await self.wire.receive()
        if not data:
            raise Broken("the connection was closed before the response was complete")
        self._buffer += data

    async def _line(self) -> bytes:
        while (end := self._buffer.find(b"\r\n")) < 0:
            if len(self._buffer) > MAX_HEAD:
                raise Broken("the response is malformed")
            await self._more()
        line = bytes(self._buffer[:end])
        del self._buffer[: end + 2]
        return line

    async def read_head(self) -> None:
        """Read the status and headers of the final response. Interim responses, such as 103 Early Hints, are skipped."""
        await self._head()
        while self.status < 200:
            await self._head()
        self._chunked = self.headers.get("transfer-encoding", "").lower() == "chunked"
        length = "0" if self._chunked or self.status in (204, 304) else self.headers.get("content-length")
        self._left = -1 if length is None else _size(length, 10)
        self._over = self._left == 0 and not self._chunked

    async def _head(self) -> None:
        while (end := self._buffer.find(b"\r\n\r\n")) < 0:
            if len(self._buffer) > MAX_HEAD:
                raise Broken("the response is not from a Fairlane node")
            await self._more()
        lines = bytes(self._buffer[:end]).decode("latin-1").split("\r\n")
        del self._buffer[: end + 4]
        try:
            version, status = lines[0].split(" ", 2)[:2]
            self.status = int(status)
            if not version.startswith("HTTP/1."):
                raise ValueError
        except ValueError:
            raise Broken("the server did not respond with HTTP/1.1", hopeless=True) from None
        self.headers = {}
        for line in lines[1:]:
            name, _, value = line.partition(":")
            self.headers[name.lower()] = value.strip()

    async def piece(self) -> bytes:
        """Give the next bytes of the body; empty: it is over."""
        if self._over:
            return b""
        if self._chunked and self._left == 0:
            self._left = _size((await self._line()).partition(b";")[0], 16)
            if self._left == 0:
                while await self._line():
                    pass  # trailers
                self._over = True
                return b""
        if not self._buffer:
            if self._left < 0:
                data = await self.wire.receive()
                self._over = not data
                return data
            await self._more()
        size = len(self._buffer) if self._left < 0 else min(self._left, len(self._buffer))
        data = bytes(self._buffer[:size])
        del self._buffer[:size]
        if self._left > 0:
            self._left -= size
            if self._left == 0:
                if self._chunked:
                    await self._line()
                else:
                    self._over = True
        return data

    async def body(self) -> bytes:
        """Give the rest of the body."""
        if not self._chunked and 0 < self._left == len(self._buffer):  # the usual case: it arrived with the headers
            whole, self._left, self._over = bytes(self._buffer), 0, True
            self._buffer.clear()
            return whole
        parts = []
        while data := await self.piece():
            parts.append(data)
        return parts[0] if len(parts) == 1 else b"".join(parts)

    def reusable(self) -> bool:
        """Report whether another request may follow."""
        return self._over and self._left >= 0 and not self._buffer and self.headers.get("connection", "").lower() != "close"
