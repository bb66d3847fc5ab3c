"""What can go wrong, with the reasons and codes of the cluster (docs/errors.md)."""

from __future__ import annotations

import base64
import json
from collections.abc import Iterator, Mapping
from datetime import timedelta
from typing import Any, TypeVar

E = TypeVar("E", bound="FairlaneError")


class FairlaneError(Exception):
    """The base class for errors from the cluster or from this package.

    Match on ``reason``, such as ``"UNKNOWN_JOB"``. Reasons and codes are stable; messages can change.
    """

    _permanent = False  # a handler that lets it propagate is not retried

    def __init__(
        self,
        reason: str,
        message: str,
        *,
        code: str = "",
        metadata: Mapping[str, str] | None = None,
        retry_after: timedelta | None = None,
    ) -> None:
        super().__init__(reason, message)
        self.reason = reason
        self.message = message
        self.code = code
        self.metadata: dict[str, str] = dict(metadata or {})
        self.retry_after = retry_after

    def __str__(self) -> str:
        return f"{self.message} [{self.code or self.reason}]"

    def __reduce__(self) -> tuple[Any, ...]:
        return _restore, (type(self), self.args, self.__dict__)


def _restore(cls: type[FairlaneError], args: tuple[Any, ...], state: dict[str, Any]) -> FairlaneError:
    error = cls.__new__(cls, *args)
    error.args = args
    error.__dict__.update(state)
    return error


def permanent(error: E) -> E:
    """Make an error fail the job permanently if the handler does not catch it."""
    error._permanent = True
    return error


class UnknownOutcome(FairlaneError):
    """The request may or may not have been applied. If the job has an idempotency key, it is safe to enqueue it again."""

    def __init__(self, why: object) -> None:
        super().__init__("UNKNOWN_OUTCOME", f"the request may or may not have been applied: {why}", code="FL1103")


class NoAnswer(FairlaneError, TimeoutError):
    """The request timed out and was not applied, or ``wait`` timed out before the job finished."""

    def __init__(self, message: str) -> None:
        super().__init__("NO_ANSWER", message)


class InvalidArgument(FairlaneError, ValueError):
    """The SDK rejected a value before sending it. A value that the cluster rejects raises a plain FairlaneError."""

    def __init__(self, message: str) -> None:
        super().__init__("INVALID_ARGUMENT", message, code="FL1501")


class QuotaExceeded(FairlaneError):
    """A quota of the user, the queue or the API key is used up. The request was not applied, and the SDK does not retry it.

    ``metadata`` has ``of`` (user, queue or key), ``name``, ``quota``, ``value`` and ``most``, which is the limit.
    """


class UniqueConflict(FairlaneError):
    """The job that holds the unique key lacks the duplicate's batch or prerequisites, so it cannot stand in for the duplicate."""


class BatchClosed(FairlaneError):
    """The batch accepts no more members, or a repeated ``with`` block found it cancelled or sealed."""


class ResultsMissing(FairlaneError):
    """Some of a job's prerequisites or children have been deleted, so their results are gone. ``missing`` is their number."""

    def __init__(self, job: int, missing: int, child: str = "") -> None:
        if child:
            message = (
                f"{missing} of the children of job {job} were deleted, including {child!r}, so their results are gone. To run "
                "everything again, retry the job with fresh=True"
            )
        else:
            message = (
                f"{missing} of the prerequisites of job {job} were deleted, so their results are gone (see "
                "docs/features/dependencies-and-batches.md#kept-results). Read the rest with results(allow_missing=True)"
            )
        super().__init__("RESULTS_MISSING", message, metadata={"job": str(job), "missing": str(missing)})
        self.missing = missing


class ChildFailed(FairlaneError):
    """A child did not succeed. ``job`` is its current ID, and ``state`` is failed, timed_out or cancelled.

    If it is not caught, or is the cause of the handler's exception, the job fails permanently. Repairing the child then
    retries the job too.
    """

    _permanent = True

    def __init__(self, name: str, job: int, state: str, error: str = "") -> None:
        verb = {"timed_out": "timed out", "cancelled": "was cancelled"}.get(state, "failed")
        message = f"the child {name!r} (job {job}) {verb}" + (f": {error}" if error else "")
        super().__init__("CHILD_FAILED", message, metadata={"job": str(job)})
        self.name = name
        self.job = job
        self.state = state
        self.error = error

    def __str__(self) -> str:
        return self.message  # it may end with a stack


