"""What a client can do with a resumable job: send it a signal, and list its checkpoints."""

from __future__ import annotations

import base64
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any

from ._control import explaining_old_nodes
from ._conversion._payloads import Payloads
from ._messages import _json, _value, read
from ._network._core import Message, from_bytes, logger
from ._options import moment
from ._resumption._checkpoints import LIST, PAGE, SIGNAL_JOB, check_name
from ._resumption._cursors import encode

if TYPE_CHECKING:
    from ._operations import Operations


@dataclass(frozen=True)
class CheckpointInfo:
    """One checkpoint of a job. ``type`` is step, cursor, child or signal."""

    type: str = _json("type", lambda text: text.removeprefix("CHECKPOINT_TYPE_").lower(), "")
    name: str = _json("name", str, "")
    value: Any = None
    """With ``values=True``, the decoded value: JSON's types, or bytes if it is not JSON."""
    size: int = _json("sizeBytes", int, 0)
    """The bytes that the value takes in the cluster."""
    saved: datetime | None = _json("savedMs", moment)
    job: int = _json("job", int, 0)
    """The job that stored it, which differs from the listed job if that is a manual retry."""
    attempt: int = _json("attempt", int, 0)
    duration: timedelta = _json("durationMs", lambda ms: timedelta(milliseconds=int(ms)), timedelta(0))
    """How long a step ran."""
    child: int = _json("child", int, 0)
    """A child's first ID."""
    kind: str = _json("kind", str, "")
    """A child's kind."""
    needs_retry: bool = _json("needsRetry", bool, False)
    """The child was unsuccessful when the job was retried manually, and is retried when the handler enqueues it again."""
    timed_out: bool = _json("timedOut", bool, False)
    """The signal did not arrive in time."""
    by: str = _json("by", str, "")
    """Who sent the signal."""
    cost: int = _json("cost", int, 0)
    """What the attempt reported between its previous step and the save of this one."""
    value_dropped: bool = _json("valueDropped", bool, False)
    """The value was deleted when the job succeeded. A queue with ``keep_step_values`` keeps it."""


async def signal(operations: Operations, job: int, name: str, value: Any) -> bool:
    """Set a signal, and report whether this call stored it."""
    check_name("signal", name)
    message = {"id": str(job), "name": name}
    if value is not None:
        plain: bytes = encode("signal", name, value, type(value)).encoded
        stored = await operations._transformed(lambda data: operations.payloads.encode_checkpoint(data, f"signal {name!r}"), plain)
        message["data"] = from_bytes(stored)
    with explaining_old_nodes():
        answer = await operations.core.numbered(SIGNAL_JOB, message, operations._deadline(), keyed=True)
    if answer.get("warning"):
        logger.warning("%s", answer["warning"])
    return bool(answer.get("stored"))


async def checkpoints(operations: Operations, job: int, values: bool, kept: bool) -> list[CheckpointInfo]:
    """Read all checkpoints of a job."""
    listed: list[Message] = []
    message = {"id": str(job), "values": bool(values), "limit": PAGE, "after": ""}
    while True:
        with explaining_old_nodes():
            page = await operations.read_with(LIST, message, {"kept": True} if kept else {})
        listed += page.get("checkpoints", ())
        if not page.get("nextAfter"):
            break
        message = {**message, "after": page["nextAfter"]}
    return await operations._transformed(lambda stored: [_info(operations.payloads, one) for one in stored], listed)


def _info(payloads: Payloads, message: Message) -> CheckpointInfo:
    info = read(CheckpointInfo, message)
    if not message.get("value"):
        return info
    return replace(info, value=_value(payloads.decode_result(base64.b64decode(message["value"]), f"{info.type} {info.name!r}")))
