"""Builds the package with the standard library alone (PEP 517 and 660), so that it installs where no registry is reached."""

from __future__ import annotations

import ast
import base64
import hashlib
import re
import stat
import tarfile
import zipfile
from io import BytesIO
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
VERSION = re.search(r'^__version__ = "(.+)"', (ROOT / "fairlane/__init__.py").read_text("utf-8"), re.M)[1]
NAME = f"fairlane-{VERSION}"
INFO = f"{NAME}.dist-info"
PACKAGE = ("fairlane/**/*.py", "fairlane/py.typed")
BUILT = (1980, 1, 1, 0, 0, 0)  # the same files give the same archive


def _table(name: str) -> dict[str, Any]:
    """Read a table of pyproject.toml whose values are one line each. Python 3.10 has no tomllib."""
    text = (ROOT / "pyproject.toml").read_text("utf-8").partition(f"\n[{name}]\n")[2].partition("\n[")[0]
    return {key: ast.literal_eval(value) for key, value in re.findall(r"^([\w-]+) = (.+)", text, re.M)}


def _files(*patterns: str) -> dict[str, bytes]:
    paths = [path for pattern in patterns for path in sorted(ROOT.glob(pattern)) if path.is_file()]
    return {path.relative_to(ROOT).as_posix(): path.read_bytes() for path in paths}


def _metadata() -> str:
    project = _table("project")
    lines = [
        "Metadata-Version: 2.4",
        "Name: fairlane",
        f"Version: {VERSION}",
        f"Summary: {project['description']}",
        f"License-Expression: {project['license']}",
        *(f"License-File: {name}" for name in project["license-files"]),
        *(f"Classifier: {name}" for name in project["classifiers"]),
        f"Requires-Python: {project['requires-python']}",
        "Description-Content-Type: text/markdown",
    ]
    for extra, requirements in _table("project.optional-dependencies").items():
        lines += [f"Provides-Extra: {extra}", *(f'Requires-Dist: {one}; extra == "{extra}"' for one in requirements)]
    return "\n".join([*lines, "", (ROOT / "README.md").read_text("utf-8")])


def _wheel(directory: str, files: dict[str, bytes]) -> str:
    files[f"{INFO}/METADATA"] = _metadata().encode()
    files.update({f"{INFO}/licenses/{name}": (ROOT / name).read_bytes() for name in _table("project")["license-files"]})
    return write_wheel(directory, NAME, ["any"], files)


def write_wheel(directory: str, release: str, platforms: list[str], files: dict[str, bytes]) -> str:
    """Add WHEEL and RECORD to the files of a release, which is NAME-VERSION, and return the name of the archive."""
    info, pure = f"{release}.dist-info", "true" if platforms == ["any"] else "false"
    tags = "".join(f"Tag: py3-none-{platform}\n" for platform in platforms)
    files[f"{info}/WHEEL"] = f"Wheel-Version: 1.0\nGenerator: fairlane\nRoot-Is-Purelib: {pure}\n{tags}".encode()
    record = ""
    for name, data in files.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(data).digest()).rstrip(b"=").decode()
        record += f"{name},sha256={digest},{len(data)}\n"
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n".encode()
    wheel = f"{release}-py3-none-{'.'.join(platforms)}.whl"
    with zipfile.ZipFile(Path(directory) / wheel, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, data in files.items():
            entry = zipfile.ZipInfo(name, BUILT)
            # pip makes a script executable only if it is marked as a regular file.
            entry.external_attr = (stat.S_IFREG | (0o755 if name.startswith(f"{release}.data/scripts/") else 0o644)) << 16
            archive.writestr(entry, data, zipfile.ZIP_DEFLATED)
    return wheel


def build_wheel(directory: str, settings: Any = None, metadata: Any = None) -> str:
    """Build the package."""
    return _wheel(directory, _files(*PACKAGE))


def build_editable(directory: str, settings: Any = None, metadata: Any = None) -> str:
    """Build a package that leads to this folder."""
    return _wheel(directory, {"fairlane.pth": f"{ROOT}\n".encode()})


def build_sdist(directory: str, settings: Any = None) -> str:
    """Pack the sources."""
    name = f"{NAME}.tar.gz"
    with tarfile.open(Path(directory) / name, "w:gz") as archive:
        sources = _files("pyproject.toml", "README.md", "LICENSE", *PACKAGE, "tools/*", "tests/*.py")
        files = {"PKG-INFO": _metadata().encode(), **sources}
        for path, data in files.items():
            entry = tarfile.TarInfo(f"{NAME}/{path}")
            entry.size = len(data)
            archive.addfile(entry, BytesIO(data))
    return name
