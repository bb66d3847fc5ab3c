"""A lane of a session: its slots claim jobs, run them and report their outcomes."""

from __future__ import annotations

import logging
import threading
from typing import TYPE_CHECKING

from .._conversion._payloads import MAX_PAYLOAD
from .._errors import FairlaneError, UnknownOutcome, body_error, is_unknown_field
from .._failure import free_locals
from .._network._core import Call, Message, logger
from .._network._http import clock, run
from .._run import Cancelled, Draining, GiveBack, TimedOut
from ._devices import NotStarted
from ._lease import Claim, State
from ._outcome import log_error, log_timeout, outcome, rejected, too_large
from ._output import FINISH, UNACKNOWLEDGED, Output

if TYPE_CHECKING:
    from ._session import Session

CLAIM_WAIT = 3.0  # seconds that a claim waits on the server; short, so that a suspended worker soon stops getting jobs
IDLE = 30.0  # seconds that a thread waits for another slot


class Lane:
    """One lane of a session. One of its free slots waits for a job; when it gets one, the next free slot waits.

    0 <= waiting <= 1, waiting <= taken <= slots.
    """

    def __init__(self, session: Session, index: int, slots: int, *, counts_memory: bool) -> None:
        self.session = session
        self.runner = session.worker._runner
        self.index = index
        self.slots = slots
        self.counts_memory = counts_memory  # the worker has a memory budget, or the lane a cap
        self.taken = 0  # slots with a thread
        self.waiting = 0  # whether one of them waits for a job
        self.idle = 0  # threads without a slot
        self.calls = 0  # slots that such a thread is to take: calls <= idle
        self.called = threading.Condition(session.lock)
        self.ended = 0  # jobs so far
        self.backoff = 1.0
        self.backing_off = False

    def more(self) -> None:
        """Let another slot wait, if one is free and none does."""
        with self.session.changed:
            if self.waiting or self.session.draining or self.session.taking.ended or self.session.idle_watch.is_empty(self.index):
                return
            if self.taken + self.session.worker._left_behind(self.index) >= self.slots:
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
                session.idle_watch.started()
                self.more()
                while claim:
                    claim = self.runner.contexts.new().run(self._run_one, claim)
                    self.ended += 1  # only a change matters, so a lost update does no harm
                    if self.backing_off:
                        with session.changed:
                            session.changed.notify_all()
                with session.changed:
                    session.idle_watch.ended()
                    if self.waiting or session.draining or session.taking.ended:
                        return
                    self.waiting = 1
        except Exception:
            logger.exception("a slot of lane %d failed", self.index)
            session.end(FairlaneError("SESSION_ENDED", "a slot failed"))
        finally:
            self.runner.unreserve()
            with session.changed:
                self.taken -= 1
                session.changed.notify_all()
            self.more()

    # ---- claims

    def _claim(self) -> Claim | None:
        """Ask until there is a job. None: no more jobs are taken."""
        session, watch = self.session, self.session.idle_watch
        while not session.taking.ended and not session.draining and not watch.is_empty(self.index):
            if not self.runner.reserve(0.25):
                continue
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
                while session.paused and not session.taking.ended and not session.draining and not watch.check:
                    run(session.taking.sleep(1))  # heartbeats say when that is over
            elif not watch.check:
                run(session.taking.sleep(0.05 - (clock() - began)))
        return None

    def _pause(self) -> None:
        """Back off, until a job of the lane ends."""
        session = self.session
        with session.changed:
            before, self.backing_off = self.ended, True
            if session.changed.wait_for(lambda: self.ended != before or session.taking.ended or session.draining, self.backoff):
                self.backoff = 1.0
            else:
                self.backoff = min(self.backoff * 1.15, 10.0)
            self.backing_off = False

    def _ask(self) -> tuple[Claim | None, str]:
        session = self.session
        call = Call(limit=CLAIM_WAIT + 7, waits=True)
        message = {"lane": self.index, "waitMs": str(int(CLAIM_WAIT * 1000))}
        if check := session.idle_watch.check:
            call.settle()
        answer, ticket = session.numbered("Claim", message, call, session.taking, claims=True)
        try:
            if check and answer.get("reason") in ("EMPTY_REASON_NOTHING", "EMPTY_REASON_DRAINING"):
                check.empty.add(self.index)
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
        if not self.counts_memory and claim.memory:
            self.runner.warn(
                "memory budget",
                f"job {claim.id} {claim.kind} declares memory, but the worker has no memory budget, so it can run more jobs than fit; "
                "set Worker(memory=...) or --memory",
            )
        self.runner.tell("started", claim)
        began = clock()
        size, report, pause = self._attempt(claim)
        seconds = clock() - began
        if "success" not in report or claim.state is State.CUT:
            self._await_saves(claim)
        if "suspend" not in report:
            session.children.drop(claim.id)
        before = claims.returned(claim)
        if before is not State.HELD or ("success" not in report and (claim.why is Draining or claim.outage_stop)):
            return self._leave(claim, before)
        if pause is not None and (claim.cost is None or claim.why is not Cancelled):  # a release does not charge limits the cost
            self._leave(claim, before)
            self.runner.unreserve()
            run(session.taking.sleep(pause))
            return None
        return self._finish(claim, report, size, seconds)

    def _await_saves(self, claim: Claim) -> None:
        """Keep the end of a claim from overtaking the saves that an outage has delayed."""
        if claim.outage_stop or self.session.unanswered:
            while claim.saves and claim.state is not State.LOST:
                self.session.scope_sleep(0.05)

    def _attempt(self, claim: Claim) -> tuple[int, Message, float | None]:
        """Run the handler. Returns the size of its result, its outcome, and the pause in seconds if it gave the job back."""

        def stopped() -> bool:
            return bool(claim.why or claim.outage_stop or self.session.draining)

        error, pause = None, None
        try:
            result, error = self.runner.execute(claim, self.session.claims, stopped)
            if isinstance(error, GiveBack):
                pause = error.pause.total_seconds()
            report = outcome(result if len(result) <= MAX_PAYLOAD else b"", error)
        except Exception as bad:  # such as a subclass of RetryAfter without a delay: this job's fault must not end the others
            free_locals(error)
            result, error = b"", RuntimeError(f"cannot report the handler's outcome: {bad!r}")
            report = outcome(result, error)
        self.runner.tell("returned", claim, error)
        if error is not None:
            if isinstance(error, NotStarted):
                if claim.job.limited_by and claim.why is not Cancelled:
                    claim.cost = 0  # or its limits would keep the estimate of an attempt that did nothing
            elif pause is not None:
                logger.warning("releasing job %d: %s", claim.id, str(error))
            elif not claim.why and not claim.outage_stop:
                log_error(claim, error)
            free_locals(error)
            del error  # its traceback refers to this frame
        return len(result), report, pause

    def _leave(self, claim: Claim, state: State) -> None:
        """End a claim that has no outcome."""
        if claim.output:
            claim.output.close()
        self.runner.tell("lost" if state is State.LOST else "released", claim)
        if state is not State.LOST:
            if claim.output and claim.cost is not None:
                claim.output.checkpoints().report_cost()
            self.session.release([claim.fence])
        elif claim.why is TimedOut:
            log_timeout(claim)
        else:
            logger.warning("the claim on job %d was lost while it was running; its result is not stored", claim.id)
        self.session.claims.remove(claim)

    def _finish(self, claim: Claim, report: Message, size: int, seconds: float) -> Claim | None:
        """Report the outcome until the cluster has answered."""
        following, refused, replaced = None, None, None
        try:
            answer, following, replaced = self._report(claim, report, size)
            if answer.get("error"):
                refused = body_error(answer["error"])
            elif answer.get("cancelled"):
                refused = FairlaneError("CANCELLED", "the job was cancelled")
        except FairlaneError as failed:
            refused = failed.with_traceback(None)
        # Out of the table only now: until the answer, heartbeats keep the claim alive.
        self.session.claims.remove(claim)
        if refused and refused.reason == "CANCELLED":
            logger.info("job %d was cancelled", claim.id)
        elif refused and refused.reason == "LOST_CLAIM" and claim.is_overdue():
            log_timeout(claim)
        elif refused:
            logger.warning("the outcome of job %d was rejected: %s", claim.id, refused)
        elif replaced:
            what = "result" if size else "outcome"
            level = logging.ERROR if "success" in report else logging.WARNING  # a job is not retried for its result
            logger.log(level, "job %d %s failed because its %s was rejected: %s", claim.id, claim.kind, what, replaced)
        elif "success" in report:
            logger.info("job %d %s succeeded in %.3g s", claim.id, claim.kind, seconds)
        self.runner.tell("refused" if refused or replaced else "finished", claim, refused or replaced)
        return following

    def _report(self, claim: Claim, report: Message, size: int) -> tuple[Message, Claim | None, FairlaneError | None]:
        """Send the outcome, or a failure if it is rejected. Returns the response, the next claim, and the rejection."""
        assert claim.output
        rejection = too_large(size) if size > MAX_PAYLOAD else None
        rest = claim.output.rest(min(max(FINISH - size, 0), UNACKNOWLEDGED))
        cost = {} if claim.cost is None else {"cost": str(claim.cost)}
        lost = claim.output.rejection
        while True:
            if lost and "success" in report and not rejection:
                report.clear()  # the caller logs what was reported
                report.update(outcome(b"", lost))
                log_error(claim, lost)
            message = {"fence": str(claim.fence), **cost, **(rejected(report, size, rejection) if rejection else report)}
            if rest:
                message["rest"] = rest
            if not self.session.draining and not self.session.paused and self.runner.reserve(0):
                message["next"] = {"lane": self.index}
            try:
                return *self._send_finish(message), rejection
            except FairlaneError as error:
                cause = error.__cause__ if isinstance(error, UnknownOutcome) else error
                if not isinstance(cause, FairlaneError) or cause.reason not in ("TOO_LARGE", "INVALID_ARGUMENT", "MALFORMED"):
                    raise
                if is_unknown_field(cause) and (cost or "limit" in report.get("snooze", ())):  # an older cluster has no limits
                    cost = {}
                    report.get("snooze", {}).pop("limit", None)
                elif rest and cause.reason == "TOO_LARGE":  # the outcome may fit without the output
                    lost = self.session.sender.flush(claim, rest)
                    rest = None
                elif rejection:
                    raise
                else:
                    rejection = cause.with_traceback(None)
                    rejection.__context__ = None  # its frames hold the request

    def _send_finish(self, message: Message) -> tuple[Message, Claim | None]:
        call = Call()
        answer, ticket = self.session.numbered("Finish", message, call, self.session.scope, claims=True)
        try:
            return answer, self._accept(call, answer.get("next") or {})
        finally:
            self.session.book.end(ticket)
