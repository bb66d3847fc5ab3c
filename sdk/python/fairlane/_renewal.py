"""Renews the stored objects of a manual retry, so that pruning counts their age from the retry."""

from __future__ import annotations

import base64
from typing import TYPE_CHECKING

from ._errors import FairlaneError
from ._network._core import Message, logger

if TYPE_CHECKING:
    from ._operations import Operations

_FAILED = "job %s was retried, but its stored objects were not renewed, so it fails if they are pruned: %s"


async def renew_objects(operations: Operations, retry: Message) -> Message:
    """Write the stored arguments and checkpoints of a retry again, and return ``retry``. It exists anyway, so a failure is only logged."""
    if operations.payloads.store is None:
        return retry
    values: set[str] = set()
    try:
        job = (await operations.core.read("JobService/Get", {"id": retry["id"]}, operations._deadline()))["job"]
        values.add(job.get("data", ""))
        request = {"id": retry["id"], "values": True, "limit": 1000, **({"replay": True} if job.get("replayRecords") else {})}
        more = job.get("checkpoints") or job.get("replayRecords")
        while more:
            page = await operations.core.read("ResumeService/ListCheckpoints", request, operations._deadline())
            values.update(one.get("value", "") for one in page.get("checkpoints", []))
            more = request["after"] = page.get("nextAfter")
    except FairlaneError as error:
        logger.warning(_FAILED, retry["id"], error)
    for value in values:
        try:
            await operations._transformed(operations.payloads.renew, base64.b64decode(value))
        except FairlaneError as error:
            logger.warning(_FAILED, retry["id"], error)
    return retry


def warn_not_renewed(operations: Operations) -> None:
    """Warn of a repair or a bulk retry, whose responses do not name the new jobs."""
    if operations.payloads.store is not None:
        logger.warning(
            "a repair or a bulk retry does not renew stored objects, so its jobs fail if those are pruned first; "
            "see docs/features/large-values.md#delete-old-objects"
        )
