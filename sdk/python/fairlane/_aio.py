"""The client for asyncio: the words of Client, with await."""

from __future__ import annotations

import asyncio
import math
import os
import ssl
from collections.abc import AsyncGenerator, Iterable, Sequence
from datetime import datetime, timedelta
from types import TracebackType
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from ._client import TIMEOUT, NewJob, event_filters, job_id, seconds
from ._codec import Codec
from ._config import settings
from ._core import Core
from ._errors import FairlaneError
from ._http import LoopIO
from ._messages import Chunk, CoordinatorInfo, Event, JobInfo, QueueInfo, ScheduleInfo, Tick, Why
from ._operations import EventReader, Operations, OutputReader, QueueReader
from ._options_gen import Options, QueueSettings, ScheduleOptions
from ._task import JobFilter, Task, checked, filter_message, read_result

if TYPE_CHECKING:
    from typing_extensions import Unpack

A = TypeVar("A")
R = TypeVar("R")

# What a forked process has of its parent. Collected, its streams would take their sockets out of the epoll that both share.
_parents: list[Operations] = []


class AsyncJob(Generic[R]):
    """A job in the cluster. ``deduplicated``: its idempotency key was known, and this is the job that was made then."""

    def __init__(self, client: AsyncClient, id: int, result: Any, deduplicated: bool = False) -> None:
        self._client = client
        self._result = result
        self.id = id
        self.deduplicated = deduplicated

    def __repr__(self) -> str:
        return f"<fairlane job {self.id}>"

    async def wait(self, timeout: timedelta | None = None) -> R:
        """Wait for the end of the job and give its result.

        It raises JobFailed, JobTimedOut or JobCancelled, and NoAnswer, which is a TimeoutError, when the job goes on for longer.
        """
        data = await self._client._operations.result(self.id, seconds(timeout))
        return read_result(data, self._result)

    async def get(self) -> JobInfo:
        """Read the job as it is now."""
        return await self._client._operations.get(self.id)

    async def stream(self) -> AsyncGenerator[Chunk, None]:
        """Give the output from its beginning, and follow it until the job has ended.

        The text is an answer only when the loop ends without an error. At ``chunk.restarted`` throw away what you have.
        """
        reader = OutputReader(self._client._operations, self.id)
        try:
            while chunk := await reader.next():
                yield chunk
        finally:
            reader.close()

    async def why(self) -> Why:
        """Ask why the job waits, and what would start it."""
        return await self._client._operations.why(self.id)

    async def cancel(self) -> bool:
        """Cancel the job. True: this call did it. False: it had ended before."""
        return await self._client._operations.cancel(self.id)

    async def retry(self) -> AsyncJob[R]:
        """Run a job again that did not succeed, as a new job."""
        return AsyncJob(self._client, await self._client._operations.retry(self.id), self._result)


