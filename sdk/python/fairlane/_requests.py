"""The size limits of enqueued jobs, and the split of many jobs into requests that meet them."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Sequence
from typing import TypeVar

from ._core import Message, dump, logger
from ._errors import FairlaneError, is_proxy_limit
from ._payloads import MAX_PAYLOAD

T = TypeVar("T")

MAX_JOBS = 1000  # in one request
# Bytes of JSON in one request. This meets the cluster's limits, and also the default limit of nginx, which is 1 MiB.
MAX_BYTES = 1_000_000


def payload_bytes(job: Message) -> int:
    """Return the size of a job's arguments as the cluster counts it."""
    text: str = job.get("json", "")
    if text:
        return len(text) if text.isascii() else len(text.encode(errors="replace"))
    data: str = job.get("data", "")
    return len(data) // 4 * 3 - data[-2:].count("=")


def oversized(job: Message) -> FairlaneError | None:
    """Return the error for a job whose arguments exceed the limit. The cluster would name its limit on requests for the largest."""
    size = payload_bytes(job)
    if size <= MAX_PAYLOAD:
        return None
    return _too_large(
        size,
        f"the arguments of {job.get('kind')!r} are {size} bytes, and the limit for a payload is {MAX_PAYLOAD} (1 MiB). The job was not "
        "enqueued. Send less data, or put large values into a store with Client(store=...)",
    )


def check_atomic(jobs: Sequence[Message]) -> None:
    """Raise an error if the payloads do not fit in one request."""
    for job in jobs:
        if error := oversized(job):
            raise error
    size = sum(map(payload_bytes, jobs))
    if size > MAX_PAYLOAD:
        raise _too_large(
            size,
            f"the arguments of these {len(jobs)} jobs total {size} bytes, and the limit with all_or_nothing is {MAX_PAYLOAD} (1 MiB). "
            "No job was enqueued. Send fewer jobs, omit all_or_nothing, or use Client(store=...) with a low threshold",
        )


def _too_large(size: int, message: str) -> FairlaneError:
    return FairlaneError("TOO_LARGE", message, code="FL1502", metadata={"code": "FL1502", "value": str(size), "most": str(MAX_PAYLOAD)})


def _renumbered(error: FairlaneError, name: str, place: int) -> FairlaneError:
    """Replace a job's index in one request with its index in the caller's list."""
    message = error.message.replace(name, f"jobs[{place}]", 1).replace("Nothing was changed", "This job was not enqueued")
    field = error.metadata["field"].replace(name, f"jobs[{place}]", 1)
    return FairlaneError(error.reason, message, code=error.code, metadata={**error.metadata, "field": field})


async def send_in_batches(
    jobs: Sequence[Message], send: Callable[[Sequence[Message]], Awaitable[list[T | FairlaneError]]]
) -> list[T | FairlaneError]:
    """Send jobs in order, and return the outcome of each. A job that is too large does not affect the others.

    Neither does an invalid one, once a request has succeeded. Any other error of a request ends the operation. It is raised if no
    request has succeeded, and is otherwise the outcome of all remaining jobs, because the caller must learn which jobs exist.
    """
    outcomes: dict[int, T | FairlaneError] = {place: error for place, job in enumerate(jobs) if (error := oversized(job))}
    places = [place for place in range(len(jobs)) if place not in outcomes]
    sizes = {place: len(dump(jobs[place])) + len(",") for place in places}
    start, max_jobs, max_bytes, succeeded = 0, MAX_JOBS, MAX_BYTES, False
    while start < len(places):
        batch, size = [places[start]], sizes[places[start]]
        for place in places[start + 1 : start + max_jobs]:
            if size + sizes[place] > max_bytes:
                break
            batch.append(place)
            size += sizes[place]
        try:
            outcomes.update(zip(batch, await send([jobs[place] for place in batch]), strict=True))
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
