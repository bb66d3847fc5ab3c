"""Runs the Python fragments of the feature pages. TestGuides runs the blocks that name a file."""

import os
import re
import subprocess
import sys
import tempfile
import unittest
from contextlib import closing
from pathlib import Path

from cluster import ROOT, Cluster
from optional import needs

PRELUDE = Path(__file__).resolve().with_name("manual_prelude.py")

# What must hold after a page's fragments have run.
CHECKS = {"streaming.md": r'assert text == b"thinking\n", text'}


class ManualTest(unittest.TestCase):
    @needs("opentelemetry")
    def test_the_fragments_of_each_feature_page(self):
        pages = sorted(ROOT.glob("docs/features/*.md"))
        self.assertLessEqual(set(CHECKS), {page.name for page in pages})
        for page in pages:
            with self.subTest(page.name), closing(Cluster()) as cluster, tempfile.TemporaryDirectory() as directory:
                fragments = re.findall(r"```python\n(?!# \S+\.py\n)(.*?)```", page.read_text("utf-8"), re.S)
                self.assertTrue(fragments, "the page has no Python example")
                done = subprocess.run(
                    [sys.executable, PRELUDE, page.name],
                    input="\n".join([*fragments, CHECKS.get(page.name, "")]),
                    env={**os.environ, "PYTHONPATH": str(ROOT / "sdk/python"), "FAIRLANE_ENDPOINTS": ",".join(cluster.endpoints)},
                    cwd=directory,
                    capture_output=True,
                    text=True,
                    timeout=120,
                )
                self.assertEqual(done.returncode, 0, done.stderr)


if __name__ == "__main__":
    unittest.main()
