"""One registration of a worker: its heartbeats, its leases, its lanes, and its orderly end.

Threads: one for heartbeats, one that watches the leases, one that hears of news, one that sends output, and one for each slot that has a
job or waits for one. None of them runs a handler but those of the slots, so heartbeats go on while a handler blocks.
"""

from __future__ import annotations

import math
import threading
import weakref
from collections.abc import Callable
from typing import TYPE_CHECKING

from .._errors import FairlaneError, is_unknown_field
from .._network._book import Book, Ticket
from .._network._core import Call, Core, Message, Scope, logger
from .._network._http import clock, run
from .._network._key import is_key_refusal
from .._resumption._child_results import ChildCache
from .._run import Cancelled, ClaimLost, Draining
from ._forks import disown_at_fork
from ._idle import IdleWatch
from ._lane import Lane
from ._lease import Claims, State
from ._output import Sender
from ._reachability import HEARTBEAT_PATIENCE, Reachability, prober

if TYPE_CHECKING:
    from .._worker import Worker

BEAT_GAP = 0.1  # seconds between two heartbeats, whatever is urgent
FENCES = 1024  # in one heartbeat
UNDECLARED = 30.0  # seconds for which heartbeats omit "resumable" after a node of an older release rejected it
GOODBYE = 5.0  # seconds for each of the last calls: a cluster that does not answer must not hold up a shutdown


