"""What depends on the names of the package's modules: pickles, loggers, tracebacks and the owners of threads."""

from __future__ import annotations

import dataclasses
import os
import pickle
import re
import subprocess
import sys
import tempfile
import threading
import unittest
from pathlib import Path
from unittest import mock

import pickles
import releases

from fairlane import JobFailed
from fairlane._network._failover import Failover
from fairlane._workers._leftovers import _is_shared
from fairlane.testing import FakeClient

# How many samples each release can pickle. pickles.py omits the others, so a broken sample would otherwise go unnoticed.
SAMPLES = {"fc34218": 63, "246fb86": 109, "825fa3e3": 124}


def logger_arguments(sdk: Path) -> set[str]:
    return {found for path in sdk.glob("fairlane/**/*.py") for found in re.findall(r"getLogger\((.*?)\)", path.read_text())}


class LayoutTest(unittest.TestCase):
    def released(self, release: str) -> Path:
        """Return a folder with the package of a release."""
        if not releases.exists(release) and not os.environ.get("CI"):
            self.skipTest("this clone lacks the release")
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        archive = subprocess.check_output(["git", "archive", f"{release}:sdk/python", "fairlane"], cwd=releases.ROOT)
        subprocess.run(["tar", "-x", "-C", folder.name], input=archive, check=True)
        return Path(folder.name)

    @mock.patch("fairlane._network._core.logger.disabled", True)
    def test_the_pickles_of_each_release_load(self) -> None:
        for release in releases.DIFFERENCES:
            environment = {**os.environ, "PYTHONPATH": str(self.released(release))}
            done = subprocess.run([sys.executable, pickles.__file__], env=environment, capture_output=True)
            self.assertEqual(done.returncode, 0, done.stderr.decode())
            written = pickle.loads(done.stdout)
            self.assertGreaterEqual(len(written), SAMPLES.get(release, max(SAMPLES.values())), release)
            samples = pickles.samples()
            for label, data in written.items():
                with self.subTest(release=release, sample=label):
                    loaded, expected = pickle.loads(data), samples[label]()
                    self.assertIs(loaded.__class__, expected.__class__)
                    if isinstance(expected, type) or expected is pickles.double:
                        self.assertIs(loaded, expected)
                    elif dataclasses.is_dataclass(expected):
                        self.assertLessEqual(vars(loaded).keys(), vars(expected).keys())

    def test_the_loggers_have_their_released_names(self) -> None:
        self.assertEqual(logger_arguments(releases.SDK), logger_arguments(self.released("825fa3e3")))

    def test_a_stored_traceback_begins_in_the_handler(self) -> None:
        with self.assertLogs("fairlane"), self.assertRaises(JobFailed) as caught:
            FakeClient([pickles.fail]).enqueue(pickles.fail, None).wait()
        self.assertEqual(re.findall(r'File "(.*?)"', str(caught.exception)), [pickles.__file__])

    def test_the_failover_thread_is_not_left_over_by_a_handler(self) -> None:
        self.assertTrue(_is_shared(threading.Thread(target=Failover._run)))


if __name__ == "__main__":
    unittest.main()
