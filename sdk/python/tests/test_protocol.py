"""Parts of the client that speak the protocol, without a cluster."""

from __future__ import annotations

import asyncio
import json
import unittest
from typing import Any

from fairlane._errors import FairlaneError, refusal
from fairlane._network._address import parse_list
from fairlane._network._book import WINDOW, Book
from fairlane._operations import Operations


class ProtocolTest(unittest.TestCase):
    def test_an_error_is_read_from_what_the_protocol_promises(self) -> None:
        # Without "debug", which a server may leave out.
        value = "CgtVTktOT1dOX0pPQhIIZmFpcmxhbmUaDgoEY29kZRIGRkwxMjAyGgkKA2pvYhICNzc"
        body = {"code": "not_found", "message": "no", "details": [{"type": "google.rpc.ErrorInfo", "value": value}]}
        error = refusal(404, json.dumps(body).encode()).error
        self.assertEqual((error.reason, error.code, error.metadata["job"]), ("UNKNOWN_JOB", "FL1202", "77"))
        self.assertEqual(refusal(502, b"<html>").error.reason, "")

    def test_numbers_have_a_window(self) -> None:
        moved: list[int] = []
        book = Book("1")
        tickets = [book.begin(when_moved=lambda: moved.append(1)) for _ in range(WINDOW)]
        first, second = tickets[:2]
        assert first and second
        self.assertTrue(first.asked_to_settle)  # it holds up the others
        self.assertIsNone(book.begin(when_moved=lambda: moved.append(2)))
        book.end(second)
        self.assertEqual((book.lowest, moved), (1, []))
        book.end(first)
        self.assertEqual((book.lowest, moved), (3, [2]))
        self.assertIsNotNone(book.begin(when_moved=lambda: None))

    def test_addresses(self) -> None:
        got = [str(address) for address in parse_list(["a, b:1;[::1]:2", "https://c/x/", "::1", "a"], False)]
        self.assertEqual(got, ["http://a:7171", "http://b:1", "http://[::1]:2", "https://c:443/x", "http://[::1]:7171"])

    def test_jobs_that_were_added_are_told_when_the_next_thousand_fails(self) -> None:
        class Core:
            calls = 0

            async def numbered(self, method: str, message: Any, deadline: float, keyed: bool) -> Any:
                self.calls += 1
                if self.calls == 2:
                    raise FairlaneError("NO_ANSWER", "no")
                return {"results": [{"id": "7"} for _ in message["jobs"]]}

        core: Any = Core()
        outcomes = asyncio.run(Operations(core, 1, None).enqueue_many([{"kind": "a"}] * 1001, False))
        self.assertEqual((outcomes[0], len(outcomes)), ((7, False), 1001))
        self.assertIsInstance(outcomes[1000], FairlaneError)


if __name__ == "__main__":
    unittest.main()
