"""The quick part of releases.py: the examples of fc34218, and the tests of values and signatures of each release."""

import os
import subprocess
import sys
import unittest

import releases


class ReleasesTest(unittest.TestCase):
    def check(self, release, *tests):
        if not releases.exists(release) and not os.environ.get("CI"):
            self.skipTest("this clone lacks the release")
        done = subprocess.run([sys.executable, releases.__file__, release, *tests], capture_output=True, text=True)
        self.assertEqual(done.returncode, 0, done.stderr)

    def test_fc34218(self):
        self.check("fc34218", "test_values", "test_examples", "test_client.ClientTest")

    def test_246fb86(self):
        self.check("246fb86", "test_values", "test_signatures", "test_conversions")

    def test_825fa3e3(self):
        self.check("825fa3e3", "test_values", "test_signatures", "test_handlers")


if __name__ == "__main__":
    unittest.main()
