"""Moves requests and streams away from a leader that froze or lost power, and so did not close its connections.

While an attempt is slow, a thread keeps one long poll open at a follower, the witness, which responds as soon as there is a new
leader. With each response, it also checks any other node at which an attempt is slow. The Go and TypeScript SDKs do the same.
"""

from __future__ import annotations

import contextlib
import functools
import json
import math
import os
import random
import threading
import weakref
from typing import TYPE_CHECKING, Any

from .._errors import Broken, FairlaneError, InvalidArgument
from ._address import Address, parse
from ._config import Config
from ._http import SLOW, BlockingIO, Connection, Wire, clock, run

if TYPE_CHECKING:
    from ._nodes import Node, Nodes

WAIT = 30.0  # seconds of one long poll
LIMIT = 1.0  # seconds for its response
# The pause after a round without a usable witness, as in an older cluster, doubles from the first to the second.
MIN_PAUSE, MAX_PAUSE = 1.0, 60.0
# A failover also aborts some attempts at healthy nodes. These methods would then report too few changed jobs, so they are left alone.
UNCOUNTED_ON_RETRY = ("JobService/CancelMany", "JobService/RetryMany")


class Attempt:
    """A pending request or an open stream, whose socket is aborted after a failover away from its node. Call ``end`` when it is over."""

    __slots__ = ("_failover", "abandoned", "address", "slow", "wire")

    def __init__(self, failover: Failover, address: Address, method: str = "") -> None:
        self._failover = failover
        self.address = address
        self.wire: Wire | None = None
        self.slow = self.abandoned = False
        if method not in UNCOUNTED_ON_RETRY:
            failover.pending.add(self)

    def attach(self, wire: Wire) -> None:
        """Set the socket. Raises Broken if the failover has happened already."""
        self.wire = wire
        if self.abandoned:
            raise Broken("the cluster has a new leader", sent=False)
        if self._failover.enabled and self in self._failover.pending:
            wire.on_slow = self._on_slow

    def _on_slow(self) -> None:
        self.slow = True
        if self.abandoned or self._failover.just_left(self.address):
            self.abandon()  # the failover came between the choice of the node and the connection
        else:
            self._failover.watch()

    def abandon(self) -> None:
        """Abort the attempt, from any thread."""
        self.abandoned = True
        if wire := self.wire:
            wire.abort()

    def end(self) -> None:
        """Leave the socket alone from now on."""
        self._failover.pending.discard(self)
        if self.wire:
            self.wire.on_slow = None
            self.wire = None


