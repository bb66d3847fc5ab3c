"""Sends the checkpoint requests of a worker's claim to the cluster."""

from __future__ import annotations

import contextlib
import functools
import math
import threading
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Literal

from .._control import explaining_old_nodes
from .._errors import FairlaneError
from .._network._core import ATTEMPT, Call, Message, Scope
from .._network._http import clock, run
from .._run import Cancelled, ClaimLost, Draining, Stopped
from .._workers._lease import Claim, State
from ._checkpoints import AWAIT, ENQUEUE, LIST, SAVE, Checkpoints
from ._child_requests import QUOTA_REASONS
from ._grants import Grants
from ._running_steps import RunningSteps
from ._threads import in_thread

if TYPE_CHECKING:
    from .._workers._session import Session

QUOTA_PATIENCE = 60.0  # seconds for which a save is resent while a quota rejects it
QUOTA_PAUSE = 1.0  # seconds between those requests
COST_PATIENCE = 3.0  # seconds for which reporting the cost can delay a release
GRANT_PATIENCE = 0.1  # seconds after which a waiting step checks whether it has been cancelled
_CONFIRMATIONS = 3  # before one step; a cluster that is slower than a third of the lease must not prevent all steps


class ClaimCheckpoints(Checkpoints):
    """Resends each request through outages. A save continues after the handler is told to stop, because its work is already paid."""

    def __init__(self, session: Session, claim: Claim) -> None:
        count, records = (int(claim.message.get(name, 0)) for name in ("checkpoints", "replayRecords"))
        super().__init__(claim.id, count, records, session.core.config.payloads, session.children)
        self._session = session
        self._claim = claim
        self._confirmed = -math.inf  # when the latest successful save was sent
        self._confirming = threading.Lock()
        self._must_release = False  # the cluster has no space for another step
        self.grants = Grants(claim, self._sequence)
        self._running = RunningSteps()
        self._reporting = False  # a report of the running steps is in flight

    def _is_confirmed(self) -> bool:
        return clock() - self._confirmed < self._claim.lease / 3

    def _confirm(self) -> None:
        with self._confirming:
            # The process can also be frozen while the response is on its way, so look at the clock again afterwards.
            for _ in range(_CONFIRMATIONS):
                if self._is_confirmed():
                    break
                self._send(SAVE, {**self._stamp(), "startsStep": True})
        if why := self._claim.why:
            raise why

    def begin_step(self) -> tuple[bool, bool]:
        self._confirm()
        return self._step_conditions()

    def try_begin_step(self) -> tuple[bool, bool] | None:
        return self._step_conditions() if self._is_confirmed() and not self._claim.why else None

    def _step_conditions(self) -> tuple[bool, bool]:
        return self._must_release or self._session.draining, self.grants.revision >= 0

    def enter_step(self, step: int, parent: int, replays: bool) -> bool:
        return self.grants.enter(step, parent, replays, functools.partial(self._send, AWAIT))

    def await_grant(self, step: int) -> Literal["start", "wait", "release"]:
        if self._must_release or self._session.draining:
            return "release"
        if self.grants.take(step, GRANT_PATIENCE):
            self._confirm()
            return "start"
        return "release" if self.grants.has_waited_too_long() else "wait"

    def leave_step(self, step: int) -> None:
        self.grants.leave(step)

    def _stamp(self) -> Message:
        # After a stop, the cluster keeps its list, so that it can name the step that was interrupted.
        return self._running.stamp(self.grants.stamp) if self._replay and not self._claim.why else self.grants.stamp()

    def note_step(self, step: int, name: str = "", ancestors: Sequence[int] = ()) -> None:
        self._running.note(step, name, ancestors)

    def report_steps(self) -> float:
        """Report newly slow steps in the background, and return the seconds until the next may be due. Only one thread calls this."""
        if self._reporting or not self._replay or self._claim.why:
            return math.inf
        if delay := self._running.due_in():
            return delay
        self._reporting = True
        try:
            in_thread(self._send_report)
        except RuntimeError:  # the process cannot start another thread
            self._reporting = False
        return math.inf

    def _send_report(self) -> None:
        try:
            with contextlib.suppress(FairlaneError, Stopped):
                self.exchange({})
        finally:
            self._reporting = False

    def exchange(self, fields: Message) -> Message:
        if self._session.draining:
            fields.pop("awaitChildren", None)
        return super().exchange(fields)

    def save(self, *args: Any, **options: Any) -> Message:
        self._claim.saves.add(threading.get_ident())
        try:
            return super().save(*args, **options)
        finally:
            self._claim.saves.discard(threading.get_ident())

    def release(self) -> None:
        self._session.claims.stop(self._claim, Draining)
        raise self._claim.why or Draining

    def report_cost(self) -> None:
        """Try to store the attempt's cost, which a release cannot carry."""
        session = self._session
        message = {**self._credentials(SAVE), **self._stamp()}
        with contextlib.suppress(FairlaneError):
            run(session.core.call(SAVE, lambda _: message, call=Call(harmless=True), scope=session.scope, deadline=clock() + COST_PATIENCE))

    def report_busy(self, busy_ms: str) -> None:
        session = self._session
        message = {"session": session.id, "fence": str(self._claim.fence), "busyMs": busy_ms}

        def send() -> None:
            try:
                warning = run(session.core.call(SAVE, lambda _: message, call=Call(harmless=True), scope=session.scope)).get("warning")
            except FairlaneError as error:
                warning = f"cannot resume the job for a step or a wait that was called after its suspension: {error}"
            if warning and not session.scope.ended:
                self.warn(warning)

        threading.Thread(target=send, name="fairlane checkpoints", daemon=True).start()

    def _credentials(self, method: str) -> Message:
        claim = self._claim
        fields: Message = {"fence": str(claim.fence)} if method in (SAVE, AWAIT, ENQUEUE, LIST) else {}
        if method in (SAVE, AWAIT, ENQUEUE):
            fields["session"] = self._session.id
        if method in (SAVE, AWAIT) and claim.cost is not None:
            fields["cost"] = str(claim.cost)
        return fields

    def _send(self, method: str, message: Message, scope: Scope | None = None) -> Message:
        session, claim = self._session, self._claim
        give_up = math.inf
        while True:
            try:
                with explaining_old_nodes():
                    return self._call(method, message, scope or session.scope)
            except FairlaneError as error:
                if error.reason == "LOST_CLAIM" or session.ends_with(error) or session.scope.ended:
                    session.claims.stop(claim, ClaimLost, State.LOST)
                    raise claim.why or ClaimLost from None
                if error.reason == "JOB_CANCELLED":
                    session.claims.stop(claim, Cancelled)
                    raise Cancelled from None
                give_up = min(give_up, clock() + QUOTA_PATIENCE)
                if method not in (SAVE, AWAIT) or error.reason not in QUOTA_REASONS or claim.why or clock() >= give_up:
                    raise
            if claim.outage_stop:  # wait_stopped would return immediately
                session.scope_sleep(QUOTA_PAUSE)
            else:
                session.claims.wait_stopped(claim, QUOTA_PAUSE)

    def _call(self, method: str, message: Message, scope: Scope) -> Message:
        session, claim = self._session, self._claim
        sent = 0.0

        def build(_: bool) -> Message:
            nonlocal sent
            if claim.why and (claim.state is State.LOST or not message.keys() & {"checkpoints", "echoed"}):
                raise claim.why
            sent = clock()
            return {**message, **self._credentials(method)}

        call = Call(limit=ATTEMPT + int(message.get("waitMs", 0)) / 1000, harmless=True, waits=method == AWAIT)
        response = run(session.core.call(method, build, call=call, scope=scope))
        if method in (SAVE, AWAIT):
            self._replay |= response.get("replay", False)
            self._must_release |= response.get("release", False)
            claim.renewed |= response.get("renewed", False)
            self._confirmed = max(self._confirmed, sent)
            session.claims.renew(claim, sent)
            if response.get("cancelled"):
                session.claims.stop(claim, Cancelled)
            if (grant := response.get("grant")) is not None:
                self.grants.accept(grant)
        return response
