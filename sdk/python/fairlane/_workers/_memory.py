"""Compares the memory of a handler process and its programs with what its job declared: docs/features/resources.md#enforce-memory."""

from __future__ import annotations

import math
import os
import re
import subprocess
import sys
import threading
from typing import NamedTuple

from .._errors import InvalidArgument
from .._network._http import clock
from . import _programs

INTERVAL = 0.1  # seconds between two samples
_MIB = 1 << 20

_Tree = dict[int, tuple[int, int]]  # the parent and the resident bytes of each process


def check_supported(processes: bool) -> None:
    """Raise InvalidArgument if the worker cannot enforce memory."""
    if not processes:
        raise InvalidArgument("enforce_memory requires processes=True, because a thread can be neither measured nor killed")
    if not _programs.has_proc() and sys.platform != "darwin":
        raise InvalidArgument("enforce_memory is available only on macOS, and on Linux with /proc; omit it on this system")


class Limit(NamedTuple):
    """The bytes that a job may use in its process."""

    declared: int
    leftovers: int  # what earlier jobs left in the process


class Meter:
    """Measures the trees of handler processes. Safe for threads."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._listed = -math.inf
        self._table: _programs.Table = {}
        self._resident: dict[int, int] = {}  # without /proc

    def size(self, leader: int) -> int:
        """Return the bytes that a handler process and its programs use now."""
        return _private_bytes(self._tree(leader, 0))

    def overrun(self, leader: int, limit: Limit) -> str:
        """Return the job's error if it exceeds its limit, and otherwise ""."""
        tree, allowed = self._tree(leader, INTERVAL), limit.declared + limit.leftovers
        if sum(resident for _, resident in tree.values()) <= allowed or (size := _private_bytes(tree)) <= allowed:
            return ""
        # The processes are read one at a time, so shared pages can count twice if one of them exits in between.
        if len(tree) > 1 and (size := min(size, _private_bytes(tree))) <= allowed:
            return ""
        used, declared = math.ceil((size - limit.leftovers) / _MIB), round(limit.declared / _MIB, 3)
        return f"the job used {used} MiB, more than its declared memory of {declared:.12g} MiB, so its process was killed"

    def _tree(self, leader: int, max_age: float) -> _Tree:
        with self._lock:  # listing all processes is the costly part, so all slots share one list
            if clock() - self._listed >= max_age:
                self._listed = clock()
                self._table, self._resident = (_programs.table() or {}, {}) if _programs.has_proc() else _ps()
            table, resident = self._table, self._resident
        members = _programs.members(table, leader)
        return {one.pid: (table[one][0], resident[one.pid] if resident else _resident_bytes(one.pid)) for one in members}


def _ps() -> tuple[_programs.Table, dict[int, int]]:
    """List all processes and their resident bytes. macOS does not show sessions, so process groups stand in for them."""
    try:
        listing = subprocess.run(["ps", "-A", "-o", "pid=,ppid=,pgid=,rss="], capture_output=True, text=True, timeout=10).stdout
    except (OSError, subprocess.TimeoutExpired):
        return {}, {}  # a machine that is too busy for one sample must not fail a job
    rows = [[int(field) for field in line.split()] for line in listing.splitlines() if re.fullmatch(r"(\s*\b\d+){4}\s*", line)]
    return {_programs.Program(pid, 0): (parent, group) for pid, parent, group, _ in rows}, {row[0]: row[3] << 10 for row in rows}


def _read(pid: int, name: str) -> bytes:
    try:
        with open(f"/proc/{pid}/{name}", "rb") as file:
            return file.read()
    except OSError:
        return b""


def _resident_bytes(pid: int) -> int:
    fields = _read(pid, "statm").split()
    return int(fields[1]) * os.sysconf("SC_PAGE_SIZE") if fields else 0


def _private_bytes(tree: _Tree) -> int:
    """Sum the resident memory that no file backs, with shared pages counted once. Without these figures, sum all of it."""
    if not _programs.has_proc():
        return sum(resident for _, resident in tree.values())
    total = 0
    for pid, (parent, _) in tree.items():
        if parent in tree and _read(parent, "statm") == _read(pid, "statm"):
            continue  # between vfork and exec, a subprocess reports its parent's memory as its own
        sizes = re.findall(rb"^Pss_(?:Anon|Shmem): +(\d+) kB", _read(pid, "smaps_rollup"), re.MULTILINE)
        total += sum(map(int, sizes)) << 10 if sizes else _resident_bytes(pid)
    return total
