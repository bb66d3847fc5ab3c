"""Checkpoints in memory, for runs without a cluster. They respond in the messages of the API, so everything above them is real."""

from __future__ import annotations

import base64
import threading
import time
from collections.abc import Callable, Mapping

from .._conversion._payloads import Payloads
from .._errors import FairlaneError
from .._network._core import Message
from .._resumption._checkpoints import CHILD, CURSOR, ENQUEUE, LIST, SAVE, SIGNAL, STEP, Checkpoints

_MAX_COUNT = 10_000
_MAX_BYTES = 2 << 20
_OVERHEAD = 64  # bytes that each checkpoint counts beside its name and value
_TYPES = (STEP, CURSOR, CHILD, SIGNAL)


class Ledger:
    """The checkpoints of one job, by type and name. Thread-safe."""

    def __init__(self, entries: Mapping[tuple[str, str], Message] | None = None) -> None:
        self.entries = dict(entries or {})
        self._bytes = sum(map(_size, self.entries.values()))
        self._lock = threading.Lock()

    def put(self, new: Message) -> None:
        """Store a checkpoint, or raise the cluster's error for one beyond the limits."""
        key = new["type"], new["name"]
        new = {**new, "sizeBytes": len(base64.b64decode(new.get("value", ""))), "savedMs": time.time_ns() // 1_000_000}
        with self._lock:
            old = self.entries.get(key)
            total = self._bytes + _size(new) - (_size(old) if old else 0)
            if total > _MAX_BYTES or (not old and len(self.entries) >= _MAX_COUNT):
                problem = f"a job can have at most {_MAX_COUNT} checkpoints of 2 MiB in total; move some of its work into children"
                raise FairlaneError("CHECKPOINT_LIMIT", problem, code="FL1207")
            self.entries[key], self._bytes = new, total

    def set_signal(self, name: str, fields: Message) -> bool:
        """Store a signal's value or timeout, and report whether it is the first."""
        if old := self.entries.get((SIGNAL, name)):
            if old.get("timedOut"):
                raise FairlaneError("WRONG_STATE", f"the signal {name!r} has timed out", code="FL1203")
            return False
        self.put({"type": SIGNAL, "name": name, **fields})
        return True

    def page(self, request: Message) -> Message:
        """Respond to ListCheckpoints, in one page."""
        if request.get("name"):
            listed = [one] if (one := self.entries.get((request["type"], request["name"]))) else []
        else:
            listed = sorted(self.entries.copy().values(), key=lambda one: (_TYPES.index(one["type"]), one["name"]))
        return {"checkpoints": listed if request.get("values") else [{**one, "value": ""} for one in listed]}


def _size(checkpoint: Message) -> int:
    return _OVERHEAD + len(checkpoint["name"].encode()) + checkpoint["sizeBytes"]


class MemoryCheckpoints(Checkpoints):
    """One attempt's view of a ledger. ``add_child`` takes a name and a new job and returns its first ID; ``child`` finds it by that ID."""

    def __init__(
        self,
        job: int,
        attempt: int,
        ledger: Ledger,
        payloads: Payloads,
        add_child: Callable[[str, Message], str],
        child: Callable[[str], Message | None],
    ) -> None:
        super().__init__(job, len(ledger.entries), payloads)
        self._saved_by = {"job": job, "attempt": attempt}
        self._ledger = ledger
        self._add_child = add_child
        self._child = child
        self._serving = threading.Lock()

    def _confirm(self) -> None:
        pass

    def _send(self, method: str, message: Message) -> Message:
        with self._serving:
            if method == LIST:
                return self._ledger.page(message)
            if method == ENQUEUE:
                return self._enqueue(message["children"])
            if method == SAVE:
                (new,) = message["checkpoints"]
                self._ledger.put({**new, **self._saved_by})
                return {}
            jobs = (job for id in message["childIds"] if (job := self._child(id)))
            omitted = ("json", "data") if message["results"] else ("json", "data", "result")
            return {"jobs": [{name: value for name, value in job.copy().items() if name not in omitted} for job in jobs]}

    def _enqueue(self, children: list[Message]) -> Message:
        ids: list[str] = []
        for child in children:
            name, job = child["name"], child["job"]
            try:
                id = self._add_child(name, job)
                self._ledger.put({"type": CHILD, "name": name, "kind": job["kind"], "child": id, **self._saved_by})
            except FairlaneError as error:
                return {"ids": ids, "error": {"reason": error.reason, "code": error.code, "message": error.message}}
            ids.append(id)
        return {"ids": ids}
