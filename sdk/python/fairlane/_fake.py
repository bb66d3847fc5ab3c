"""A cluster in memory, for tests of programs that add jobs. It answers in the messages of the API, so everything above it is real."""

from __future__ import annotations

import asyncio
import inspect
import threading
from collections.abc import Callable, Sequence
from typing import Any

from ._aio import AsyncClient
from ._client import Client
from ._core import Message, from_bytes
from ._errors import FairlaneError, InvalidArgument
from ._failure import failure
from ._messages import JobInfo, read
from ._operations import Operations
from ._outcome import outcome
from ._recording import Recorder
from ._run import Run, current_run
from ._task import Task

_FINAL = ("JOB_STATE_SUCCEEDED", "JOB_STATE_FAILED", "JOB_STATE_CANCELLED")


class _Stream:
    """The output of a job that has ended: one message."""

    def __init__(self, message: Callable[[], Message]) -> None:
        self._message = message

    async def next(self) -> Message:
        return self._message()

    def close(self) -> None:
        pass


class FakeCore:
    """Has jobs and no workers. A job runs when somebody waits for it, without its delays."""

    def __init__(self, tasks: Sequence[Task[Any, Any]]) -> None:
        self.tasks = {task.kind: task for task in tasks}
        self.jobs: dict[str, Message] = {}
        self.few_waits = asyncio.Semaphore(1 << 30)
        self._outputs: dict[str, Recorder] = {}
        self._keys: dict[tuple[str, str], tuple[str, Message]] = {}

    async def numbered(self, method: str, message: Message, deadline: float, *, keyed: bool = False) -> Message:
        """Answer a call that changes something."""
        if method == "JobService/Enqueue":
            answer = self._add(message["job"])
            if "error" in answer:
                raise FairlaneError(answer["error"]["reason"], answer["error"]["message"], code=answer["error"]["code"])
            return answer
        if method == "JobService/EnqueueMany":
            return {"results": [self._add(job) for job in message["jobs"]]}
        if method == "JobService/Cancel":
            job = self._job(message["id"])
            cancelled = job["state"] not in _FINAL
            if cancelled:
                job["state"] = "JOB_STATE_CANCELLED"
            return {"cancelled": cancelled}
        if method == "JobService/Retry":
            job = self._job(message["id"])
            new = self._add(job["new"], retry_of=job["id"])
            job["retriedAs"] = new["id"]
            return new
        raise self._unknown(method)

    async def read(self, method: str, message: Message, deadline: float) -> Message:
        """Answer a call that changes nothing."""
        if method == "JobService/Get":
            return {"job": self._job(message["id"])}
        raise self._unknown(method)

    async def call(self, method: str, build: Callable[[bool], Message], **_: Any) -> Message:
        """Wait for a job: run it."""
        job = self._job(build(False)["id"])
        self._run(job)
        return {"job": job}

    def follow(self, method: str, request: Callable[[], Message]) -> _Stream:
        """Give the output of a job."""
        if method != "JobService/StreamOutput":
            raise self._unknown(method)

        def message() -> Message:
            job = self._job(request()["id"])
            self._run(job)
            data = self._outputs[job["id"]].output if job["id"] in self._outputs else b""
            return {"attempt": job.get("attempt", 0), "data": from_bytes(data), "last": True, "state": job["state"]}

        return _Stream(message)

    def _unknown(self, method: str) -> Exception:
        return NotImplementedError(f"the fake client does not support {method}; use fairlane.testing.cluster() to start a real cluster")

    def _job(self, id: str) -> Message:
        if id not in self.jobs:
            raise FairlaneError("UNKNOWN_JOB", f"job {id} does not exist", code="FL1202")
        return self.jobs[id]

    def _add(self, new: Message, retry_of: str = "0") -> Message:
        name = (new.get("user", ""), new.get("idempotencyKey", ""))
        if name[1] and retry_of == "0" and name in self._keys:
            id, former = self._keys[name]
            if _meaning(former) == _meaning(new):
                return {"id": id, "deduplicated": True}
            return {
                "error": {
                    "reason": "KEY_REUSED",
                    "code": "FL1216",
                    "message": f"idempotency key {name[1]} was already used for a different job",
                }
            }
        id = str(len(self.jobs) + 1)
        self._keys[name] = (id, new)
        most = new.get("limits", {}).get("maxAttempts", 4)
        seen = {key: value for key, value in new.items() if key not in ("delayMs", "runAtMs")}
        state = "JOB_STATE_SCHEDULED" if "delayMs" in new or "runAtMs" in new else "JOB_STATE_PENDING"
        self.jobs[id] = {"queue": "default", **seen, "id": id, "state": state, "maxAttempts": most, "retryOf": retry_of, "new": new}
        return {"id": id}

    def _run(self, job: Message) -> None:
        """Run a job to its end, as often as it may."""
        task = self.tasks.get(job["kind"])
        if not task and job["state"] not in _FINAL:
            raise InvalidArgument(f"no handler for {job['kind']} in this test; pass its task to the fake client")
        while task and job["state"] not in _FINAL:
            job["attempt"] = job["fence"] = job.get("attempt", 0) + 1
            result, error = self._attempt(task, job)
            ended = outcome(result, error)
            if "success" in ended:
                job.update(state="JOB_STATE_SUCCEEDED", result=ended["success"]["result"])
            elif "failure" in ended:
                job["charged"] = job.get("charged", 0) + 1
                job["error"] = ended["failure"]["error"]
                if ended["failure"].get("discard") or job["charged"] >= job["maxAttempts"]:
                    job["state"] = "JOB_STATE_FAILED"

    def _attempt(self, task: Task[Any, Any], job: Message) -> tuple[bytes, BaseException | None]:
        sink = self._outputs[job["id"]] = Recorder()
        outcomes: list[tuple[bytes, BaseException | None]] = []

        def handler() -> None:
            run = Run(read(JobInfo, job), sink)
            current_run.set(run)
            try:
                result = task(task.read_args(job), run)
                if inspect.isawaitable(result):
                    result = asyncio.run(_finish(result))
                outcomes.append((task.write_result(result), None))
            except BaseException as error:
                outcomes.append((b"", failure(error)))

        # In a thread of its own, as at a worker: the test may have a loop of its own.
        thread = threading.Thread(target=handler)
        thread.start()
        thread.join()
        return outcomes[0]


