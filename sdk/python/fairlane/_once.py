"""Warnings that are logged once for each cause, instead of once for each job."""

from __future__ import annotations

import logging
from collections.abc import Callable

MAX_CAUSES = 1000  # a fallback task gets kinds that producers choose

Warn = Callable[[str, str], object]  # takes a cause and a message


class Once:
    """Remembers which causes have been logged. Safe for threads."""

    def __init__(self) -> None:
        self._seen: dict[str, object] = {}

    def warn(self, cause: str, message: str) -> None:
        """Log the message, unless its cause has been logged before."""
        mine = object()
        if len(self._seen) < MAX_CAUSES and self._seen.setdefault(cause, mine) is mine:
            logging.getLogger("fairlane").warning("%s", message)


warn_once: Warn = Once().warn  # for the settings of the process, which may create a client for each request
