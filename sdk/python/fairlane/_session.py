"""One registration of a worker: its heartbeats, its leases, its lanes, and its orderly end.

Threads: one for heartbeats, one that watches the leases, one that hears of news, one that sends output, and one for each slot that has a
job or waits for one. None of them runs a handler but those of the slots, so heartbeats go on while a handler blocks.
"""

from __future__ import annotations

import base64
import threading
import weakref
from collections.abc import Callable
from datetime import timedelta
from typing import TYPE_CHECKING

from ._book import Book, Ticket
from ._core import Call, Core, Message, Scope, logger
from ._errors import FairlaneError, body_error
from ._http import clock, run
from ._key import is_key_refusal
from ._lease import Claim, Claims, State
from ._options import millis
from ._output import FINISH, UNACKNOWLEDGED, Output, Sender, cut
from ._run import Cancelled, ClaimLost, Discard, Draining, GiveBack, RetryAfter, Snooze

if TYPE_CHECKING:
    from ._worker import Worker

CLAIM_WAIT = 3.0  # seconds that a claim waits on the server; short, so that a suspended worker soon stops getting jobs
BEAT_GAP = 0.1  # seconds between two heartbeats, whatever is urgent
FENCES = 1024  # in one heartbeat
IDLE = 30.0  # seconds that a thread waits for another slot
GOODBYE = 5.0  # seconds for each of the last calls: a cluster that does not answer must not hold up a shutdown
ERROR = 16 << 10  # bytes of a reported error


class Session:
    """A session of a worker, until the cluster or the worker ends it."""

    def __init__(self, worker: Worker, core: Core, answer: Message) -> None:
        self.worker = worker
        self.core = core
        self.id: str = answer["session"]
        self.heartbeat = int(answer.get("heartbeatMs", 20_000)) / 1000
        # A server that hangs must not cost the leases: then another node is asked.
        self.beat_limit = min(max(self.heartbeat * 0.75, 0.5), 5.0)
        self.book = Book(self.id)
        self.claims = Claims()
        self.sender = Sender(self)
        self.scope = Scope(core.io, patient=True)  # all calls
        self.taking = Scope(core.io, patient=True)  # claims that wait
        self.ended: FairlaneError | None = None  # why the cluster ended the session
        self.draining = False  # we are going: no new job is begun
        self.paused = False  # an operator drains us
        self.lock = threading.RLock()
        self.changed = threading.Condition(self.lock)  # of the lanes' counts, and of the end
        self._pulse = threading.Condition()  # of news, for the heartbeats
        self._news = False
        self.lanes = [Lane(self, index, int(lane["slots"])) for index, lane in enumerate(answer["lanes"])]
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
        self._go("heartbeats", self._beats)
        self._go("leases", self._watch)
        self._go("news", self._hear)
        self._go("output", self.sender.run)

    def take(self) -> None:
        """Take jobs from now on."""
        for lane in self.lanes:
            lane.more()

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
            logger.warning("no heartbeat response for three quarters of the lease; stopping job %d on this worker", claim.job.id)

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
                    asleep, nap = clock(), min(due, 1.0)
                    self._pulse.wait(nap)
                    self._tell_of_stall(clock() - asleep - nap)
                if self._news:
                    self._news, soon = False, BEAT_GAP
                    continue
                if due > 0:
                    continue
            last = clock()
            try:
                self._beat()
            except FairlaneError as error:
                if self.ends_with(error):
                    return
                failures += 1
                logger.debug("heartbeat %d failed: %s", failures, error)
                continue
            failures = 0
            # The news may be about a claim that is still on its way to us: ask again, until it is here.
            soon = soon * 2 if self._ghosts and soon * 2 < self.heartbeat else 0.0

    def _tell_of_stall(self, seconds: float) -> None:
        """Say why heartbeats are missing, if this thread could not run for so long."""
        if seconds > min([self.heartbeat, *(claim.beat for claim in self.claims.listed())]):
            logger.warning(
                "no thread of this process ran for %.1f s, so no heartbeats were sent: a handler's C code held the GIL, or "
                "the process was suspended. Jobs can lose their leases and run again. Run such handlers with Worker(..., processes=True)",
                seconds,
            )

    def _beat(self) -> None:
        listed = self.claims.listed()
        unlisted: set[int] = set()
        for start in range(0, len(listed), FENCES) or (0,):
            part = listed[start : start + FENCES]
            message = {"session": self.id, "fences": [str(claim.fence) for claim in part]}
            answer, sent = run(self.core.once("WorkerService/Heartbeat", message, self.beat_limit, self.scope))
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
                ticket.settle = call.settle
                if ticket.asked_to_settle:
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


