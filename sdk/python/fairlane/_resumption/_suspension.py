"""An attempt's decision to suspend its job, and whether the handler turned out to be busy outside a step."""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import timedelta

from .._errors import Suspended
from .._groups import linked
from .._network._core import Message
from .._network._http import clock
from ._operation import current_caller

REACTION = 0.1  # seconds after Suspended in which the handler's next move can be a reaction to it

offloading_task: ContextVar[object] = ContextVar("fairlane offloading task", default=None)  # for which this thread makes a call


@dataclass
class Suspending:
    """``report`` has the fields of the Suspend message for waits."""

    signal: str = ""
    timeout: timedelta | None = None
    sleep: str = ""
    report: Message = field(default_factory=dict[str, object])
    receivers: Collection[object] = ()  # the tasks and threads whose waits raise
    thread: int = 0  # that runs the handler
    began: float = field(default_factory=clock)

    def error(self) -> Suspended:
        """Return an exception that unwinds the handler."""
        error = Suspended(self.signal, self.timeout)
        error._sleep, error._report = self.sleep, dict(self.report)
        return error

    def continued(self, handling: BaseException | None, *, ended: bool = False) -> bool:
        """Note that the handler has called an operation or has ended, and report whether that first shows that it was busy.

        ``handling`` is its current exception.
        """
        if "waits" not in self.report or "busyMs" in self.report:
            return False
        caller, busy = offloading_task.get() or current_caller(), clock() - self.began
        # A pool's thread may have moved on to other work.
        received = caller in self.receivers and (ended or busy < REACTION or isinstance(caller, asyncio.Task) or caller == self.thread)
        if received or any(isinstance(one, Suspended) for one in linked(handling)):
            return False
        self.report["busyMs"] = str(int(busy * 1000) + 1)
        return True
