"""Runs the programs of sdk/fakes/programs.txt against a real node and worker, and against the fakes."""

from __future__ import annotations

import asyncio
import contextvars
import logging
import sys
import threading
import unittest
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

from cluster import binary
from fake_programs import REMEDY, TASKS, Execution, Program, idle, read_programs

from fairlane import Client, Worker
from fairlane.testing import FakeAsyncClient, FakeClient, cluster

warned: contextvars.ContextVar[list[str]] = contextvars.ContextVar("warned")


class Warnings(logging.Handler):
    def emit(self, record: logging.LogRecord) -> None:
        if REMEDY.search(record.getMessage()):
            warned.get().append(record.getMessage())


class ProgramsTest(unittest.TestCase):
    def test_the_fakes_agree_with_a_node(self) -> None:
        loop, programs = asyncio.new_event_loop(), read_programs()
        loop.set_default_executor(ThreadPoolExecutor(32))
        threading.Thread(target=loop.run_forever, daemon=True).start()
        self.addCleanup(loop.call_soon_threadsafe, loop.stop)

        def outcome(key: str, connect: Callable[[], Any], program: Program) -> str:
            warned.set([])
            try:
                difference = Execution(key, connect(), loop).run(program)
            except Exception as error:
                return "raises" if REMEDY.search(str(error)) else repr(error)
            return "warns" if warned.get() else difference or "agrees"

        quiet = mock.patch.multiple(logging.getLogger("fairlane"), handlers=[Warnings()], propagate=False)
        with quiet, cluster(binary()) as endpoint, Client(endpoint) as real:
            real.enqueue(idle, start_within=3600)  # waits until the new cluster has its format version
            # The name of each column in the table, and its client.
            columns: dict[str, tuple[str, Callable[[], Any]]] = {
                "node": ("node", lambda: real),
                "FakeClient": ("python", lambda: FakeClient(TASKS)),
                "FakeAsyncClient": ("python", lambda: FakeAsyncClient(TASKS)),
                "eager": ("eager", lambda: FakeClient(TASKS, eager=True)),
            }
            with Worker(real, "*:16", TASKS, resources={"gpu": 2}), ThreadPoolExecutor(16) as pool:
                rows = [
                    {column: pool.submit(outcome, f"{column}_{i}", connect, program) for column, (_, connect) in columns.items()}
                    for i, program in enumerate(programs)
                ]

        counts, wrong = {column: Counter[str]() for column in columns}, []
        print("\n" + "".join(f"{column:16}" for column in columns), file=sys.stderr)
        for program, row in zip(programs, rows, strict=True):
            cells = []
            for column, (name, _) in columns.items():
                rejected = name == "eager" and any(" idle" in step for step in program.steps)
                actual, expected = row[column].result(), "raises" if rejected else program.differences.get(name, "agrees")
                if actual != expected:
                    wrong.append(f"{program.title}: {column}: expected that it {expected}: {actual}")
                cells.append(actual if actual == expected else "WRONG")
                counts[column][cells[-1]] += 1
            print("".join(f"{cell:16}" for cell in cells) + program.title, file=sys.stderr)
        for column, count in counts.items():
            print(f"{column}: {len(programs)} programs: {dict(count)}", file=sys.stderr)
        self.assertGreater(len(programs), 60)
        self.assertEqual(len(wrong), 0, "\n" + "\n".join(wrong))
