"""What editors and type checkers know. pyright reads this file; nobody runs it.

An ``ignore`` that is not needed is an error too, so each of them proves that a mistake is found.
"""

from __future__ import annotations

from dataclasses import dataclass

from typing_extensions import assert_type

from fairlane import AsyncClient, Client, Run, Task, task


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


def threads(client: Client) -> None:
    assert_type(resize, Task[Resize, Thumb])
    assert_type(client.enqueue(resize, Resize("u"), user="ana").wait(), Thumb)
    assert_type(client.enqueue(plain, 1).wait(), str)
    assert_type(client.job(7, plain).wait(), str)
    client.enqueue(plain, "1")  # pyright: ignore[reportArgumentType]
    client.enqueue(resize, Resize("u"), usr="ana")  # pyright: ignore[reportCallIssue]
    client.enqueue(resize, Resize("u"), delay="60")  # pyright: ignore[reportArgumentType]


async def loop(client: AsyncClient) -> None:
    job = await client.enqueue(resize, Resize("u"))
    assert_type(await job.wait(), Thumb)
