"""An attempt's decision to suspend its job, and whether the handler turned out to be busy outside a step."""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from dataclasses import dataclass, field
from datetime import timedelta

from .._errors import Suspended
from .._groups import linked
from .._network._core import Message
from .._network._http import clock
from ._operation import current_caller

REACTION = 0.1  # seconds after Suspended in which the handler's next move can be a reaction to it


@dataclass
class Suspending:
    """``report`` has the fields of the Suspend message for waits. ``idle_since`` is set only if all of those were overtaken."""

    signal: str = ""
    timeout: timedelta | None = None
    sleep: str = ""
    report: Message = field(default_factory=dict[str, object])
    idle_since: float | None = None
    receivers: Collection[object] = ()  # the tasks and threads whose waits raise
    extended: bool = False  # the cluster has already extended the grace period
    began: float = field(default_factory=clock)

    def error(self) -> Suspended:
        """Return an exception that unwinds the handler."""
        error = Suspended(self.signal, self.timeout)
        error._sleep, error._report = self.sleep, self.report
        return error

    def continued(self, handling: BaseException | None, *, ended: bool = False) -> None:
        """Note that the handler has called an operation or has ended. ``handling`` is its current exception."""
        if self.idle_since is None:
            return
        caller, prompt = current_caller(), clock() - self.began < REACTION
        # A pool's thread may have moved on to other work.
        received = caller in self.receivers and (ended or prompt or isinstance(caller, asyncio.Task))
        if received or any(isinstance(one, Suspended) for one in linked(handling)):
            return
        # Slow work can end together with one grace period by chance, but not with a longer one too.
        if not (prompt and self.extended):
            self.report["busyMs"] = str(int((clock() - self.idle_since) * 1000))
        self.idle_since = None
