"""Parts of the worker that run handlers, without a cluster."""

from __future__ import annotations

import asyncio
import multiprocessing
import pickle
import queue
import threading
import unittest
from collections.abc import Generator
from datetime import timedelta
from typing import Any

from fairlane import Discard, RetryAfter, Snooze
from fairlane._workers._child import PipeSink, portable
from fairlane._workers._loop import HandlerLoop
from fairlane._workers._outcome import outcome


class Query:
    """An awaitable that is no coroutine, as database libraries return."""

    def __await__(self) -> Generator[Any, None, int]:
        yield from asyncio.sleep(0).__await__()
        return 5


class NoFunds(Discard):
    def __init__(self, account: str, missing: int) -> None:
        super().__init__(f"{account} lacks {missing}")


class HandlersTest(unittest.TestCase):
    def test_a_process_can_raise_a_subclass(self) -> None:
        error = portable(NoFunds("ana", 3))
        self.assertEqual(repr(pickle.loads(pickle.dumps(error))), "Discard('ana lacks 3')")

    def test_a_delay_that_is_over_is_none(self) -> None:
        past = timedelta(seconds=-1)
        self.assertEqual(outcome(b"", RetryAfter(past, "late")), {"failure": {"error": "late", "retryAfterMs": "0"}})
        self.assertEqual(outcome(b"", Snooze(past)), {"snooze": {"delayMs": "0"}})

    def test_a_process_sends_nothing_after_the_end_of_its_job(self) -> None:
        worker, child = multiprocessing.Pipe()
        with worker, child:
            sink = PipeSink(child, 1)
            sink.write(b"text", True)
            sink.send("end", b"", None)
            sink.progress(1, "")
            self.assertRaises(RuntimeError, sink.write, b"late", True)
            child.close()
            self.assertEqual([worker.recv(), worker.recv()], [("write", b"text"), ("end", b"", None)])
            self.assertRaises(EOFError, worker.recv)

    def test_a_handler_may_return_any_awaitable(self) -> None:
        loop, results = HandlerLoop(None), queue.Queue[int]()
        self.addCleanup(loop.close)
        threading.Thread(target=lambda: results.put(loop.run(Query(), lambda _: None)), daemon=True).start()
        self.assertEqual(results.get(timeout=20), 5)


if __name__ == "__main__":
    unittest.main()
