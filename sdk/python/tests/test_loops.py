"""One AsyncClient in many event loops, and in tasks that are being cancelled."""

import asyncio
import gc
import os
import subprocess
import sys
import threading
import unittest
import uuid
import warnings
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from cluster import shared
from proxies import Proxy

from fairlane import AsyncClient, Client, FairlaneError, Task

text = Task("text", str, str)


class LoopsTest(unittest.TestCase):
    def setUp(self):
        self.node = shared().endpoints[shared().leader()]
        self.queue = f"q{uuid.uuid4().hex}"

    def state(self, job):
        with Client(self.node) as client:
            return client.job(job.id).get().state

    def test_a_loop_for_each_request_shares_one_session(self):
        proxy = Proxy(self, self.node)
        client = AsyncClient(proxy.endpoint)
        # With a small window, loops also have to wake each other.
        with mock.patch("fairlane._network._book.WINDOW", 4), ThreadPoolExecutor(8) as pool:
            jobs = list(pool.map(lambda _: asyncio.run(client.enqueue(text, "x", queue=self.queue)), range(100)))
        asyncio.run(client.close())
        self.assertEqual(len({job.id for job in jobs}), 100)
        sessions = {body.partition(b'"session"')[2].split(b'"')[1] for method, body in proxy.requests if b'"session"' in body}
        self.assertEqual((len(sessions), proxy.count("Deregister")), (1, 1))
        self.assertLessEqual(len(proxy.connections), 8)

    def test_closed_loops_leave_nothing_behind(self):
        client = AsyncClient(self.node)

        def request():
            loop = asyncio.new_event_loop()
            loop.run_until_complete(client.enqueue(text, "x", queue=self.queue))
            loop.close()

        gc.collect()
        before = len(os.listdir("/dev/fd"))
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            for _ in range(20):
                request()
            self.assertLessEqual(len(os.listdir("/dev/fd")), before + 1)
            gc.collect()
            self.assertEqual(len(client._cores._process.cores), 1)
            client = None  # without close()
            gc.collect()
        self.assertEqual([str(one.message) for one in caught], [])
        self.assertLessEqual(len(os.listdir("/dev/fd")), before)

    def test_close_aborts_the_calls_of_other_threads(self):
        client, waiting = AsyncClient(self.node), threading.Event()

        async def wait():
            job = await client.enqueue(text, "x", queue=self.queue)
            asyncio.get_running_loop().call_soon(waiting.set)
            await job.wait(60)

        with ThreadPoolExecutor() as pool:
            other = pool.submit(asyncio.run, wait())
            self.assertTrue(waiting.wait(60))
            asyncio.run(client.close())
            with self.assertRaisesRegex(FairlaneError, "closed"):
                other.result()

    def test_a_forked_child_has_its_own_session(self):
        program = f"""
import asyncio, os, fairlane
client = fairlane.AsyncClient({self.node!r})
enqueue = lambda value: asyncio.run(client.enqueue(fairlane.Task("text"), value, queue={self.queue!r}))
enqueue("before")
if not os.fork():
    enqueue("child")
    asyncio.run(client.close())
    os._exit(0)
assert os.wait()[1] == 0
session = client._cores._process.nodes.book.session
enqueue("after")
assert client._cores._process.nodes.book.session == session
"""
        subprocess.run([sys.executable, "-c", program], check=True, timeout=60)

    def abandon(self, finish):
        """Cancel a task at each of its awaits, as anyio does. Its finally block cancels a job."""
        client = AsyncClient(self.node)
        job = asyncio.run(client.enqueue(text, "x", queue=self.queue))
        client._cores._process.nodes.close()  # so that the request takes several steps of the loop

        async def reader():
            try:
                await asyncio.Event().wait()
            finally:
                await job.cancel()

        async def main():
            task = asyncio.create_task(reader())
            await asyncio.sleep(0)
            while task.cancel():
                await asyncio.sleep(0)
            self.assertTrue(task.cancelled())
            await finish(client)

        with mock.patch("fairlane._network._loops.GOODBYE", 60):
            asyncio.run(main())
        self.assertEqual(self.state(job), "cancelled")
        asyncio.run(client.close())

    def test_a_cancel_outlives_its_task_and_close_waits_for_it(self):
        self.abandon(lambda client: client.close())

    def test_a_cancel_outlives_the_end_of_its_loop(self):
        self.abandon(lambda _: asyncio.sleep(0))


if __name__ == "__main__":
    unittest.main()
