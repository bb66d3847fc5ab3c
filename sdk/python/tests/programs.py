"""Runs Python programs as a user does, for tests of the worker command and the integrations."""

import contextlib
import os
import signal
import subprocess
import sys
import tempfile
import textwrap
import time
import unittest
import urllib.error
import urllib.request
import uuid
from pathlib import Path

SDK = Path(__file__).resolve().parent.parent
DOCS = SDK.parent.parent / "docs" / "howto"
PATIENCE = 90  # seconds; only a failing test waits this long


def until(condition, what):
    end = time.monotonic() + PATIENCE
    while not (value := condition()):
        if time.monotonic() > end:
            raise AssertionError(f"timed out waiting for {what() if callable(what) else what}")
        time.sleep(0.05)
    return value


def fetch(port, path, body=None, headers=()):
    """Return the status and the text of a response, or (0, "") if nothing listens."""
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", body, dict(headers))
    try:
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=PATIENCE) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()
    except urllib.error.URLError:
        return 0, ""


class Program:
    def __init__(self, arguments, directory, environment, log):
        self._log = log
        with log.open("wb") as output:
            self.process = subprocess.Popen(
                [sys.executable, *arguments], cwd=directory, env=environment, stdout=output, stderr=output, start_new_session=True
            )

    @property
    def output(self):
        return self._log.read_text()

    def expect(self, text, count=1):
        until(lambda: self.output.count(text) >= count or self.process.poll() is not None, lambda: f"{text!r} in:\n{self.output}")
        assert self.output.count(text) >= count, f"the program exited without {text!r}:\n{self.output}"

    def wait(self):
        return self.process.wait(PATIENCE)

    def stop(self):
        self.process.terminate()
        return self.wait()

    def kill(self):
        if self.process.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
            self.process.wait()


class ProgramTest(unittest.TestCase):
    """Gives each test a directory, and a queue whose name its programs find in the environment variable QUEUE."""

    def setUp(self):
        temporary = tempfile.TemporaryDirectory(prefix="fairlane-program-")
        self.addCleanup(temporary.cleanup)
        self.directory = Path(temporary.name)
        self.queue = f"q{uuid.uuid4().hex}"
        self.environment = {**os.environ, "PYTHONPATH": str(SDK), "PYTHONUNBUFFERED": "1", "QUEUE": self.queue}

    def write(self, name, text):
        path = self.directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(textwrap.dedent(text))

    def start(self, *arguments, directory=None, **environment):
        log = self.directory / f"{uuid.uuid4().hex}.log"
        program = Program(arguments, directory or self.directory, {**self.environment, **environment}, log)
        self.addCleanup(program.kill)
        return program

    def succeed(self, *arguments, **options):
        program = self.start(*arguments, **options)
        self.assertEqual(program.wait(), 0, program.output)
        return program.output
