"""The steps, errors and waits that a job has recorded, and which of them the handler has called in this attempt."""

from __future__ import annotations

import hashlib
import heapq
import math
from collections import deque
from collections.abc import Sequence

from ._checkpoints import ERROR, STEP, WAIT, Record


def key_hash(key: str) -> str:
    """Return the part of a nested call's key that identifies the enclosing call."""
    return hashlib.sha256(key.encode()).hexdigest()[:8]


class History:
    """The sequencer's lock guards it."""

    def __init__(self, records: Sequence[Record] = ()) -> None:
        self.records = {(one.type, one.name): one for one in records}
        self.retried = any(one.retried for one in records)
        self.has_errors = any(one.type == ERROR for one in records)
        self.received = max((one.after for one in records), default=0)  # the highest order that an earlier attempt went on from
        self.replayed_error = False
        self.open_waits = [one for one in records if one.type == WAIT and not one.order]  # until the attempt has polled them
        self.cursor = 0  # the highest order of a loaded cursor
        self.missed: list[Record] = []  # the rivals that the handler did not call in time
        self._uncalled = {one for one in records if one.number}
        parents = {one.parent for one in records if one.parent}
        self._enclosing = {key_hash(key) for key in parents} | {key.partition(":")[0].partition(".")[2] for key in parents}
        expected = (one for one in records if (one.order or one.type == WAIT) and not (one.parent and self.outcome(one.parent)))
        self._later = deque(sorted(expected, key=lambda one: one.after))
        self._due: list[tuple[float, int, Record]] = []  # a heap, with the latest outcome first
        self._reached = 0
        written = (one for one in records if one.has_output and one.order and not one.parent and not self.retried)
        self._written = deque(sorted(written, key=lambda one: one.order))

    def outcome(self, key: str) -> Record | None:
        """Return the error or the value that a call of a step gets."""
        error = self.records.get((ERROR, key))
        return error if error and error.order else self.records.get((STEP, key.partition(":")[2]))

    def call(self, record: Record | None) -> None:
        """Note that the handler has reached a record."""
        if record:
            self._uncalled.discard(record)

    def skipped(self) -> list[str]:
        """Return the numbers of the records that the handler has not reached."""
        return [str(number) for number in sorted(one.number for one in self._uncalled)]

    def encloses_records(self, key: str) -> bool:
        """Report whether the function of this call has recorded operations of its own."""
        return bool(self._enclosing) and key_hash(key) in self._enclosing

    def rival(self, record: Record, delivered: int) -> Record | None:
        """Return an uncalled record that was concurrent with this one, and that the handler should be about to call."""
        self._reached = max(self._reached, delivered, record.after)  # a cursor can skip the outcomes up to record.after
        if record.order <= self._reached:  # the handler has already left the recorded order
            return None
        while self._later and self._later[0].after <= self._reached:
            due = self._later.popleft()
            heapq.heappush(self._due, (-(due.order or math.inf), id(due), due))
        while self._due and self._due[0][2] not in self._uncalled:
            heapq.heappop(self._due)
        return self._due[0][2] if self._due and -self._due[0][0] > record.after else None

    def give_up(self) -> None:
        """Stop expecting the record that ``rival`` has just returned."""
        self.missed.append(heapq.heappop(self._due)[2])

    def take_missed(self) -> list[str]:
        """Name the rivals that are still uncalled, each only once."""
        missed, self.missed = self.missed, []
        return [one.name for one in missed if one in self._uncalled]

    def take_skipped_output(self, up_to: float) -> list[Record]:
        """Return the records with output that a cursor has skipped, in order and each only once."""
        taken: list[Record] = []
        while self._written and self._written[0].order <= min(up_to, self.cursor):
            taken.append(self._written.popleft())
        return [one for one in taken if one in self._uncalled]
