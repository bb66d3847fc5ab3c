"""Requests and streams leave a frozen leader when the other nodes have elected its successor."""

import asyncio
import json
import signal
import socket
import ssl
import threading
import time
import unittest
import uuid
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from cluster import Cluster, shared
from proxies import Proxy, until

from fairlane import Client, Task
from fairlane._errors import Broken
from fairlane._network._address import parse
from fairlane._network._core import Call, Core
from fairlane._network._dial import Dialer
from fairlane._network._failover import Attempt
from fairlane._network._http import BlockingIO, LoopIO, clock, run
from fairlane._network._proxy import route

HOUR = 3600.0  # for every timeout that could explain a retry
TIMEOUT = 60


def watches():
    return {thread for thread in threading.enumerate() if thread.name == "fairlane failover"}


async def read(core):
    return await core.call("JobService/Get", lambda _: {"id": "1"}, call=Call(limit=HOUR, harmless=True))


async def follow(core):
    stream = core.follow("JobService/WatchJob", lambda: {"id": "1"})
    try:
        return await stream.next()
    finally:
        stream.close()


def on_thread(config, operation):
    return use(Core(config, BlockingIO()), operation)


async def use(core, operation):
    core.nodes.reader = 0
    timeout = threading.Timer(TIMEOUT, core.scope.end)
    timeout.start()
    try:
        return (await operation(core))["job"]["id"]
    finally:
        timeout.cancel()
        core.close()


async def on_loop(config, operation):
    return await use(Core(config, LoopIO()), operation)


class FailoverTest(unittest.TestCase):
    @mock.patch("fairlane._network._core.SILENCE", HOUR)
    def test_frozen_leader(self):
        cluster = Cluster()
        self.addCleanup(cluster.close)
        leader = cluster.leader()
        cluster.call(leader, "JobService/Enqueue", job={"kind": "k"})
        endpoints = cluster.endpoints[leader:] + cluster.endpoints[:leader]
        # With another name than the advertised one, a client cannot tell which endpoint is the leader.
        configs = [Client(",".join(endpoints).replace("127.0.0.1", host))._config for host in ("127.0.0.1", "localhost")]
        before = watches()
        cluster.signal(leader, signal.SIGSTOP)
        self.addCleanup(cluster.signal, leader, signal.SIGCONT)
        cases = [
            (driver, start(config, operation))
            for driver, start in ((run, on_thread), (asyncio.run, on_loop))
            for config in configs
            for operation in (read, follow)
        ]
        with ThreadPoolExecutor(len(cases)) as pool:
            self.assertEqual(list(pool.map(lambda case: case[0](case[1]), cases)), ["1"] * len(cases))
        self.assertEqual(run(on_thread(configs[0], read)), "1", "a client that starts after the election")
        until(lambda: watches() <= before, "the closed clients have no thread")

    @mock.patch("fairlane._network._http.SLOW", HOUR)
    def test_fast_calls_start_no_thread(self):
        before = watches()
        with Client(shared().endpoints[0] + ",localhost:1") as client:
            core = client._live.core
            run(core.read("QueueService/ListQueues", {}, clock() + TIMEOUT))
            self.assertLessEqual(watches(), before)
            self.assertEqual(core.nodes.failover.pending, set())

    def test_bulk_changes_are_not_aborted(self):
        with Client("localhost:1,localhost:2") as client:
            nodes = client._live.core.nodes
            methods = ("JobService/Get", "JobService/CancelMany", "JobService/RetryMany")
            attempts = [Attempt(nodes.failover, client._config.addresses[0], method) for method in methods]
            nodes.failover._fail_over(nodes, 1, None)
            self.assertEqual([attempt.abandoned for attempt in attempts], [True, False, False])

    @mock.patch("fairlane._network._failover.random.uniform", lambda low, high: high)
    def test_backoff_outlasts_the_watch(self):
        with Client("localhost:1,localhost:2") as client:
            nodes, pauses = client._live.core.nodes, []
            failover = nodes.failover

            def pause(seconds):
                pauses.append(seconds)
                attempt.end()

            with mock.patch.object(failover, "_poll", return_value=False), mock.patch.object(failover._closed, "wait", pause):
                for _ in range(3):
                    attempt = Attempt(failover, client._config.addresses[0])
                    attempt._on_slow()
                    until(lambda: not failover._running.locked(), "the watch has ended")
            self.assertEqual(pauses, [1, 2, 4])

    @mock.patch("fairlane._network._failover.LIMIT", TIMEOUT)
    def test_close_waits_for_the_thread(self):
        before = watches()
        with Client("localhost:1,localhost:2") as client:
            failover, polling = client._live.core.nodes.failover, threading.Event()

            def poll(*_):
                polling.set()
                failover._closed.wait()
                time.sleep(0.1)

            failover._poll = poll
            Attempt(failover, client._config.addresses[0])._on_slow()
            self.assertTrue(polling.wait(TIMEOUT))
        self.assertLessEqual(watches(), before)

    def test_slow_handshake_can_be_aborted(self):
        async def connect(io, address):
            def attach(wire):
                wire.on_slow = wire.abort

            with self.assertRaises(Broken) as caught:
                await Dialer(address, route(address), ssl.create_default_context).open(io(), clock() + TIMEOUT, attach)
            self.assertNotIn("in time", str(caught.exception))

        with socket.create_server(("127.0.0.1", 0)) as frozen:
            address = parse(f"127.0.0.1:{frozen.getsockname()[1]}", True)
            run(connect(BlockingIO, address))
            asyncio.run(connect(LoopIO, address))

    def test_write_after_a_pause_longer_than_the_session(self):
        cluster, sessions, lose = shared(), [], []

        def rewrite(method, status, body):
            if method.endswith("OpenSession"):
                sessions.append(json.loads(body)["session"])
            return lose.pop() if lose else None

        proxy = Proxy(self, cluster.endpoints[cluster.leader()], rewrite)
        with Client(proxy.endpoint) as client:
            nodes, queue = client._live.core.nodes, f"q{uuid.uuid4().hex}"
            client.enqueue(Task("k"), None, queue=queue)
            nodes.heard -= 60
            client.enqueue(Task("k"), None, queue=queue)
            self.assertEqual(sessions, [sessions[0]] * 2, "a live session is kept")
            cluster.call(cluster.leader(), "WorkerService/Deregister", session=sessions[0])
            nodes.heard -= 190
            lose.append(b"HTTP/1.1 200")
            client.enqueue(Task("k"), None, queue=queue)
            self.assertEqual(client.queue(queue).counts.pending, 3)
