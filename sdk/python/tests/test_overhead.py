"""The requests, threads and conversions that steps, children and payloads cost."""

import asyncio
import json
import math
import threading
import unittest
from typing import Any
from unittest import mock

from hosting import PATIENCE, HostingTest, until

from fairlane import Discard, FairlaneError, InvalidArgument, NewJob, Run, Task, task
from fairlane._conversion._plain import are_plain
from fairlane._network._core import LONG_TEXT, Core, dump
from fairlane._resumption._child_results import JOB_BYTES, ChildCache
from fairlane._resumption._threads import Threads


@task("leaf")
def leaf(n: int) -> int:
    if n < 0:
        raise Discard("negative")
    return n


@task("turns")
def turns(numbers: list[int], run: Run) -> list[int | None]:
    ended = [run.wait_for([run.enqueue(f"c{n}", leaf, n, queue=run.job.queue)], when="ended")[0] for n in numbers]
    return [one.result if one.succeeded else None for one in ended]


@task("async_turns")
async def async_turns(count: int, run: Run) -> int:
    for n in range(count):
        value = await run.aio.step(f"s{n}", int, n)
        assert await run.aio.wait_for([await run.aio.enqueue(f"c{n}", leaf, value, queue=run.job.queue)]) == [n]
    return count


@task("fan_out")
async def fan_out(bad: int, run: Run) -> list[int]:
    calls = (run.aio.enqueue(f"c{n}", leaf, n, queue=run.job.queue, after=[1 << 40] * (n == bad)) for n in range(20))
    children = await asyncio.gather(*calls, return_exceptions=True)
    return await run.aio.wait_for(one for one in children if not isinstance(one, FairlaneError))


class RequestsTest(HostingTest):
    def setUp(self):
        super().setUp()
        real, self.requests, self.page = Core._attempt, [], {}

        def attempt(core, call, scope, address, method, message, deadline):
            self.requests.append((method, message))
            return real(core, call, scope, address, method, {**message, **self.page} if "childIds" in message else message, deadline)

        self.enter(mock.patch.object(Core, "_attempt", attempt))

    def sent(self, field):
        return [message for _, message in self.requests if field in message]

    def count(self, handler, args, expected):
        self.requests.clear()
        self.assertEqual(self.result(handler, args, lease=3600), expected)
        return sum(method.startswith(("ResumeService", "DependencyService")) for method, _ in self.requests)

    def test_requests_grow_linearly_with_turns(self):
        for processes in (False, True):
            with self.worker(leaf, turns, processes=processes):
                few, many = (self.count(turns, [*range(n)], [*range(n)]) for n in (2, 8))
                self.assertEqual(len(self.sent("suspend")), 8)
                self.assertLessEqual(many, 4 * few)
                self.assertLessEqual(sum(len(one["childIds"]) for one in self.sent("childIds")), 8)

    def test_a_replay_reads_uncached_children_together(self):
        self.enter(self.worker(leaf, turns))
        self.count(turns, [-1, 2, -3, -4, -5], [None, 2, None, None, None])
        self.assertLessEqual(len(self.sent("childIds")), 2 * 5 - 1)

    def test_short_pages_and_a_full_cache_lose_no_result(self):
        self.page = {"limit": 2}
        self.enter(mock.patch("fairlane._resumption._child_results.MAX_CACHE_BYTES", 3 * JOB_BYTES))
        self.enter(self.worker(leaf, turns, fan_out))
        self.count(turns, [1, 2, -3, 4, 5], [1, 2, None, 4, 5])
        self.count(fan_out, -1, [*range(20)])

    def test_an_async_replay_needs_no_thread_for_earlier_turns(self):
        self.enter(self.worker(leaf, async_turns, fan_out))
        start = self.enter(mock.patch.object(Threads, "start", autospec=True, side_effect=Threads.start))
        requests = self.count(async_turns, 5, 5) + self.count(fan_out, -1, [*range(20)])
        self.assertLessEqual(start.call_count, requests)

    def test_concurrent_enqueues_share_a_request_but_not_an_error(self):
        self.enter(self.worker(leaf, fan_out))
        self.count(fan_out, -1, [*range(20)])
        self.assertEqual([len(one["children"]) for method, one in self.requests if method.endswith("EnqueueChildren")], [20])
        self.count(fan_out, 7, [n for n in range(20) if n != 7])

    def test_only_an_idle_wait_for_children_is_delayed_and_gets_their_results(self):
        @task("parent")
        async def parent(run: Run) -> list[int]:
            children = [await run.aio.enqueue(f"c{n}", leaf, n, queue=self.queue) for n in range(3)]
            for child in children:
                await asyncio.to_thread(self.client.job(child.id).wait, PATIENCE)
            results = await run.aio.wait_for(children[:1])
            self.assertEqual(self.sent("childIds"), [])
            waited = threading.Event()
            step = asyncio.ensure_future(run.aio.step("busy", asyncio.to_thread, waited.wait, PATIENCE))
            results += await run.aio.wait_for(children[1:2])
            waited.set()
            await step
            await asyncio.to_thread(self.client.job(run.id).signal, "go")
            return results + (await asyncio.gather(run.aio.wait_for(children[2:]), run.aio.wait_for_signal("go", PATIENCE)))[0]

        drop = self.enter(mock.patch.object(ChildCache, "drop", autospec=True, side_effect=ChildCache.drop))
        self.enter(self.worker(leaf, parent, slots=2))
        self.assertEqual(self.client.enqueue(parent, queue=self.queue, max_attempts=1).wait(PATIENCE), [0, 1, 2])
        self.assertEqual(["awaitChildren" in one for one in self.sent("waits")], [True, False, False])
        self.assertEqual(drop.call_args.args[0]._bytes, 0)
        until(lambda: all(thread.name != "fairlane checkpoints" for thread in threading.enumerate()))


class WithoutClusterTest(unittest.TestCase):
    def test_the_cache_evicts_the_least_recently_used_parent(self):
        cache = ChildCache()
        for parent in (1, 2, 1, 3):
            cache.add(parent, {"id": "9", "result": "x" * (6 << 20)})
        self.assertEqual([len(cache.get(parent, [9])) for parent in (1, 2, 3)], [1, 0, 1])

    def test_only_exact_json_skips_the_round_trip(self):
        cycle = []
        cycle += [cycle] * 2000
        for value, annotation in (([{"a": "b"}], list[dict[str, str]]), ({"a": [1, None, {"b": 0.5}]}, Any), ([], list[bytes])):
            with mock.patch("fairlane._conversion._signature.choose", side_effect=AssertionError):
                self.assertEqual(json.loads(NewJob.of(Task("k", annotation, int), value).message["json"]), value)
        typed = [([1], list[float]), ([True], list[int]), (["a", 1], list[str]), ({"1": 1}, dict[int, int]), ([1], tuple[int])]
        for value, annotation in [*typed, *((one, Any) for one in ([(1,)], [{1: 1}], ["a", math.nan], cycle))]:
            self.assertFalse(are_plain([value], annotation), annotation)
        self.assertRaisesRegex(InvalidArgument, "args contains .* surrogate", NewJob.of, Task("k", list[str], int), ["\ud800"])

    def test_a_long_payload_is_escaped_correctly(self):
        for indent in (None, 1):
            payload = json.dumps(['"}}\\\n\0東京😀' * LONG_TEXT], ensure_ascii=False, indent=indent)
            message = {"job": {"json": payload, "kind": "k"}, "repeat": {"number": "1"}}
            self.assertEqual(json.loads(dump(message)), message)


if __name__ == "__main__":
    unittest.main()
