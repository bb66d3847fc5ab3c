"""The times in the fake clients' job records."""

from __future__ import annotations

import time
from collections.abc import Callable

from .._network._core import Message


class Clock:
    """The wall clock in milliseconds, plus ``advanced()`` and the delays that the test has waited for.

    A job never sleeps through a delay: its own time moves ahead instead. The clock follows once the test has seen it.
    """

    def __init__(self, advanced: Callable[[], int]) -> None:
        self._advanced = advanced
        self._ahead = 0

    def _base(self) -> int:
        return time.time_ns() // 1_000_000 + self._advanced()

    def now(self, job: Message | None = None) -> int:
        """Return the time of the test, or of a job."""
        return self._base() + max(self._ahead, job.get("aheadMs", 0) if job else 0)

    def skip(self, job: Message, until: int) -> None:
        """Move a job's time forward to ``until``."""
        job["aheadMs"] = max(job.get("aheadMs", 0), until - self._base())

    def follow(self, job: Message) -> None:
        """Move the test's time forward to a job's."""
        self._ahead = max(self._ahead, job.get("aheadMs", 0))

    def is_early(self, job: Message, attempt: int = -1) -> bool:
        """Report whether a job has finished, although a cluster would not have started this one of its attempts yet."""
        return "finishedMs" in job and "attempts" in job and job["attempts"][attempt]["startedMs"] > self.now()
