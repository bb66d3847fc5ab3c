"""What the tests of handlers that misbehave share: one node, and ways to wait."""

import atexit
import contextlib
import functools
import itertools
import logging
import os
import subprocess
import sys
import tempfile
import textwrap
import time
import unittest
from pathlib import Path

from cluster import binary

from fairlane import Client, JobFailed, Worker, testing

PATIENCE = 60  # seconds
_numbers = itertools.count()


@functools.cache
def endpoint():
    binary()
    stack = contextlib.ExitStack()
    owner = os.getpid()
    atexit.register(lambda: os.getpid() == owner and stack.close())
    return stack.enter_context(testing.cluster())


def until(condition):
    end = time.monotonic() + PATIENCE
    while not (value := condition()):
        if time.monotonic() > end:
            raise AssertionError("the condition never became true")
        time.sleep(0.02)
    return value


def is_running(pid):
    return subprocess.getoutput(f"ps -o stat= -p {pid}").strip()[:1] not in ("", "Z")


def first_output(job):
    return next(chunk.data for chunk in job.stream() if chunk.data).decode()


class HostingTest(unittest.TestCase):
    """Gives each test a client, a queue, a directory that handler processes know as $HOSTING, and the SDK's log."""

    def setUp(self):
        self.client = self.enter(Client(endpoint()))
        self.queue = f"q{next(_numbers)}"
        self.directory = Path(self.enter(tempfile.TemporaryDirectory()))
        os.environ["HOSTING"] = str(self.directory)
        self.records = []
        handler, logger = logging.Handler(), logging.getLogger("fairlane")
        handler.emit = self.records.append
        logger.addHandler(handler)
        self.addCleanup(logger.removeHandler, handler)
        self.addCleanup(logger.setLevel, logger.level)
        logger.setLevel(logging.INFO)

    def enter(self, manager):
        value = manager.__enter__()
        self.addCleanup(manager.__exit__, None, None, None)
        return value

    def logged(self, words, level=logging.WARNING):
        return [record.getMessage() for record in self.records if record.levelno >= level and words in record.getMessage()]

    def worker(self, *tasks, slots=1, client=None, **options):
        return Worker(client or self.client, f"{self.queue}:{slots}", tasks, **options)

    def enqueue(self, task, args=None, **options):
        return self.client.enqueue(task, args, **{"queue": self.queue, "max_attempts": 1, **options})

    def result(self, task, args=None, **options):
        return self.enqueue(task, args, **options).wait(PATIENCE)

    def error(self, task, args=None, **options):
        with self.assertRaises(JobFailed) as caught:
            self.result(task, args, **options)
        return caught.exception.error

    def program(self, source, *arguments):
        """Start a script, which finds its lanes in $LANES. Its stderr is the file of that name."""
        path = self.directory / "program.py"
        path.write_text(textwrap.dedent(source))
        environment = {**os.environ, "FAIRLANE_ENDPOINTS": endpoint(), "LANES": f"{self.queue}:1"}
        with open(self.directory / "stderr", "wb") as stderr:
            process = subprocess.Popen([sys.executable, str(path), *arguments], env=environment, stderr=stderr)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process
