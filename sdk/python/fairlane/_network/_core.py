"""Calls to the cluster: repeated over nodes and failovers until there is an answer, and taking effect once.

Both clients and the worker use it. It is written in coroutines, which block on threads and suspend on an event loop; see _http.
"""

from __future__ import annotations

import base64
import contextlib
import json
import logging
import os
import random
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from .._errors import (
    Broken,
    FairlaneError,
    InvalidArgument,
    NoAnswer,
    Refused,
    UnknownOutcome,
    did_nothing,
    gateway_failure,
    is_final,
    is_proxy_limit,
    is_unknown_field,
    proxy_limit,
    refusal,
    wire_error,
)
from ._address import Address
from ._book import Book, Ticket
from ._config import Config
from ._dial import proxy_wants_credentials
from ._failover import Attempt, leader_address
from ._http import IO, BlockingIO, Connection, Event, Wire, clock
from ._key import is_key_refusal
from ._nodes import Nodes
from ._nodes import new_nonce as new_nonce

if TYPE_CHECKING:
    from ._shared_waits import WaitGroup

logger = logging.getLogger("fairlane")

Message = dict[str, Any]

ATTEMPT = 7.0  # seconds for one attempt; a node holds a call for up to 5 s while there is no leader
FIRST_CONTACT = 1.5  # seconds after which a client that never reached any node gives up
# Seconds after which a silent stream is opened again elsewhere. Many proxies time out after 60, and then count the node as failed.
SILENCE = 45.0
SETTLED = 1.0  # seconds that a stream has to live for the next one to be opened without a pause
WARN_EVERY = 30.0  # seconds between warnings that the cluster is unreachable
GOODBYE = 1.0  # seconds that closing a client waits for its session to end
# Seconds for which a session can be idle before it is opened again, ahead of the next write. If the write itself found that the
# session has expired, after an attempt that got no response, nobody could tell what that attempt did. The other SDKs do the same.
CONFIRM = 30.0
UNTRACED = 60.0  # seconds for which jobs are sent without their trace context after a node of an older release rejected it
LONG_TEXT = 4096  # characters of a payload, from which it is escaped separately
# Refusals of a leader that is at work. Other nodes would ask the same one.
_OVERLOADED = ("BUSY", "TOO_MANY_OPEN", "TOO_MANY_CALLS")


class Scope:
    """Calls that end together. ``end`` may be called from every thread, or on the loop of the calls."""

    def __init__(self, io: IO, *, patient: bool = False) -> None:
        self.ended = False
        self.patient = patient  # go on when no node was ever reached
        self._event: Event = io.event()
        self._wires: set[Wire] = set()
        self._lock = threading.RLock()  # as in Book

    def add(self, wire: Wire) -> None:
        """Make the end of the scope end what waits on a socket."""
        with self._lock:
            self._wires.add(wire)
            ended = self.ended
        if ended:
            wire.abort()

    def remove(self, wire: Wire) -> None:
        """Leave the socket alone from now on."""
        with self._lock:
            self._wires.discard(wire)

    def end(self) -> None:
        """End all calls and pauses; a repetition has no effect."""
        with self._lock:
            self.ended = True
            wires = list(self._wires)
        self._event.set()
        for wire in wires:
            wire.abort()

    async def sleep(self, seconds: float) -> None:
        """Pause, until the scope ends."""
        if seconds > 0:
            await self._event.wait(seconds)


class Call:
    """One request on its way to an answer."""

    def __init__(self, *, limit: float = ATTEMPT, harmless: bool = False, waits: bool = False) -> None:
        self.limit = limit
        self.harmless = harmless  # nobody asks whether it took place once nobody waits for its answer
        self.waits = waits  # on the server, for long
        self.unknown = False  # an attempt was sent of which nobody can say what it did
        self.settling = False  # the next attempt must not wait on the server
        self.first = 0.0  # when the first attempt was sent that may have taken place
        self.failed: Callable[[Exception], None] | None = None
        self._wire: Wire | None = None

    def settle(self) -> None:
        """End an attempt that waits on the server."""
        self.settling = True
        if self._wire:
            self._wire.abort()

    def over(self, why: object) -> FairlaneError:
        """Give the error of a call that is not sent again."""
        if self.unknown and not self.harmless:
            return UnknownOutcome(why)
        if isinstance(why, FairlaneError):
            return why
        return NoAnswer(str(why))


