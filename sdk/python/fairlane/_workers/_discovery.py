"""Finds an application's tasks and other objects by their names."""

from __future__ import annotations

import functools
import importlib
import inspect
import pkgutil
import sys
from collections.abc import Iterable, Iterator
from types import ModuleType
from typing import Any

from .._errors import InvalidArgument
from .._task import Task


class ImportFailed(ImportError):
    """A module exists but raised an exception, which is the cause."""


def _import(name: str) -> ModuleType:
    if name.endswith(".py") or not all(part.replace("-", "_").isidentifier() for part in name.split(".")):
        raise InvalidArgument(f"{name!r} is not a module name; write app.tasks for the file app/tasks.py")
    try:
        return importlib.import_module(name)
    except (Exception, SystemExit) as error:
        if isinstance(error, ModuleNotFoundError) and f"{name}.".startswith(f"{error.name}."):
            raise InvalidArgument(
                f"there is no module {error.name}; run the worker in your project's directory, or set PYTHONPATH"
            ) from None
        without_setup = type(error).__module__ == "django.core.exceptions" and "fairlane.django" not in sys.modules
        hint = " (in a Django project, use manage.py fairlane_worker)" if without_setup else ""
        raise ImportFailed(f"cannot import {name}: {type(error).__name__}: {error}{hint}") from error


def import_modules(names: Iterable[str]) -> Iterator[ModuleType]:
    """Import modules, and all modules in those that are packages except their tests and ``__main__``."""
    for name in names:
        module = _import(name)
        yield module
        inside = (one.name for one in pkgutil.iter_modules(vars(module).get("__path__", [])))
        skipped = ("__main__", "conftest", "migrations", "tests")
        yield from import_modules(f"{name}.{one}" for one in inside if one.isidentifier() and one not in skipped and one[:5] != "test_")


def members(modules: Iterable[ModuleType], cls: type) -> list[Any]:
    """Return the modules' global values that are instances of a class."""
    # isinstance() would evaluate lazy proxies, such as Flask's request.
    return [value for module in modules for value in list(vars(module).values()) if issubclass(type(value), cls)]


def runnable(tasks: Iterable[Task[Any, Any]]) -> list[Task[Any, Any]]:
    """Return the tasks that have a handler, each once. Raises if two of them have the same kind."""
    found: dict[str, Task[Any, Any]] = {}
    for task in tasks:
        if task.handler and found.setdefault(task.kind, task) is not task:
            first, second = (f"{one.__module__}.{one.__name__}" for one in (found[task.kind], task))
            raise InvalidArgument(f"{first} and {second} both have the kind {task.kind!r}; give each task its own kind")
    return list(found.values())


def load(path: object, what: str) -> Any:
    """Return the object that ``module:name`` or ``module.name`` refers to. ``what`` names the flag or setting in errors."""
    module, _, name = str(path).rpartition(":" if ":" in str(path) else ".")
    if not module or not name:
        raise InvalidArgument(f"{what} is {path!r}; expected a module and a name in it, such as app.jobs:name")
    try:
        return getattr(_import(module), name)
    except AttributeError:
        raise InvalidArgument(f"{what} is {path!r}, but the module {module} has no {name}") from None


def instance(value: Any, what: str) -> Any:
    """Return an object that is given as itself, as a class or function that creates it, or as the path of one of these."""
    if isinstance(value, str):
        value = load(value, what)
    return value() if inspect.isroutine(value) or isinstance(value, (type, functools.partial)) else value
