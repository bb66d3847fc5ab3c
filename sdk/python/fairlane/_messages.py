"""What the cluster tells: jobs, queues, schedules, coordinators and events."""

from __future__ import annotations

import base64
import functools
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, fields
from datetime import datetime
from typing import TYPE_CHECKING, Any, TypeVar

from ._conversion._encoding import to_text
from ._conversion._values import read_result
from ._options import decode, moment
from ._options_gen import JOB, QUEUE, Options, QueueSettings

if TYPE_CHECKING:
    _Options = Options
    _QueueSettings = QueueSettings
else:  # pydantic rejects those types, and a FastAPI route can be annotated with JobInfo or QueueInfo
    _Options = _QueueSettings = dict[str, Any]

T = TypeVar("T")
_NESTED = {name: option for name, option in JOB.items() if option.parent}
_JOB_FIELDS = ("needs", "cost", "affinity", "unique", "batch")  # options that JobInfo also has as fields


def enum_word(text: str) -> str:
    """Turn JOB_STATE_TIMED_OUT into timed_out."""
    for prefix in ("JOB_STATE_", "QUEUE_MODE_", "SCHEDULE_CHANGE_"):
        text = text.removeprefix(prefix)
    return text.lower()


def _json(name: str, read: Callable[[Any], Any], default: Any = None) -> Any:
    return field(default=default, metadata={"json": name, "read": read})


def _labels() -> Any:
    return field(default_factory=dict, metadata={"json": "labels", "read": dict})


@functools.cache
def _fields(cls: Any) -> dict[str, tuple[str, Callable[[Any], Any]]]:
    return {one.metadata["json"]: (one.name, one.metadata["read"]) for one in fields(cls) if one.metadata}


def read(cls: type[T], message: Mapping[str, Any]) -> T:
    """Make one of the classes below of the cluster's JSON, which leaves out zeros."""
    known = _fields(cls)
    values = {known[name][0]: known[name][1](value) for name, value in message.items() if name in known}
    is_job = bool(cls is JobInfo)
    if is_job and not values.get("origin"):
        values["origin"] = values.get("id", 0)
    if is_job and ("limits" in message or "options" in message):
        values["options"] = decode(_NESTED, message)
        values.update({name: values["options"][name] for name in _JOB_FIELDS if name in values["options"]})
        values["after"] = tuple(values["options"].get("after", ()))
        values["limited_by"] = tuple(values["options"].get("limited_by", ()))
    if is_job and "result" in values and "unreadable" not in message:
        values["value"] = _value(values["result"])
    return cls(**values)


def _value(result: bytes) -> Any:
    value = read_result(result, Any)
    if not isinstance(value, bytes):
        try:
            to_text(value, "result")
        except (ValueError, RecursionError):  # Python parses NaN and unpaired surrogates, but a web framework cannot send them
            return result
    return value


@dataclass(frozen=True)
class Progress:
    """A progress report from a running job."""

    fraction: float = _json("fraction", float, 0.0)
    message: str = _json("message", str, "")
    at: datetime | None = _json("atMs", moment)


@dataclass(frozen=True)
class Prerequisites:
    """Counts the jobs that a job waits for: those in ``after`` and, for a batch, its members.

    A prerequisite is counted by its outcome once it has finished and its handler has stopped.
    """

    total: int = _json("total", int, 0)
    unfinished: int = _json("unfinished", int, 0)
    succeeded: int = _json("succeeded", int, 0)
    failed: int = _json("failed", int, 0)
    timed_out: int = _json("timedOut", int, 0)
    cancelled: int = _json("cancelled", int, 0)
    is_batch: bool = _json("isBatch", bool, False)
    open: bool = _json("open", bool, False)
    """The job is a batch that has not been sealed."""
    seal_by: datetime | None = _json("sealByMs", moment)
    """When the batch expires unless it is sealed."""
    blocked: bool = _json("blocked", bool, False)
    """The job is waiting for a prerequisite or for its seal."""
    cause: int = _json("cause", int, 0)
    """The prerequisite whose outcome cancelled the job, or 0."""
    source: int = _json("source", int, 0)
    """In a manual retry that did not take the original's place: the original job, whose prerequisites these are."""