class Core:
    """The calls of one client, in one process and, for asyncio, on one loop."""

    def __init__(self, config: Config, io: IO, nodes: Nodes | None = None) -> None:
        self.config = config
        self.io = io
        self.nodes = nodes or Nodes(config)
        self.scope = Scope(io)
        self.pid = os.getpid()
        self._waiting: dict[Address, set[Wire]] = {address: set() for address in config.addresses}
        self._lock = io.lock()
        # Coroutines can be thousands, and each call takes a connection.
        self._few = io.few()
        self.few_waits = io.few()
        self.wait_groups: list[WaitGroup] = []

    # ---- connections

    async def _attempt(self, call: Call, scope: Scope, address: Address, method: str, message: Message, deadline: float) -> Message:
        """Send a request once."""
        node = self.nodes.at[address]
        body = dump(message)
        shown = self.config.key.current()
        request = node.request(method, body, "application/json", shown)
        attempt = Attempt(self.nodes.failover, address, method)
        try:
            connection = await node.connect(self.io, deadline, attempt.attach)
        except BaseException:
            attempt.end()
            raise
        wire = connection.wire
        wire.limit(deadline)
        scope.add(wire)
        call._wire = wire
        if call.waits:
            self._waiting[address].add(wire)
        whole = False
        try:
            if call.settling and call.waits and message.get("waitMs"):
                raise Broken("the long poll was interrupted", sent=False)
            await connection_send(connection, request, body)
            answer = await connection.body()
            whole = True
        except Broken as broken:
            if broken.sent and not wire.aborted:
                node.dialer.failed(connection.peer)
            raise
        finally:
            attempt.end()
            call._wire = None
            if call.waits:
                self._waiting[address].discard(wire)
            scope.remove(wire)
            # Once the connection is kept, another thread can take it and overwrite these.
            status, headers, peer = connection.status, connection.headers, connection.peer
            if whole and connection.reusable() and not wire.aborted:
                node.keep(connection)
            else:
                wire.close()
        if status == 200 and (response := _parse(answer)) is not None:
            self.nodes.reached = True
            if leader := headers.get("fairlane-leader"):
                self._prefer(address, leader)
            return response
        refused = self.failure(address, status, headers, answer, len(body))
        if is_key_refusal(refused.error) and self.config.key.renewed(shown):
            return await self._attempt(call, scope, address, method, message, deadline)
        if not is_final(refused) and refused.error.reason not in _OVERLOADED:
            node.dialer.failed(peer)
        raise refused

    def failure(self, address: Address, status: int, headers: dict[str, str], answer: bytes, request_bytes: int) -> Refused:
        """Interpret a response that is not a success. Raises Broken if it says nothing about the request."""
        refused = refusal(status, answer)
        if not refused.error.reason:
            content_type = headers.get("content-type", "")
            if status == 413:
                return Refused(proxy_limit(str(address), request_bytes), status)
            if status in (502, 503, 504):
                refused = Refused(gateway_failure(str(address), status), status)
            if status == 407:
                raise proxy_wants_credentials(address)
            if status == 400 and b"HTTP request to an HTTPS server" in answer[:80]:
                raise Broken(
                    f"{address} requires TLS, but the client does not use it: set FAIRLANE_TLS_CA to the cluster's ca.pem, or pass "
                    "tls= and https:// addresses to the client",
                    sent=False,
                    hopeless=True,
                )
            if content_type.startswith("application/json") and _parse(answer) is None:
                raise Broken(f"the response from {address} is truncated or is not valid JSON")
            if status < 300 or content_type.startswith("text/html") and status < 500 and is_final(refused):
                raise Broken(
                    f"{address} is not a Fairlane node: a web server or proxy responded with status {status}. "
                    "Check the address, HTTP_PROXY and NO_PROXY",
                    sent=status < 300 and self.nodes.reached,  # a proxy may have replaced the node's response
                    hopeless=True,
                )
        self.nodes.reached = True
        return refused

    def suspect(self, address: Address) -> None:
        """Send elsewhere what waits at a node that gave no sign of life: a frozen machine does not even close its connections."""
        for wire in list(self._waiting[address]):
            wire.abort()

    # ---- nodes

    def node(self) -> Address:
        """Give the node that is asked next."""
        return self.config.addresses[self.nodes.current]

    def _prefer(self, asked: Address, leader: str) -> bool:
        """Go to the leader, if it is one of the nodes that the client was told of. A key goes nowhere else."""
        address = leader_address(leader, asked.tls)
        if not address or address not in self.nodes.at or self.node() != asked:
            return False
        self.nodes.current = self.config.addresses.index(address)
        return True

    def leave(self, failed: Address, leader: str = "") -> None:
        """Move on from a node that did not serve. Calls that failed at the same time move on once."""
        if self.node() == failed and not (leader and self._prefer(failed, leader)):
            self.nodes.current = (self.nodes.current + 1) % len(self.config.addresses)

    # ---- calls

    async def call(
        self,
        method: str,
        build: Callable[[bool], Message],
        *,
        call: Call | None = None,
        scope: Scope | None = None,
        deadline: float = float("inf"),
    ) -> Message:
        """Send a request until an answer arrives, a refusal is final, or the time is over. ``build`` is called for each attempt."""
        call = call or Call()
        scope = scope or self.scope
        began, tries, pause, hopeless = clock(), 0, 0.0, 0
        last: Exception | None = None
        count = len(self.config.addresses)
        while True:
            now = clock()
            if scope.ended:
                raise call.over(FairlaneError("CLIENT_CLOSED", "the client was closed"))
            if now >= deadline:
                raise call.over(NoAnswer(f"no response within {now - began:.3g} s; last error: {last}")) from last
            address = self.node()
            if not call.unknown:
                call.first = now
            wait, leader = 0.0, ""
            limit = min(call.limit, ATTEMPT) if call.settling else call.limit
            until = min(now + limit, deadline)
            try:
                return await self._attempt(call, scope, address, method, build(call.settling), until)
            except Refused as refused:
                error, last, hopeless = refused.error, refused.error, 0
                if is_final(refused):
                    if error.reason in ("TOO_OLD", "SESSION_ENDED", "SESSION_REPLACED", "INTERNAL") or is_proxy_limit(error):
                        outcome = call.over(error)  # it does not say what an earlier attempt did
                        if outcome is not error:
                            raise outcome from error
                    raise error from None
                call.unknown = call.unknown or not did_nothing(refused)
                leader = error.metadata.get("leader_url", "")
                if error.retry_after:
                    wait = error.retry_after.total_seconds()
                if error.reason in _OVERLOADED:
                    pause = _longer(pause)
                    await scope.sleep(min(wait + _jitter(pause), max(deadline - clock(), 0)))
                    continue
            except Broken as broken:
                # An attempt that the deadline cut short must not hide a proxy's error, which has the cause.
                if not (isinstance(last, FairlaneError) and not last.reason and clock() >= deadline):
                    last = broken
                call.unknown = call.unknown or broken.sent
                # A node that has no leader holds a call. What is not the API closes the connection.
                held = clock() >= until or call.waits and clock() - now >= FIRST_CONTACT  # a proxy ends long polls that way
                self.nodes.reached = self.nodes.reached or broken.sent and held
                hopeless = hopeless + 1 if broken.hopeless else 0
                # Once nodes have answered, it is a proxy that shows its own page for a while: what is sent here may not be lost.
                if hopeless >= count and not self.nodes.reached:
                    raise call.over(FairlaneError("UNREACHABLE", str(broken))) from None
                if call.settling and tries == 0:
                    tries += 1
                    continue  # we ended that attempt ourselves
            if call.failed:
                call.failed(last)
            self.leave(address, leader)
            tries += 1
            if tries % count == 0:
                # What counts is when the attempt began, because a blocked event loop also makes an attempt time out.
                if not self.nodes.reached and not scope.patient and now - began >= FIRST_CONTACT:
                    raise call.over(FairlaneError("UNREACHABLE", self.unreachable(last))) from None
                pause = _longer(pause)
                wait = max(wait, _jitter(pause))
                await scope.sleep(min(wait, max(deadline - clock(), 0)))

    def unreachable(self, last: object) -> str:
        """Say that no node answers, and what to do."""
        where = ", ".join(str(address) for address in self.config.addresses)
        return (
            f"no node is reachable at {where} ({last}). Start a local cluster with fairlane dev, or specify your nodes with "
            "Client('10.0.0.11:7171') or the FAIRLANE_ENDPOINTS environment variable"
        )

    async def once(self, method: str, message: Message, limit: float, scope: Scope) -> tuple[Message, float]:
        """Make one attempt, for calls whose successor says more than a repetition. It gives the answer, and when it was asked for."""
        address, now = self.node(), clock()
        try:
            return await self._attempt(Call(), scope, address, method, message, now + limit), now
        except Refused as refused:
            if not is_final(refused) and refused.error.reason != "BUSY":
                self.leave(address, refused.error.metadata.get("leader_url", ""))
            raise refused.error from None
        except Broken as broken:
            if clock() >= now + limit and not scope.ended:
                self.suspect(address)
            self.leave(address)
            raise NoAnswer(str(broken)) from None

    async def begin(self, book: Book, scope: Scope, deadline: float = float("inf"), *, brings_claim: bool = False) -> Ticket:
        """Draw a number, and wait for room if need be."""
        if ticket := book.begin(brings_claim):
            return ticket
        while True:
            event = self.io.event()
            ticket = book.begin(brings_claim, when_moved=event.set)
            if ticket:
                return ticket
            if scope.ended or clock() >= deadline:
                raise NoAnswer("this client has too many requests in flight; the request was not sent")
            await event.wait(min(1.0, max(deadline - clock(), 0)))

    async def _session(self, deadline: float) -> Book:
        nodes = self.nodes
        while not (book := nodes.book) or clock() - nodes.heard >= CONFIRM:
            async with self._lock:
                request = {"nonce": nodes.nonce, "name": self.config.name}
                if nodes.book and clock() - nodes.heard < CONFIRM:
                    continue
                try:
                    answer = await self._read("JobService/OpenSession", request, deadline)
                except FairlaneError as error:
                    if error.metadata.get("what") != "session":
                        raise
                    nodes.drop_session(nodes.book)  # it belongs to a key that was replaced since
                    continue
                nodes.opened(request["nonce"], answer["session"])
        return book

    def take_session(self) -> str:
        """Stop using the client session and return its ID, or "" if there is none."""
        book = self.nodes.book
        self.nodes.drop_session(book)
        return book.session if book else ""

    async def end_session(self, session: str) -> None:
        """Make one attempt to end a session. If that fails, as it does on an older cluster, the session expires later."""
        if session:
            with contextlib.suppress(FairlaneError):
                await self.once("WorkerService/Deregister", {"session": session}, GOODBYE, Scope(self.io))

    async def numbered(self, method: str, message: Message, deadline: float, *, keyed: bool = False) -> Message:
        """Send a call that changes something. ``keyed``: in another session it still takes effect once."""
        async with self._few:
            return await self._numbered(method, message, deadline, keyed)

    async def _numbered(self, method: str, message: Message, deadline: float, keyed: bool) -> Message:
        unknown = False
        while True:
            try:
                book = await self._session(deadline)
            except FairlaneError as error:
                raise UnknownOutcome(error) if unknown else error from None
            ticket = await self.begin(book, self.scope, deadline)
            call = Call()
            call.unknown = unknown

            def build(_: bool, book: Book = book, ticket: Ticket = ticket) -> Message:
                repeat = {"session": book.session, "number": str(ticket.number), "lowest": str(book.lowest)}
                return {**message, "repeat": repeat}

            try:
                response = await self._traced_call(method, build, call, deadline)
                self.nodes.heard = clock()
                return response
            except FairlaneError as error:
                cause = error.__cause__ if isinstance(error, UnknownOutcome) else error
                if not isinstance(cause, FairlaneError) or cause.reason != "SESSION_ENDED" and cause.metadata.get("what") != "session":
                    raise  # a session is somebody else's when the key in the file was replaced by another one
                self.nodes.drop_session(book)
                unknown = call.unknown
                if unknown and not keyed:
                    raise
            finally:
                book.end(ticket)

    async def _traced_call(self, method: str, build: Callable[[bool], Message], call: Call, deadline: float) -> Message:
        """Send a call, without trace contexts if a node does not know them. The cluster takes both forms as the same request."""
        if clock() >= self.nodes.untraced_until:
            try:
                return await self.call(method, build, call=call, deadline=deadline)
            except FairlaneError as error:
                if not is_unknown_field(error) or error.metadata.get("field") != "trace":
                    raise
                self.nodes.untraced_until = clock() + UNTRACED
        return await self.call(method, lambda settling: _without_traces(build(settling)), call=call, deadline=deadline)

    async def read(self, method: str, message: Message, deadline: float) -> Message:
        """Send a call that changes nothing."""
        async with self._few:
            return await self._read(method, message, deadline)

    async def _read(self, method: str, message: Message, deadline: float) -> Message:
        return await self.call(method, lambda _: message, call=Call(harmless=True), deadline=deadline)

    def follow(self, method: str, request: Callable[[], Message], scope: Scope | None = None) -> Follower:
        """Read a stream over as many connections and nodes as it takes."""
        return Follower(self, method, request, scope or self.scope)

    def close(self) -> None:
        """End all calls and close the connections."""
        self.scope.end()
        self.nodes.close()
        if isinstance(self.io, BlockingIO):  # an event loop must not wait
            self.nodes.failover.join()


