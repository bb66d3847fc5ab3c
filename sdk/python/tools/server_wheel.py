"""Builds the wheel of fairlane-server for one platform: server_wheel.py PLATFORM BINARY NOTICES DIRECTORY.

The binary is the wheel's only script, so installers put it on PATH and no Python process runs in front of it.
"""

from __future__ import annotations

import sys
from pathlib import Path

from backend import ROOT, VERSION, write_wheel

# The Linux binaries are static, so one wheel serves glibc and musl. Go 1.26 needs macOS 12.
TAGS = {
    "linux-amd64": ["manylinux2014_x86_64", "manylinux_2_17_x86_64", "musllinux_1_1_x86_64"],
    "linux-arm64": ["manylinux2014_aarch64", "manylinux_2_17_aarch64", "musllinux_1_1_aarch64"],
    "darwin-amd64": ["macosx_12_0_x86_64"],
    "darwin-arm64": ["macosx_12_0_arm64"],
    "windows-amd64": ["win_amd64"],
}
NAME = f"fairlane_server-{VERSION}"
METADATA = f"""\
Metadata-Version: 2.4
Name: fairlane-server
Version: {VERSION}
Summary: The server and CLI of the Fairlane job queue
License-Expression: Apache-2.0
License-File: LICENSE
License-File: THIRD_PARTY_NOTICES
Description-Content-Type: text/markdown

This package installs the `fairlane` binary. Install `fairlane[server]` to get the Python SDK too.
"""


def build(platform: str, binary: Path, notices: Path, directory: str) -> str:
    """Write the wheel into a directory, and return its file name."""
    files = {
        f"{NAME}.data/scripts/fairlane{binary.suffix}": binary.read_bytes(),
        f"{NAME}.dist-info/METADATA": METADATA.encode(),
        f"{NAME}.dist-info/licenses/LICENSE": (ROOT / "LICENSE").read_bytes(),
        f"{NAME}.dist-info/licenses/THIRD_PARTY_NOTICES": notices.read_bytes(),
    }
    return write_wheel(directory, NAME, TAGS[platform], files)


if __name__ == "__main__":
    build(sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3]), sys.argv[4])