@dataclass(frozen=True)
class Children:
    """Counts a job's children. ``total`` is the sum of the other fields."""

    total: int = _json("total", int, 0)
    unfinished: int = _json("unfinished", int, 0)
    succeeded: int = _json("succeeded", int, 0)
    failed: int = _json("failed", int, 0)
    timed_out: int = _json("timedOut", int, 0)
    cancelled: int = _json("cancelled", int, 0)


@dataclass(frozen=True)
class Suspension:
    """What a suspended job waits for: signals, a sleep or, if both are empty, its children. Its ``due`` is the earliest deadline."""

    signal: str = _json("signal", str, "")
    since: datetime | None = _json("sinceMs", moment)
    other_signals: tuple[str, ...] = _json("otherSignals", tuple, ())
    """Up to 7 more signals that would resume the job."""
    sleep: str = _json("sleep", str, "")
    """The name of the sleep that ends first."""


@dataclass(frozen=True)
class StartedStep:
    """A step that is running, or in which an attempt ended."""

    name: str = _json("name", str, "")
    started: datetime | None = _json("startedMs", moment)


def _costs(message: Mapping[str, Any]) -> dict[int, int]:
    return dict(sorted((int(attempt), int(cost)) for attempt, cost in message.items()))


@dataclass(frozen=True)
class JobInfo:
    """A job's current state. ``state`` is scheduled, pending, running, succeeded, failed, timed_out or cancelled.

    ``attempt`` counts all claims, and ``charged`` those that count toward ``max_attempts``. ``fence`` is the fencing
    token.
    """

    id: int = _json("id", int, 0)
    kind: str = _json("kind", str, "")
    queue: str = _json("queue", str, "")
    user: str = _json("user", str, "")
    priority: int = _json("priority", int, 0)
    state: str = _json("state", enum_word, "")
    attempt: int = _json("attempt", int, 0)
    charged: int = _json("charged", int, 0)
    max_attempts: int = _json("maxAttempts", int, 0)
    enqueued: datetime | None = _json("enqueuedMs", moment)
    due: datetime | None = _json("dueMs", moment)
    started: datetime | None = _json("startedMs", moment)
    finished: datetime | None = _json("finishedMs", moment)
    fence: int = _json("fence", int, 0)
    worker: str = _json("worker", str, "")
    error: str = _json("error", str, "")
    json: str | None = _json("json", str)
    data: bytes | None = _json("data", base64.b64decode)
    result: bytes = _json("result", base64.b64decode, b"")
    labels: Mapping[str, str] = _labels()
    retry_of: int = _json("retryOf", int, 0)
    retried_as: int = _json("retriedAs", int, 0)
    progress: Progress | None = _json("progress", lambda message: read(Progress, message))
    coordinator: str = _json("coordinator", str, "")
    schedule: str = _json("schedule", str, "")
    fire_time: datetime | None = _json("fireMs", moment)
    fire_cause: str = _json("fireCause", str, "")
    memory: int = _json("memoryBytes", int, 0)
    lane: int = _json("lane", int, 0)
    options: _Options = field(default_factory=Options)
    """The inheritable options, such as ``lease``, that were set on the job itself."""
    needs: Mapping[str, int] = field(default_factory=dict)
    """The counted resources that the job uses while it runs."""
    reserved_memory: int = _json("reservedBytes", int, 0)
    """The bytes that a claim reserves if the cluster rounded ``memory`` up. 0 means that it reserves exactly ``memory``."""
    start_by: datetime | None = _json("startByMs", moment)
    """The deadline that ``start_within`` set. No attempt starts after it."""
    trace: Mapping[str, str] = field(default_factory=dict, metadata={"json": "trace", "read": dict})
    """The W3C trace context that the job was enqueued with: ``traceparent`` and ``tracestate``."""
    redacted: bool = _json("redacted", bool, False)
    """The job belongs to someone else, so only its ID, queue, state and times are included."""
    limited_by: tuple[str, ...] = ()
    """The job's limits as "name" or "name:key", including those of its queue."""
    cost: int = 1
    """The estimate that each attempt charges to the job's limits."""
    affinity: str = ""
    """What the job needs loaded, such as a model."""
    affinity_ignored: bool = _json("affinityIgnored", bool, False)
    """Too many shapes were in use when the job was enqueued, so workers do not prefer it for its affinity."""
    unique: str = ""
    """The unique key that the job was enqueued with. It may no longer hold it."""
    after: tuple[int, ...] = ()
    """The jobs that it was enqueued to wait for."""
    batch: int = 0
    """The batch that the job is a member of, or 0."""
    prerequisites: Prerequisites | None = _json("prerequisites", lambda message: read(Prerequisites, message))
    """The counts of a batch, or of a job that was enqueued with ``after``."""
    value: Any = None
    """The decoded ``result``: JSON's types, or bytes if it is not JSON. None if there is none, or the codec or store fails."""
    origin: int = _json("origin", int, 0)
    """The first job's ID if this job is a retry that took its place in a chain or batch, and otherwise ``id``."""
    superseded_by: int = _json("supersededBy", int, 0)
    """The newer debounced job with the same unique key, or 0. A superseded job starts no further attempt."""
    parent: int = _json("parent", int, 0)
    """In a child, the first ID of the job that enqueued it under the name ``child_name``. Otherwise 0."""
    child_name: str = _json("childName", str, "")
    checkpoints: int = _json("checkpoints", int, 0)
    """The number of stored steps, cursors, children and signals."""
    checkpoint_owner: int = _json("checkpointOwner", int, 0)
    """The latest retry in the job's place that was fresh or began from a step, or 0. In a handler, it has a random offset."""
    children: Children | None = _json("children", lambda message: read(Children, message))
    """The counts of a job that has enqueued a child."""
    suspension: Suspension | None = _json("suspension", lambda message: read(Suspension, message))
    """Set while the job is scheduled because it waits for its children or a signal."""
    failed_child: int = _json("failedChild", int, 0)
    """The child whose outcome failed the job, or 0."""
    total_cost: int | None = _json("totalCost", int)
    """The sum of the costs that the job's attempts reported, or None if none did."""
    attempt_costs: Mapping[int, int] = field(default_factory=dict, metadata={"json": "attemptCosts", "read": _costs})
    """The latest 32 reported costs, by attempt number."""
    running_steps: tuple[StartedStep, ...] = _json("runningSteps", lambda steps: tuple(read(StartedStep, one) for one in steps), ())
    """Up to 8 steps that have been running for at least a second, oldest first."""
    failed_step: str = _json("failedStep", str, "")
    """The step in which the latest unsuccessful attempt ended. It is empty outside a step, and once the job has succeeded."""
    current_job: int = _json("currentJob", int, 0)
    """The job's latest retry, also through retries of retries, or 0. ``current_state`` is the state of that job."""
    current_state: str = _json("currentState", enum_word, "")

    @property
    def final(self) -> bool:
        """Whether the job has finished."""
        return self.state in ("succeeded", "failed", "timed_out", "cancelled")


