"""The programs that a handler process has started, which must not outlive it.

A handler process leads a session of its own. On Linux, /proc also shows the programs that have left its process group.
"""

from __future__ import annotations

import contextlib
import multiprocessing
import os
import signal
import sys
from typing import NamedTuple, NoReturn


class Program(NamedTuple):
    """A process. Its start time tells it from a later one with the same ID."""

    pid: int
    started: int


def lead() -> None:
    """Make this process the leader of a session whose programs are killed when the worker dies."""
    if not hasattr(os, "setsid"):
        return
    # Not just a group: a program in a background group is stopped when it uses the terminal, as ffmpeg does.
    os.setsid()
    if sys.platform == "linux" and (worker := multiprocessing.parent_process()):
        import fcntl

        # The kernel sends this signal when the worker's end of the pipe closes, even if a handler holds the GIL.
        fcntl.fcntl(worker.sentinel, fcntl.F_SETOWN, -os.getpid())
        fcntl.fcntl(worker.sentinel, fcntl.F_SETSIG, signal.SIGKILL)
        fcntl.fcntl(worker.sentinel, fcntl.F_SETFL, fcntl.fcntl(worker.sentinel, fcntl.F_GETFL) | os.O_ASYNC)


def die() -> NoReturn:
    """End this handler process and its programs."""
    try:
        kill(os.getpid(), set())
    finally:
        os._exit(1)


def started_by(leader: int, without: set[Program] | None = None) -> set[Program] | None:
    """List a session's programs and their descendants, except ``without`` and theirs. None: this system cannot tell."""
    table = _table()
    if table is None:
        return None if hasattr(os, "killpg") else set()
    members = {one for one, (_, session) in table.items() if session == leader}
    found = _with_descendants(table, members) - _with_descendants(table, (without or set()) & table.keys())
    return {one for one in found if one.pid != leader}


def kill(leader: int, others: set[Program]) -> None:
    """Kill the programs of a session, and those of ``others`` that still run."""
    if not hasattr(os, "killpg"):
        return
    with contextlib.suppress(OSError):
        os.killpg(leader, signal.SIGKILL)
    for program, (_, session) in (_table() or {}).items():
        if session == leader or program in others:
            with contextlib.suppress(OSError):
                os.kill(program.pid, signal.SIGKILL)


def _table() -> dict[Program, tuple[int, int]] | None:
    """Read the parent and the session of every live process."""
    if sys.platform != "linux" or not os.path.exists("/proc/self/stat"):
        return None
    table = {}
    for name in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError, IndexError), open(f"/proc/{name}/stat", "rb", buffering=0) as file:
            fields = file.read(4096).rpartition(b")")[2].split()
            if fields[0] != b"Z":
                table[Program(int(name), int(fields[19]))] = int(fields[1]), int(fields[3])
    return table


def _with_descendants(table: dict[Program, tuple[int, int]], roots: set[Program]) -> set[Program]:
    found: set[Program] = set()
    while roots:
        found |= roots
        parents = {one.pid for one in roots}
        roots = {one for one, (parent, _) in table.items() if parent in parents} - found
    return found
