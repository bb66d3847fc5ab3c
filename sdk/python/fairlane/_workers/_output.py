"""The output and the progress of running jobs, on their way to the cluster."""

from __future__ import annotations

import base64
import copy
import heapq
import math
import re
import threading
from collections import OrderedDict
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from .._errors import FairlaneError, body_error
from .._network._core import Call, from_bytes, logger
from .._network._http import clock, run
from .._results import LIST_PREREQUISITES, decode_page, page_request
from .._resumption._claim_checkpoints import ClaimCheckpoints
from .._run import Cancelled, ClaimLost, Stopped, TimedOut
from ._lease import Claim, State

if TYPE_CHECKING:
    from ._session import Session

# Buffered text is sent when it contains a mark or exceeds FLUSH_BYTES, or after the output interval.
# That is FLUSH_AFTER, unless the handler sets another.
MARKS = re.compile(rb"[\n.?!,]")
FLUSH_BYTES = 100
FLUSH_AFTER = 0.25

UNACKNOWLEDGED = 1 << 20  # bytes of one run; with more, write waits
FINISH = (2 << 20) - (64 << 10)  # bytes of result and output in one finish
APPEND = 256 << 10  # bytes in one call
MIN_APPEND = 256  # bytes in one call, when a proxy rejects larger ones
PART = 100  # bytes that a part takes without its data and report
PATIENCE = 60.0  # seconds for which rejected output is sent again
PARTS = 1024  # in one call
GAP = 0.01  # seconds between the starts of two calls, unless the second is urgent
PROGRESS_GAP = 0.25  # seconds between two reports of one run
MESSAGE = 1 << 10  # bytes of a report's words
_RETURNED = RuntimeError("the job's output is closed because the handler has returned")


def cut(text: str, most: int) -> str:
    """Shorten text to so many bytes of UTF-8."""
    return text.encode("utf-8", "replace")[:most].decode("utf-8", "ignore")


@dataclass(order=True, slots=True)
class _Timer:
    """An entry in the sender's heap. A cancelled timer stays there until it expires, without its output."""

    at: float
    output: Output | None = field(compare=False)