class SignalTimeout(FairlaneError):
    """A signal did not arrive in time. If this is not caught, the job fails permanently."""

    _permanent = True

    def __init__(self, name: str) -> None:
        super().__init__("SIGNAL_TIMEOUT", f"the signal {name!r} did not arrive before its timeout; retry the job to wait for it again")
        self.name = name


class Suspended(BaseException):
    """Unwinds a handler whose job waits for ``signal`` or, if that is empty, for a sleep or its children. It is not an error.

    ``except Exception`` does not catch it, and catching it changes nothing: the job is suspended whatever the handler does next.
    """

    _sleep = ""
    _report: Mapping[str, Any] | None = None  # the Suspend message, unless the attributes suffice

    def __init__(self, signal: str = "", timeout: timedelta | None = None) -> None:
        super().__init__(signal, timeout)
        self.signal = signal
        self.timeout = timeout

    def __str__(self) -> str:
        if self._sleep and not self.signal:
            return f"waiting for the end of the sleep {self._sleep!r}"
        return f"waiting for the signal {self.signal!r}" if self.signal else "waiting for its children"


class JobError(FairlaneError):
    """The job finished without succeeding. ``error`` is the error from its last attempt."""

    def __init__(self, reason: str, job: int, error: str = "") -> None:
        words = {"JOB_FAILED": "has failed", "JOB_TIMED_OUT": "has timed out", "CANCELLED": "was cancelled"}[reason]
        super().__init__(reason, f"job {job} {words}" + (f": {error}" if error else ""), metadata={"job": str(job)})
        self.job = job
        self.error = error

    def __str__(self) -> str:
        return self.message  # it may end with a stack


class JobFailed(JobError):
    """The job ran out of attempts or was discarded."""


class JobTimedOut(JobError):
    """The job's last attempt lost its lease or exceeded ``max_run``, or the job did not start within ``start_within``."""


class JobCancelled(JobError):
    """The job was cancelled, by a request or because a prerequisite did not succeed."""


def job_error(state: str, job: int, error: str) -> JobError | None:
    """Give the error of a job that ended in a state; None: it succeeded."""
    if state == "failed":
        return JobFailed("JOB_FAILED", job, error)
    if state == "timed_out":
        return JobTimedOut("JOB_TIMED_OUT", job, error)
    if state == "cancelled":
        return JobCancelled("CANCELLED", job, error)
    return None


class Broken(Exception):
    """An attempt got no answer from a node. Calls handle it; users never see it."""

    def __init__(self, why: str, *, sent: bool = True, hopeless: bool = False) -> None:
        super().__init__(why)
        self.sent = sent  # the request may have arrived
        self.hopeless = hopeless  # asking the same address again does not help


class Refused(Exception):
    """A node's refusal, with the HTTP status."""

    def __init__(self, error: FairlaneError, status: int) -> None:
        super().__init__(str(error))
        self.error = error
        self.status = status


def refusal(status: int, body: bytes) -> Refused:
    """Read the error of a call, as the Connect protocol has it."""
    try:
        return Refused(wire_error(json.loads(body)), status)
    except (ValueError, TypeError, AttributeError, IndexError, OverflowError):  # a proxy's error, in a format of its own
        return Refused(FairlaneError("", f"HTTP status {status} with no error details"), status)


def proxy_limit(address: str, request_bytes: int) -> FairlaneError:
    """Give the error for HTTP status 413 from a proxy. Resending the request cannot help."""
    return FairlaneError(
        "TOO_LARGE",
        f"a proxy in front of {address} rejected a request of {request_bytes} bytes with HTTP status 413: the proxy's limit on request "
        "bodies is lower than Fairlane's. Raise it to 4 MiB (in nginx: client_max_body_size 4m), or keep large values out of "
        "requests with Client(store=...)",
        code="FL1502",
        metadata={"by": "proxy", "value": str(request_bytes)},
    )


def gateway_failure(address: str, status: int) -> FairlaneError:
    """Give the error for a proxy that got no response from a node."""
    advice = "it probably cannot reach a node. Check that the nodes are running, and the proxy's upstream addresses and TLS settings"
    if status == 504:
        advice = "it timed out waiting for a node. Check that the nodes are reachable, and raise the proxy's read timeout"
    return FairlaneError("", f"a proxy or load balancer responded with HTTP status {status} at {address}: {advice}")


