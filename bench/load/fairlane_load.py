"""Fairlane's package for Python, as its README shows it."""

from __future__ import annotations

import load
from fairlane import Client, NewJob, Worker, task

client = Client(*load.SERVERS.split())


@task("job", queue=load.QUEUE)
def job(text: str) -> None:
    """Do nothing."""
    load.started(text)


def add_many(texts: list[str]) -> None:
    """Add jobs together."""
    client.enqueue_many([NewJob.of(job, text) for text in texts])


if __name__ == "__main__":
    load.main(
        "Fairlane for Python, a thread for each slot",
        lambda text: client.enqueue(job, text),
        add_many,
        lambda slots: Worker(client, f"{load.QUEUE}:{slots}", [job]).run(),
    )
