"""Restarts the worker command when source files change.

The worker is a child process that runs the same command line, so this process outlives any error in the application.
"""

from __future__ import annotations

import contextlib
import importlib.util
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterable

_SUPERVISED = "_FAIRLANE_RELOAD"
_POLL_SECONDS = 0.3


def supervised() -> bool:
    """Report whether this process was started by ``supervise``."""
    return _SUPERVISED in os.environ


def supervise(modules: Iterable[str]) -> int:
    """Run this command again after every change, until SIGTERM or SIGINT. Return the exit status of the last worker."""
    roots = {os.getcwd(), *(root for module in modules for root in _roots(module))}
    # Cached bytecode records whole seconds, so it would hide a second edit that keeps the file's size.
    environment = {**os.environ, _SUPERVISED: "1", "PYTHONDONTWRITEBYTECODE": "1"}
    signals: list[int] = []
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda number, _: signals.append(number))
    while True:
        sources = _sources(roots)
        worker = subprocess.Popen([sys.executable, *sys.orig_argv[1:]], env=environment)
        while not signals and _sources(roots) == sources:
            if worker.returncode is None and worker.poll() is not None:
                _say(f"the worker exited with status {worker.returncode}; it restarts when a file changes")
            time.sleep(_POLL_SECONDS)
        if not signals:
            _say("a file changed; restarting the worker")
        worker.terminate()
        while (status := worker.poll()) is None:
            if len(signals) > len(set(signals)):
                worker.kill()
            time.sleep(0.05)
        if signals:
            return status if status >= 0 else 128 - status


def _say(text: str) -> None:
    print(f"fairlane: {text}", file=sys.stderr, flush=True)


def _roots(module: str) -> list[str]:
    """Return the directories or the file of a module's top-level package, without importing it."""
    try:
        spec = importlib.util.find_spec(module.partition(".")[0])
    except (ImportError, ValueError):
        return []  # the worker reports it
    return [path for path in spec.submodule_search_locations or [spec.origin] if path] if spec else []


def _sources(roots: Iterable[str]) -> dict[str, int]:
    """Return the modification times of the Python files in ``roots``, except in virtual environments and hidden directories."""
    paths = [root for root in roots if root.endswith(".py")]
    for root in roots:
        for directory, inside, files in os.walk(root):
            if directory != root and ("pyvenv.cfg" in files or "conda-meta" in inside):
                inside.clear()
            inside[:] = [name for name in inside if name[0] != "." and name not in ("__pycache__", "node_modules")]
            paths += [os.path.join(directory, name) for name in files if name.endswith(".py") and name[0] != "."]
    times: dict[str, int] = {}
    for path in paths:
        with contextlib.suppress(OSError):  # an editor is replacing it
            times[path] = os.stat(path).st_mtime_ns
    return times
