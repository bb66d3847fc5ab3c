"""Restricts a handler process to its GPUs with CUDA_VISIBLE_DEVICES: docs/features/resources.md#isolate-gpus."""

from __future__ import annotations

import contextlib
import itertools
import os
import threading
from collections.abc import Generator, Mapping, Sequence
from multiprocessing import resource_tracker

from .._errors import InvalidArgument
from .._network._core import logger
from .._run import MAX_DEVICES

GPU = "gpu"  # the resource
VARIABLE = "CUDA_VISIBLE_DEVICES"
OWNER = "FAIRLANE_GPU_OWNER"  # identifies a handler process in the environment of everything that inherits its GPUs
_starting = threading.Lock()  # all workers of a process share its environment


def count(resources: Mapping[str, int], processes: bool) -> int:
    """Return the number of GPUs to isolate, or raise InvalidArgument if the worker's options do not allow it."""
    if not processes:
        raise InvalidArgument(f"isolate_gpus requires processes=True, because threads share {VARIABLE}; in threads, use run.devices")
    if not 0 < resources.get(GPU, 0) <= MAX_DEVICES:
        raise InvalidArgument(
            f'isolate_gpus requires the resource gpu, with a count from 1 to {MAX_DEVICES}; set resources={{"gpu": 2}} or --resource gpu=2'
        )
    return resources[GPU]


def names(gpus: int) -> list[str]:
    """Return what CUDA calls each of the worker's GPUs, or raise InvalidArgument if the worker may not use that many."""
    own = os.environ.get(VARIABLE)
    if own is None:
        return [str(index) for index in range(gpus)]
    entries = list(itertools.takewhile(lambda entry: entry and not entry.startswith("-"), map(str.strip, own.split(","))))[:gpus]
    if len(set(entries)) < gpus:
        raise InvalidArgument(
            f"the worker declares gpu={gpus}, but its {VARIABLE}={own!r} lists only {len(set(entries))}; declare fewer GPUs, or list "
            "more distinct devices in that environment variable"
        )
    return entries


def value(known: Sequence[str], indexes: Sequence[int]) -> str:
    """Return the variable for a process with these indexes of the ``known`` GPUs."""
    return ",".join(known[index] for index in indexes) or "-1"


@contextlib.contextmanager
def starting_with(visible: str | None, owner: str) -> Generator[None]:
    """Give the process that is started in this block these values of the two variables. None: the worker's own."""
    with _starting:
        if visible is None:
            yield
            return
        if os.name == "posix":
            resource_tracker.ensure_running()  # or the first start would create it, with that process's GPUs
        # multiprocessing takes no environment, and it imports the main module before any of our code runs. Unlike an assignment
        # to os.environ, putenv leaves what other threads read there unchanged.
        os.putenv(VARIABLE, visible)
        os.putenv(OWNER, owner)
        try:
            yield
        finally:
            for name in (VARIABLE, OWNER):
                if (own := os.environ.get(name)) is None:
                    os.unsetenv(name)
                else:
                    os.putenv(name, own)


def restore(visible: str | None) -> None:
    """In a handler process, undo an application's assignment to the variable. The process imports the worker's modules again."""
    if visible is not None and os.environ.get(VARIABLE) != visible:
        os.environ[VARIABLE] = visible
        logger.warning(
            "the application changed %s in a handler process; restored it, which is too late if CUDA was already initialized. "
            "With isolate_gpus, set it only in the environment in which the worker starts",
            VARIABLE,
        )