def forget(core: Core) -> None:
    """Drop the connections of the process that this one was forked from, without a word to the nodes."""
    core.nodes.close()


async def connection_send(connection: Connection, request: bytes, body: bytes) -> None:
    """Send a request and read the head of the answer."""
    try:
        await connection.wire.send(request)
    except Broken:
        if len(body) < 1 << 16:
            raise
        # A server that refuses a large request closes the connection before it has read all; its answer may still be here.
    await connection.read_head()


class Follower:
    """A stream of the cluster that goes on at another node when one fails. One thread, or one task, uses it."""

    def __init__(self, core: Core, method: str, request: Callable[[], Message], scope: Scope) -> None:
        self._core = core
        self._method = method
        self._request = request
        self._scope = scope
        self._connection: Connection | None = None
        self._attempt: Attempt | None = None
        self._address = core.config.addresses[0]  # of the last connection
        self._buffer = bytearray()
        self._began = 0.0
        self._tries = 0
        self._shown = ""
        self._pause = 0.0
        self._warn_at = 0.0
        self.deadline = float("inf")

    async def next(self) -> Message:
        """Give the next message. A refusal that is final is raised."""
        core, count = self._core, len(self._core.config.addresses)
        last: Exception | None = None
        while True:
            if self._scope.ended:
                raise FairlaneError("CLIENT_CLOSED", "the client was closed")
            if clock() >= self.deadline:
                raise NoAnswer(f"timed out; last error: {last}")
            wait = 0.0
            try:
                if not self._connection:
                    self._began, self._address = clock(), core.config.addresses[core.nodes.reader]
                    await self._open(self._address)
                return await self._message()
            except Refused as refused:
                self.close()
                if is_key_refusal(refused.error) and core.config.key.renewed(self._shown):
                    continue
                if is_final(refused):
                    raise refused.error from None
                last = refused.error
                if refused.error.retry_after:
                    wait = refused.error.retry_after.total_seconds()
            except Broken as broken:
                self.close()
                last = broken
            except BaseException:
                self.close()
                raise
            if clock() - self._began >= SETTLED:
                self._tries, self._pause = 0, 0.0
            self._leave()
            self._warn(last)
            self._tries += 1
            if self._tries % count == 0:
                self._pause = _longer(self._pause)
                await self._scope.sleep(min(max(wait, _jitter(self._pause)), max(self.deadline - clock(), 0)))

    def _warn(self, last: Exception) -> None:
        """Warn while no node has ever responded. Unlike a request, a stream waits for the cluster to start."""
        if not self._warn_at:
            self._warn_at = clock() + FIRST_CONTACT
        elif clock() >= self._warn_at and not self._core.nodes.reached and not self._scope.ended:
            self._warn_at = clock() + WARN_EVERY
            logger.warning("cannot reach the cluster; retrying: %s", self._core.unreachable(last))

    async def _open(self, address: Address) -> None:
        deadline = min(self.deadline, clock() + SILENCE)
        node = self._core.nodes.at[address]
        self._attempt = Attempt(self._core.nodes.failover, address)
        connection = await node.connect(self._core.io, deadline, self._attempt.attach)
        self._connection = connection
        self._buffer.clear()
        self._scope.add(connection.wire)
        connection.wire.limit(deadline)
        body = envelope(self._request())
        self._shown = self._core.config.key.current()
        try:
            await connection_send(connection, node.request(self._method, body, "application/connect+json", self._shown), body)
        except Broken:
            node.dialer.failed(connection.peer)
            raise
        if connection.status != 200 or "connect" not in connection.headers.get("content-type", ""):
            raise self._core.failure(address, connection.status, connection.headers, await connection.body(), len(body))
        self._core.nodes.reached = True

    async def _message(self) -> Message:
        connection = self._connection
        assert connection
        connection.wire.limit(min(self.deadline, clock() + SILENCE))
        while True:
            if len(self._buffer) >= 5:
                size = int.from_bytes(self._buffer[1:5], "big")
                if len(self._buffer) >= 5 + size:
                    last = self._buffer[0] & 2
                    message = _parse(self._buffer[5 : 5 + size])
                    if message is None:
                        raise Broken("a message of the stream is not valid JSON")
                    del self._buffer[: 5 + size]
                    if not last:
                        return message
                    if error := message.get("error"):
                        raise Refused(wire_error(error), 503 if error.get("code") in _PASSING else 400)
                    raise Broken("the node closed the stream")
            piece = await connection.piece()
            if not piece:
                raise Broken("the node closed the stream")
            self._buffer += piece

    async def elsewhere(self) -> None:
        """Go on at another node, since this one does not know enough yet."""
        self.close()
        self._leave()
        self._pause = _longer(self._pause)
        await self._scope.sleep(_jitter(self._pause))

    def _leave(self) -> None:
        """Move on from the last node. Streams that failed at the same time move on once."""
        nodes, addresses = self._core.nodes, self._core.config.addresses
        if addresses[nodes.reader] == self._address:
            nodes.reader = (nodes.reader + 1) % len(addresses)

    def close(self) -> None:
        """Close the connection; ``next`` opens another one."""
        if self._attempt:
            self._attempt.end()
            self._attempt = None
        if self._connection:
            self._scope.remove(self._connection.wire)
            self._connection.wire.close()
            self._connection = None


