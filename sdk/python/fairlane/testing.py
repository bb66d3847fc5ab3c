"""Test helpers: a fake run, in-memory clients, and a temporary real cluster."""

from __future__ import annotations

import os
import random
import shutil
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from collections.abc import Generator
from contextlib import contextmanager

from ._fake import FakeAsyncClient, FakeClient
from ._recording import RecordingRun

__all__ = ["FakeAsyncClient", "FakeClient", "FakeRun", "cluster"]


class FakeRun(RecordingRun):
    """A run for calling a handler directly in a test: ``resize(Resize(url), FakeRun())``.

    ``output`` and ``reports`` record the handler's output and progress reports.
    """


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
        with tempfile.TemporaryFile() as log:
            command = [program, "dev", f"--port={port}"]
            process = subprocess.Popen(command, stdout=log, stderr=log, stdin=subprocess.DEVNULL)
            try:
                if _answers(process, port):
                    yield f"127.0.0.1:{port}"
                    return
                log.seek(0)
                words = log.read().decode(errors="replace").strip()
            finally:
                process.terminate()
                process.wait()
        if "in use" not in words:
            raise RuntimeError(f"{' '.join(command)} exited: {words}")


def _answers(process: subprocess.Popen[bytes], port: int) -> bool:
    """Wait until the cluster serves. False: its process has ended."""
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))  # a proxy cannot reach this machine's loopback
    while process.poll() is None:
        try:
            with direct.open(f"http://127.0.0.1:{port}/readyz", timeout=5):
                return True
        except OSError as error:
            if isinstance(error, urllib.error.HTTPError):
                error.close()
            time.sleep(0.05)
    return False
