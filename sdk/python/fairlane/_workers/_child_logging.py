"""Makes the worker's logging set-up apply in handler processes, which never run ``if __name__ == "__main__"``.

A process keeps the log handlers that its own imports create. The worker passes each record to those of its handlers that the
process lacks, so no line is missing and none appears twice.
"""

from __future__ import annotations

import contextlib
import logging
import pickle
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from .._messages import JobInfo
from .._run import Run, current_run

_JOB_FIELDS = ("id", "kind", "queue", "user", "attempt", "fence", "labels")


class Settings(NamedTuple):
    """What a process needs to know to create the same records as the worker would."""

    levels: dict[str, int]
    disabled: int
    root_has_handlers: bool


def settings() -> Settings:
    """Read the worker's settings."""
    loggers = [logging.root, *logging.root.manager.loggerDict.copy().values()]
    levels = {one.name: one.level for one in loggers if isinstance(one, logging.Logger) and (one.level or one is logging.root)}
    return Settings(levels, logging.root.manager.disable, bool(logging.root.handlers))


def forward(worker: Settings, send: Callable[..., None]) -> None:
    """Send this process's records to the worker from now on, as the arguments of ``deliver``."""
    for name, level in worker.levels.items():
        logging.getLogger(name).setLevel(level)
    logging.disable(worker.disabled)
    if worker.root_has_handlers and not logging.root.handlers:
        logging.root.addHandler(logging.NullHandler())  # or logging.info() would add a handler for stderr
    logging.lastResort = logging.NullHandler()  # the worker's applies
    call_own = logging.Logger.callHandlers

    def call_handlers(self: logging.Logger, record: logging.LogRecord) -> None:
        own = {identity for identity, _ in _handlers(self)}
        run = current_run.get()
        try:
            send(self.name, _fields(record), own, run and {name: getattr(run.job, name) for name in _JOB_FIELDS})
        except Exception:
            logging.Handler().handleError(record)
        call_own(self, record)  # even without handlers, because error trackers hook it too

    # A log handler of ours would miss loggers that do not propagate, and dictConfig would remove it.
    logging.Logger.callHandlers = call_handlers


def deliver(name: str, fields: dict[str, Any], handled: set[tuple[str, ...]], job: dict[str, Any] | None) -> None:
    """Log a record of a handler process in the worker."""
    logger = logging.getLogger(name)
    handlers = [handler for identity, handler in _handlers(logger) if identity not in handled]
    if not handlers and not handled and logging.lastResort:
        handlers = [logging.lastResort]
    if not handlers or logger.disabled:
        return
    no_output: Any = None
    token = current_run.set(Run(JobInfo(**job), no_output) if job else None)
    try:
        record = logging.makeLogRecord({key: value.load() if isinstance(value, _Extra) else value for key, value in fields.items()})
        if kept := logger.filter(record):
            for handler in handlers:
                if record.levelno >= handler.level:
                    handler.handle(kept if isinstance(kept, logging.LogRecord) else record)
    finally:
        current_run.reset(token)


def _handlers(logger: logging.Logger | None) -> Iterator[tuple[tuple[str, ...], logging.Handler]]:
    """Yield the handlers that a logger's records reach, each with an identity that is the same in both processes."""
    while logger:
        for handler in logger.handlers:
            target = getattr(handler, "baseFilename", None) or getattr(getattr(handler, "stream", None), "name", "")
            yield (logger.name, type(handler).__name__, str(target)), handler
        logger = logger.parent if logger.propagate else None


class _Extra:
    """A value from ``extra=``, which arrives as text if it cannot be pickled."""

    def __init__(self, value: object) -> None:
        self._text, self._data = str(value), b""
        with contextlib.suppress(Exception):
            self._data = pickle.dumps(value)

    def load(self) -> object:
        try:
            return pickle.loads(self._data)
        except Exception:
            return self._text


def _fields(record: logging.LogRecord) -> dict[str, Any]:
    fields = {**record.__dict__, "args": None, "exc_info": None}
    if record.args or not isinstance(record.msg, dict):  # structured loggers format a dict themselves
        fields["msg"] = record.getMessage()
    if record.exc_info and not record.exc_text:
        fields["exc_text"] = logging.Formatter().formatException(record.exc_info)
    return {name: value if type(value) in (str, int, float, bool, type(None)) else _Extra(value) for name, value in fields.items()}
