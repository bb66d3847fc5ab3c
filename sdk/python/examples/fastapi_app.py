"""A FastAPI service with pydantic models and streaming. It cancels the job of every client that disconnects.

Start ``fairlane dev``, and then in this directory:

    python -m fairlane worker fastapi_app web --lanes questions:4
    uvicorn fastapi_app:app
    curl -N --json '{"user": "ana", "text": "Why is the sky blue?"}' http://127.0.0.1:8000/answers
    curl --json '{"user": "ana", "text": "Why is the sky blue?"}' http://127.0.0.1:8000/summaries
"""

from collections.abc import AsyncGenerator
from contextlib import aclosing, asynccontextmanager
from typing import Any

from fastapi import FastAPI, Request
from fastapi.responses import JSONResponse, StreamingResponse
from pydantic import BaseModel, Field
from web import answers, fl, owned, shut_down, while_connected

from fairlane import FairlaneError, JobError, task


class Question(BaseModel):
    user: str = Field(min_length=1, max_length=32)  # in a real service, this comes from authentication
    text: str = Field(min_length=1, max_length=10_000)


class Summary(BaseModel):
    words: int
    longest: str


@task("web.summarize", queue="questions")
async def summarize(question: Question) -> Summary:
    words = question.text.split()
    return Summary(words=len(words), longest=max(words, key=len, default=""))


class JobStream(StreamingResponse):
    """Unlike StreamingResponse, this always notices a disconnect while nothing is sent, and closes its generator."""

    def __init__(self, texts: AsyncGenerator[bytes, None]) -> None:
        # Without this header, nginx delivers the whole answer at the end.
        super().__init__(texts, media_type="text/plain", headers={"X-Accel-Buffering": "no"})
        self.texts = texts

    async def __call__(self, scope: Any, receive: Any, send: Any) -> None:
        async with aclosing(self.texts):
            await while_connected(receive, self.stream_response(send))


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncGenerator[None, None]:
    yield
    await shut_down()


app = FastAPI(lifespan=lifespan)


@app.post("/answers")
async def stream_answer(question: Question) -> JobStream:
    return JobStream(answers(question.text, question.user))


@app.post("/summaries")
async def wait_for_summary(question: Question, request: Request) -> Summary | None:
    async def summary() -> Summary:
        async with owned(fl.enqueue(summarize, question, user=question.user)) as job:
            return await job.wait(timeout=60)

    return await while_connected(request.receive, summary())  # FastAPI does not cancel an endpoint whose client has left


@app.exception_handler(FairlaneError)
async def job_error(request: Request, error: FairlaneError) -> JSONResponse:
    return JSONResponse({"error": error.reason}, 500 if isinstance(error, JobError) else 503)