class Lane:
    """One lane of a session. One of its free slots waits for a job; when it gets one, the next free slot waits.

    0 <= waiting <= 1, waiting <= taken <= slots.
    """

    def __init__(self, session: Session, index: int, slots: int) -> None:
        self.session = session
        self.index = index
        self.slots = slots
        self.taken = 0  # slots with a thread
        self.waiting = 0  # whether one of them waits for a job
        self.idle = 0  # threads without a slot
        self.calls = 0  # slots that such a thread is to take: calls <= idle
        self.called = threading.Condition(session.lock)
        self.ended = 0  # jobs so far
        self.backoff = 1.0

    def more(self) -> None:
        """Let another slot wait, if one is free and none does."""
        with self.session.changed:
            if self.waiting or self.taken == self.slots or self.session.draining or self.session.taking.ended:
                return
            self.taken += 1
            self.waiting = 1
            if self.idle > self.calls:
                # To start a thread would hold up the job that has just come.
                self.calls += 1
                self.called.notify()
                return
        self.session.start_thread(f"lane {self.index}", self._slots)

    def leave(self) -> None:
        """Let threads without a slot end, once no more jobs are taken."""
        with self.session.changed:
            self.called.notify_all()

    def _slots(self) -> None:
        """Serve one slot after the other."""
        session = self.session
        while True:
            self._slot()
            with session.changed:
                self.idle += 1
                self.called.wait_for(lambda: self.calls or session.taking.ended, IDLE)
                self.idle -= 1
                if not self.calls:
                    return
                self.calls -= 1

    def _slot(self) -> None:
        session = self.session
        try:
            while True:
                claim = self._claim()
                with session.changed:
                    self.waiting = 0
                    session.changed.notify_all()
                if not claim:
                    return
                self.more()
                while claim:
                    claim = self._run_one(claim)
                    with session.changed:
                        self.ended += 1
                        session.changed.notify_all()
                with session.changed:
                    if self.waiting or session.draining or session.taking.ended:
                        return
                    self.waiting = 1
        except Exception:
            logger.exception("a slot of lane %d failed", self.index)
            session.end(FairlaneError("SESSION_ENDED", "a slot failed"))
        finally:
            with session.changed:
                self.taken -= 1
                session.changed.notify_all()
            self.more()

    # ---- claims

    def _claim(self) -> Claim | None:
        """Ask until there is a job. None: no more jobs are taken."""
        session = self.session
        while not session.taking.ended and not session.draining:
            began = clock()
            try:
                claim, reason = self._ask()
            except FairlaneError as error:
                if session.taking.ended:
                    return None
                logger.warning("lane %d cannot claim a job: %s", self.index, error)
                self._pause()
                continue
            if claim:
                self.backoff = 1.0
                return claim
            if reason == "EMPTY_REASON_AT_CAPACITY":
                self._pause()
            elif reason == "EMPTY_REASON_DRAINING":
                session.paused = True
                while session.paused and not session.taking.ended and not session.draining:
                    run(session.taking.sleep(1))  # heartbeats say when that is over
            else:
                run(session.taking.sleep(0.05 - (clock() - began)))
        return None

    def _pause(self) -> None:
        """Back off, until a job of the lane ends."""
        session = self.session
        with session.changed:
            before = self.ended
            if session.changed.wait_for(lambda: self.ended != before or session.taking.ended or session.draining, self.backoff):
                self.backoff = 1.0
            else:
                self.backoff = min(self.backoff * 1.15, 10.0)

    def _ask(self) -> tuple[Claim | None, str]:
        session = self.session
        call = Call(limit=CLAIM_WAIT + 7, waits=True)
        message = {"lane": self.index, "waitMs": str(int(CLAIM_WAIT * 1000))}
        answer, ticket = session.numbered("Claim", message, call, session.taking, claims=True)
        try:
            return self._accept(call, answer), answer.get("reason", "")
        finally:
            session.book.end(ticket)

    def _accept(self, call: Call, answer: Message) -> Claim | None:
        """Put the claim of an answer into the table, before its number counts as answered."""
        if not answer.get("claim"):
            return None
        granted = call.first
        if not call.unknown:
            # After an unknown attempt the job may have been handed out to that one, before this one stopped waiting.
            granted = min(granted + int(answer.get("parkedMs", 0)) / 1000, clock())
        claim = Claim(answer["claim"], granted)
        claim.output = Output(self.session.sender, claim)
        self.session.claims.add(claim)
        return claim

    # ---- jobs

    def _run_one(self, claim: Claim) -> Claim | None:
        """Run a job to the end of its claim. The claim that it gives takes the same slot."""
        session, claims = self.session, self.session.claims
        if session.draining or not claims.start(claim):
            return self._leave(claim, claims.returned(claim))
        session.worker.tell("started", claim)
        began = clock()
        try:
            result, error = session.worker.execute(claim)
            if isinstance(error, GiveBack):
                error.pause.total_seconds()
            outcome(b"", error)
        except Exception as bad:  # a subclass of RetryAfter without a delay, a codec: the fault of this job, which must not end the others
            result, error = b"", RuntimeError(f"cannot report the handler's outcome: {bad!r}")
        session.worker.tell("returned", claim, error)
        if not claim.why:
            tell_outcome(claim, error, clock() - began)
        before = claims.returned(claim)
        if before is not State.HELD or (error is not None and claim.why is Draining):
            return self._leave(claim, before)
        if isinstance(error, GiveBack):
            logger.warning("releasing job %d: %s", claim.job.id, error)
            self._leave(claim, before)
            run(session.taking.sleep(error.pause.total_seconds()))
            return None
        return self._finish(claim, result, error)

    def _leave(self, claim: Claim, state: State) -> None:
        """End a claim that has no outcome."""
        if claim.output:
            claim.output.close()
        self.session.worker.tell("lost" if state is State.LOST else "released", claim)
        if state is not State.LOST:
            self.session.release([claim.fence])
        else:
            logger.warning("the claim on job %d was lost while it was running; its result is not stored", claim.job.id)
        self.session.claims.remove(claim)

    def _finish(self, claim: Claim, result: bytes, error: BaseException | None) -> Claim | None:
        """Report the outcome until the cluster has answered."""
        session = self.session
        assert claim.output
        message: Message = {"fence": str(claim.fence), **outcome(result, error)}
        if rest := claim.output.rest(min(max(FINISH - len(result), 0), UNACKNOWLEDGED)):
            message["rest"] = rest
        if not session.draining and not session.paused:
            message["next"] = {"lane": self.index}
        following, refused = None, None
        try:
            try:
                answer, following = self._send_finish(message)
            except FairlaneError as bad:
                if bad.reason not in ("TOO_LARGE", "INVALID_ARGUMENT", "MALFORMED"):
                    raise
                for name in ("success", "failure", "snooze"):
                    message.pop(name, None)
                # A result that cannot be stored would come again from another run. Of an error, the delay is too long.
                told = RuntimeError(f"{error!r} rejected: {bad}") if error else Discard(f"result rejected: {bad}")
                message.update(outcome(b"", told))
                answer, following = self._send_finish(message)
            if answer.get("error"):
                refused = body_error(answer["error"])
            elif answer.get("cancelled"):
                refused = FairlaneError("CANCELLED", "the job was cancelled")
        except FairlaneError as failed:
            refused = failed
        # Out of the table only now: until the answer, heartbeats keep the claim alive.
        session.claims.remove(claim)
        if refused:
            session.worker.refused(claim, refused)
        else:
            session.worker.tell("finished", claim)
        return following

    def _send_finish(self, message: Message) -> tuple[Message, Claim | None]:
        call = Call()
        answer, ticket = self.session.numbered("Finish", message, call, self.session.scope, claims=True)
        try:
            return answer, self._accept(call, answer.get("next") or {})
        finally:
            self.session.book.end(ticket)


