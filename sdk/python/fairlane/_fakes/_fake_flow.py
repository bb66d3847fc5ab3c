"""Concurrency and rate limits for the fake clients, on a clock that moves only when the test or a wait moves it."""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from fractions import Fraction

from .._errors import FairlaneError
from .._network._core import Message
from ._fake_limits import LIMIT_NAME, _holds

Target = tuple[str, str] | None  # a user and a key; None: the whole limit
_BUCKETS = {"rate": "burst", "costRate": "costBurst"}
_DEFAULTS = {"per": "LIMIT_PER_CLUSTER", "maxPauseMs": "3600000"}
_NOT_LIMITED = "which is not in the job's limited_by; only this job was delayed"


@dataclass
class _Gate:
    """The state of a whole limit, or of one user or key. A bucket that has no balance is full."""

    numbers: Message = field(default_factory=dict)
    running: int = 0
    paused_until: float = 0
    filled: int = 0
    balances: dict[str, Fraction] = field(default_factory=dict)

    def rate(self, bucket: str) -> Fraction:
        """Units per millisecond; 0: no limit."""
        rate = self.numbers.get(bucket, {})
        return Fraction(rate.get("amount", 0), int(rate.get("periodMs", 0)) or 1)

    def add(self, bucket: str, units: Fraction | int) -> None:
        if not self.rate(bucket):
            self.balances.pop(bucket, None)
            return
        burst = Fraction(self.numbers.get(_BUCKETS[bucket]) or max(self.numbers[bucket]["amount"] // 6, 1))
        self.balances[bucket] = min(self.balances.get(bucket, burst) + units, burst)

    def refill(self, now: int, numbers: Message) -> None:
        for bucket in _BUCKETS:
            self.add(bucket, self.rate(bucket) * (now - self.filled))
        self.numbers, self.filled = numbers, now
        for bucket in _BUCKETS:
            self.add(bucket, 0)

    def delay(self) -> float:
        """Milliseconds until the pause and the rates admit a job."""
        waits = (math.ceil((1 - balance) / self.rate(bucket)) for bucket, balance in self.balances.items())
        return max(0, self.paused_until - self.filled, *waits)

    def full(self) -> bool:
        return 0 < self.numbers.get("maxRunning", 0) <= self.running


@dataclass
class _Limit:
    settings: Message
    numbers: dict[Target, Message] = field(default_factory=dict)  # its own, and the overrides
    gates: dict[Target, _Gate] = field(default_factory=dict)
    total_starts: int = 0
    total_cost: int = 0

    @property
    def per(self) -> str:
        return self.settings["per"].removeprefix("LIMIT_PER_").lower()

    def gate(self, target: Target, now: int) -> _Gate:
        layers = [None, (target[0], ""), target] if target else [None] if self.per == "cluster" else []
        gate = self.gates.setdefault(target, _Gate())
        gate.refill(now, {name: value for layer in layers for name, value in self.numbers.get(layer, {}).items()})
        return gate


def _entries(job: Message) -> dict[str, str]:
    return {name: key for name, _, key in (entry.partition(":") for entry in job.get("options", {}).get("limitedBy", ()))}


def _estimate(job: Message) -> int:
    return job.get("options", {}).get("cost", 1)


class FakeLimits:
    """The limits of one fake client. ``jobs`` returns its jobs. Safe for threads."""

    def __init__(self, jobs: Callable[[], Iterable[Message]]) -> None:
        self.began = self.now = int(time.time() * 1000)
        self._jobs = jobs
        self._limits: dict[str, _Limit] = {}
        self._lock = threading.RLock()

    def _limit(self, name: str) -> _Limit:
        if name not in self._limits:
            raise FairlaneError("UNKNOWN_LIMIT", f"limit {name} does not exist; create it with set_limit", code="FL1322")
        return self._limits[name]

    def _gates(self, job: Message, name: str) -> list[_Gate]:
        """Return the gates of one of a job's limits: that of the whole limit, and then that of its user or key."""
        limit = self._limits[name]
        targets: list[Target] = [None] if limit.per == "cluster" else [None, (job.get("user", ""), _entries(job)[name])]
        return [limit.gate(target, self.now) for target in targets]

    # ---- jobs

    def check(self, job: Message) -> None:
        """Raise the error with which the cluster would reject a job's limits."""
        entries = _entries(job)
        for name, key in entries.items():
            limit = self._limit(name)
            _holds(
                bool(key) == (limit.per == "key"), f"limit {name} counts per {limit.per}, so name it {'without' if key else 'with'} a key"
            )
            _holds(_estimate(job) <= (limit.settings.get("maxCost") or math.inf), f"cost is above the max_cost of limit {name}")
            queues = limit.settings.get("queues", {}).get("names")
            _holds(not queues or (job.get("queue") or "default") in queues, f"limit {name} can be used only in the queues {queues}")
        named = set(job.get("options", {}).get("limitedBy", ()))
        _holds(len({self._limits[name].per for name in entries}) == len(named), "name at most one limit per cluster, user and key each")

    def delay(self, job: Message) -> float:
        """Return the milliseconds until the pauses and rates admit a job; infinite if a pause has no end."""
        with self._lock:
            return max((gate.delay() for name in _entries(job) for gate in self._gates(job, name)), default=0)

    def take(self, job: Message) -> bool:
        """Charge all of a job's limits, if all are open."""
        with self._lock:
            gates = [gate for name in _entries(job) for gate in self._gates(job, name)]
            if any(gate.full() or gate.delay() for gate in gates):
                return False
            for gate in gates:
                gate.running += 1
                gate.add("rate", -1)
                gate.add("costRate", -_estimate(job))
            for name in _entries(job):
                self._limits[name].total_starts += 1
                self._limits[name].total_cost += _estimate(job)
            return True

    def drop(self, job: Message, cost: int | None, snooze: Message) -> bool:
        """End an attempt, with the cost and the pause that it reported. Report whether that paused a limit."""
        with self._lock:
            paused, pause = snooze.get("limit", "").partition(":")[0], 0
            if paused and paused not in _entries(job):
                job["error"] = f'the handler reported the rate limit "{paused}", {_NOT_LIMITED}'
            for name in _entries(job).keys() & self._limits.keys():  # a cancelled job does not keep its limits from being deleted
                limit, gates = self._limits[name], self._gates(job, name)
                extra = 0 if cost is None else min(cost, limit.settings.get("maxCost") or cost) - _estimate(job)
                limit.total_cost += extra
                for gate in gates:
                    gate.running -= 1
                    gate.add("costRate", -extra)
                if name == paused:
                    pause = min(int(snooze["delayMs"]), int(limit.settings["maxPauseMs"]))
                    gates[-1].paused_until = max(gates[-1].paused_until, self.now + pause)
            return pause > 0

    # ---- LimitService

    def serve(self, method: str, request: Message) -> Message:
        """Answer a call of LimitService."""
        name, given = request.get("name", ""), request.get("target")
        target: Target = (given["user"], given["key"]) if given else None
        with self._lock:
            if method == "ListLimits":
                return {"limits": [self._describe(name, None)["limit"] for name in sorted(self._limits)]}
            if target:
                per = self._limit(name).per
                _holds(per == "key" or (per == "user" and not target[1]), f"limit {name} counts per {per}, so it has no such user or key")
                _holds(per == "user" or target[1] or method not in ("PauseLimit", "ResumeLimit"), f"limit {name} needs a user and a key")
            if method == "SetLimit":
                return {"settings": self._set(name, target, request["settings"])}
            limit = self._limit(name)
            if method == "GetLimit":
                return self._describe(name, target)
            if method == "DeleteLimit" and target:
                limit.numbers.pop(target, None)
                self._refill(limit)
            elif method == "DeleteLimit":
                self._check_unused(name)
                del self._limits[name]
            else:
                gate = limit.gate(target, self.now)
                gate.paused_until = 0 if method == "ResumeLimit" else self.now + (int(request.get("forMs", 0)) or math.inf)
                if request.get("forgiveDebt"):
                    gate.add("costRate", max(-gate.balances.get("costRate", Fraction()), Fraction()))
            return {}

    def _set(self, name: str, target: Target, settings: Message) -> Message:
        _holds(LIMIT_NAME.fullmatch(name), "a limit's name has 1 to 128 letters, digits and _-./")
        numbers, others = settings.get("numbers", {}), {key: value for key, value in settings.items() if key != "numbers"}
        _holds(not (target and others), "an override can have only max_running, rates and bursts")
        for value in (*numbers.values(), others.get("maxCost", 0)):
            amount = value.get("amount", 0) if isinstance(value, dict) else value
            _holds(0 <= amount <= 10**12, f"{amount} is out of range; specify 0 to 10^12")
        limit = self._limits.setdefault(name, _Limit(dict(_DEFAULTS)))
        if others.get("per", limit.settings["per"]) != limit.settings["per"]:
            self._check_unused(name)
        limit.settings.update(others)
        limit.numbers[target] = {**limit.numbers.get(target, {}), **numbers}
        self._refill(limit)
        return {**({} if target else limit.settings), "numbers": limit.numbers[target]}

    def _refill(self, limit: _Limit) -> None:
        for target in limit.gates:
            limit.gate(target, self.now)

    def _unfinished(self, name: str) -> list[Message]:
        return [job for job in self._jobs() if name in _entries(job) and job["state"].endswith(("SCHEDULED", "PENDING", "RUNNING"))]

    def _check_unused(self, name: str) -> None:
        if jobs := self._unfinished(name):
            raise FairlaneError("LIMIT_IN_USE", f"{len(jobs)} unfinished jobs name limit {name}; cancel them first", code="FL1323")

    def _describe(self, name: str, selected: Target) -> Message:
        limit = self._limits[name]
        pending = [gate for job in self._unfinished(name) if job["state"] != "JOB_STATE_RUNNING" for gate in self._gates(job, name)]

        def state(target: Target) -> Message:
            gate = limit.gate(target, self.now)
            delay, paused = gate.delay(), gate.paused_until > self.now
            return {
                "numbers": gate.numbers,
                "running": gate.running,
                "pending": sum(one is gate for one in pending),
                "starts": math.floor(gate.balances.get("rate", 0)),
                "cost": math.floor(gate.balances.get("costRate", 0)),
                "open": not (delay or gate.full()),
                "paused": paused,
                "pausedUntilMs": gate.paused_until if paused and delay < math.inf else 0,
                "opensMs": self.now + delay if 0 < delay < math.inf else 0,
            }

        def listed(targets: Iterable[Target], describe: Callable[[Target], Message]) -> list[Message]:
            chosen = [one for one in targets if one and (not selected or selected in (one, (one[0], "")))]
            return [{"target": {"user": user, "key": key}, **describe((user, key))} for user, key in sorted(chosen)]

        settings = {**limit.settings, "numbers": limit.numbers[None]}
        totals = {"totalStarts": limit.total_starts, "totalCost": limit.total_cost}
        return {
            "limit": {"name": name, "settings": settings, "state": state(None), **totals},
            "states": listed(limit.gates, state),
            "overrides": listed(limit.numbers, lambda target: {"numbers": limit.numbers[target]}),
        }
