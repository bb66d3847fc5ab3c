"""Limits, users and shares: their types, and the calls that both clients make."""

from __future__ import annotations

import functools
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, Literal, TypedDict

from ._errors import FairlaneError, InvalidArgument
from ._messages import _json, read
from ._network._core import Call, Core, Message, logger
from ._network._http import clock
from ._options import decode, encode, encode_value, moment
from ._options_gen import Duration, Option

MAX_LISTED = 1000


class LimitSettings(TypedDict, total=False):
    """Settings for a limit. An override for a user or key can have only ``max_running``, the rates and the bursts."""

    per: Literal["cluster", "user", "key"]
    """What the limit counts separately. Default: cluster."""
    max_running: int
    """Maximum number of running jobs; 0 means no limit."""
    rate: tuple[int, Duration] | None
    """Starts per period, such as ``(500, timedelta(minutes=1))``; None means no limit."""
    burst: int
    """How many starts can be saved up. Default: a sixth of the rate's amount, at least 1."""
    cost_rate: tuple[int, Duration] | None
    """Cost per period; None means no limit."""
    cost_burst: int
    """How much cost can be saved up. Default: a sixth of the cost rate's amount, at least 1."""
    max_pause: Duration
    """Longest pause that RateLimited can cause; with 0, a handler delays only its own job. Default: 1h."""
    max_cost: int
    """Highest cost that a job can declare or be charged; 0 means no limit."""
    max_keys: int
    """How many keys each user can have in use. Default: 100000."""
    queues: str | Sequence[str]
    """The queues whose jobs can name the limit; an empty list means every queue."""
    steps: bool
    """Whether the rates and pauses also apply to the steps of running jobs. Default: False."""


class UserSettings(TypedDict, total=False):
    """Settings for a user."""

    weight: int
    """Share of slot time in the mode share, and of a scarce limit, relative to other users; 1 to 1000. Default: 1."""
    max_jobs: int
    """Quota on the user's unfinished jobs; 0 means no limit."""
    max_bytes: int
    """Quota on the size of the user's unfinished jobs; 0 means no limit."""


_LIMIT = {
    "per": Option("", "per", "word", {per: f"LIMIT_PER_{per.upper()}" for per in ("cluster", "user", "key")}),
    "max_running": Option("numbers", "maxRunning", "count"),
    "rate": Option("numbers", "rate", "rate"),
    "burst": Option("numbers", "burst", "count"),
    "cost_rate": Option("numbers", "costRate", "rate"),
    "cost_burst": Option("numbers", "costBurst", "count"),
    "max_pause": Option("", "maxPauseMs", "duration"),
    "max_cost": Option("", "maxCost", "count"),
    "max_keys": Option("", "maxKeys", "count"),
    "queues": Option("queues", "names", "list"),
    "steps": Option("", "steps", "bool"),
}
_USER = {"weight": Option("", "weight", "count"), "max_jobs": Option("", "maxJobs", "count"), "max_bytes": Option("", "maxBytes", "size")}


def _settings(name: str) -> Any:
    def convert(message: Message) -> LimitSettings:
        return decode(_LIMIT, {"numbers": message} if name == "numbers" else message)

    return field(default_factory=LimitSettings, hash=False, metadata={"json": name, "read": convert})


def _all(cls: type, messages: Sequence[Message]) -> tuple[Any, ...]:
    """Read a list whose messages may have a target, which becomes ``user`` and ``key``."""
    return tuple(read(cls, {**message, **message.get("target", {})}) for message in messages)


@dataclass(frozen=True)
class LimitState:
    """The current state of a whole limit, or of one user or key."""

    user: str = _json("user", str, "")
    key: str = _json("key", str, "")
    settings: LimitSettings = _settings("numbers")
    """The numbers in effect, with overrides and defaults."""
    running: int = _json("running", int, 0)
    pending: int = _json("pending", int, 0)
    starts: int = _json("starts", int, 0)
    """The balance of starts."""
    cost: int = _json("cost", int, 0)
    """The balance of cost, which is negative for a debt."""
    open: bool = _json("open", bool, False)
    """Whether a job can start."""
    paused: bool = _json("paused", bool, False)
    paused_until: datetime | None = _json("pausedUntilMs", moment)
    """None if there is no pause, or it has no end."""
    opens: datetime | None = _json("opensMs", moment)
    """When the pause and the rates admit a job. None if they do now, or if the pause has no end."""


@dataclass(frozen=True)
class LimitOverride:
    """Numbers that replace a limit's own for one user or key."""

    user: str = _json("user", str, "")
    key: str = _json("key", str, "")
    settings: LimitSettings = _settings("numbers")


@dataclass(frozen=True)
class LimitUser:
    """A user with pending or running jobs under a limit. If ``redacted`` is true, the API key cannot see the name."""

    user: str = _json("user", str, "")
    pending: int = _json("pending", int, 0)
    running: int = _json("running", int, 0)
    redacted: bool = _json("redacted", bool, False)


