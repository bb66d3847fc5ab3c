"""What editors and type checkers know. pyright and mypy read this file; nobody runs it.

An ``ignore`` that is not needed is an error too, so each of them proves that a mistake is found.
"""

from __future__ import annotations

from collections.abc import Generator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import timedelta
from typing import Any

from typing_extensions import assert_type

from fairlane import AsyncClient, Client, Middleware, NewJob, OutgoingJob, Run, Task, Worker, task
from fairlane.testing import FakeRun


@dataclass
class Resize:
    url: str


@dataclass
class Thumb:
    path: str


@task("image.resize", queue="manual")
async def resize(args: Resize, run: Run) -> Thumb:
    return Thumb(args.url)


@task("plain")
def plain(args: int) -> str:
    return str(args)


@task("crop", retry_on=ConnectionError, max_run=60)
def crop(url: str, width: int = 640, *, sharp: bool = False) -> Thumb:
    return Thumb(url)


@task("add")
async def add(run: Run, x: int, y: int) -> int:
    return x + y


@task("cleanup")
def cleanup() -> int:
    return 0


@task("remember")
def remember(key: str, value: Any) -> None:
    pass


@task("anything")
def anything(args: Any) -> int:
    return 0


@task("record")
async def record(args: dict[str, Any], run: Run) -> int:
    return 0


@task("optional")
def optional(args: str, ctx: Run | None = None) -> int:
    return 0


@task("unused")
def unused(args: str, _ctx: object) -> int:
    return 0


@task("untyped")
async def any_context(args: str, ctx: Any = None) -> int:
    return 0


@task("keywords")
def keywords(args: str, **unused: object) -> int:
    return 0


class Service:
    def __call__(self, args: str, ctx: Any) -> int:
        return 0


def earlier_releases(client: Client) -> None:
    assert_type(client.enqueue(optional, "a").wait(), int)
    assert_type(client.enqueue(unused, "a").wait(), int)
    client.enqueue(any_context, "a")
    assert_type(client.enqueue(keywords, "a").wait(), int)
    assert_type(client.enqueue(task("object")(Service()), "a").wait(), int)
    tasks: list[Task[str, int]] = [optional, unused, any_context, keywords]
    Worker(client, "default:1", tasks)
    optional("a")
    unused("a")
    unused("a", FakeRun())
    keywords("a", FakeRun())
    unused.schedule("name", "@daily", "a")
    client.enqueue(unused, 1)  # type: ignore  # pyright: ignore


class Tenant(Middleware):
    @contextmanager
    def around_enqueue(self, jobs: Sequence[OutgoingJob]) -> Generator[None, None, None]:
        for job in jobs:
            job.options["user"] = "ana"
        yield

    @contextmanager
    def around_handler(self, run: Run) -> Generator[None, None, None]:
        yield


def one_argument(client: Client) -> None:
    annotated: Task[Resize, Thumb] = resize
    assert_type(client.enqueue(annotated, Resize("u")).wait(), Thumb)
    assert_type(client.enqueue(resize, Resize("u"), user="ana").wait(), Thumb)
    assert_type(client.enqueue(plain, 1, delay=60).wait(1.5), str)
    assert_type(client.enqueue(task=plain, args=1, delay=timedelta(1)).wait(), str)
    assert_type(client.enqueue(Task("remote", int, str), 1).wait(), str)
    assert_type(client.job(7, plain).wait(), str)
    client.enqueue(anything, 1)
    client.enqueue(record, {"a": 1})
    resize(Resize("u"), FakeRun())
    plain(1, run=FakeRun())
    plain.schedule("name", "@daily", 1)
    Worker(client, "default:1", [resize, plain, crop, add, cleanup])
    client.enqueue(plain, "1")  # type: ignore  # pyright: ignore
    client.enqueue(Task("remote", int, str), "1")  # type: ignore  # pyright: ignore
    client.enqueue(resize, Resize("u"), usr="ana")  # type: ignore  # pyright: ignore
    client.enqueue(resize, Resize("u"), delay="60")  # type: ignore  # pyright: ignore
    client.enqueue(plain)  # type: ignore  # pyright: ignore
    plain("1")  # type: ignore  # pyright: ignore
    plain.schedule("name", "@daily", "1")  # type: ignore  # pyright: ignore


def several_arguments(client: Client) -> None:
    assert_type(client.enqueue(crop.with_args("u", 100, sharp=True), user="ana").wait(), Thumb)
    assert_type(client.enqueue(crop.with_args(url="u")).wait(), Thumb)
    assert_type(client.enqueue(crop, "u").wait(), Thumb)
    assert_type(client.enqueue(add.with_args(1, y=2)).wait(), int)
    assert_type(client.enqueue(cleanup).wait(), int)
    assert_type(NewJob.of(add.with_args(1, 2)), NewJob[int])
    remember.with_args("key", [1])
    add(FakeRun(), 1, 2)
    cleanup.schedule("name", "@daily")
    add.with_args(1, 2).schedule("name", "@daily", zone="UTC")
    client.put_schedule("name", "@daily", add.with_args(1, 2))
    crop.with_args("u", "100")  # type: ignore  # pyright: ignore
    crop.with_args("u", height=1)  # type: ignore  # pyright: ignore
    crop.with_args()  # type: ignore  # pyright: ignore
    add.with_args(1)  # type: ignore  # pyright: ignore
    client.enqueue(add, 1)  # type: ignore  # pyright: ignore
    client.enqueue(cleanup, 1)  # type: ignore  # pyright: ignore


