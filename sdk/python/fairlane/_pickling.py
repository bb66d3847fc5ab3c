"""How a task reaches a handler process: by a name that the process can import, or as a copy of its handler."""

from __future__ import annotations

import functools
import importlib
import inspect
import pickle
import sys
from collections.abc import Callable
from types import FrameType
from typing import Any

from ._once import warn_once


def running_module() -> str:
    """Name the module whose top-level code this thread is running, if any."""
    frame: FrameType | None = sys._getframe()
    while frame and frame.f_code.co_name != "<module>":
        frame = frame.f_back
    return frame.f_globals.get("__name__", "") if frame else ""


def loader(task: Any, handler: Any, home: str) -> Callable[[], Any]:
    """Return a function that can be pickled, and that returns the task or its handler. The module ``home`` created the task."""
    module, name = getattr(handler, "__module__", ""), getattr(handler, "__qualname__", "")
    named: Any = functools.reduce(lambda value, part: getattr(value, part, None), name.split("."), sys.modules.get(module))
    if named is handler or type(named) is type(task) and named._callable is handler:
        return functools.partial(_find, module, name)
    try:
        return functools.partial(pickle.loads, pickle.dumps(handler))
    except Exception:  # such as an object with a lock, a lambda, or a wrapper whose name belongs to the undecorated function
        for variable, value in list(getattr(sys.modules.get(home), "__dict__", {}).items()):
            if value is task or value is handler:
                return functools.partial(_find, home, variable)
        if not name or inspect.ismethod(handler):
            raise
    if named is not None:
        warn_once(
            f"decorators {task.kind}",
            f"{task.kind}: handler processes run {module}.{name}, which is not the task's handler and may lack its decorators; "
            "assign the task to a variable at the top level of a module",
        )
    return functools.partial(_find, module, name)


def _find(module: str, name: str) -> Any:
    return functools.reduce(getattr, name.split("."), importlib.import_module(module))