@dataclass(frozen=True)
class LimitInfo:
    """A limit's settings and use. Only ``Client.limit`` fills ``users``, ``states`` and ``overrides``, with up to 1,000 each."""

    name: str = _json("name", str, "")
    settings: LimitSettings = _settings("settings")
    state: LimitState = _json("state", functools.partial(read, LimitState), LimitState())
    keys: int = _json("keys", int, 0)
    """The number of users or keys that the limit currently tracks."""
    total_starts: int = _json("totalStarts", int, 0)
    total_cost: int = _json("totalCost", int, 0)
    """The cost since the limit was created: as reported by handlers, and otherwise as estimated."""
    users: tuple[LimitUser, ...] = _json("users", functools.partial(_all, LimitUser), ())
    states: tuple[LimitState, ...] = _json("states", functools.partial(_all, LimitState), ())
    overrides: tuple[LimitOverride, ...] = _json("overrides", functools.partial(_all, LimitOverride), ())


@dataclass(frozen=True)
class UserShare:
    """A user's fraction of a queue's recent slot time (``actual``), and the fraction that their weight entitles them to."""

    user: str = _json("user", str, "")
    weight: int = _json("weight", int, 0)
    entitled: float = _json("entitled", float, 0.0)
    actual: float = _json("actual", float, 0.0)
    pending: int = _json("pending", int, 0)
    running: int = _json("running", int, 0)
    redacted: bool = _json("redacted", bool, False)
    """The API key cannot see this user's name."""


def _select(name: str, user: str | None, key: str | None) -> Message:
    if key == "":  # it would select all of the user's keys
        raise InvalidArgument("key is empty; give a key, or omit the argument")
    return {"name": name} if user is None and key is None else {"name": name, "target": {"user": user or "", "key": key or ""}}


class LimitCalls:
    """Calls that are safe to resend, and that an older cluster does not know."""

    def __init__(self, core: Core, timeout: float) -> None:
        self._core = core
        self._timeout = timeout

    async def _send(self, method: str, message: Message, call: Call) -> Message:
        try:
            return await self._core.call(method, lambda _: message, call=call, deadline=clock() + self._timeout)
        except FairlaneError as error:
            if error.reason != "UNKNOWN_METHOD":
                raise
            problem = "the cluster does not support limits, user settings or shares; upgrade every node"
            raise FairlaneError("CLUSTER_TOO_OLD", problem, code="FL1109") from error

    async def set(self, name: str, user: str | None, key: str | None, settings: Mapping[str, Any]) -> LimitSettings:
        """Change a limit or an override."""
        message = {**_select(name, user, key), "settings": encode(_LIMIT, settings)}
        return decode(_LIMIT, (await self._send("LimitService/SetLimit", message, Call())).get("settings", {}))

    async def get(self, name: str, user: str | None, key: str | None) -> LimitInfo:
        """Read one limit."""
        answer = await self._send("LimitService/GetLimit", {**_select(name, user, key), "limit": MAX_LISTED}, Call(harmless=True))
        return read(LimitInfo, {**answer, **answer["limit"]})

    async def all(self) -> list[LimitInfo]:
        """Read all limits."""
        return [read(LimitInfo, one) for one in (await self._send("LimitService/ListLimits", {}, Call(harmless=True))).get("limits", [])]

    async def pause(self, name: str, user: str | None, key: str | None, duration: Duration | None) -> None:
        """Pause a limit, without an end if ``duration`` is None."""
        message = _select(name, user, key)
        if duration is not None:
            message["forMs"] = encode_value("duration", duration, Option("", "forMs", "duration"))
            if message["forMs"] == "0":  # the cluster would read it as endless
                raise InvalidArgument("duration is 0; give a positive duration, or omit it to pause until resume_limit")
        await self._send("LimitService/PauseLimit", message, Call())

    async def resume(self, name: str, user: str | None, key: str | None, forgive_debt: bool) -> None:
        """End a pause."""
        await self._send("LimitService/ResumeLimit", {**_select(name, user, key), "forgiveDebt": forgive_debt}, Call())

    async def delete(self, name: str, user: str | None, key: str | None) -> None:
        """Delete a limit or an override."""
        call = Call()
        try:
            await self._send("LimitService/DeleteLimit", _select(name, user, key), call)
        except FairlaneError as error:
            if not (call.unknown and error.reason == "UNKNOWN_LIMIT"):  # the attempt whose response was lost deleted it
                raise

    async def set_user(self, name: str, clear: bool, settings: Mapping[str, Any]) -> UserSettings:
        """Change a user's settings."""
        answer = await self._send("UserService/SetUser", {"name": name, "clear": clear, "settings": encode(_USER, settings)}, Call())
        for warning in answer.get("warnings", []):
            logger.warning("user %r: %s", name, warning)
        return decode(_USER, answer.get("user", {}).get("settings", {}))

    async def shares(self, queue: str) -> list[UserShare]:
        """Read the shares of a queue's users."""
        answer = await self._send("UserService/ListShares", {"line": queue, "limit": MAX_LISTED}, Call(harmless=True))
        return [read(UserShare, one) for one in answer.get("shares", [])]
