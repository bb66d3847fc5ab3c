"""Batches whose block failed in a handler. They stay open if the job runs again, and are cancelled otherwise.

Only the end of the attempt decides that, because the handler can catch the block's exception or raise another one.
"""

from __future__ import annotations

import os
from collections.abc import Callable

from ._run import Draining, Run


def leave_to_attempt(run: Run, batch: int, error: BaseException, cancel: Callable[[], None]) -> bool:
    """Have the end of the attempt call ``cancel`` unless the job runs again. False means that the caller must cancel now."""
    if run._pid != os.getpid():  # the handler forked, and its attempt ends in the parent
        return run.will_retry(error)
    run._abandoned[batch] = cancel
    # A thread or task can outlive the attempt. Whoever removes the entry handles it.
    return run._retried is None or run._abandoned.pop(batch, None) is None or _runs_again(run)


def end_attempt(run: Run, error: BaseException | None) -> None:
    """Record how a handler ended, and cancel the batches that no later attempt will complete. This blocks if there are any."""
    run._retried = error is not None and run.will_retry(error)
    if run._abandoned and run._pid == os.getpid() and not _runs_again(run, succeeded=error is None):
        for batch in list(run._abandoned):
            if cancel := run._abandoned.pop(batch, None):
                cancel()


def _runs_again(run: Run, *, succeeded: bool = False) -> bool:
    why = run._sink.peek()
    if why is None or (why is Draining and succeeded):
        return bool(run._retried)
    return run.will_retry(why())