@task
def bare(url: str, run: Run) -> Thumb:
    return Thumb(url)


@task(queue="manual", priority=None, retry_on=OSError)
async def unnamed(x: int, y: int) -> int:
    return x + y


class Model:
    async def __call__(self, text: str) -> float:
        return 0


def ordinary_code(client: Client, user: str | None, job: OutgoingJob) -> None:
    assert_type(client.enqueue(bare, "u", user=user, delay=None, after=None).wait(), Thumb)
    assert_type(client.enqueue(unnamed.with_args(1, 2), **job.options).wait(), int)
    assert_type(client.enqueue(task("model")(Model()), "a").wait(), float)
    assert_type(job.options.get("user", ""), str)
    NewJob.of(bare, "u", run_at=None)
    bare.schedule("name", "@daily", "u", zone=None, user=user)
    client.enqueue(bare, 1)  # type: ignore  # pyright: ignore
    task(queu="manual")  # type: ignore  # pyright: ignore
    client.find_jobs(user=user)  # type: ignore  # pyright: ignore
    client.set_queue("manual", max_running=None)  # type: ignore  # pyright: ignore


def batches(client: Client, run: Run) -> None:
    with client.batch(plain, 1, when="ended") as batch:
        member = batch.enqueue(resize, Resize("u"))
        assert_type(member.wait(), Thumb)
        batch.enqueue(resize, "u")  # type: ignore  # pyright: ignore
    assert_type(batch.job.wait(), str)
    client.enqueue(cleanup, after=[batch, member, 7], unique="k", debounce=timedelta(seconds=5))
    client.enqueue(cleanup, after=[cleanup])  # type: ignore  # pyright: ignore
    assert_type([one.result for one in run.results(resize)], list[Thumb])
    assert_type([one.result for one in batch.job.results(resize)], list[Thumb])
    for untyped in run.results():
        len(untyped.result)


def pipelines(client: Client) -> None:
    job = client.enqueue(plain, 1, on_finish=NewJob.of(cleanup))
    client.enqueue(plain, 1, on_finish=cleanup)  # type: ignore  # pyright: ignore
    assert_type(job.repair().wait(), str)
    assert_type(job.plan_repair().retried + client.repair_jobs(queue="q", dry_run=True), int)
    assert_type(client.chain([NewJob.of(plain, 1, on_finish=None), NewJob.of(cleanup)])[0].id, int)


def thumbnail(url: str, *, width: int = 64) -> Thumb:
    return Thumb(url)


async def fetch_thumbnail(url: str) -> Thumb:
    return Thumb(url)


def resumable(run: Run) -> None:
    assert_type(run.step("a", thumbnail, "u", width=1), Thumb)
    run.step("a", thumbnail, 1)  # type: ignore  # pyright: ignore
    assert_type(run.load("n", Thumb("u")), Thumb)
    assert_type(run.load("n", type=list[Thumb]), list[Thumb] | None)
    child = run.enqueue("a", resize, Resize("u"), queue="gpu")
    run.enqueue("b", resize, "u", after=[child])  # type: ignore  # pyright: ignore
    run.enqueue("c", cleanup, after=[child])
    assert_type(run.wait_for([child]), list[Thumb])
    assert_type(run.wait_for([child], when="ended")[0].result, Thumb)
    run.wait_for(run.enqueue_many({"d": NewJob.of(plain, 1)}))
    assert_type(run.wait_for_signal("s", timeout=60, type=Thumb), Thumb)
    run.wait_for_signal("s")  # type: ignore  # pyright: ignore


async def resumable_async(run: Run) -> None:
    assert_type(await run.aio.step("a", fetch_thumbnail, "u"), Thumb)
    assert_type(await run.aio.step("b", thumbnail, "u"), Thumb)
    assert_type(await run.aio.wait_for([await run.aio.enqueue("c", plain, 1)]), list[str])


async def async_batches(client: AsyncClient, run: Run) -> None:
    async with client.batch(cleanup) as batch:
        assert_type(await (await batch.enqueue(plain, 1)).wait(), str)
    assert_type(await (await client.batch(plain, 1)).job.wait(), str)
    assert_type([one.result async for one in run.results(plain)], list[str])


async def loop(client: AsyncClient) -> None:
    job = await client.enqueue(resize, Resize("u"))
    assert_type(await job.wait(), Thumb)
    assert_type(await (await client.enqueue(add.with_args(1, 2))).wait(), int)