def _meaning(job: Message) -> Message:
    """Drop the fields that have their default, as the cluster does before it compares two jobs."""
    zero = (("queue", "default"), ("delayMs", "0"))
    return {key: value for key, value in job.items() if value and (key, value) not in zero}


async def _finish(result: Any) -> Any:
    return await result


class FakeClient(Client):
    """An in-memory client for testing code that enqueues jobs: ``FakeClient([greet])``.

    A job runs in this process when you wait for it or read its output, and delays and ``start_within`` are
    ignored. There are no workers, so any ``memory`` and ``needs`` fit. ``jobs`` lists all enqueued jobs.
    """

    def __init__(self, tasks: Sequence[Task[Any, Any]] = ()) -> None:
        super().__init__("127.0.0.1", key=None)
        self._core = FakeCore(tasks)

    @property
    def _operations(self) -> Operations:
        return Operations(self._core, 1)  # pyright: ignore[reportArgumentType]

    @property
    def jobs(self) -> list[JobInfo]:
        """All jobs, in the order in which they were enqueued."""
        return [read(JobInfo, job) for job in self._core.jobs.values()]


class FakeAsyncClient(AsyncClient):
    """FakeClient for code that uses AsyncClient."""

    def __init__(self, tasks: Sequence[Task[Any, Any]] = ()) -> None:
        super().__init__("127.0.0.1", key=None)
        self._core = FakeCore(tasks)

    @property
    def _operations(self) -> Operations:
        return Operations(self._core, 1)  # pyright: ignore[reportArgumentType]

    @property
    def jobs(self) -> list[JobInfo]:
        """All jobs, in the order in which they were enqueued."""
        return [read(JobInfo, job) for job in self._core.jobs.values()]
