"""What the fake clients say when they cannot give a cluster's result."""

from __future__ import annotations

from collections.abc import Mapping

from .._network._core import Message, logger
from ._fake_control import FINAL

REMEDY = "use a test cluster. To start one, use fairlane.testing.cluster()"
_UNORDERED = "does not order jobs by priority, insert_front or coordinator"


def unsupported(what: str) -> NotImplementedError:
    """Return the error for something that only a cluster can do."""
    return NotImplementedError(f"the fake client does not support {what}; {REMEDY}")


class Differences:
    """Logs each difference once. These are not errors, because many tests do not depend on them."""

    def __init__(self) -> None:
        self._logged: set[str] = set()

    def warn(self, difference: str) -> None:
        """Log a difference, which must be a constant."""
        if difference not in self._logged:
            self._logged.add(difference)
            logger.warning("the fake client %s; if the test depends on that, %s", difference, REMEDY)

    def check_order(self, new: Message, jobs: Mapping[str, Message]) -> None:
        """Warn if an option of a new job decides whether it runs before an unfinished one."""
        coordinator = new.get("coordinator")
        if _UNORDERED not in self._logged and (coordinator or new["priority"] or new.get("insertFront")):
            for job in (job for job in list(jobs.values()) if job["state"] not in FINAL):
                passes = job["queue"] == new["queue"] and (new.get("insertFront") or new["priority"] > job["priority"])
                if (coordinator and coordinator == job.get("coordinator")) or (passes and job["state"] == "JOB_STATE_PENDING"):
                    self.warn(_UNORDERED)
