"""Runs the tests and examples of earlier releases, taken from git history, against today's package.

    python tests/releases.py                                  every test of every release
    python tests/releases.py fc34218 test_values test_client  some tests of one release

Use an interpreter that has the optional packages, as ``./ci releases`` does. release_differences.py lists what has changed.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from cluster import ROOT, binary
from release_differences import DIFFERENCES

SDK = ROOT / "sdk/python"


def exists(release: str) -> bool:
    """Report whether this clone has a release."""
    return not subprocess.call(["git", "cat-file", "-e", release], cwd=ROOT, stderr=subprocess.DEVNULL)


def _follow_moves(tests: Path) -> None:
    """Update the names of the private modules that are now in subpackages."""
    packages = {path.stem: path.parent.name for path in SDK.glob("fairlane/_*/_[!_]*.py")}
    moved = re.compile(rf"\bfairlane\.({'|'.join(packages)})\b")
    for path in tests.rglob("*.py"):
        if not path.is_symlink():
            path.write_text(moved.sub(lambda match: f"fairlane.{packages[match[1]]}.{match[1]}", path.read_text()))


def check_out(release: str, directory: Path) -> Path:
    """Write a release's SDK folder with today's package in it, and return that folder."""
    archive = subprocess.check_output(["git", "archive", release, "sdk", "README.md", "docs"], cwd=ROOT)
    subprocess.run(["tar", "-x", "-C", directory], input=archive, check=True)
    shutil.copy(ROOT / "LICENSE", directory)
    sdk = directory / "sdk/python"
    for name in ("fairlane", "tools"):
        shutil.rmtree(sdk / name)
        shutil.copytree(SDK / name, sdk / name, ignore=shutil.ignore_patterns("__pycache__"))
    for name in ("pyproject.toml", "LICENSE"):
        shutil.copy(SDK / name, sdk)
    (sdk / "tests/test_releases.py").unlink(missing_ok=True)  # today's test runs the releases before this one
    (sdk / "tests/cluster.py").unlink()
    (sdk / "tests/cluster.py").symlink_to(SDK / "tests/cluster.py")  # it reserves its ports, so other tests can run concurrently
    for difference in DIFFERENCES[release]:
        path = sdk / "tests" / difference.file
        text = path.read_text()
        assert difference.old in text, f"{release} has no {difference.old!r} in {difference.file}"
        path.write_text(text.replace(difference.old, difference.new))
    _follow_moves(sdk / "tests")
    return sdk


def run(release: str, tests: Sequence[str] = ()) -> int:
    """Run some or all tests of a release, and return the exit status."""
    with tempfile.TemporaryDirectory() as directory:
        sdk = check_out(release, Path(directory))
        tests = tests or sorted(path.stem for path in sdk.glob("tests/test_*.py"))
        environment = {**os.environ, "FAIRLANE_BINARY": binary(), "PYTHONPATH": f"{sdk}{os.pathsep}{sdk / 'tests'}"}
        return subprocess.call([sys.executable, "-m", "unittest", "-v", *tests], cwd=sdk, env=environment)


if __name__ == "__main__":
    sys.exit(any(run(release, sys.argv[2:]) for release in sys.argv[1:2] or DIFFERENCES))