def _texts(messages: Any) -> tuple[str, ...]:
    return tuple(message.get("text", "") for message in messages)


@dataclass(frozen=True)
class Why:
    """Explains why a job is waiting. ``start`` is the smallest change that would run it next; ``steps`` is its history."""

    summary: str = _json("summary", str, "")
    state: str = _json("state", enum_word, "")
    blocked_by: tuple[str, ...] = _json("constraints", _texts, ())
    start: tuple[str, ...] = _json("start", _texts, ())
    steps: tuple[str, ...] = _json("steps", _texts, ())
    estimated: bool = _json("estimated", bool, False)
    """Whether a hold, a back-off, a limit, an affinity, a prerequisite or the mode share can change the claims ahead, or ``start``."""
    blocked_by_job: int = _json("blockedBy", int, 0)
    """For a job that waits for prerequisites or children: the unfinished job or unsealed batch that holds it up, at any depth."""
    needs_retry: tuple[int, ...] = _json("needsRetry", lambda ids: tuple(map(int, ids)), ())
    """For a job that a prerequisite's outcome cancelled: up to 10 jobs that must be retried before it can run."""

    def __str__(self) -> str:
        return "\n".join([self.summary, *(f"To start it: {text}" for text in self.start)])


@dataclass(frozen=True)
class Counts:
    """The number of jobs in each state."""

    scheduled: int = _json("scheduled", int, 0)
    pending: int = _json("pending", int, 0)
    running: int = _json("running", int, 0)
    succeeded: int = _json("succeeded", int, 0)
    failed: int = _json("failed", int, 0)
    timed_out: int = _json("timedOut", int, 0)
    cancelled: int = _json("cancelled", int, 0)
    retrying: int = _json("retrying", int, 0)
    """The scheduled jobs that have a failed attempt. They are included in ``scheduled``."""


