"""An ASGI service that enqueues questions for workers and streams the answers. See fastapi_app.py for FastAPI.

Start ``fairlane dev``, a worker (python web.py) and the server (uvicorn web:app).
Then run: curl -N -d 'Why is the sky blue?' http://127.0.0.1:8000/
"""

import asyncio
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import aclosing, asynccontextmanager, suppress
from typing import Any, TypeVar

from fairlane import AsyncClient, AsyncJob, Client, FairlaneError, JobError, Run, Worker, task

T = TypeVar("T")
Receive = Callable[[], Awaitable[Any]]

fl = AsyncClient()  # each server process connects on its first request
cancellations: set[asyncio.Task[None]] = set()  # asyncio keeps only weak references to tasks


@task("web.answer", queue="questions", max_attempts=3)
def answer(question: str, run: Run) -> None:
    for word in f"You asked: {question} I have to think about it.".split():
        run.write(f"{word} ")  # one token from the model


@asynccontextmanager
async def owned(enqueue: Awaitable[AsyncJob[T]]) -> AsyncGenerator[AsyncJob[T], None]:
    """Enqueue a job, and cancel it if the block ends early."""
    # An enqueue that is interrupted may still create the job, so it always runs to its end, in its own task.
    enqueued = asyncio.ensure_future(enqueue)

    async def cancel() -> None:
        with suppress(FairlaneError):  # the cluster is unreachable, or there is no job
            await (await enqueued).cancel()  # this has no effect on a finished job

    try:
        yield await asyncio.shield(enqueued)
    except BaseException:
        cancellation = asyncio.create_task(cancel())
        cancellations.add(cancellation)
        cancellation.add_done_callback(cancellations.discard)
        raise


async def while_connected(receive: Receive, work: Awaitable[T]) -> T | None:
    """Await ``work``, but cancel it if the client disconnects. The request's body must have been read."""

    async def disconnect() -> None:
        while (await receive())["type"] != "http.disconnect":
            pass

    working, watching = asyncio.ensure_future(work), asyncio.create_task(disconnect())
    try:
        await asyncio.wait([working, watching], return_when=asyncio.FIRST_COMPLETED)
    finally:
        working.cancel()
        watching.cancel()
    await asyncio.wait([working])
    return None if working.cancelled() else working.result()


async def answers(question: str, user: str) -> AsyncGenerator[bytes, None]:
    """Yield the answer while it is being generated."""
    async with owned(fl.enqueue(answer, question, user=user)) as job:
        try:
            async for chunk in job.stream():
                yield b"\n(retrying)\n" + chunk.data if chunk.restarted else chunk.data
        except JobError as error:
            yield f"\n{error.reason}\n".encode()  # the error's text has a traceback, which is not for the public


async def shut_down() -> None:
    await asyncio.gather(*cancellations)
    await fl.close()


async def app(scope: dict[str, Any], receive: Receive, send: Callable[[Any], Awaitable[None]]) -> None:
    if scope["type"] == "lifespan":
        await receive()
        await send({"type": "lifespan.startup.complete"})
        await receive()
        await shut_down()
        await send({"type": "lifespan.shutdown.complete"})
    if scope["type"] != "http":
        return
    question, more = b"", True
    while more:
        message = await receive()
        if message["type"] == "http.disconnect":
            return
        question, more = question + message.get("body", b""), message.get("more_body", False)

    async def respond() -> None:
        # Without the second header, nginx delivers the whole answer at the end.
        headers = [(b"content-type", b"text/plain; charset=utf-8"), (b"x-accel-buffering", b"no")]
        await send({"type": "http.response.start", "status": 200, "headers": headers})
        async with aclosing(answers(question.decode(), scope["client"][0])) as texts:
            async for text in texts:
                await send({"type": "http.response.body", "body": text, "more_body": True})
        await send({"type": "http.response.body", "body": b""})

    await while_connected(receive, respond())


if __name__ == "__main__":
    Worker(Client(), "questions:4", [answer]).run()
