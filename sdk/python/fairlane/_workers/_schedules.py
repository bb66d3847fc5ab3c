"""The schedules that a worker's tasks declare."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any

from .._errors import FairlaneError, InvalidArgument
from .._network._core import Core, logger
from .._network._http import run
from .._operations import Operations
from .._task import Task

MAX_GROUP = 128  # bytes


class Schedules:
    """Declares schedules and prunes their group, once per worker.

    Not once per session: an old worker that registers again must not undo what a newer one has changed.
    """

    def __init__(self, tasks: Sequence[Task[Any, Any]], group: str | None) -> None:
        self._undeclared = [schedule for task in tasks for schedule in task.schedules]
        self._names = {schedule["name"] for schedule in self._undeclared}
        self._unpruned = group
        if group is None:
            return
        # The cluster reads an empty group as "all schedules".
        if not isinstance(group, str) or not group.strip() or len(group.encode()) > MAX_GROUP:
            raise InvalidArgument(
                f"prune_schedules is {group!r}; expected the name of a group that only this application uses, such as "
                f'"billing", of at most {MAX_GROUP} bytes'
            )
        self._undeclared = [{**schedule, "group": schedule.get("group") or group} for schedule in self._undeclared]

    def sync(self, core: Core) -> None:
        """Do what is left to do. Every replica may do it, because it is idempotent."""
        operations = Operations(core, math.inf, core.config.payloads)
        while self._undeclared:
            schedule = self._undeclared[0]
            try:
                run(operations.put_schedule(schedule))
            except FairlaneError as error:
                if error.reason != "STATE_FULL":
                    raise
                # The worker runs jobs, so that there is room again. The old schedule of a renamed one stays until then.
                logger.warning("cannot declare schedule %s; will retry when the worker next registers: %s", schedule["name"], error)
                return
            del self._undeclared[0]
        if self._unpruned:
            self._prune(operations, self._unpruned)
            self._unpruned = None

    def _prune(self, operations: Operations, group: str) -> None:
        for found in run(operations.schedules("", group)):
            if found.name in self._names or found.definition.get("group") != group:
                continue
            # With the revision, a schedule that somebody has just changed or moved to another group survives.
            message = {"name": found.name, "expectedRevision": str(found.revision)}
            try:
                run(operations.core.numbered("ScheduleService/DeleteSchedule", message, math.inf, keyed=True))
            except FairlaneError as error:
                if error.reason not in ("UNKNOWN_SCHEDULE", "STALE_REVISION"):
                    raise
            else:
                logger.warning("deleted schedule %s of the group %s, because no task of this worker declares it", found.name, group)