class Session:
    """A session of a worker, until the cluster or the worker ends it."""

    def __init__(self, worker: Worker, core: Core, answer: Message, reachability: Reachability) -> None:
        self.worker = worker
        self.core = core
        self._reachability = reachability
        self.id: str = answer["session"]
        self.heartbeat = int(answer.get("heartbeatMs", 20_000)) / 1000
        # A server that hangs must not cost the leases: then another node is asked.
        self.beat_limit = min(max(self.heartbeat * 0.75, 0.5), 5.0)
        self.book = Book(self.id)
        enforce_after = worker._stop_within if worker._processes else math.inf
        self.claims = Claims(self.heartbeat, run_through_outages=worker._run_through_outages, enforce_after=enforce_after)
        self.children = ChildCache()
        self.sender = Sender(self)
        self.scope = Scope(core.io, patient=True)  # all calls
        self.taking = Scope(core.io, patient=True)  # claims that wait
        self.ended: FairlaneError | None = None  # why the cluster ended the session
        self.draining = False  # we are going: no new job is begun
        self.unanswered = False  # the last heartbeat
        self.paused = False  # an operator drains us
        self.lock = threading.RLock()
        self.changed = threading.Condition(self.lock)  # of the lanes' counts, and of the end
        self._pulse = threading.Condition()  # of news, for the heartbeats
        self._news = False
        self.lanes = [
            Lane(self, index, int(lane["slots"]), counts_memory=any(int(one.get("memoryBytes", 0)) for one in (answer, lane)))
            for index, lane in enumerate(answer["lanes"])
        ]
        self.idle_watch = IdleWatch(self)
        self._undeclared_until = 0.0
        self._ghosts: dict[int, int] = {}
        self._threads: weakref.WeakSet[threading.Thread] = weakref.WeakSet()

    # ---- life

    def _go(self, name: str, body: Callable[[], None]) -> None:
        def guarded() -> None:
            try:
                body()
            except Exception:
                if not self.scope.ended:
                    logger.exception("worker thread %s failed; registering the worker again", name)
                    self.end(FairlaneError("SESSION_ENDED", f"thread {name} failed"))

        self.start_thread(name, guarded)

    def start_thread(self, name: str, body: Callable[[], None]) -> None:
        """Run ``body`` in a thread that has ended when ``drain`` returns."""
        thread = threading.Thread(target=body, name=f"fairlane {name}", daemon=True)
        self._threads.add(thread)
        thread.start()

    def begin(self) -> None:
        """Keep the session alive from now on."""
        disown_at_fork(self)
        self._go("heartbeats", self._beats)
        self._go("leases", self._watch)
        self._go("news", self._hear)
        self._go("output", self.sender.run)

    def take(self) -> None:
        """Take jobs from now on."""
        for lane in self.lanes:
            lane.more()

    def exit_when_idle(self, after: float) -> None:
        """Stop the worker once it has been idle for ``after`` seconds."""

        def watch() -> None:
            if self.idle_watch.wait(after):
                logger.info("exiting because the worker is idle (exit_when_idle is %g s)", after)
                self.worker._ask_to_stop()

        self._go("idle", watch)

    def end(self, why: FairlaneError | None = None) -> None:
        """End all calls. ``why``: the cluster has ended the session, and the claims are lost."""
        with self.changed:
            if why and not self.ended:
                self.ended = why
            self.changed.notify_all()
        self.taking.end()
        for lane in self.lanes:
            lane.leave()
        self.scope.end()
        with self._pulse:
            self._pulse.notify_all()
        self.sender.end()
        self.claims.lose_all()

    def ends_with(self, error: FairlaneError) -> bool:
        """End this side if the error says that the session is no more."""
        if isinstance(error.__cause__, FairlaneError):
            error = error.__cause__
        # With a key that is refused nothing can be said any more; the cluster gives the jobs to others.
        if error.reason not in ("SESSION_ENDED", "SESSION_REPLACED") and not is_key_refusal(error):
            return False
        self.end(error)
        return True

    def scope_sleep(self, seconds: float) -> None:
        """Pause, until the session ends."""
        run(self.scope.sleep(seconds))

    def busy(self) -> int:
        """Slots that are in use."""
        return sum(lane.taken for lane in self.lanes)

    def wait_idle(self, seconds: float) -> bool:
        """Wait until no slot is in use."""
        with self.changed:
            return self.changed.wait_for(lambda: not self.busy(), max(seconds, 0))

    def drain(self, grace: float, stop_within: float) -> int:
        """End in order: take no more jobs, let handlers finish, give the rest back, deregister. It gives how many handlers still run.

        Heartbeats go on until the last handler has returned.
        """
        began = clock()
        with self.changed:
            self.draining = True
            self.changed.notify_all()  # lanes that back off
        logger.info("draining; %d jobs are running", len(self.claims.listed()))
        # The cluster then answers the claims that wait on it, so that none is cut off with a job on its way.
        self._goodbye("Drain")
        with self.changed:
            self.changed.wait_for(lambda: not any(lane.waiting for lane in self.lanes), 1)
        self.taking.end()
        if not self.wait_idle(grace - (clock() - began)):
            for claim in self.claims.listed():
                self.claims.stop(claim, Draining)
            self.wait_idle(stop_within)
        left = self.busy()
        self._goodbye("Deregister")
        self.end()
        if not left:
            for thread in list(self._threads):
                thread.join(5)
        return left

    def _goodbye(self, verb: str) -> None:
        message = {"session": self.id}
        try:
            call = Call(limit=GOODBYE, harmless=True)
            run(self.core.call(f"WorkerService/{verb}", lambda _: message, call=call, scope=self.scope, deadline=clock() + GOODBYE))
        except FairlaneError as error:
            if error.reason != "SESSION_ENDED" and not self.scope.ended:  # an attempt whose answer was lost may have ended it
                logger.warning("could not notify the cluster that this worker is shutting down: %s", error)

    # ---- leases

    def _watch(self) -> None:
        for claim in self.claims.watch():
            logger.warning("no heartbeat response for three quarters of the lease; stopping job %d on this worker", claim.id)

    def _hear(self) -> None:
        """Hear of news about claims, which a heartbeat then tells."""
        while not self.scope.ended:
            stream = self.core.follow("WorkerService/WatchClaims", lambda: {"session": self.id}, self.scope)
            try:
                while True:
                    if run(stream.next()).get("heartbeatNow"):
                        self._poke()
            except FairlaneError as error:
                if not self.scope.ended and not self.ends_with(error):
                    logger.debug("request for claim updates failed: %s", error)
                    self.scope_sleep(1)
            finally:
                stream.close()

    def _poke(self) -> None:
        with self._pulse:
            self._news = True
            self._pulse.notify_all()

    def _beats(self) -> None:
        """Send heartbeats: one is due an interval after the last, when a claim wants one earlier, or when there are news."""
        last, failures, soon = clock(), 0, 0.0
        while not self.scope.ended:
            gone = clock() - last
            due = max(self.claims.next_beat(self.heartbeat - gone), BEAT_GAP - gone)
            if soon:
                due = min(due, soon - gone)
            if failures:
                due = min(max(due, BEAT_GAP * 2 ** min(failures - 1, 3) - gone), self.heartbeat)
            with self._pulse:
                if due > 0 and not self._news:
                    # A new claim may want a heartbeat earlier; a second is less than any interval.
                    self._pulse.wait(min(due, 1.0))
                if self._news:
                    self._news, soon = False, BEAT_GAP
                    continue
                if due > 0:
                    continue
            last = clock()
            try:
                self._beat()
            except FairlaneError as error:
                if self.ends_with(error) or self.scope.ended:
                    return
                failures += 1
                self.unanswered = True
                logger.debug("heartbeat %d failed: %s", failures, error)
                self._reachability.failed("cannot reach the cluster", HEARTBEAT_PATIENCE, error)
                continue
            self._reachability.reached()
            failures, self.unanswered = 0, False
            # The news may be about a claim that is still on its way to us: ask again, until it is here.
            soon = soon * 2 if self._ghosts and soon * 2 < self.heartbeat else 0.0

    def _beat(self) -> None:
        listed = self.claims.listed()
        unlisted: set[int] = set()
        for start in range(0, len(listed), FENCES) or (0,):
            part = listed[start : start + FENCES]
            message = {"session": self.id, "fences": [str(claim.fence) for claim in part]}
            answer, sent = self._send_beat(message)
            self.paused = answer.get("draining", False)
            for claim, status in zip(part, answer.get("statuses", []), strict=True):
                if status == "CLAIM_STATUS_LOST":
                    self.claims.stop(claim, ClaimLost, State.LOST)
                    continue
                self.claims.renew(claim, sent)
                if status == "CLAIM_STATUS_CANCELLED":
                    self.claims.stop(claim, Cancelled)
            unlisted.update(int(fence) for fence in answer.get("unlisted", []))
        self._settle_ghosts(unlisted)

    def _send_beat(self, message: Message) -> tuple[Message, float]:
        """Declare that the worker can resume jobs, so that a cluster learns it after an upgrade without a restart of the worker."""
        if clock() >= self._undeclared_until:
            try:
                return run(self.core.once("WorkerService/Heartbeat", {**message, "resumable": True}, self.beat_limit, self.scope))
            except FairlaneError as error:
                if not is_unknown_field(error):
                    raise
                self._undeclared_until = clock() + UNDECLARED
        return run(self.core.once("WorkerService/Heartbeat", message, self.beat_limit, self.scope))

    def _settle_ghosts(self, unlisted: set[int]) -> None:
        """Release claims that the cluster counts as ours although we do not hold them, once no unanswered call can still bring them.

        Else an answer that never arrived would take a slot for as long as the worker lives.
        """
        known, release = {}, []
        for fence in unlisted:
            horizon = self._ghosts.get(fence, self.book.next)
            # In this order: a call puts what it brings into the table before its number counts as answered.
            if self.book.claim_open_below(horizon):
                known[fence] = horizon
                if fence not in self._ghosts:
                    self.book.settle_below(horizon)
            elif not self.claims.holds(fence):
                release.append(fence)
        self._ghosts = known
        if release:
            logger.info("releasing claims whose response never arrived: %s", release)
            self._go("release", lambda: self.release(release))

    # ---- calls with a number

    def numbered(self, method: str, message: Message, call: Call, scope: Scope, *, claims: bool) -> tuple[Message, Ticket]:
        """Send a call until it is answered. Its number is open until the caller ends the ticket."""
        ticket = run(self.core.begin(self.book, scope, brings_claim=claims))
        try:
            if call.waits:
                call.failed = prober(self._poke)
                ticket.settle = call.settle
                if ticket.asked_to_settle or self.idle_watch.check:
                    call.settle()

            def build(settling: bool) -> Message:
                whole = {"session": self.id, "number": str(ticket.number), "lowest": str(self.book.lowest), **message}
                if settling:
                    whole.pop("waitMs", None)
                return whole

            return run(self.core.call(f"WorkerService/{method}", build, call=call, scope=scope)), ticket
        except BaseException as error:
            self.book.end(ticket)
            if isinstance(error, FairlaneError):
                self.ends_with(error)
            raise

    def release(self, fences: list[int]) -> None:
        """Give claims back; no attempt is charged."""
        try:
            message = {"fences": [str(fence) for fence in fences]}
            _, ticket = self.numbered("Release", message, Call(), self.scope, claims=False)
            self.book.end(ticket)
        except FairlaneError as error:
            if not self.scope.ended:
                logger.warning("could not release claims %s: %s", fences, error)
