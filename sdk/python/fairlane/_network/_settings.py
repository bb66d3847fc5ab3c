"""Environment variables and the files that they name, read as the fairlane command reads them."""

from __future__ import annotations

import codecs
import os

MAX_FILE = 4 << 20  # bytes; a bundle of all public certificate authorities has about 250 KiB


def plain(value: str) -> str:
    """Remove surrounding whitespace and quotes, which ``docker --env-file`` and files with CRLF line ends leave in a value."""
    value = value.lstrip("\ufeff").strip()
    if len(value) > 1 and value[0] == value[-1] and value[0] in "\"'":
        value = value[1:-1]
    return value if value.strip(" \t\r\n,;") else ""  # "$A,$B" leaves a comma if both are unset


def variable(name: str) -> str:
    """Return an environment variable, or "" if it is unset or blank."""
    return plain(os.environ.get(name, ""))


def read_file(path: str) -> bytes:
    """Read a small file. Raises OSError."""
    with open(path, "rb") as file:
        raw = file.read(MAX_FILE + 1)
    if len(raw) > MAX_FILE:
        raise OSError(f"{path} is larger than {MAX_FILE} bytes, so it is not a key or certificate file")
    return raw


def decode(raw: bytes) -> str:
    """Decode UTF-8 or UTF-16, with or without a byte-order mark, and normalize the line ends. Raises OSError.

    Keys and certificates are ASCII, so invalid bytes around them are replaced instead of rejected.
    """
    if raw.startswith((codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE)):
        raise OSError("the file is encoded as UTF-32: save it as UTF-8")
    if raw.startswith(codecs.BOM_UTF16_LE) or raw[1:2] == b"\0":
        encoding = "utf-16-le"
    elif raw.startswith((codecs.BOM_UTF16_BE, b"\0")):
        encoding = "utf-16-be"
    else:
        encoding = "utf-8"
    # Concatenated files have a byte-order mark before each part.
    return raw.decode(encoding, "replace").replace("\ufeff", "").replace("\r\n", "\n").replace("\r", "\n")