# Connect codes of errors without a reason after which another connection is tried.
_PASSING = {"unavailable", "unknown", "deadline_exceeded", "canceled", "aborted", "internal", "resource_exhausted"}


_encode = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False).encode


def _parse(data: bytes | bytearray) -> Message | None:
    """Read a JSON object, or return None."""
    try:
        message = json.loads(data.decode())
    except ValueError:
        return None
    return message if isinstance(message, dict) else None


def _without_traces(request: Message) -> Message:
    def plain(job: Message) -> Message:
        return {name: value for name, value in job.items() if name != "trace"}

    if "job" in request:
        return {**request, "job": plain(request["job"])}
    if "jobs" in request:
        return {**request, "jobs": [plain(job) for job in request["jobs"]]}
    return request


def dump(message: Message) -> bytes:
    """Write a message as JSON."""
    try:
        job = message.get("job")
        if isinstance(job, dict) and len(job.get("json", "")) >= LONG_TEXT:
            return _dump_long_job(dict(message), dict(job))
        return _encode(message).encode()
    except UnicodeEncodeError as error:
        half = error.object[error.start]
        raise InvalidArgument(f"a string contains the unpaired surrogate {half!r} and cannot be sent; send binary data as bytes") from None


def _dump_long_job(message: Message, job: Message) -> bytes:
    """Escape the payload with bytes.replace, which is several times faster than the JSON encoder. This modifies both arguments."""
    payload: bytes = job.pop("json").encode()
    if any(control in payload for control in range(0x20)):  # compact JSON has none
        return _encode(message).encode()
    del message["job"]
    empty = _encode({**message, "job": {**job, "json": ""}}).encode()
    return b"".join((empty.removesuffix(b'"}}'), payload.replace(b"\\", b"\\\\").replace(b'"', b'\\"'), b'"}}'))


def envelope(message: Message) -> bytes:
    """Put a message of a stream into its envelope."""
    body = dump(message)
    return b"\0" + len(body).to_bytes(4, "big") + body


def from_bytes(data: bytes | bytearray) -> str:
    """Encode bytes as JSON has them."""
    return base64.b64encode(data).decode("ascii")


def _longer(pause: float) -> float:
    return min(max(2 * pause, 0.025), 1.0)


def _jitter(pause: float) -> float:
    return pause * random.uniform(0.5, 1)
