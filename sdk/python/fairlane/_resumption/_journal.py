"""Sends an attempt's outcomes and waits to the cluster, and queues them in the order that the cluster gives them."""

from __future__ import annotations

import math
import os
import threading
from collections.abc import Sequence
from typing import TYPE_CHECKING

from .._network._core import Message
from .._network._http import clock
from ._checkpoints import ERROR, PAGE, Checkpoints, Record
from ._history import History
from ._operation import Operation
from ._sequencer import Sequencer

if TYPE_CHECKING:
    from .._run import Sink

POLL_INTERVAL = 1.0  # seconds
MAX_POLLED_WITH_SAVE = 100  # waits
MAX_CHILDREN = 10_000  # in the waits of one request


class Journal:
    """Thread-safe. The methods block."""

    def __init__(self, sink: Sink, pid: int, sequencer: Sequencer) -> None:
        self.pid = pid or os.getpid()
        self.renewed = False  # no earlier attempt counts toward max_attempts
        self.next_poll = math.inf
        self._sink = sink
        self._sequencer = sequencer
        self._loading = threading.Lock()
        self._polling = threading.Lock()

    @property
    def checkpoints(self) -> Checkpoints:
        """The job's checkpoints."""
        if os.getpid() != self.pid:
            raise RuntimeError("a forked process cannot use the job's checkpoints; use them in the handler's own process")
        return self._sink.checkpoints()

    def load(self) -> None:
        """Read the job's records, once."""
        with self._loading:
            if not self._sequencer.loaded:
                history = History(self.checkpoints.records())
                with self._sequencer.lock:
                    self._sequencer.load(history)

    def save(self, step: Operation, type: str, value: bytes, output: bytes, seconds: float) -> Record:
        """Commit the value or the error of a step."""
        sequencer, position = self._sequencer, step.position()
        record = Record(type, step.key if type == ERROR else step.name, after=step.after, parent=position["parent"], fresh=True, shown=True)
        with sequencer.lock:
            waits = [one for one in self._blocked() if one.sent] if len(sequencer.blocked) <= MAX_POLLED_WITH_SAVE else []
        with sequencer.request():
            polls = [{"name": one.name} for one in waits]
            response = self.checkpoints.save(type, record.name, value, int(seconds * 1000), position, output, polls)
            with sequencer.lock:
                record.number = record.order = int(response.get("orders", [0])[0])
                sequencer.history.records[type, record.name] = record
                sequencer.history.has_errors |= type == ERROR and record.order > 0
                sequencer.queue(step, record)
                self._apply(waits, response)
        return record

    def _blocked(self) -> dict[Record, Operation]:
        return {one.record: one for one in self._sequencer.blocked if one.record}

    def send_waits(self, new: Record | None = None) -> None:
        """Poll the blocked waits. With ``new``, send only the waits that this attempt has not sent, if that is still one of them."""
        sequencer = self._sequencer
        with self._polling:
            if new and (new.sent or new.order):
                return
            with sequencer.lock:
                waits: dict[Record, Message] = {one: {} for one in sequencer.history.open_waits}
                for record, wait in self._blocked().items():
                    if not (new and record.sent):
                        waits[record] = {} if record.sent else {**wait.fields, **wait.position()}
                self.next_poll = min(self.next_poll if new else math.inf, clock() + POLL_INTERVAL)
                only_children = new and sequencer.is_idle() and all("children" in wait.fields for wait in sequencer.blocked)
            batches = _batches(waits)
            delay = {"awaitChildren": True} if only_children and len(batches) == 1 else {}
            for batch in batches:
                with sequencer.request():
                    response = self.checkpoints.exchange({"waits": [{"name": one.name, **waits[one]} for one in batch], **delay})
                    with sequencer.lock:
                        self._apply(batch, response)
                        sequencer.changed = clock() if new else sequencer.changed
                        for record in batch:
                            record.sent |= bool(waits[record])
            sequencer.history.open_waits = []

    def _apply(self, waits: Sequence[Record], response: Message) -> None:
        self.renewed |= response.get("renewed", False)
        for record, status in zip(waits, response.get("waits", ()), strict=False):
            if record.order:  # a later response has overtaken this one
                continue
            record.number, record.order, record.after = (int(status.get(name, 0)) for name in ("number", "order", "after"))
            record.fresh, record.timed_out, record.hold = True, status.get("timedOut", False), int(status.get("holdMs", 0)) / 1000
            self.next_poll = min(self.next_poll, clock() + (int(status.get("remainingMs", 0)) / 1000 or math.inf))
        for wait in list(self._sequencer.blocked) if waits else ():
            if wait.record and wait.record.order:
                self._sequencer.queue(wait, wait.record)
                wait.wake()


def _batches(waits: dict[Record, Message]) -> list[list[Record]]:
    """Split waits so that each request meets the cluster's limits."""
    batches: list[list[Record]] = []
    total = 0
    for record, fields in waits.items():
        children = len(fields.get("children", ()))
        if not batches or len(batches[-1]) == PAGE or total + children > MAX_CHILDREN:
            batches.append([])
            total = 0
        batches[-1].append(record)
        total += children
    return batches
