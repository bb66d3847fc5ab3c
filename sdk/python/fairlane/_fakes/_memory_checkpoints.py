"""Checkpoints in memory, for runs without a cluster. They respond in the messages of the API, so everything above them is real."""

from __future__ import annotations

import base64
import itertools
import math
import threading
import time
from collections.abc import Callable, Mapping

from .._conversion._payloads import Payloads
from .._errors import FairlaneError
from .._network._core import Message
from .._resumption._checkpoints import CHILD, CURSOR, ENQUEUE, ERROR, LIST, OVERHEAD, SAVE, SIGNAL, STEP, WAIT, Checkpoints
from ._fake_control import has_ended

_MAX_COUNT = 10_000
_MAX_BYTES = 2 << 20
_TYPES = (STEP, CURSOR, CHILD, SIGNAL)

_orders = itertools.count(1)  # only their sequence matters, so all jobs share them


class Ledger:
    """The checkpoints of one job, by type and name. Thread-safe."""

    def __init__(self, entries: Mapping[tuple[str, str], Message] | None = None) -> None:
        self.entries = dict(entries or {})
        self.errors: dict[str, Message] = {}
        self.waits: dict[str, Message] = {}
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
        self.put({"type": SIGNAL, "name": name, "arrival": next(_orders), **fields})
        return True

    def end_waits(self, now: float, child: Callable[[str], Message | None]) -> None:
        """Give the waits that are over their order: signals as they arrived, then children, then deadlines."""
        ended: list[tuple[int, float, str]] = []
        for name, wait in self.waits.copy().items():
            if "order" in wait:
                continue
            signal = name.startswith("signal:") and self.entries.get((SIGNAL, name.removeprefix("signal:")))
            if signal:
                ended.append((0, signal["arrival"], name))
            elif "children" in wait and all(has_ended(job) for job in map(child, reversed(wait["children"])) if job):
                ended.append((1, wait["number"], name))
            elif wait["deadline"] <= now:
                ended.append((2, wait["deadline"], name))
                if name.startswith("signal:"):
                    self.set_signal(name.removeprefix("signal:"), {"timedOut": True, "job": wait["job"], "attempt": wait["attempt"]})
        for _, _, name in sorted(ended):
            self.waits[name]["order"] = next(_orders)

    def page(self, request: Message) -> Message:
        """Respond to ListCheckpoints, in one page."""
        if request.get("name"):
            listed = [one] if (one := self.entries.get((request["type"], request["name"]))) else []
        else:
            listed = sorted(self.entries.copy().values(), key=lambda one: (_TYPES.index(one["type"]), one["name"]))
        if request.get("replay"):
            listed += [*self.errors.values(), *self.waits.values()]
        return {"checkpoints": listed if request.get("values") else [{**one, "value": ""} for one in listed]}


def _size(checkpoint: Message) -> int:
    return OVERHEAD + len(checkpoint["name"].encode()) + checkpoint["sizeBytes"]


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
        now: Callable[[], int] = lambda: 0,
    ) -> None:
        super().__init__(job, len(ledger.entries), len(ledger.errors) + len(ledger.waits), payloads)
        self._replay = True
        self._now = now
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
                return self._save(message)
            jobs = (job for id in message["childIds"] if (job := self._child(id)))
            omitted = ("json", "data") if message["results"] else ("json", "data", "result")
            return {"jobs": [{name: value for name, value in job.copy().items() if name not in omitted} for job in jobs]}

    def _save(self, request: Message) -> Message:
        ledger, waits = self._ledger, request.get("waits", ())
        if "forget" in request:
            ledger.errors.clear()
        for name in request.get("echoed", ()):
            ledger.entries[STEP, name]["echoed"] = True
        for new in waits:
            deadline = self._now() + float(new.get("timeoutMs", math.inf))
            ledger.waits.setdefault(new["name"], {**new, **self._saved_by, "type": WAIT, "number": next(_orders), "deadline": deadline})
        if waits:
            ledger.end_waits(self._now(), self._child)
        order = next(_orders)
        for new in request.get("checkpoints", ()):
            saved = {**new, **self._saved_by, "number": order, "order": order}
            if new["type"] == ERROR:
                ledger.errors[new["name"]] = saved
            else:
                ledger.put(saved)
        return {"orders": [order], "waits": [ledger.waits[new["name"]] for new in waits]}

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