def is_proxy_limit(error: FairlaneError) -> bool:
    """Report whether a proxy, not the cluster, rejected the request as too large."""
    return error.reason == "TOO_LARGE" and error.metadata.get("by") == "proxy"


def wire_error(content: dict[str, Any]) -> FairlaneError:
    """Read the JSON of an error. An error that no node wrote has no reason."""
    reason, metadata, retry_after = "", {}, None
    for detail in content.get("details") or []:
        value = detail.get("value", "")
        data = base64.b64decode(value + "=" * (-len(value) % 4))
        if detail.get("type") == "google.rpc.ErrorInfo":
            for field, content_ in _fields(data):
                if field == 1:
                    reason = content_.decode()
                elif field == 3:
                    pair = dict(_fields(content_))
                    metadata[pair.get(1, b"").decode()] = pair.get(2, b"").decode()
        elif detail.get("type") == "google.rpc.RetryInfo":
            duration = dict(_fields(dict(_fields(data)).get(1, b"")))
            retry_after = timedelta(seconds=int(duration.get(1, 0)), microseconds=int(duration.get(2, 0)) // 1000)
    message = str(content.get("message") or content.get("code") or "the request was rejected with no error message")
    error = _class_of(reason)(reason, message, code=metadata.get("code", ""), metadata=metadata, retry_after=retry_after)
    if is_unknown_field(error) or 'enum field mode: "QUEUE_MODE_SHARE"' in message:
        error.message += " The cluster is probably older than this SDK: upgrade it, or omit the option."
    return error


def is_unknown_field(error: FairlaneError) -> bool:
    """Report whether the node does not know a field of the request."""
    return error.reason == "INVALID_ARGUMENT" and error.metadata.get("value") == "not a field of this message"


def _class_of(reason: str) -> type[FairlaneError]:
    return {"QUOTA_EXCEEDED": QuotaExceeded, "UNIQUE_CONFLICT": UniqueConflict, "BATCH_CLOSED": BatchClosed}.get(reason, FairlaneError)


def body_error(body: Mapping[str, Any]) -> FairlaneError:
    """Read an error inside an answer."""
    metadata = body.get("metadata") or {}
    wait = metadata.get("retry_ms")
    reason = body.get("reason", "")
    return _class_of(reason)(
        reason,
        body.get("message", ""),
        code=body.get("code", ""),
        metadata=metadata,
        retry_after=timedelta(milliseconds=int(wait)) if wait else None,
    )


def _fields(data: bytes) -> Iterator[tuple[int, Any]]:
    """Read the fields of a protobuf message: numbers as int, everything else as bytes."""
    at = 0

    def number() -> int:
        nonlocal at
        value = shift = 0
        while True:
            byte = data[at]
            at += 1
            value |= (byte & 0x7F) << shift
            shift += 7
            if byte < 0x80:
                return value

    while at < len(data):
        tag = number()
        kind = tag & 7
        if kind == 0:
            yield tag >> 3, number()
            continue
        size = {1: 8, 5: 4}.get(kind)
        if size is None:
            size = number()
        yield tag >> 3, data[at : at + size]
        at += size


# Refusals after which the same request may be sent again, because this attempt did nothing.
_DID_NOTHING = {
    "NOT_LEADER",
    "NO_LEADER",
    "BUSY",
    "SHUTTING_DOWN",
    "TOO_MANY_OPEN",
    "TOO_MANY_CALLS",
    "SLOW_WATCHER",
    "CLUSTER_FORMING",
}
# HTTP statuses with which something between us and the cluster answers.
_FROM_OTHERS = {408, 409, 425, 429, 499, 500, 502, 503, 504, *range(520, 531)}  # from 520: Cloudflare


def is_final(refused: Refused) -> bool:
    """Report whether the refusal is the answer, so that the request is not sent again."""
    reason = refused.error.reason
    if reason:
        return reason not in _DID_NOTHING and reason not in ("UNKNOWN_OUTCOME", "TIMED_OUT")
    return refused.status not in _FROM_OTHERS


def did_nothing(refused: Refused) -> bool:
    """Report whether the attempt surely had no effect."""
    return refused.error.reason in _DID_NOTHING
