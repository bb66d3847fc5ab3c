"""Runs a fragment of the manual from stdin, with the names that it assumes and a worker for greet."""

import sys
from datetime import timedelta
from types import SimpleNamespace

import fairlane


@fairlane.task("greet")
def greet(name: str, run: fairlane.Run) -> str:
    run.write("thinking\n")
    return f"Hello {name}"


def write_outline(topic: str, key: str) -> str:
    return f"About {topic}"


codec = SimpleNamespace(encode=bytes, decode=bytes)

if __name__ == "__main__":
    globals().update({name: getattr(fairlane, name) for name in fairlane.__all__}, timedelta=timedelta)
    with fairlane.Client() as fl, fairlane.Worker(fl, "*:4", [greet]):
        exec(compile(sys.stdin.read(), sys.argv[1], "exec"))
