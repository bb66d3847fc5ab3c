"""Lets an attempt's concurrent enqueues share requests, while each keeps its own outcome."""

from __future__ import annotations

import copy
import threading
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from .._errors import FairlaneError
from .._network._core import Message

QUOTA_REASONS = ("QUOTA_EXCEEDED", "STATE_FULL")


class Enqueued(NamedTuple):
    """The first IDs of the children before the first one that was rejected."""

    ids: list[int]
    error: FairlaneError | None = None
    unfinished: int = 0
    """The number of the job's children that have not ended."""

    @property
    def suspends(self) -> bool:
        """Whether the job must be suspended until a quota admits more children."""
        return bool(self.error and self.error.reason in QUOTA_REASONS and self.unfinished)


@dataclass
class Submission:
    """The NewChild messages of one call. Without an outcome after a flush, the caller must send them itself."""

    children: Sequence[Message]
    outcome: Enqueued | None = None


class ChildRequests:
    """The submissions that have not been sent. Thread-safe."""

    def __init__(self) -> None:
        self.queued: deque[Submission] = deque()
        self._sending = threading.Lock()

    def flush(self, send: Callable[[Sequence[Message]], Enqueued]) -> None:
        """Wait for the request in flight, and then send all queued submissions together."""
        with self._sending:
            batch = [self.queued.popleft() for _ in range(len(self.queued))]
            sent, start = send([child for one in batch for child in one.children]), 0
            for one in batch:
                ids = sent.ids[start : start + len(one.children)]
                start += len(one.children)
                if len(ids) == len(one.children):
                    one.outcome = Enqueued(ids)
                elif len(batch) == 1:
                    one.outcome = sent
                elif sent.suspends:  # any other error may be about another submission
                    one.outcome = Enqueued(ids, copy.copy(sent.error), sent.unfinished)
