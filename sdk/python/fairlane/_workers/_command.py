"""Builds and runs a worker from command-line flags."""

from __future__ import annotations

import contextlib
import functools
import logging
import signal
import sys
import traceback
from argparse import Namespace
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from .._client import Client
from .._errors import FairlaneError, InvalidArgument
from .._network._core import logger
from .._task import Task
from .._worker import Worker
from . import _reload
from ._discovery import ImportFailed, import_modules, instance, load, members, runnable
from ._probe import Probe


@dataclass(frozen=True)
class Application:
    """Where a worker gets its tasks and its client. It is pickled to child processes."""

    modules: tuple[str, ...]
    client_path: str | None = None
    endpoints: str | None = None

    def tasks(self) -> list[Task[Any, Any]]:
        """Import the application and return its tasks."""
        tasks = runnable(members(import_modules(self.modules), Task))
        if not tasks:
            raise InvalidArgument(f'no tasks in {", ".join(self.modules)}; decorate a top-level function with @task("name")')
        return tasks

    def client(self) -> Client:
        """Return the client whose endpoints, key, codec, store and middleware the worker uses."""
        if self.client_path is None:
            return Client() if self.endpoints is None else Client(self.endpoints)
        client = instance(self.client_path, "--client")
        if not isinstance(client, Client):
            raise InvalidArgument(f"--client {self.client_path} has the type {type(client).__name__}; expected a fairlane.Client")
        return client

    def default_logging(self) -> None:
        """Log to stderr, for an application that has not configured logging."""
        logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(name)s: %(message)s")


def run(flags: Namespace, application: Application) -> int:
    """Run a worker until it stops. Return the exit status: 0 after a graceful shutdown, 2 for a usage error, 1 for a failure."""
    try:
        _check(flags)
        if flags.reload and not _reload.supervised():
            return _reload.supervise(application.modules)
        worker = _worker(flags, application)
        with Probe(flags.health_listen, worker.health) if flags.health_listen else contextlib.nullcontext():
            worker.run()
        if worker._handlers_left:
            raise worker._handlers_left
    except KeyboardInterrupt:  # a second Ctrl-C, or one during the imports
        return 128 + signal.SIGINT
    except (FairlaneError, ImportFailed) as error:
        if isinstance(error, ImportFailed):
            traceback.print_exception(error.__cause__)
        print(f"fairlane: {error}", file=sys.stderr)
        return 2 if isinstance(error, FairlaneError) and error.reason in ("INVALID_ARGUMENT", "BAD_LANES") else 1
    return 0


def _check(flags: Namespace) -> None:
    for_processes = ("jobs_per_process", "max_memory_per_process", "isolate_gpus", "enforce_memory")
    for flag, needed in (*((flag, "processes") for flag in for_processes), ("take_over", "worker_name")):
        if getattr(flags, flag) and not getattr(flags, needed):
            raise InvalidArgument(f"--{flag} requires --{needed}".replace("_", "-"))
    if flags.reload and flags.exit_when_idle is not None:
        raise InvalidArgument("--exit-when-idle cannot be used with --reload, which keeps running until it is stopped; omit one of them")
    if len(dict(flags.resource or ())) < len(flags.resource or ()):
        raise InvalidArgument("--resource names the same resource twice; give each one once, with its total count")


def _worker(flags: Namespace, application: Application) -> Worker:
    tasks, client = application.tasks(), application.client()
    hurried = timedelta(seconds=1) if flags.reload else None
    options: dict[str, Any] = {
        "lanes": flags.lanes,
        "name": flags.worker_name,
        "former_gone": flags.take_over,
        "user": flags.only_user,
        "grace": hurried if flags.grace is None else flags.grace,
        "stop_within": hurried if flags.stop_within is None else flags.stop_within,
        "exit_when_idle": flags.exit_when_idle,
        "run_through_outages": flags.run_through_outages,
        "memory": flags.memory,
        "resources": dict(flags.resource or ()),
        "warm": flags.warm,
        "processes": flags.processes,
        "jobs_per_process": flags.jobs_per_process,
        "max_memory_per_process": flags.max_memory_per_process,
        "isolate_gpus": flags.isolate_gpus,
        "enforce_memory": flags.enforce_memory,
        "lifespan": _function(flags.lifespan, "--lifespan"),
        "observe": _function(flags.observe, "--observe"),
        "middleware": [instance(path, "--middleware") for path in flags.middleware or ()],
        "prune_schedules": flags.prune_schedules,
    }
    _configure_logging(application, flags.log_level)
    worker = Worker(client, tasks=tasks, **{name: value for name, value in options.items() if value is not None})
    paths = [path for path in (application.client_path, flags.lifespan, *(flags.middleware or ())) if path]
    worker._child_setup.append(functools.partial(_set_up_child, application, paths, flags.log_level))
    return worker


def _function(path: str | None, flag: str) -> Any:
    if path is None:
        return None
    function = load(path, flag)
    if not callable(function):
        raise InvalidArgument(f"{flag} {path} has the type {type(function).__name__}; expected a function")
    return function


def _set_up_child(application: Application, paths: list[str], level: str | None) -> None:
    """Import what the worker imported, because those modules may configure logging and tracing."""
    application.tasks()
    for path in paths:
        load(path, "a flag")
    _configure_logging(application, level)


def _configure_logging(application: Application, level: str | None) -> None:
    # By default, dictConfig() disables the loggers that already exist, and this command creates ours before the application loads.
    logger.disabled = False
    if not logger.hasHandlers():
        application.default_logging()
    if level:
        logger.setLevel(level.upper())
