"""How the end of an attempt is reported to the cluster and in the log."""

from __future__ import annotations

import base64
import logging
from datetime import timedelta

from .._conversion._payloads import MAX_PAYLOAD
from .._errors import FairlaneError, Suspended, is_proxy_limit
from .._network._core import Message, logger
from .._options import millis
from .._run import Discard, GiveBack, RateLimited, RetryAfter, Snooze
from ._lease import Claim
from ._output import cut

ERROR = 16 << 10  # bytes of a reported error
SHORT_ERROR = 300  # bytes of an error whose first report was rejected
CAPTURED = "fairlane_captured"  # marks the log record of an exception that an error tracker already has


def outcome(result: bytes, error: BaseException | None) -> Message:
    """Convert what a handler returned or raised to the fields of a Finish request."""
    if error is None:
        return {"success": {"result": base64.b64encode(result).decode("ascii")}}
    if isinstance(error, RateLimited):
        return {"snooze": {"delayMs": millis(error.delay), "limit": cut(error.limit, ERROR)}}
    if isinstance(error, Snooze):
        return {"snooze": {"delayMs": millis(max(error.delay, timedelta(0)))}}
    if isinstance(error, Suspended) and error._report:
        return {"suspend": dict(error._report)}
    if isinstance(error, Suspended):
        return {"suspend": {"signal": error.signal, "timeoutMs": millis(error.timeout)} if error.timeout else {}}
    if isinstance(error, Discard):
        cause = {"cause": str(error._child)} if error._child else {}
        return {"failure": {"error": cut(error.why or "discarded", ERROR), "discard": True, **cause}}
    if isinstance(error, RetryAfter):
        return {
            "failure": {
                "error": cut(error.why or "the handler requested a retry", ERROR),
                "retryAfterMs": millis(max(error.delay, timedelta(0))),
            }
        }
    return {"failure": {"error": cut(str(error), ERROR)}}


def too_large(size: int) -> FairlaneError:
    """Return the error for a result above the cluster's limit. The cluster itself may name its limit on requests instead."""
    return FairlaneError(
        "TOO_LARGE",
        f"the result is {size} bytes, and the cluster's limit is {MAX_PAYLOAD} (1 MiB). Return less data, or give the clients of "
        'workers and producers a store for large values: Client(store=DirectoryStore("/mnt/jobs"))',
        code="FL1502",
        metadata={"field": "result", "value": str(size), "most": str(MAX_PAYLOAD)},
    )


def rejected(report: Message, size: int, why: FairlaneError) -> Message:
    """Return the outcome that replaces a rejected one. ``size`` is that of the result, in bytes."""
    if "success" in report:
        # Another attempt would only return the same result.
        what = f"result of {size} bytes (a third more in a request)" if is_proxy_limit(why) else "result"
        return outcome(b"", Discard(f"{what} rejected: {why}"))
    failure = report.get("failure", {})
    summary = failure.get("error", "Suspended" if "suspend" in report else "Snooze")
    text = f"{cut(summary, SHORT_ERROR)}\n\nthe full outcome was rejected: {why}"
    cause = {"cause": failure["cause"]} if "cause" in failure else {}
    return {"failure": {"error": text, "discard": failure.get("discard", False), **cause}}


def log_error(claim: Claim, error: BaseException) -> None:
    """Log how a handler ended without a result. Error trackers report the level ERROR, so only a permanent failure has it."""
    job = claim.job
    if isinstance(error, RateLimited):
        logger.info("job %d %s was %s", job.id, job.kind, str(error))
    elif isinstance(error, Snooze):
        logger.info("job %d %s was snoozed for %s", job.id, job.kind, error.delay)
    elif isinstance(error, Suspended):
        logger.info("job %d %s is suspended, %s", job.id, job.kind, str(error))
    elif not isinstance(error, GiveBack):
        words = "was discarded" if isinstance(error, Discard) else "failed"
        message = "job %d %s %s on attempt %d: %s"
        if isinstance(error, Discard) or claim.is_last_attempt():
            summary = str(error).partition("\n\nTraceback (most recent call last):")[0]
            extra = {CAPTURED: True} if claim.captured else None
            logger.error(message, job.id, job.kind, words, job.attempt, summary, exc_info=error.__cause__ or error, extra=extra)
        else:
            logger.warning(message, job.id, job.kind, words, job.attempt, str(error))


def log_timeout(claim: Claim) -> None:
    """Log that an attempt exceeded ``max_run``."""
    job = claim.job
    last = claim.is_last_attempt() or job.options.get("on_timeout") == "fail"
    message = "job %d %s timed out on attempt %d: it exceeded max_run (%g s)"
    logger.log(logging.ERROR if last else logging.WARNING, message, job.id, job.kind, job.attempt, claim.max_run)