class AsyncClient:
    """The way to a cluster for coroutines; arguments and calls are those of Client.

    It may be made before there is a loop, and used in one loop after another.
    """

    def __init__(
        self,
        *endpoints: str,
        tls: ssl.SSLContext | None = None,
        key: str | None = None,
        timeout: timedelta | None = TIMEOUT,
        codec: Codec | None = None,
    ) -> None:
        self._config = settings(endpoints, tls, key, codec)
        limit = seconds(timeout)
        self._timeout = math.inf if limit is None else limit
        self._closed = False
        self._live: Operations | None = None
        self._loop: asyncio.AbstractEventLoop | None = None

    @property
    def _operations(self) -> Operations:
        if self._closed:
            raise FairlaneError("CLIENT_CLOSED", "the client was closed")
        loop = asyncio.get_running_loop()
        if not self._live or self._loop is not loop or self._live.core.pid != os.getpid():
            # Sockets belong to one loop, and to the process that opened them.
            if self._live and self._live.core.pid != os.getpid():
                _parents.append(self._live)
            self._live, self._loop = Operations(Core(self._config, LoopIO()), self._timeout, self._config.codec), loop
        return self._live

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        await self.close()

    async def close(self) -> None:
        """End all calls, and close the connections."""
        self._closed = True
        if self._live and self._live.core.pid == os.getpid():
            self._live.core.close()
            self._live = None
            await asyncio.sleep(0)  # for the loop to close the sockets

    async def enqueue(self, task: Task[A, R], args: A, **options: Unpack[Options]) -> AsyncJob[R]:
        """Add a job. When this returns, it is on a majority of disks."""
        id, deduplicated = await self._operations.enqueue(checked(task).message(args, options))
        return AsyncJob(self, id, task.types[1], deduplicated)

    async def enqueue_many(self, jobs: Iterable[NewJob[Any]], *, all_or_nothing: bool = False) -> list[AsyncJob[Any] | FairlaneError]:
        """Add jobs in one go. Each has its own outcome, in order: the job, or why it was refused."""
        listed = list(jobs)
        outcomes = await self._operations.enqueue_many([dict(one.message) for one in listed], all_or_nothing)
        return [
            outcome if isinstance(outcome, FairlaneError) else AsyncJob(self, outcome[0], one.task.types[1], outcome[1])
            for one, outcome in zip(listed, outcomes, strict=True)
        ]

    def job(self, id: int, task: Task[Any, R] | None = None) -> AsyncJob[R]:
        """Give the handle of a job whose number is known. It asks nobody."""
        return AsyncJob(self, job_id(id), task.types[1] if task else Any)

    async def find_jobs(self, **selected: Unpack[JobFilter]) -> AsyncGenerator[JobInfo, None]:
        """Give jobs, newest first, without arguments and results: ``client.find_jobs(queue="bulk", states=["failed"])``."""
        message, before = filter_message(selected), 0
        while True:
            page, before = await self._operations.jobs(message, before)
            for job in page:
                yield job
            if not before:
                return

    async def cancel_jobs(self, **selected: Unpack[JobFilter]) -> int:
        """Cancel all jobs that match and have not ended; give how many they were."""
        return await self._operations.change_jobs("Cancel", filter_message(selected))

    async def retry_jobs(self, **selected: Unpack[JobFilter]) -> int:
        """Run all jobs again that match, did not succeed and were not run again yet; give how many they were."""
        return await self._operations.change_jobs("Retry", filter_message(selected))

    async def events(
        self, after: str = "", *, job: int | None = None, queue: str = "", user: str = "", states: Sequence[str] = (), schedule: str = ""
    ) -> AsyncGenerator[Event, None]:
        """Give what happens in the cluster, each event once and in order, without an end.

        Keep the id of the last event, and go on after it at any time. Empty: from now on; "0": from the oldest that is kept.
        """
        reader = EventReader(self._operations, after, event_filters(job, queue, user, states, schedule))
        try:
            while True:
                yield await reader.next()
        finally:
            reader.close()

    # ---- queues

    async def queues(self) -> list[QueueInfo]:
        """Read all queues."""
        return await self._operations.queues()

    async def queue(self, name: str) -> QueueInfo:
        """Read one queue."""
        return await self._operations.queue(name)

    async def watch_queue(self, name: str) -> AsyncGenerator[QueueInfo, None]:
        """Give a queue as it is, and then each time that its counts have changed, without an end."""
        reader = QueueReader(self._operations, name)
        try:
            while True:
                yield await reader.next()
        finally:
            reader.close()

    async def set_queue(self, name: str, **settings: Unpack[QueueSettings]) -> QueueInfo:
        """Change the given settings of a queue, and create it if there is none. The key needs the role operator."""
        return await self._operations.set_queue(name, settings)

    async def pause_queue(self, name: str) -> None:
        """Start no more jobs of a queue; what runs goes on."""
        await self._operations.pause_queue(name, True)

    async def resume_queue(self, name: str) -> None:
        """Start jobs of the queue again."""
        await self._operations.pause_queue(name, False)

    # ---- schedules and coordinators

    async def put_schedule(self, name: str, spec: str, task: Task[A, Any], args: A, **options: Unpack[ScheduleOptions]) -> str:
        """Run a task over time. The same again changes nothing. It gives created, updated or unchanged."""
        return await self._operations.put_schedule(checked(task).schedule_message(name, spec, args, options))

    async def schedules(self, prefix: str = "", *, group: str = "") -> list[ScheduleInfo]:
        """Read schedules by name."""
        return await self._operations.schedules(prefix, group)

    async def schedule(self, name: str) -> ScheduleInfo:
        """Read one schedule."""
        return await self._operations.schedule(name)

    async def next_fires(self, name: str, count: int = 5) -> list[datetime]:
        """Tell when a schedule fires next, in its zone."""
        return await self._operations.next_fires({"name": name}, count)

    async def try_spec(self, spec: str, *, zone: str = "UTC", count: int = 5) -> list[datetime]:
        """Tell when a schedule with such a spec would fire."""
        return await self._operations.next_fires({"schedule": {"spec": spec, "zone": zone}}, count)

    async def ticks(self, name: str) -> list[Tick]:
        """Read what became of the latest 64 fire times of a schedule, newest first."""
        return await self._operations.ticks(name)

    async def backfill_schedule(self, name: str, first: datetime, last: datetime) -> int:
        """Run the fire times from one moment to another, both included, one after the other; give how many they are."""
        return await self._operations.backfill(name, first, last)

    async def delete_schedule(self, name: str) -> None:
        """Delete a schedule; its jobs stay."""
        await self._operations.change_schedule("Delete", name)

    async def pause_schedule(self, name: str) -> None:
        """Stop the fires of a schedule."""
        await self._operations.change_schedule("Pause", name)

    async def resume_schedule(self, name: str) -> None:
        """Let a schedule fire again, from its next time on."""
        await self._operations.change_schedule("Resume", name)

    async def trigger_schedule(self, name: str) -> AsyncJob[Any]:
        """Run a schedule now."""
        return self.job(int((await self._operations.change_schedule("Trigger", name))["job"]))

    async def coordinators(self) -> list[CoordinatorInfo]:
        """Read the coordinators that have jobs or schedules."""
        return await self._operations.coordinators()

    async def coordinator(self, name: str) -> CoordinatorInfo:
        """Read one coordinator."""
        return await self._operations.coordinator(name)
