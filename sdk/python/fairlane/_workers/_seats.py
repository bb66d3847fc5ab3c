"""Which handler processes a worker keeps running, and with which GPUs.

A seat runs one process after the other, all with the same GPUs. Without ``isolate_gpus``, each slot has a seat without GPUs. With it,
seats are added as jobs need them, and a seat starts its first process only after all earlier seats with one of its GPUs have ended.
"""

from __future__ import annotations

import threading
from collections.abc import Collection, Sequence

Gpus = tuple[int, ...]  # sorted indexes


class Seat:
    """A place for one process. The pool's lock guards it."""

    def __init__(self, gpus: Gpus, *, initial: bool, after: Sequence[Seat] = ()) -> None:
        self.gpus = gpus
        self.initial = initial  # the worker stops if its first process cannot start
        self.after = after  # the retired seats that have one of its GPUs
        self.ready = False  # it has a usable process, idle or not
        self.problem = ""  # why its latest process did not start
        self.retired = threading.Event()  # it starts no further process
        self.ended = threading.Event()  # it is retired, and its last process and that one's programs are dead


def initial_gpus(slots: int, gpus: int) -> list[Gpus]:
    """List the first seats. ``gpus`` is the number to isolate, or 0.

    Each gets one GPU, so that a lifespan can load a model before any job is known. Such a lifespan would fail without a GPU, so
    further slots get no process until a job needs one.
    """
    return [(index,) for index in range(min(slots, gpus))] if gpus else [()] * slots


def choose_gpus(seats: Collection[Seat], free: Collection[int], count: int) -> Sequence[int]:
    """Choose free GPUs for a job: those of a seat that can run it, or else those that end the fewest processes."""
    live = [seat for seat in seats if not seat.retired.is_set()]
    if fitting := [seat for seat in live if len(seat.gpus) == count and all(index in free for index in seat.gpus)]:
        return min(fitting, key=lambda seat: (not seat.ready, bool(seat.problem), seat.gpus)).gpus
    held = {index for seat in live for index in seat.gpus}
    return sorted(free, key=lambda index: (index in held, index))[:count]
