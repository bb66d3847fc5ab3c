"""A run without a cluster, for a task that is called as a plain function."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from .._conversion._payloads import Payloads
from .._messages import JobInfo
from .._network._core import Message
from .._resumption._checkpoints import Checkpoints
from .._run import Cancelled, Run, Stopped
from ._memory_checkpoints import Ledger, MemoryCheckpoints


class Recorder:
    """Keeps what a handler writes and reports."""

    grace = 0.01  # seconds of idleness before a suspension, which a test spends on every wait
    partial = False
    open_checkpoints: Callable[[], Checkpoints]
    _checkpoints: Checkpoints | None = None

    def __init__(self) -> None:
        self.read_page: Callable[[int], dict[str, Any]] = lambda _: {}
        self.output = bytearray()
        self.reports: list[tuple[float, str]] = []
        self.cost: int | None = None
        self.stop: type[Stopped] | None = None

    def write(self, data: bytes, wait: bool) -> None:
        if self.stop:
            raise self.stop
        self.output += data

    def set_interval(self, seconds: float) -> None:
        pass

    def crowded(self) -> bool:
        return False

    def room(self) -> None:
        pass

    def progress(self, fraction: float, message: str) -> None:
        self.reports.append((fraction, message))

    def set_cost(self, cost: int) -> None:
        self.cost = cost

    def prerequisites(self, after: int) -> dict[str, Any]:
        if self.stop:
            raise self.stop
        return self.read_page(after)

    def checkpoints(self) -> Checkpoints:
        return self._checkpoints or vars(self).setdefault("_checkpoints", self.open_checkpoints())

    def why(self, within: float) -> type[Stopped] | None:
        return self.stop

    def peek(self) -> type[Stopped] | None:
        return self.why(0)


class RecordingRun(Run):
    """A run that keeps what its handler writes and reports."""

    def __init__(self, job: JobInfo | None = None) -> None:
        self._recorder = Recorder()
        super().__init__(job or JobInfo(id=1, kind="test", attempt=1, fence=1, max_attempts=4), self._recorder)
        self._ledger = Ledger()
        self._children: dict[str, Message] = {}  # by ID
        self._recorder.open_checkpoints = lambda: MemoryCheckpoints(
            self.id, self.attempt, self._ledger, Payloads(), self._add_child, self._child
        )

    def _add_child(self, name: str, new: Message) -> str:
        id = str(self.id + self.prerequisites.total + len(self._children) + 1)
        fields = {"id": id, "state": "JOB_STATE_PENDING", "user": self.user, "parent": self.origin, "childName": name}
        self._children[id] = {"queue": "default", **new, **fields}
        return id

    def _child(self, id: str) -> Message | None:
        return self._children.get(id)

    @property
    def output(self) -> bytes:
        """Everything that the handler wrote."""
        if self._resume:
            self._recorder.output += self._resume.transcript.release()
        return bytes(self._recorder.output)

    @property
    def reports(self) -> list[tuple[float, str]]:
        """All progress reports, as (fraction, message) pairs."""
        return self._recorder.reports

    @property
    def actual_cost(self) -> int | None:
        """The total that the handler reported with ``set_cost`` and ``add_cost``."""
        return self._recorder.cost

    def stop(self, why: type[Stopped] = Cancelled) -> None:
        """Simulate telling the handler to stop."""
        self._recorder.stop = why
