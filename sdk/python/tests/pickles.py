"""What an application can pickle, built with whichever release of the package is on the path.

As a script, this writes a pickled dict to stdout: the pickle of each sample that the release has and can pickle, by name.
"""

from __future__ import annotations

import contextlib
import dataclasses
import pickle
import sys
from collections.abc import Callable
from datetime import timedelta
from typing import Any

import fairlane
from fairlane import Run, testing


@fairlane.task("double")
def double(number: int, run: Run) -> int:
    run.write(b"output")
    return 2 * number


@fairlane.task("fail", max_attempts=1)
def fail(_: None) -> None:
    raise ValueError("no")


def undecorated(number: int) -> int:
    return number


def _raised(function: Callable[[], object]) -> BaseException:
    try:
        function()
    except BaseException as error:
        return error
    raise AssertionError("nothing was raised")


def _result(client: Any) -> Any:
    first = client.enqueue(double, 1)
    second = client.enqueue(double, 2, after=[first])
    second.wait()
    return next(iter(second.results(double)))


def _chunk_after_a_gap() -> Any:
    """Build what 246fb86 yields after dropped output. The other releases pickle that as a plain Chunk."""
    return getattr(sys.modules["fairlane._operations"], "_GapChunk", fairlane.Chunk)(b"rest", 1, False, 10, 10, None)


def samples() -> dict[str, Callable[[], Any]]:
    """Return a function for each sample. It raises an error if the release lacks the feature."""
    client = testing.FakeClient([double, fail])
    found: dict[str, Callable[[], Any]] = {
        "declared task": lambda: fairlane.Task("double", int, int),
        "decorated task": lambda: double,
        "wrapped function": lambda: fairlane.task("undecorated")(undecorated),
        "task call": lambda: double.with_args(1),
        "new job": lambda: fairlane.NewJob.of(double, 1, user="ana"),
        "outgoing job": lambda: fairlane.OutgoingJob(double, {"user": "ana"}),
        "child": lambda: testing.FakeRun().enqueue("first", double, 1),
        "job info": lambda: client.enqueue(double, 1).get(),
        "chunk": lambda: next(iter(client.enqueue(double, 1).stream())),
        "chunk after a gap": _chunk_after_a_gap,
        "job result": lambda: _result(client),
        "failed job": lambda: _raised(client.enqueue(fail, None).wait),
        "invalid argument": lambda: _raised(lambda: client.enqueue(double, 1, queue="a/b")),
        "retry": lambda: fairlane.RetryAfter(timedelta(seconds=1)),
        "discard": lambda: fairlane.Discard("why"),
        "rate limited": lambda: fairlane.RateLimited("llm", 1),
        "warning": lambda: fairlane.ValueChangedWarning("changed"),
        "store": lambda: fairlane.DirectoryStore("."),
        "middleware": lambda: fairlane.Middleware(),
    }
    for module in (fairlane, testing):
        for name in module.__all__:
            value = getattr(module, name)
            found[f"the name {name}"] = lambda value=value: value
            if dataclasses.is_dataclass(value):
                found[f"an empty {name}"] = value
    return found


if __name__ == "__main__":
    import pickles  # so that the tasks belong to a module that the reader can import

    written = {}
    for label, build in pickles.samples().items():
        with contextlib.suppress(Exception):
            written[label] = pickle.dumps(build())
    sys.stdout.buffer.write(pickle.dumps(written))