class Output:
    """What one run has written and the cluster has not acknowledged: the ``Sink`` of its Run. The sender's lock guards it."""

    _checkpoints: ClaimCheckpoints | None = None
    rejection: FairlaneError | None = None  # why some output is lost, which fails the attempt
    _timer: _Timer | None = None
    _interval = FLUSH_AFTER

    def __init__(self, sender: Sender, claim: Claim) -> None:
        self._sender = sender
        self.claim = claim
        self.base = 0  # offset of the first byte of kept
        self.kept = bytearray()
        self.ready = 0  # bytes of kept that are to be sent now
        self.due = 0.0  # when the rest is to be sent
        self.report: dict[str, Any] | None = None
        self.next_report = 0.0
        self.closed: BaseException | None = None
        self.used = False

    def _unwanted(self) -> bool:
        # While the worker drains, a handler may still write.
        return self.claim.why in (ClaimLost, TimedOut, Cancelled)

    def _check(self) -> None:
        if self.claim.why and self._unwanted():
            raise self.claim.why
        if self.closed:
            raise copy.copy(self.closed)  # a stored exception would keep the handler's frames

    def write(self, data: bytes, wait: bool) -> None:
        """Take all of data, or raise."""
        changed, self.used = self._sender.changed, True
        with changed:
            for start in range(0, len(data), UNACKNOWLEDGED) or (0,):
                part = data[start : start + UNACKNOWLEDGED]
                while True:
                    self._check()
                    if not wait or len(self.kept) + len(part) <= UNACKNOWLEDGED:
                        break
                    self._flush()
                    changed.wait(1)  # a stop is no change of the output
                first = len(self.kept) == self.ready
                self.kept += part
                if not self._interval or MARKS.search(part) or len(self.kept) - self.ready > FLUSH_BYTES:
                    self._flush()
                    continue
                now = clock()
                if first or now + self._interval < self.due:
                    self.due = now + self._interval
                    self.schedule(now)

    def set_interval(self, seconds: float) -> None:
        """Set the output interval of later writes."""
        self._interval = seconds

    def _flush(self) -> None:
        self.ready = len(self.kept)
        if self.ready:
            self._sender.enqueue(self)

    def urgent(self) -> bool:
        """Return whether the text must not wait for GAP: its interval is shorter, or it fills a call, so the handler may be blocked."""
        return (bool(self.kept) and self._interval < GAP) or len(self.kept) >= APPEND

    def crowded(self) -> bool:
        """Return whether ``room`` would wait."""
        return len(self.kept) > UNACKNOWLEDGED // 2

    def room(self) -> None:
        """Wait until half of the room is free."""
        with self._sender.changed:
            while self.crowded():
                self._check()
                self._sender.changed.wait(1)

    def progress(self, fraction: float, message: str) -> None:
        """Keep the latest report."""
        fraction = 0.0 if math.isnan(fraction) else min(max(float(fraction), 0.0), 1.0)
        self.used = True
        with self._sender.changed:
            if not self.closed and not self.claim.why:
                self.report = {"fraction": fraction, "message": cut(message.replace("\0", ""), MESSAGE)}
                self.schedule(clock())

    def set_cost(self, cost: int) -> None:
        """Keep the actual cost for the outcome."""
        self.claim.cost = cost
        if self._checkpoints:
            self._checkpoints.grants.note_cost()

    def prerequisites(self, after: int) -> dict[str, Any]:
        """Read a page of the job's prerequisites. The request is retried until the handler is told to stop."""
        session, claim = self._sender.session, self.claim

        def build(_: bool) -> dict[str, Any]:
            if claim.why:
                raise claim.why
            return page_request(claim.id, after)

        try:
            page = run(session.core.call(LIST_PREREQUISITES, build, call=Call(harmless=True), scope=session.scope))
        except FairlaneError:
            if claim.why:
                raise claim.why from None
            raise
        return decode_page(session.core.config.payloads, page)

    def checkpoints(self) -> ClaimCheckpoints:
        """Return the claim's checkpoints."""
        return self._checkpoints or vars(self).setdefault("_checkpoints", ClaimCheckpoints(self._sender.session, self.claim))

    def report_steps(self) -> float:
        """See ``ClaimCheckpoints.report_steps``."""
        return self._checkpoints.report_steps() if self._checkpoints else math.inf

    def why(self, within: float) -> type[Stopped] | None:
        """Tell why the run should end."""
        if within > 0:
            self._sender.session.claims.wait_stopped(self.claim, within)
        return self._sender.session.claims.observe(self.claim)

    def peek(self) -> type[Stopped] | None:
        """Like ``why``, but ignore an outage stop that the handler has not observed."""
        return self.claim.why

    @property
    def partial(self) -> bool:
        """Whether the handler has observed an outage stop."""
        return self.claim.state is State.CUT

    def rest(self, most: int) -> dict[str, Any] | None:
        """Close the output and give what is not acknowledged, to go with the outcome. If that is more than most, wait."""
        if not self.used:
            # Most jobs write nothing, and need not take the lock that all of them share. A write sets used before it reads closed.
            self.closed = _RETURNED
            if not self.used:
                return None
        with self._sender.changed:
            while len(self.kept) > most and not self._unwanted() and not self._sender.over:
                self._flush()
                self._sender.changed.wait(1)
            rest = {"offset": str(self.base), "data": from_bytes(self.kept)} if self.kept and len(self.kept) <= most else None
            self.close()
            return rest

    def reject(self, why: FairlaneError) -> None:
        """Give up on the remaining output, unless it has already left with the outcome. The handler's next write raises."""
        if not self.closed:
            self.closed = self.rejection = FairlaneError("OUTPUT_REJECTED", f"the job's output was rejected: {why}")

    def close(self) -> None:
        """Take and send nothing more."""
        with self._sender.changed:
            self.closed = self.closed or _RETURNED
            if self.kept:
                self._sender.changed.notify_all()  # who waits for room; most jobs have no output, and wake nobody
            self.kept.clear()
            self.ready = 0
            self.report = None
            self._sender.queue.pop(self, None)
            self._cancel_timer()

    def schedule(self, now: float) -> None:
        """Queue the output if text or a report is due, or else set its timer. The sender calls this again after each part."""
        wait = self.wait(now)
        if wait == 0:
            self._sender.enqueue(self)
        elif now + wait < (self._timer.at if self._timer else math.inf):
            self._cancel_timer()
            self._timer = _Timer(now + wait, self)
            self._sender.add_timer(self._timer)

    def expire(self, now: float) -> None:
        """Act on the timer. The text for which it was set may have been sent already."""
        self._timer = None
        self.schedule(now)

    def _cancel_timer(self) -> None:
        if self._timer:
            self._timer.output = None
            self._timer = None

    def wait(self, now: float) -> float:
        """Seconds until something is to be sent; infinite: nothing waits."""
        wait = math.inf
        if len(self.kept) > self.ready:
            if now >= self.due:
                self.ready = len(self.kept)
            else:
                wait = self.due - now
        if self.ready:
            return 0
        return min(wait, max(self.next_report - now, 0)) if self.report else wait

    def part(self, most: int, now: float) -> dict[str, Any]:
        """Make what is sent now."""
        part: dict[str, Any] = {"fence": str(self.claim.fence), "offset": str(self.base)}
        if data := self.kept[: min(self.ready, most)]:
            part["data"] = from_bytes(data)
        if self.report and now >= self.next_report:
            part["progress"] = self.report
            self.next_report = now + PROGRESS_GAP
        return part

    def acknowledge(self, end: int, report: dict[str, Any] | None) -> bool:
        """Say that the cluster has everything below end. False: it has less than before, which cannot be made good."""
        if report is not None and self.report is report:
            self.report = None
        if end < self.base:
            return False
        known = min(end - self.base, len(self.kept))
        del self.kept[:known]
        self.base += known
        self.ready = max(self.ready - known, 0)
        return True


