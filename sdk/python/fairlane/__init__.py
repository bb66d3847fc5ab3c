"""Python SDK for Fairlane: enqueue jobs, wait for their results, and run workers.

Start with README.md, or with ``Client``, ``Worker`` and ``task``. Execution is at-least-once, so make handlers
idempotent.
"""

from ._aio import AsyncClient, AsyncJob
from ._batch import AsyncBatch, Batch
from ._calls import TaskCall
from ._children import Child
from ._client import Client, Job
from ._codec import Codec
from ._control import AttemptInfo, UpdatedJob
from ._conversion._values import ValueChangedWarning
from ._converters import register_converter
from ._enqueue import NewJob
from ._errors import (
    BatchClosed,
    ChildFailed,
    FairlaneError,
    InvalidArgument,
    JobCancelled,
    JobError,
    JobFailed,
    JobTimedOut,
    NoAnswer,
    QuotaExceeded,
    ResultsMissing,
    SignalTimeout,
    Suspended,
    UniqueConflict,
    UnknownOutcome,
)
from ._health import Health
from ._limits import LimitInfo, LimitOverride, LimitSettings, LimitState, LimitUser, UserSettings, UserShare
from ._messages import (
    Children,
    Chunk,
    CoordinatorInfo,
    Counts,
    Event,
    JobInfo,
    Prerequisites,
    Progress,
    QueueInfo,
    ScheduleInfo,
    StartedStep,
    Suspension,
    Tick,
    Why,
)
from ._middleware import Middleware, OutgoingJob
from ._options_gen import Duration, Options, QueueSettings, ScheduleOptions
from ._repair import RepairReport
from ._results import JobResult, Results
from ._resumable import AsyncRun
from ._run import (
    Cancelled,
    ClaimLost,
    Discard,
    Draining,
    GiveBack,
    JobFilter,
    RateLimited,
    RetryAfter,
    Run,
    Snooze,
    Stopped,
    TimedOut,
    WorkerEvent,
    current_run,
)
from ._signalling import CheckpointInfo
from ._store import DirectoryStore, Store
from ._task import FunctionTask, Task, task
from ._worker import Worker

__version__ = "0.4.0"

__all__ = [
    "AsyncBatch",
    "AsyncClient",
    "AsyncJob",
    "AsyncRun",
    "AttemptInfo",
    "Batch",
    "BatchClosed",
    "Cancelled",
    "CheckpointInfo",
    "Child",
    "ChildFailed",
    "Children",
    "Chunk",
    "ClaimLost",
    "Client",
    "Codec",
    "CoordinatorInfo",
    "Counts",
    "DirectoryStore",
    "Discard",
    "Draining",
    "Duration",
    "Event",
    "FairlaneError",
    "FunctionTask",
    "GiveBack",
    "Health",
    "InvalidArgument",
    "Job",
    "JobCancelled",
    "JobError",
    "JobFailed",
    "JobFilter",
    "JobInfo",
    "JobResult",
    "JobTimedOut",
    "LimitInfo",
    "LimitOverride",
    "LimitSettings",
    "LimitState",
    "LimitUser",
    "Middleware",
    "NewJob",
    "NoAnswer",
    "Options",
    "OutgoingJob",
    "Prerequisites",
    "Progress",
    "QueueInfo",
    "QueueSettings",
    "QuotaExceeded",
    "RateLimited",
    "RepairReport",
    "Results",
    "ResultsMissing",
    "RetryAfter",
    "Run",
    "ScheduleInfo",
    "ScheduleOptions",
    "SignalTimeout",
    "Snooze",
    "StartedStep",
    "Stopped",
    "Store",
    "Suspended",
    "Suspension",
    "Task",
    "TaskCall",
    "Tick",
    "TimedOut",
    "UniqueConflict",
    "UnknownOutcome",
    "UpdatedJob",
    "UserSettings",
    "UserShare",
    "ValueChangedWarning",
    "Why",
    "Worker",
    "WorkerEvent",
    "current_run",
    "register_converter",
    "task",
]

for _name in __all__:
    # Tracebacks say fairlane.JobFailed, which can be imported, and not where it is defined.
    _value = globals()[_name]
    if isinstance(_value, type) and issubclass(_value, BaseException):
        _value.__module__ = __name__
