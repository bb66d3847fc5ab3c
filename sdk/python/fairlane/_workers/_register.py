"""How a worker registers: what it declares, and which rejections it recovers from."""

from __future__ import annotations

import math
from collections.abc import Mapping

from .._errors import FairlaneError, InvalidArgument, is_unknown_field
from .._network._core import Call, Core, Message, logger, new_nonce
from .._network._http import run
from .._options import amounts
from ._reachability import REGISTER_PATIENCE, Reachability

RETRY = 2.0  # seconds between attempts while another session uses the API key's slots
NAME = 128  # bytes in a worker's name
_CAPACITY = ("memoryBytes", "resources")


def capacity(memory: object, resources: Mapping[str, int] | None, warm: object) -> Message:
    """Validate a worker's memory budget, resources and ``warm``. Unused fields are omitted, because an older cluster rejects them."""
    if not isinstance(memory, int) or isinstance(memory, bool) or memory < 0:
        raise InvalidArgument(f"memory is {memory!r}; expected a number of bytes, such as 24 << 30 for 24 GiB, or 0 for no limit")
    fields = {"memoryBytes": str(memory) if memory else "", "resources": {} if resources is None else amounts("resources", resources)}
    if not isinstance(warm, int) or isinstance(warm, bool) or not 1 <= warm <= 8:
        raise InvalidArgument(f"warm is {warm!r}; expected the number of affinities that the worker keeps loaded, from 1 to 8")
    return {name: value for name, value in {**fields, "warm": warm if warm > 1 else 0}.items() if value}


def register(core: Core, message: Message, reachability: Reachability, *, default_name: bool) -> tuple[str, Message]:
    """Open a worker session, and return the name that was registered and the response."""
    name, waiting = message["name"], False
    while True:
        try:
            answer = _send(core, {**message, "name": name}, reachability)
            reachability.reached()
            break
        except FairlaneError as error:
            prefix = error.metadata.get("prefix", "")
            if default_name and error.reason == "OUTSIDE_KEY" and not name.startswith(prefix):
                # The end of a default name is what makes it unique.
                name = prefix + message["name"].encode()[len(prefix) - NAME :].decode(errors="ignore")
            elif "expires_in_ms" in error.metadata:
                reachability.reached()
                if not waiting:
                    seconds = math.ceil(int(error.metadata["expires_in_ms"]) / 1000)
                    logger.warning(
                        "waiting for the API key's previous session to expire, in about %d s unless its process is still running: %s",
                        seconds,
                        error,
                    )
                waiting = True
                run(core.scope.sleep(RETRY))
            elif is_unknown_field(error) and error.metadata.get("field") == "resumable":  # heartbeats declare it after an upgrade
                message = {field: value for field, value in message.items() if field != "resumable"}
            elif is_unknown_field(error) and "warm" in message:  # no job of an older cluster has an affinity
                message = {field: value for field, value in message.items() if field != "warm"}
            elif is_unknown_field(error) and error.metadata.get("field") in _CAPACITY:
                raise _too_old() from error
            else:
                raise
    # A node that forwards the request to an older leader cannot tell that fields were ignored.
    if any(field in message and field not in answer for field in _CAPACITY):
        run(core.end_session(answer["session"]))
        raise _too_old()
    for warning in answer.get("warnings", []):
        logger.warning("the worker registered with a warning: %s, lanes %s", warning, message["lanes"])
    return name, answer


def _too_old() -> FairlaneError:
    return FairlaneError(
        "CLUSTER_TOO_OLD",
        "the cluster does not support a worker's memory or resources; upgrade every node, or omit these options",
        code="FL1109",
    )


def _send(core: Core, message: Message, reachability: Reachability) -> Message:
    """Send Register until a node responds. The nonce is new, because an old one would return a session that has ended."""
    whole = {**message, "nonce": new_nonce()}
    call = Call(harmless=True)
    call.failed = lambda error: reachability.failed("cannot register the worker with any node", REGISTER_PATIENCE, core.unreachable(error))
    return run(core.call("WorkerService/Register", lambda _: whole, call=call))