class Sender:
    """Sends the output of all runs of a session.

    One call is in flight at a time, and whatever becomes ready meanwhile shares the next one. That starts GAP after the
    previous one at the earliest, unless an output is urgent. Each part has its offset, so a call is safe to retry.
    """

    def __init__(self, session: Session) -> None:
        self.session = session
        self.changed = threading.Condition(threading.RLock())
        self.queue: OrderedDict[Output, None] = OrderedDict()  # the outputs that have something ready, oldest first
        self._timers: list[_Timer] = []  # a heap
        self._urgent = False  # an urgent output was queued since the queue was last empty
        self._next_call = -math.inf  # the end of the current GAP
        self.over = False
        self._max_bytes = APPEND
        self._rejected_since = 0.0

    def end(self) -> None:
        """Send nothing more."""
        with self.changed:
            self.over = True
            self.changed.notify_all()

    def enqueue(self, output: Output) -> None:
        """Include an output in the next call. The caller holds the lock."""
        if not self.queue:
            self.changed.notify_all()
        self.queue[output] = None
        if not self._urgent and output.urgent():
            self._urgent = True
            self.changed.notify_all()

    def add_timer(self, timer: _Timer) -> None:
        """Start a timer. The caller holds the lock."""
        heapq.heappush(self._timers, timer)
        if self._timers[0] is timer:
            self.changed.notify_all()

    def flush(self, claim: Claim, rest: dict[str, Any]) -> FairlaneError | None:
        """Send what ``Output.rest`` returned in calls of its own, and wait for that. Returns the rejection, if any."""
        output = Output(self, claim)
        output.base, output.kept, output.used = int(rest["offset"]), bytearray(base64.b64decode(rest["data"])), True
        output.rest(0)
        return output.rejection

    def run(self) -> None:
        """Send until the session ends."""
        pause = 0.0
        while True:
            flights = self._gather()
            if flights is None:
                return
            accepted = self._deliver(flights)
            with self.changed:
                now = clock()
                for output, _ in flights:
                    output.schedule(now)
            if accepted:
                pause = 0.0
            else:
                pause = min(max(2 * pause, 0.25), 5.0)
                self.session.scope_sleep(pause)

    def _gather(self) -> list[tuple[Output, dict[str, Any]]] | None:
        """Wait until there is something to send. None: the session has ended."""
        with self.changed:
            while not self.over:
                now, room = clock(), self._max_bytes
                while self._timers and self._timers[0].at <= now:
                    if expired := heapq.heappop(self._timers).output:
                        expired.expire(now)
                if self.queue and not self._urgent and now < self._next_call:
                    self.changed.wait(min(self._next_call, self._timers[0].at if self._timers else math.inf) - now)
                    continue
                flights: list[tuple[Output, dict[str, Any]]] = []
                while self.queue and len(flights) < PARTS and room > 0:
                    output, _ = self.queue.popitem(last=False)
                    if output.wait(now) > 0:  # the previous call took what was ready
                        output.schedule(now)
                        continue
                    part = output.part(room, now)
                    flights.append((output, part))
                    room -= _size(part)
                self._urgent = self._urgent and bool(self.queue)
                if flights:
                    self._next_call = now + GAP
                    return flights
                self.changed.wait(self._timers[0].at - now if self._timers else None)
        return None

    def _deliver(self, flights: list[tuple[Output, dict[str, Any]]]) -> bool:
        session = self.session
        message = {"session": session.id, "parts": [part for _, part in flights]}
        call = Call(limit=session.beat_limit, harmless=True, waits=True)
        try:
            answer = run(session.core.call("WorkerService/AppendOutput", lambda _: message, call=call, scope=session.scope))
        except FairlaneError as error:
            return not session.ends_with(error) and not session.scope.ended and self._rejected(flights, error)
        self._rejected_since = 0.0
        refused = [
            self._settle(output, part, status, call.first) for (output, part), status in zip(flights, answer["statuses"], strict=True)
        ]
        errors = [error for error in refused if error]
        if errors:
            logger.warning("job output rejected: %s", errors[0])
        return not errors

    def _rejected(self, flights: list[tuple[Output, dict[str, Any]]], error: FairlaneError) -> bool:
        """Handle the rejection of a whole call, and report whether the next one can follow immediately."""
        too_large = error.reason == "TOO_LARGE"
        if too_large and self._max_bytes > MIN_APPEND:
            if self._max_bytes == APPEND:
                logger.warning("job output rejected; sending it in smaller pieces: %s", error)
            self._max_bytes = max(min(self._max_bytes, sum(_size(part) for _, part in flights)) // 2, MIN_APPEND)
            return True
        self._rejected_since = self._rejected_since or clock()
        if not too_large and clock() - self._rejected_since < PATIENCE:
            logger.warning("job output rejected; keeping it and retrying: %s", error)
            return False
        self._rejected_since = 0.0
        for output, part in flights:
            with self.changed:
                if "progress" in part and (too_large or "data" not in part):
                    output.report = None
                    lost = "a progress report"
                else:
                    output.reject(error)
                    output.close()
                    lost = "the remaining output"
            logger.warning("dropped %s of job %d: %s", lost, output.claim.id, error)
        return True

    def _settle(self, output: Output, part: dict[str, Any], status: dict[str, Any], sent: float) -> FairlaneError | None:
        """Hand the answer to one part to its output and its claim."""
        claims, claim = self.session.claims, output.claim
        word = status.get("status", "")
        if word == "CLAIM_STATUS_LOST":
            claims.stop(claim, ClaimLost, State.LOST)
            output.close()
            return None  # a finish may have overtaken the output that it brought itself
        claims.renew(claim, sent)
        if word == "CLAIM_STATUS_CANCELLED":
            claims.stop(claim, Cancelled)
        error = body_error(status["error"]) if status.get("error") else None
        with self.changed:
            end = int(status.get("end", 0))
            if output._unwanted():
                output.close()
            elif not error or error.reason == "OUTPUT_GAP":
                if not output.acknowledge(end, None if error else part.get("progress")):
                    error = FairlaneError("OUTPUT_GAP", f"the cluster has output up to offset {end} but had acknowledged {output.base}")
                    output.reject(error)
            elif error.reason != "STATE_FULL":  # else it is kept until there is room
                output.reject(error)
            if output.closed:
                output.close()
            self.changed.notify_all()
        return error


def _size(part: dict[str, Any]) -> int:
    """Estimate the bytes of a part before encoding."""
    return PART + len(part.get("data", "")) * 3 // 4 + len(part.get("progress", {}).get("message", "").encode())
