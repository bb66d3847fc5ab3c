"""The results of a job's prerequisites, read page by page."""

from __future__ import annotations

import asyncio
import base64
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from ._conversion._payloads import Payloads
from ._conversion._values import read_result
from ._errors import FairlaneError, InvalidArgument, ResultsMissing, job_error
from ._messages import JobInfo, read
from ._network._core import Message, from_bytes

if TYPE_CHECKING:
    from ._task import Task

R = TypeVar("R")

LIST_PREREQUISITES = "DependencyService/ListPrerequisites"
PAGE = 100  # jobs in one request
MAX_PAGE_BYTES = 8 << 20  # of decoded results; a page ends with the result that exceeds it


def page_request(job: int, after: int) -> Message:
    """Build the request for the prerequisites whose origins are above ``after``."""
    return {"id": str(job), "afterId": str(after), "limit": PAGE, "results": True}


def decode_page(payloads: Payloads, page: Message) -> Message:
    """Apply the codec and the store. Stored results can be large, so this may shorten the page.

    A result that cannot be decoded does not affect the others: its job gets the error as ``unreadable``.
    """
    jobs: list[Message] = []
    size = 0
    for job in page.get("jobs", ()):
        if size > MAX_PAGE_BYTES:
            return {**page, "jobs": jobs, "nextAfterId": jobs[-1].get("origin") or jobs[-1]["id"]}
        if "result" in job:
            try:
                result = payloads.decode_result(base64.b64decode(job["result"]))
                job, size = {**job, "result": from_bytes(result)}, size + len(result)
            except FairlaneError as error:
                job = {**job, "unreadable": error}
        jobs.append(job)
    return {**page, "jobs": jobs}


class JobResult(Generic[R]):
    """The outcome of one prerequisite. ``job`` has its other fields, except for the arguments."""

    def __init__(self, message: Message, task: Task[Any, R] | None = None) -> None:
        self.job = read(JobInfo, message)
        self._task = task
        self._unreadable: FairlaneError | None = message.get("unreadable")

    def __repr__(self) -> str:
        return f"<fairlane job {self.id}: {self.state}>"

    @property
    def id(self) -> int:
        """The job ID."""
        return self.job.id

    @property
    def state(self) -> str:
        """The job's state. In the handler of the job that waited for it, this is succeeded, failed, timed_out or cancelled."""
        return self.job.state

    @property
    def succeeded(self) -> bool:
        """Whether the job has a result."""
        return self.job.state == "succeeded"

    @property
    def error(self) -> str:
        """Why the job did not succeed, or ""."""
        return "" if self.succeeded else self.job.error

    @property
    def result(self) -> R:
        """The handler's return value. Raises JobFailed, JobTimedOut or JobCancelled if the job did not succeed."""
        job, task = self.job, self._task
        if error := job_error(job.state, job.id, job.error) or self._unreadable:
            raise error
        if not self.succeeded:
            raise FairlaneError("WRONG_STATE", f"job {job.id} is still {job.state}, so it has no result; wait for it first", code="FL1203")
        if job.redacted:
            raise FairlaneError("NOT_YOURS", f"this API key cannot read the result of job {job.id}; use a key that can", code="FL1515")
        if task and job.kind and job.kind != task.kind:
            raise InvalidArgument(
                f"job {job.id} has the kind {job.kind}, not {task.kind}; check .job.kind first, or call results() without a task"
            )
        return read_result(job.result, task.types[1] if task else Any)


class Cursor(Generic[R]):
    """A reader's position. ``after`` selects the next page, and is None after the last one."""

    def __init__(self, job: int, task: Task[Any, R] | None, allow_missing: bool) -> None:
        if task is not None and not hasattr(task, "read_result"):
            raise InvalidArgument(f"results was given {task!r}; pass the task of the prerequisites, or nothing")
        self.after: int | None = 0
        self._job = job
        self._task = task
        self._allow_missing = allow_missing

    def take(self, page: Message) -> list[JobResult[R]]:
        """Move past a decoded page, and return its jobs."""
        if (missing := int(page.get("missing", 0))) and not self._allow_missing:
            raise ResultsMissing(self._job, missing)
        self.after = int(page.get("nextAfterId", 0)) or None
        return [JobResult(job, self._task) for job in page.get("jobs", ())]


class Results(Generic[R]):
    """The iterator that ``Run.results`` returns. In an ``async def`` handler, use ``async for``, which does not block the event loop."""

    def __init__(self, cursor: Cursor[R], fetch: Callable[[int], Message]) -> None:
        self._cursor = cursor
        self._fetch = fetch
        self._ready: deque[JobResult[R]] = deque()

    def __iter__(self) -> Results[R]:
        return self

    def __next__(self) -> JobResult[R]:
        while not self._ready:
            if self._cursor.after is None:
                raise StopIteration
            self._ready.extend(self._cursor.take(self._fetch(self._cursor.after)))
        return self._ready.popleft()

    def __aiter__(self) -> Results[R]:
        return self

    async def __anext__(self) -> JobResult[R]:
        while not self._ready:
            if self._cursor.after is None:
                raise StopAsyncIteration
            self._ready.extend(self._cursor.take(await asyncio.to_thread(self._fetch, self._cursor.after)))
        return self._ready.popleft()