@dataclass(frozen=True)
class QueueInfo:
    """A queue's current job counts and settings."""

    name: str = _json("name", str, "")
    paused: bool = _json("paused", bool, False)
    counts: Counts = _json("counts", lambda message: read(Counts, message), Counts())
    users: int = _json("users", int, 0)
    settings: _QueueSettings = field(
        default_factory=QueueSettings, hash=False, metadata={"json": "settings", "read": functools.partial(decode, QUEUE)}
    )
    """The settings that were set on the queue, without those inherited from the cluster."""
    demand: int | None = field(default=None, compare=False, metadata={"json": "demand", "read": int})
    """The slots that the queue can use: its running jobs, plus those that would start on added workers.

    It is None in a watch, after a change of settings, and with a server of an earlier release.
    """


@dataclass(frozen=True)
class Event:
    """A change in the cluster. Resume after ``id``. The kind ``reset`` means that events were lost, so reload your state."""

    id: str = _json("id", str, "")
    kind: str = _json("kind", str, "")
    at: datetime | None = _json("atMs", moment)
    job: int = _json("job", int, 0)
    queue: str = _json("queue", str, "")
    user: str = _json("user", str, "")
    state: str = _json("state", enum_word, "")
    fence: int = _json("fence", int, 0)
    worker: str = _json("worker", str, "")
    schedule: str = _json("schedule", str, "")
    reason: str = _json("reason", str, "")


@dataclass(frozen=True)
class ScheduleInfo:
    """A schedule's current status. ``definition`` uses the API's JSON field names."""

    definition: Mapping[str, Any] = field(default_factory=dict, metadata={"json": "schedule", "read": dict})
    revision: int = _json("revision", int, 0)
    paused: bool = _json("paused", bool, False)
    next: datetime | None = _json("nextMs", moment)
    instances: int = _json("instances", int, 0)
    last_job: int = _json("lastJob", int, 0)
    last_state: str = _json("lastState", enum_word, "")
    failed_in_a_row: int = _json("failedInARow", int, 0)
    """The number of its jobs that failed or timed out since one last succeeded."""

    @property
    def name(self) -> str:
        """The schedule's name."""
        return str(self.definition.get("name", ""))


@dataclass(frozen=True)
class Tick:
    """The outcome of one fire time of a schedule, or of several consecutive ones.

    ``result`` is fired, missed, skipped or coalesced; docs/features/schedules.md lists the reasons.
    """

    result: str = _json("result", str, "")
    reason: str = _json("reason", str, "")
    first_fire: datetime | None = _json("firstFireMs", moment)
    last_fire: datetime | None = _json("lastFireMs", moment)
    count: int = _json("count", int, 0)
    at: datetime | None = _json("atMs", moment)
    job: int = _json("job", int, 0)
    text: str = _json("text", str, "")


@dataclass(frozen=True)
class CoordinatorInfo:
    """The state of a coordinator, whose jobs run one at a time. A job ID of 0 means that there is no such job."""

    name: str = _json("name", str, "")
    busy_job: int = _json("busyJob", int, 0)
    head_job: int = _json("headJob", int, 0)
    waiting: int = _json("waiting", int, 0)


@dataclass(frozen=True)
class Chunk:
    """A piece of a job's output, a progress report, or both.

    ``restarted`` means that the previous attempt failed or was lost and a new one has started: discard what you have
    read. ``skipped`` is the number of bytes before ``offset`` that the cluster dropped because the output exceeded
    ``max_output_bytes``. ``waiting`` marks a chunk without data: the job is suspended until its next attempt begins, and
    ``signal`` names the signal that it waits for, if any.
    """

    data: bytes
    attempt: int = 0
    restarted: bool = False
    offset: int = 0
    skipped: int = 0
    progress: Progress | None = None
    waiting: bool = False
    signal: str = ""
