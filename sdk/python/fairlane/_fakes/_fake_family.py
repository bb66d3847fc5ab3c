"""The checkpoints, children and suspension of a job in the fake clients. A test compares them with a real cluster."""

from __future__ import annotations

import math
from collections import Counter, deque

from .._messages import enum_word
from .._network._core import Message
from .._resumption._checkpoints import CHILD, SIGNAL
from ._fake_control import FINAL, has_ended
from ._memory_checkpoints import Ledger


class Family:
    """What a manual retry inherits. A job has it as ``family``, and each of its children as ``siblings``."""

    def __init__(self, job: Message) -> None:
        self.job = job  # the current one
        self.ledger = Ledger()
        self.awaited: list[Message] = []  # the waits of the latest suspension
        self.children: dict[str, Message] = {}  # the current jobs, by first ID
        self._unfinished: deque[Message] = deque()  # may still have children that have ended
        self._outcomes: dict[str, str] = {}  # by first ID
        self._counts = Counter[str]()

    def publish(self) -> None:
        """Update the counts in the job's record."""
        self.job["checkpoints"] = len(self.ledger.entries)
        if self.children:
            self.job["children"] = {**self._counts, "total": len(self.children)}

    def adopt(self, child: Message, name: str) -> None:
        """Add a child, or the retry that takes a child's place."""
        child.update(siblings=self, parent=self.job.get("origin", self.job["id"]), childName=name)
        self.children[_origin(child)] = child
        self._unfinished.append(child)
        self._count(child, "unfinished")

    def child_ended(self, child: Message) -> None:
        """Count a child's outcome."""
        if self.children[_origin(child)] is child:
            self._count(child, enum_word(child["state"]).replace("timed_out", "timedOut"))

    def _count(self, child: Message, outcome: str) -> None:
        if before := self._outcomes.get(_origin(child)):
            self._counts[before] -= 1
        self._outcomes[_origin(child)] = outcome
        self._counts[outcome] += 1
        self.publish()

    def next_child(self) -> Message | None:
        """Return the oldest child that has not ended."""
        while self._unfinished and has_ended(self._unfinished[0]):
            self._unfinished.popleft()
        return self._unfinished[0] if self._unfinished else None

    def awaits_children(self) -> bool:
        """Report whether children can end the suspension."""
        return not self.awaited or any("children" in wait for wait in self.awaited)

    def deadline(self) -> float:
        """Return the earliest deadline of the suspension."""
        return min((wait["deadline"] for wait in self.awaited), default=math.inf)

    def suspend(self, numbers: list[str], now: int) -> None:
        """Show the waits of a new suspension in the job's record. ``now`` is on the clock of their deadlines."""
        waits = (wait for wait in self.ledger.waits.values() if str(wait["number"]) in numbers)
        self.awaited = sorted(waits, key=lambda wait: wait["deadline"])
        names = [wait["name"].partition(":") for wait in self.awaited]
        signals, sleeps = ([name for kind, _, name in names if kind == wanted] or [""] for wanted in ("signal", "sleep"))
        self.job["suspension"].update(signal=signals[0], otherSignals=signals[1:8], sleep=sleeps[0])
        if self.deadline() < math.inf:
            self.job["dueMs"] = self.job["suspension"]["sinceMs"] + int(self.deadline()) - now

    def wake(self) -> bool:
        """Make the job pending if it is suspended and has what it waits for, and report whether that happened."""
        job = self.job
        if "suspension" not in job:
            return False
        if len(self.awaited) <= 1 and self.awaits_children():
            if self._counts["unfinished"]:
                return False
        else:
            self.ledger.end_waits(-math.inf, self.children.get)
            if not any("order" in wait for wait in self.awaited):
                return False
        del job["suspension"]
        job.update(state="JOB_STATE_PENDING", dueMs=0)
        return True

    def pass_to(self, retry: Message) -> None:
        """Give the checkpoints to a manual retry, which forgets timeouts and renews unsuccessful children."""
        entries = {key: one for key, one in self.ledger.entries.items() if not one.get("timedOut")}
        for (type, name), one in entries.items():
            if type == CHILD:
                state = self.children[one["child"]]["state"]
                entries[type, name] = {**one, "needsRetry": state in FINAL and state != "JOB_STATE_SUCCEEDED"}
        self.job.pop("children", None)
        previous = self.ledger
        self.job, self.ledger, retry["family"] = retry, Ledger(entries), self
        for name, wait in previous.waits.items():
            if name.startswith("sleep:") or (SIGNAL, name.removeprefix("signal:")) in entries:
                self.ledger.waits[name] = wait
        self.publish()

    def forget(self) -> None:
        """Delete the checkpoints of a job that has succeeded."""
        self.ledger = Ledger()
        self.publish()


def family_of(job: Message) -> Family:
    """Return a job's family, which it gets on first use."""
    return job.get("family") or job.setdefault("family", Family(job))


def _origin(job: Message) -> str:
    return job.get("origin", job["id"])