class Failover:
    """The watch of one client in one process. Safe for threads."""

    def __init__(self, config: Config, nodes: Nodes) -> None:
        self.pending: set[Attempt] = set()
        # Access through a socket comes from its permissions, which do not apply at other nodes.
        self.enabled = len(config.addresses) > 1 and not any(address.socket for address in config.addresses)
        self._config = config
        self._nodes = weakref.ref(nodes)  # a cycle would keep the sockets of a dropped client open
        self._pid = os.getpid()
        self._term = 0  # of the last response
        self._pause = 0.0  # the last backoff, which outlasts the thread
        self._left_at: dict[Address, float] = {}
        self._running = threading.Lock()  # held while the thread runs
        self._thread: threading.Thread | None = None
        self._closed = threading.Event()
        self._wire: Wire | None = None
        self._connection: Connection | None = None

    def watch(self) -> None:
        """Start the thread, unless it runs."""
        nodes = self._nodes()
        if nodes and self._is_needed() and self._running.acquire(blocking=False):
            try:
                self._thread = threading.Thread(target=self._run, args=(nodes,), name="fairlane failover", daemon=True)
                self._thread.start()
            except RuntimeError:  # no thread can be started, as at exit; the timeouts still apply
                self._running.release()

    def just_left(self, address: Address) -> bool:
        """Report whether a failover left this node about when an attempt began that is slow now."""
        return clock() - self._left_at.get(address, -math.inf) < 2 * SLOW

    def close(self) -> None:
        """End the thread. A forked child only drops its copy of the parent's socket."""
        if self._pid == os.getpid():
            self._closed.set()
            if wire := self._wire:
                wire.abort()
        elif self._wire:
            self._wire.close()

    def join(self) -> None:
        """Wait for the thread after ``close``. The wait is bounded, because a name lookup cannot be aborted."""
        joined = None
        while self._pid == os.getpid() and (thread := self._thread) and thread is not joined:  # it may have started a successor
            with contextlib.suppress(RuntimeError):  # it is the current thread, or has not started
                thread.join(LIMIT)
            joined = thread

    def _is_needed(self) -> bool:
        # Under gevent the thread is a greenlet, which survives a fork.
        return self._pid == os.getpid() and not self._closed.is_set() and any(attempt.slow for attempt in self.pending.copy())

    def _run(self, nodes: Nodes) -> None:
        count = len(self._config.addresses)
        # The first witness is random, to spread the clients, but not the node that gets the calls.
        place = nodes.current + random.randrange(count - 1)
        wait, misses = 0.0, 0
        try:
            while self._is_needed():
                if not wait:  # the first request to a witness does not wait, so a frozen one is skipped soon
                    place = (place + 1) % count
                if self._poll(nodes, place, wait):
                    if wait:
                        misses, self._pause = 0, 0.0
                    wait = WAIT
                    continue
                self._disconnect()
                wait, misses = 0.0, misses + 1
                if misses >= count:
                    misses, self._pause = 0, min(max(2 * self._pause, MIN_PAUSE), MAX_PAUSE)
                    self._closed.wait(self._pause * random.uniform(0.5, 1))
        finally:
            self._disconnect()
            self._running.release()
        self.watch()  # an attempt may have become slow since the last check

    def _poll(self, nodes: Nodes, place: int, wait: float) -> bool:
        """Make one request and act on the response. Return whether to keep the witness."""
        witness, began, before = self._config.addresses[place], clock(), self._term
        try:
            response = run(self._request(nodes.at[witness], before, wait))
            term, leader = int(response.get("term", 0)), str(response.get("leaderUrl", ""))
        except (Broken, FairlaneError, ValueError, TypeError, AttributeError):  # whatever responds may not be a node
            return False
        # A lower term comes from a node that lags, unless it lasts: then the cluster was replaced.
        lasted = clock() - began >= wait / 2
        if term > before or wait and lasted:
            self._term = term
        address = leader_address(leader, witness.tls) if leader else None
        suspects = {attempt.address for attempt in self.pending.copy() if attempt.slow} - {witness, address}
        if response.get("failover") or leader and any(self._is_useless(nodes.at[one]) for one in suspects):
            self._fail_over(nodes, place, address)
        isolated = wait > 0 and not leader
        return not response.get("isLeader") and (lasted and not isolated or term > before)

    def _is_useless(self, node: Node) -> bool:
        """Report whether a node does not respond, or knows no leader. The cluster cannot report that about a former member."""
        self._disconnect()
        began = clock()
        try:
            return not int(run(self._request(node, 0, 0.0)).get("term", 0))
        except (Broken, FairlaneError, ValueError, TypeError, AttributeError):
            return clock() - began >= LIMIT
        finally:
            self._disconnect()

    async def _request(self, node: Node, term: int, wait: float) -> Any:
        deadline = clock() + wait + LIMIT
        if not (self._connection and self._connection.reusable()):
            self._disconnect()
            self._connection = await node.dialer.open(BlockingIO(), clock() + LIMIT, self._attach)
        connection = self._connection
        body = json.dumps({"term": str(term), "waitMs": str(int(wait * 1000))}).encode()
        connection.wire.limit(deadline)
        await connection.wire.send(node.request("LeaderService/WaitLeader", body, "application/json", self._config.key.current()))
        await connection.read_head()
        if connection.status != 200:
            raise Broken(f"HTTP status {connection.status}")
        return json.loads(await connection.body())

    def _attach(self, wire: Wire) -> None:
        self._wire = wire
        if self._closed.is_set():
            raise Broken("the client was closed")

    def _disconnect(self) -> None:
        wire, self._wire, self._connection = self._wire, None, None
        if wire:
            wire.close()

    def _fail_over(self, nodes: Nodes, place: int, leader: Address | None) -> None:
        """Move everything to the two nodes that are known to work.

        That does not require knowing the previous leader, whose endpoint may differ from the address that it advertised.
        """
        addresses = self._config.addresses
        if addresses[nodes.reader] != leader:
            nodes.reader = place
        nodes.current = addresses.index(leader) if leader and leader in addresses else place
        self._left_at = {address: clock() for address in addresses if address not in (addresses[place], leader)}
        for attempt in self.pending.copy():
            if attempt.address in self._left_at:
                attempt.abandon()


@functools.lru_cache(maxsize=64)
def leader_address(url: str, tls: bool) -> Address | None:
    """Parse the address that a node gave for the leader, or return None."""
    try:
        return parse(url, tls)
    except InvalidArgument:
        return None
