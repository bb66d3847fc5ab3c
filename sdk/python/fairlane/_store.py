"""Stores for arguments and results that are too large for the cluster."""

from __future__ import annotations

import contextlib
import os
import re
import stat
import time
import uuid
from abc import ABC, abstractmethod

from ._errors import InvalidArgument
from ._options import duration
from ._options_gen import Duration

KEY = re.compile(r"[0-9a-f]{64}")
_OWN_FILE = re.compile(r"[0-9a-f]{64}(\.[0-9a-f]{32}\.tmp)?")
# A link could lead out of the directory, and opening a FIFO would block.
_READ = os.O_RDONLY | getattr(os, "O_NOFOLLOW", 0) | getattr(os, "O_NONBLOCK", 0) | getattr(os, "O_BINARY", 0)


class Store(ABC):
    """Holds large arguments and results, so that the job carries only a reference: ``Client(store=...)``.

    A key is always the SHA-256 of the data, as 64 lowercase hexadecimal digits, and the SDK verifies what it reads.
    Both methods must be thread-safe. The SDK never deletes an object.
    """

    threshold: int = 256 << 10
    """Values of more than this many bytes go into the store. For checkpoints, it is at most 16 KiB, and less once a job has many."""
    max_size: int = 256 << 20
    """Larger values are neither written nor read, which limits the memory that a reference can make a worker use."""

    @abstractmethod
    def put(self, key: str, data: bytes) -> None:
        """Store ``data`` durably. If the key exists, write it again, so that the object's age starts over."""

    @abstractmethod
    def get(self, key: str, size: int) -> bytes:
        """Return the object, but no more than its first ``size`` bytes. Raise an exception if it does not exist."""


class DirectoryStore(Store):
    """A store in an existing directory that producers and workers share, such as an NFS mount."""

    def __init__(self, path: str | os.PathLike[str], *, threshold: int = Store.threshold, max_size: int = Store.max_size) -> None:
        self.path = os.path.abspath(path)
        self.threshold = threshold
        self.max_size = max_size

    def _file(self, key: str) -> str:
        if not KEY.fullmatch(key):
            raise InvalidArgument(f"{key[:80]!r} is not a store key; expected 64 lowercase hexadecimal digits")
        return os.path.join(self.path, key)

    def put(self, key: str, data: bytes) -> None:
        final = self._file(key)
        temporary = f"{final}.{uuid.uuid4().hex}.tmp"
        try:
            # The directory is not created: if a mount is missing, no other machine would see the file.
            with open(temporary, "xb") as file:
                file.write(data)
                file.flush()
                os.fsync(file.fileno())
            os.replace(temporary, final)
        except BaseException:
            with contextlib.suppress(OSError):
                os.unlink(temporary)
            raise
        with contextlib.suppress(OSError):  # Windows and some network file systems cannot sync a directory
            directory = os.open(self.path, os.O_RDONLY)
            try:
                os.fsync(directory)
            finally:
                os.close(directory)

    def get(self, key: str, size: int) -> bytes:
        with open(self._file(key), "rb", opener=lambda path, _: os.open(path, _READ)) as file:
            if not stat.S_ISREG(os.fstat(file.fileno()).st_mode):
                raise OSError(f"{file.name} is not a regular file")
            return file.read(size)

    def prune(self, older_than: Duration) -> int:
        """Delete the objects that were last written more than ``older_than`` ago, and return their number.

        Choose an age beyond the longest time from an enqueue until the job's retention expires. Other files are kept.
        """
        age = duration(older_than, "older_than").total_seconds()
        if age <= 0:
            raise InvalidArgument(f"older_than is {older_than!r}, which would delete objects that jobs still need; it must be positive")
        before, deleted = time.time() - age, 0
        with os.scandir(self.path) as entries:
            for entry in entries:
                with contextlib.suppress(FileNotFoundError):  # another machine can prune at the same time
                    if _OWN_FILE.fullmatch(entry.name) and entry.stat(follow_symlinks=False).st_mtime < before:
                        os.unlink(entry.path)
                        deleted += 1
        return deleted
