"""Finds the fairlane binary for a test cluster."""

from __future__ import annotations

import importlib.metadata
import os
import shutil
from pathlib import Path

NAME = "fairlane.exe" if os.name == "nt" else "fairlane"  # not npm's fairlane.cmd, whose child would outlive it


def find_binary() -> str:
    """Return FAIRLANE_BINARY, or else the binary of the package fairlane-server, or else the one on PATH."""
    if found := os.environ.get("FAIRLANE_BINARY") or _packaged() or shutil.which(NAME):
        return found
    raise FileNotFoundError(
        'cannot find the fairlane binary: run pip install --no-index --find-links DIRECTORY "fairlane[server]" with the directory '
        "of a release (make release writes bin/release), add the binary to PATH, or set FAIRLANE_BINARY to its path"
    )


def _packaged() -> str | None:
    """Ask the installer's record, because the scripts of an environment that is not activated are not on PATH."""
    try:
        package = importlib.metadata.distribution("fairlane-server")
    except importlib.metadata.PackageNotFoundError:
        return None
    recorded = [str(file) for file in package.files or () if file.name == NAME]
    # pip install --target moves the script to bin without correcting the record.
    paths = (Path(str(package.locate_file(name))) for name in (f"bin/{NAME}", *recorded))
    return next((str(path.resolve()) for path in paths if path.is_file()), None)
