"""The programs that a handler process has started, which must not outlive it.

A handler process leads a session of its own. On Linux, /proc also shows the programs that have left its process group.
"""

from __future__ import annotations

import contextlib
import multiprocessing
import os
import signal
import sys
import time
from typing import NamedTuple, NoReturn

from .._network._http import clock


class Program(NamedTuple):
    """A process. Its start time tells it from a later one with the same ID."""

    pid: int
    started: int


Table = dict[Program, tuple[int, int]]  # the parent and the session of each process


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
    live = table()
    if live is None:
        return None if hasattr(os, "killpg") else set()
    found = members(live, leader) - _with_descendants(live, (without or set()) & live.keys())
    return {one for one in found if one.pid != leader}


def with_variable(name: str, value: str) -> set[Program]:
    """List the processes that started with an environment variable. This also finds those that have lost their parent."""
    found: set[Program] = set()
    for program in table() or ():
        with contextlib.suppress(OSError), open(f"/proc/{program.pid}/environ", "rb") as file:
            if f"{name}={value}".encode() in file.read().split(b"\0"):
                found.add(program)
    return found


def members(live: Table, leader: int) -> set[Program]:
    """List the processes of a session, including its leader, and their descendants."""
    return _with_descendants(live, {one for one, (_, session) in live.items() if session == leader})


def kill(leader: int, others: set[Program]) -> bool:
    """Kill the programs of a session, and those of ``others`` that still run. Reports whether /proc showed any that it may kill."""
    if not hasattr(os, "killpg"):
        return False
    with contextlib.suppress(OSError):
        os.killpg(leader, signal.SIGKILL)
    found = False
    for program, (_, session) in (table() or {}).items():
        if session == leader or program in others:
            with contextlib.suppress(OSError):
                os.kill(program.pid, signal.SIGKILL)
                found = True
    return found


def wait_dead(leader: int, others: set[Program], within: float) -> None:
    """Like ``kill``, and wait until they are dead. A killed process holds its GPU until the driver has freed its memory."""
    end, pause = clock() + within, 0.005
    while kill(leader, others) and clock() < end:
        time.sleep(pause)
        pause = min(2 * pause, 0.5)


def has_proc() -> bool:
    """Report whether this system has Linux's /proc."""
    return sys.platform == "linux" and os.path.exists("/proc/self/stat")


def table() -> Table | None:
    """Read all live processes. None: this system cannot tell."""
    if not has_proc():
        return None
    live: Table = {}
    for name in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError, IndexError), open(f"/proc/{name}/stat", "rb", buffering=0) as file:
            fields = file.read(4096).rpartition(b")")[2].split()
            if fields[0] != b"Z" or int(fields[17]) > 1:  # a process looks like a zombie as soon as its main thread has exited
                live[Program(int(name), int(fields[19]))] = int(fields[1]), int(fields[3])
    return live


def _with_descendants(live: Table, roots: set[Program]) -> set[Program]:
    found: set[Program] = set()
    while roots:
        found |= roots
        parents = {one.pid for one in roots}
        roots = {one for one, (parent, _) in live.items() if parent in parents} - found
    return found