def tell_outcome(claim: Claim, error: BaseException | None, seconds: float) -> None:
    """Log how a handler ended."""
    job = claim.job
    if error is None:
        logger.info("job %d %s succeeded in %.3g s", job.id, job.kind, seconds)
    elif isinstance(error, Snooze):
        logger.info("job %d %s was snoozed for %s", job.id, job.kind, error.delay)
    elif not isinstance(error, GiveBack):
        words = "was discarded" if isinstance(error, Discard) else "failed"
        logger.warning("job %d %s %s on attempt %d: %s", job.id, job.kind, words, job.attempt, error)


def outcome(result: bytes, error: BaseException | None) -> Message:
    """Say what a handler returned or raised, as the cluster takes it."""
    if error is None:
        return {"success": {"result": base64.b64encode(result).decode("ascii")}}
    if isinstance(error, Snooze):
        return {"snooze": {"delayMs": millis(max(error.delay, timedelta(0)))}}
    if isinstance(error, Discard):
        return {"failure": {"error": cut(error.why or "discarded", ERROR), "discard": True}}
    if isinstance(error, RetryAfter):
        return {
            "failure": {
                "error": cut(error.why or "the handler requested a retry", ERROR),
                "retryAfterMs": millis(max(error.delay, timedelta(0))),
            }
        }
    return {"failure": {"error": cut(str(error), ERROR)}}
