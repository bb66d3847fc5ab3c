"""The examples, as their readers run them."""

from __future__ import annotations

import os
import subprocess
import sys
import time
import unittest
import urllib.error
import urllib.request
from pathlib import Path
from unittest import mock

from cluster import free_ports, shared

from fairlane import Client, JobError, Task

EXAMPLES = Path(__file__).resolve().parent.parent / "examples"


class ExamplesTest(unittest.TestCase):
    def setUp(self) -> None:
        endpoints = ",".join(shared().endpoints)
        variables = mock.patch.dict(os.environ, FAIRLANE_ENDPOINTS=endpoints, PYTHONPATH=str(EXAMPLES.parent))
        variables.start()
        self.addCleanup(variables.stop)
        self.client = Client()
        self.addCleanup(self.client.close)

    def test_studio(self) -> None:
        out = subprocess.run([sys.executable, EXAMPLES / "studio.py"], capture_output=True, text=True, timeout=60)
        self.assertEqual((out.returncode, out.stderr), (0, ""))
        drawn = ["ana: a cat", "ben: a ship", "cleo: a tree", "ana: a dog", "ana: a cow"]
        self.assertEqual(out.stdout.splitlines(), [*drawn, "animals.zip has 3 of 3 pictures"])

    def test_agents(self) -> None:
        call: Task[dict[str, object], str] = Task("agent.call", queue="calls")
        server = subprocess.Popen([sys.executable, EXAMPLES / "agents.py"], stderr=subprocess.PIPE, text=True)
        try:
            short = self.client.enqueue(call, {"room": "a", "minutes": 0.01})
            self.assertEqual(short.wait(), "hung up")
            long = self.client.enqueue(call, {"room": "b"})
            self.assertEqual(next(long.stream()).data, b"joined b, voice loaded\n")
            long.cancel()
            self.assertRaises(JobError, long.wait)
        finally:
            server.terminate()
            _, errors = server.communicate(timeout=60)
        self.assertEqual((server.returncode, errors), (0, ""))

    def test_nightly(self) -> None:
        worker = subprocess.Popen([sys.executable, EXAMPLES / "nightly.py"])
        try:
            end = time.monotonic() + 30
            while not self.client.schedules("tidy") and time.monotonic() < end:
                time.sleep(0.05)
            self.assertRegex(self.client.trigger_schedule("reports/north").wait(), r"^north of \d{4}-\d\d-\d\d$")
        finally:
            worker.terminate()
            self.assertEqual(worker.wait(30), 0)
            for name in ("reports/north", "tidy"):
                self.client.delete_schedule(name)

    def python_with(self, package: str) -> str:
        """Find an interpreter that has a package; Debian has many for its own."""
        look = f"import importlib.util, sys; sys.exit(not importlib.util.find_spec('{package}'))"
        for python in (sys.executable, "/usr/bin/python3"):
            if not subprocess.call([python, "-c", look]):
                return python
        self.skipTest(f"no interpreter has {package}")

    def test_encryption(self) -> None:
        python = self.python_with("cryptography")
        keys = "1=YWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWFhYWE="
        out = subprocess.run([python, EXAMPLES / "encryption.py"], env={**os.environ, "CODEC_KEYS": keys}, capture_output=True, text=True)
        self.assertEqual((out.stdout, out.stderr), ("NOBODY ELSE READS THIS\n", ""))
        # The example of the Go SDK gives the same bytes.
        program = f"from encryption import Sealer; s = Sealer('{keys}'); c = s.encode(b'{{\"Text\":\"hi\"}}'); print(c.hex(), s.decode(c))"
        out = subprocess.run([python, "-c", program], cwd=EXAMPLES, capture_output=True, text=True)
        sealed = "01312da35a2009ebf5ce9a56555bc421cedd25c5994679652ae359ddfdfca90d432b434f5df0d69f114dcc"
        self.assertEqual((out.stdout, out.stderr), (f'{sealed} b\'{{"Text":"hi"}}\'\n', ""))

    def test_web(self) -> None:
        port = free_ports(1)[0]
        server = [self.python_with("uvicorn"), "-m", "uvicorn", "--log-level=warning", f"--port={port}", "--workers=2", "web:app"]
        programs = [subprocess.Popen(command, cwd=EXAMPLES) for command in (server, [sys.executable, "web.py"])]
        try:
            end = time.monotonic() + 60
            while True:
                try:
                    with urllib.request.urlopen(f"http://127.0.0.1:{port}/", b"Why?", timeout=30) as answer:
                        self.assertEqual(answer.read(), b"You asked: Why? I have to think about it. ")
                    break
                except urllib.error.URLError:
                    self.assertLess(time.monotonic(), end)
                    time.sleep(0.1)
        finally:
            for program in programs:
                program.terminate()
        self.assertEqual([program.wait(30) for program in programs], [0, 0])


if __name__ == "__main__":
    unittest.main()
