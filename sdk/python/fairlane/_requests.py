"""The size limits of enqueued jobs, and the split of many jobs into requests that meet them."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Sequence
from typing import TypeVar

from ._conversion._payloads import MAX_PAYLOAD
from ._errors import FairlaneError, InvalidArgument, is_proxy_limit
from ._links import CALLBACK, flatten
from ._network._core import Message, dump, logger

T = TypeVar("T")

MAX_JOBS = 1000  # in one request
# Bytes of JSON in one request. This meets the cluster's limits, and also the default limit of nginx, which is 1 MiB.
MAX_BYTES = 1_000_000
_SECOND_CHAIN = "start a second chain whose first job has after= the last job of the first"


def payload_bytes(job: Message) -> int:
    """Return the size of a job's arguments as the cluster counts it."""
    text: str = job.get("json", "")
    if text:
        return len(text) if text.isascii() else len(text.encode(errors="replace"))
    data: str = job.get("data", "")
    return len(data) // 4 * 3 - data[-2:].count("=")


def oversized(job: Message) -> FairlaneError | None:
    """Return the error for a job whose arguments exceed the limit. The cluster would name its limit on requests for the largest."""
    if CALLBACK not in job and "json" in job and len(job["json"]) <= MAX_PAYLOAD // 4:  # UTF-8 has at most 4 bytes for a character
        return None
    size = payload_bytes(job) + (payload_bytes(job[CALLBACK]) if CALLBACK in job else 0)
    if size <= MAX_PAYLOAD:
        return None
    what = f"{job.get('kind')!r} and its callback" if CALLBACK in job else repr(job.get("kind"))
    return _too_large(
        size,
        f"the arguments of {what} are {size} bytes, and the limit for a payload is {MAX_PAYLOAD} (1 MiB). The job was not "
        "enqueued. Send less data, or put large values into a store with Client(store=...)",
    )


def check_count(jobs: Sequence[Message], chained: bool) -> None:
    """Raise an error if there are too many jobs for one request."""
    if (count := len(jobs) + sum(CALLBACK in job for job in jobs)) > MAX_JOBS:
        given = f"{count} jobs were given{', including callbacks' if count > len(jobs) else ''}"
        if chained:
            raise InvalidArgument(f"{given}, but a chain has at most {MAX_JOBS}; {_SECOND_CHAIN}")
        raise InvalidArgument(f"{given}, but all_or_nothing supports at most {MAX_JOBS}")


def check_atomic(jobs: Sequence[Message], chained: bool = False) -> None:
    """Raise an error if the payloads do not fit in one request."""
    for job in jobs:
        if error := oversized(job):
            raise error
    size = sum(map(payload_bytes, flatten(jobs)))
    if size > MAX_PAYLOAD:
        limit = "for a chain" if chained else "with all_or_nothing"
        remedy = f"Either {_SECOND_CHAIN}" if chained else "Send fewer jobs, omit all_or_nothing"
        raise _too_large(
            size,
            f"the arguments of these {len(jobs)} jobs total {size} bytes, and the limit {limit} is {MAX_PAYLOAD} (1 MiB). "
            f"No job was enqueued. {remedy}, or use Client(store=...) with a low threshold",
        )


def _too_large(size: int, message: str) -> FairlaneError:
    return FairlaneError("TOO_LARGE", message, code="FL1502", metadata={"code": "FL1502", "value": str(size), "most": str(MAX_PAYLOAD)})


def _renumbered(error: FairlaneError, name: str, place: int) -> FairlaneError:
    """Replace a job's index in one request with its index in the caller's list."""
    message = error.message.replace(name, f"jobs[{place}]", 1).replace("Nothing was changed", "This job was not enqueued")
    field = error.metadata["field"].replace(name, f"jobs[{place}]", 1)
    return FairlaneError(error.reason, message, code=error.code, metadata={**error.metadata, "field": field})


def _cause(outcomes: Sequence[object]) -> int | None:
    """Return the index of the first job that caused others to be rejected with it."""
    if not (outcomes and isinstance(outcomes[0], FairlaneError)):  # an all-or-nothing request rejects every job
        return None
    errors = {index: one.reason for index, one in enumerate(outcomes) if isinstance(one, FairlaneError)}
    return next((index for index, reason in errors.items() if reason != "NOT_ALL"), None) if "NOT_ALL" in errors.values() else None


async def send_in_batches(
    jobs: Sequence[Message], send: Callable[[Sequence[Message]], Awaitable[list[T | FairlaneError]]]
) -> list[T | FairlaneError]:
    """Send jobs in order, and return the outcome of each. A job that is too large does not affect the others.

    Neither does an invalid one, once a request has succeeded. Any other error of a request ends the operation. It is raised if no
    request has succeeded, and is otherwise the outcome of all remaining jobs, because the caller must learn which jobs exist.
    A request with a callback is all-or-nothing, so it is sent again without a job that was rejected.
    """
    outcomes: dict[int, T | FairlaneError] = {place: error for place, job in enumerate(jobs) if (error := oversized(job))}
    places = [place for place in range(len(jobs)) if place not in outcomes]
    sizes = {place: len(dump(jobs[place])) + len(",") for place in places}
    start, max_jobs, max_bytes, succeeded = 0, MAX_JOBS, MAX_BYTES, False
    while start < len(places):
        batch, size, count = [places[start]], sizes[places[start]], 1 + (CALLBACK in jobs[places[start]])
        for place in places[start + 1 : start + max_jobs]:
            count += 1 + (CALLBACK in jobs[place])
            if size + sizes[place] > max_bytes or count > MAX_JOBS:
                break
            batch.append(place)
            size += sizes[place]
        try:
            sent = await send([jobs[place] for place in batch])
            if (cause := _cause(sent)) is not None:
                outcomes[batch[cause]] = sent[cause]
                del places[start + cause]
                max_jobs, succeeded = max(cause, 1), True
                continue
            outcomes.update(zip(batch, sent, strict=True))
            max_jobs, succeeded = min(2 * max_jobs, MAX_JOBS), True
        except FairlaneError as error:
            named = re.match(r"jobs\[(\d+)\]", error.metadata.get("field", ""))
            if succeeded and named and error.reason == "INVALID_ARGUMENT" and int(named[1]) < len(batch):
                place = batch[int(named[1])]
                outcomes[place] = _renumbered(error, named[0], place)
                del places[start + int(named[1])]
                max_jobs = max(int(named[1]), 1)  # if many are invalid, each costs only a small request
                continue
            if error.reason != "TOO_LARGE":
                if not succeeded:
                    raise
                outcomes.update(dict.fromkeys(places[start:], error))
                break
            if len(batch) > 1:
                if is_proxy_limit(error):
                    max_bytes = size // 2
                else:  # a field of one job is too long
                    max_jobs = len(batch) // 2
                continue
            outcomes[batch[0]] = error
        start += len(batch)
    if large := [one for one in outcomes.values() if isinstance(one, FairlaneError) and one.reason in ("TOO_LARGE", "INVALID_ARGUMENT")]:
        # Earlier releases raised this error, so a caller may not check the outcomes.
        logger.warning("enqueue_many did not enqueue %d of %d jobs: %s", len(large), len(jobs), large[0])
    return [outcomes[place] for place in range(len(jobs))]
