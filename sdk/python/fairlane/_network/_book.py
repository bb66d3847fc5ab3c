"""Numbers for the calls of a session, so that a call can be repeated and takes effect once."""

from __future__ import annotations

import threading
from collections.abc import Callable

# How far numbers may run ahead of the lowest unanswered one. The cluster keeps the answers of that many.
WINDOW = 1024


class Ticket:
    """One numbered call, until its answer or until nobody asks for it any more."""

    def __init__(self, number: int, brings_claim: bool) -> None:
        self.number = number
        self.brings_claim = brings_claim
        # settle is called when younger numbers need room: the call should not wait on the server any longer.
        self.settle: Callable[[], None] | None = None
        self.asked_to_settle = False

    def ask_to_settle(self) -> None:
        """Make the call end soon."""
        if not self.asked_to_settle:
            self.asked_to_settle = True
            if self.settle:
                self.settle()


class Book:
    """Knows which numbers of a session are unanswered. Safe for threads.

    ``lowest <= number < next <= lowest + WINDOW`` for every open number.
    """

    def __init__(self, session: str) -> None:
        self.session = session
        self.next = 1
        self.lowest = 1
        self._open: dict[int, Ticket] = {}
        self._lock = threading.RLock()  # the garbage collector can end the call of an abandoned event loop at any point
        self._waiting: list[Callable[[], None]] = []

    def begin(self, brings_claim: bool = False, *, when_moved: Callable[[], None] | None = None) -> Ticket | None:
        """Draw the number of a new call. None: there is no room, and ``when_moved`` is called when there may be some."""
        with self._lock:
            if self.next - self.lowest >= WINDOW:
                if when_moved:
                    self._waiting.append(when_moved)
                return None
            ticket = Ticket(self.next, brings_claim)
            self._open[ticket.number] = ticket
            self.next += 1
            old = self._open.get(ticket.number - WINDOW // 2)
        if old:
            old.ask_to_settle()
        return ticket

    def end(self, ticket: Ticket) -> None:
        """Say that the answer has arrived, or that nobody will ask for it again."""
        with self._lock:
            if self._open.pop(ticket.number, None) is None:
                return
            before = self.lowest
            while self.lowest < self.next and self.lowest not in self._open:
                self.lowest += 1
            waiting: list[Callable[[], None]] = []
            if self.lowest != before:
                waiting, self._waiting = self._waiting, waiting
        for moved in waiting:
            moved()

    def claim_open_below(self, horizon: int) -> bool:
        """Report whether an unanswered call with a lower number may still hand out a job."""
        with self._lock:
            return any(number < horizon and ticket.brings_claim for number, ticket in self._open.items())

    def settle_below(self, horizon: int) -> None:
        """Ask all calls with lower numbers to end soon."""
        with self._lock:
            old = [ticket for number, ticket in self._open.items() if number < horizon]
        for ticket in old:
            ticket.ask_to_settle()
