"""What a worker tells a health probe."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Health:
    """The result of ``Worker.health()``."""

    live: bool
    """False if only a restart helps: the worker is not running, or hung handlers occupy all of its slots."""
    ready: bool
    """Whether it takes jobs: it is registered, its last heartbeat was answered, and it is not draining."""
    reason: str = ""
    """Why it is not ready. It never contains a job's data or an exception's message."""
