"""Test helpers: a fake run, in-memory clients, and a temporary real cluster."""

from __future__ import annotations

import os
import random
import shutil
import subprocess
import tempfile
from collections.abc import Generator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

from ._core import from_bytes
from ._fake import FakeAsyncClient, FakeClient
from ._messages import JobInfo, Prerequisites
from ._recording import RecordingRun
from ._values import write_result

__all__ = ["FakeAsyncClient", "FakeClient", "FakeRun", "cluster"]


class FakeRun(RecordingRun):
    """A run for calling a handler directly in a test: ``resize(Resize(url), FakeRun())``.

    ``output`` and ``reports`` record the handler's output and progress reports, and ``actual_cost`` its ``set_cost``.
    ``results`` are the outcomes of the job's prerequisites: a return value for each job that succeeded, and an
    exception for each that failed.
    """

    def __init__(self, job: JobInfo | None = None, *, results: Sequence[object] = ()) -> None:
        super().__init__(job)
        if results:
            jobs = [{"id": self.id + place, **_prerequisite(outcome)} for place, outcome in enumerate(results, 1)]
            failed = sum("error" in one for one in jobs)
            self.job = replace(self.job, prerequisites=Prerequisites(total=len(jobs), succeeded=len(jobs) - failed, failed=failed))
            self._recorder.read_page = lambda _: {"jobs": jobs}


def _prerequisite(outcome: object) -> dict[str, Any]:
    if isinstance(outcome, BaseException):
        return {"state": "JOB_STATE_FAILED", "error": f"{type(outcome).__name__}: {outcome}"}
    return {"state": "JOB_STATE_SUCCEEDED", "result": from_bytes(write_result(outcome, type(outcome)).encoded)}


@contextmanager
def cluster(program: str = "") -> Generator[str, None, None]:
    """Start an empty local cluster and yield its endpoint. The cluster and its data are removed on exit.

    ``program`` is the path of the fairlane binary. It defaults to FAIRLANE_BINARY, or to the binary on PATH.
    """
    program = program or os.environ.get("FAIRLANE_BINARY") or shutil.which("fairlane") or ""
    if not program:
        raise FileNotFoundError("cannot find the fairlane binary: add it to PATH, or set FAIRLANE_BINARY to its path")
    while True:
        # The three nodes take three ports that follow each other, and three more 100 above them.
        port = random.randrange(20000, 32000)
        endpoint, command = f"127.0.0.1:{port}", [program, "dev", f"--port={port}"]
        with tempfile.TemporaryFile() as log:
            with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=log, stdin=subprocess.DEVNULL) as process:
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
        if "in use" not in words:
            raise RuntimeError(f"{' '.join(command)} exited: {words}")
