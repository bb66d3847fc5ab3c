"""Test helpers: a fake run, in-memory clients, and a temporary real cluster."""

from __future__ import annotations

import base64
import os
import random
import shutil
import subprocess
import tempfile
import time
from collections.abc import Generator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

from ._binary import find_binary
from ._conversion._values import read_result, write_result
from ._errors import SignalTimeout
from ._fake import FakeAsyncClient, FakeClient
from ._fakes._recording import RecordingRun
from ._messages import JobInfo, Prerequisites, Suspension, read
from ._network._core import Message, from_bytes
from ._resumption._checkpoints import CURSOR, STEP
from ._resumption._waits import MAX_TIMEOUT

__all__ = ["FakeAsyncClient", "FakeClient", "FakeRun", "cluster"]


class FakeRun(RecordingRun):
    """A run for calling a handler directly in a test: ``resize(Resize(url), FakeRun())``.

    ``output`` and ``reports`` record the handler's output and progress reports, and ``actual_cost`` its ``set_cost``.
    ``results`` are the outcomes of the job's prerequisites: a return value for each job that succeeded, and an
    exception for each that failed.

    ``children`` has such outcomes by the children's names. ``signals`` has values by name, where the class SignalTimeout
    stands for a timeout. Waiting for anything else raises Suspended. ``next_attempt`` continues with the checkpoints.
    """

    def __init__(
        self,
        job: JobInfo | None = None,
        *,
        results: Sequence[object] = (),
        children: Mapping[str, object] | None = None,
        signals: Mapping[str, object] | None = None,
    ) -> None:
        super().__init__(job)
        self._outcomes: dict[str, Message] = {}  # of children, by name
        self._supply(children, signals)
        if results:
            jobs = [{"id": self.id + place, **_prerequisite(outcome)} for place, outcome in enumerate(results, 1)]
            failed = sum("error" in one for one in jobs)
            self.job = replace(self.job, prerequisites=Prerequisites(total=len(jobs), succeeded=len(jobs) - failed, failed=failed))
            self._recorder.read_page = lambda _: {"jobs": jobs}

    def _supply(self, children: Mapping[str, object] | None, signals: Mapping[str, object] | None) -> None:
        self._outcomes.update({name: _prerequisite(outcome) for name, outcome in (children or {}).items()})
        for name, value in (signals or {}).items():
            timed_out = value is SignalTimeout or isinstance(value, SignalTimeout)
            self._ledger.set_signal(name, {"timedOut": True} if timed_out else {"value": _encoded(value)})

    def _child(self, id: str) -> Message | None:
        child = self._children.get(id)
        return child and {**child, **self._outcomes.get(child["childName"], {})}

    def next_attempt(self, *, children: Mapping[str, object] | None = None, signals: Mapping[str, object] | None = None) -> FakeRun:
        """Return the job's next attempt, which shares this one's checkpoints, with further outcomes of children and signals.

        After a suspension, the errors of steps are replayed and the sleeps are over. Otherwise, failed steps run again.
        """
        if self._resume:
            self._resume.report_echoes()
        if not self.suspension:
            self._ledger.errors.clear()
        for name, wait in self._ledger.waits.items():
            if name.startswith("sleep:"):
                wait["deadline"] -= MAX_TIMEOUT.total_seconds() * 1000
        charged = self.job.charged + (not self.suspension)
        run = FakeRun(replace(self.job, attempt=self.attempt + 1, fence=self.fence + 1, charged=charged))
        run._ledger, run._children, run._outcomes = self._ledger, self._children, self._outcomes
        run._recorder.read_page = self._recorder.read_page
        run._supply(children, signals)
        return run

    def _saved(self, type: str) -> dict[str, Any]:
        entries = self._ledger.entries.copy().values()
        return {one["name"]: read_result(base64.b64decode(one["value"]), Any) for one in entries if one["type"] == type}

    @property
    def steps(self) -> dict[str, Any]:
        """The job's saved steps by name, as JSON's types."""
        return self._saved(STEP)

    @property
    def cursors(self) -> dict[str, Any]:
        """The job's saved cursors by name, as JSON's types."""
        return self._saved(CURSOR)

    @property
    def children(self) -> dict[str, JobInfo]:
        """The job's children by name."""
        return {child["childName"]: read(JobInfo, self._child(id) or child) for id, child in self._children.copy().items()}

    @property
    def suspension(self) -> Suspension | None:
        """What this attempt has suspended the job for, even if the handler caught Suspended."""
        suspension = self._resume and self._resume.suspension
        return Suspension(suspension.signal, sleep=suspension.sleep) if suspension else None


def _encoded(value: object) -> str:
    return from_bytes(write_result(value, type(value)).encoded)


def _prerequisite(outcome: object) -> dict[str, Any]:
    if isinstance(outcome, BaseException):
        return {"state": "JOB_STATE_FAILED", "error": f"{type(outcome).__name__}: {outcome}"}
    return {"state": "JOB_STATE_SUCCEEDED", "result": _encoded(outcome)}


@contextmanager
def cluster(program: str = "") -> Generator[str, None, None]:
    """Start an empty local cluster and yield its endpoint. The cluster and its data are removed on exit.

    ``program`` is the path of the fairlane binary. It defaults to FAIRLANE_BINARY, then to the binary that ``fairlane[server]``
    installs, and then to the one on PATH.
    """
    program = program or find_binary()
    while True:
        # The three nodes take three ports that follow each other, and three more 100 above them.
        port = random.randrange(20000, 32000)
        endpoint, command = f"127.0.0.1:{port}", [program, "dev", f"--port={port}"]
        with tempfile.TemporaryFile() as log, _data_flags() as data:
            with subprocess.Popen([*command, *data], stdout=subprocess.PIPE, stderr=log, stdin=subprocess.DEVNULL) as process:
                try:
                    # The program prints its endpoint once every node is ready. A request to the port could reach another test's cluster.
                    if any(f"http://{endpoint}".encode() in line for line in process.stdout or ()):
                        yield endpoint
                        return
                finally:
                    process.terminate()
                    process.wait()
            log.seek(0)
            words = log.read().decode(errors="replace").strip()
        if "in use" not in words and "Only one usage" not in words:  # as Windows says it
            raise RuntimeError(f"{' '.join(command)} exited: {words}")


@contextmanager
def _data_flags() -> Generator[list[str], None, None]:
    """Provide the data directory on Windows, where terminate() leaves the binary no time to remove its own."""
    if os.name != "nt":
        yield []
        return
    directory = tempfile.mkdtemp(prefix="fairlane-dev-")
    try:
        yield [f"--data={directory}"]
    finally:
        for _ in range(100):  # the nodes keep their files open until they notice that their parent is gone
            shutil.rmtree(directory, ignore_errors=True)
            if not os.path.exists(directory):
                break
            time.sleep(0.1)
