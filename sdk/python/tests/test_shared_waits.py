"""Waits share requests, and each keeps its own result, error and timeout."""

import asyncio
import json
import signal
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from cluster import Cluster
from hosting import PATIENCE, HostingTest, endpoint, until
from proxies import Proxy, response

from fairlane import AsyncClient, Client, FairlaneError, JobCancelled, NewJob, NoAnswer, task
from fairlane._errors import Refused
from fairlane._network._core import Core


@task("double")
def double(n: int) -> int:
    return 2 * n


def requested(proxy):
    return [json.loads(body)["ids"] for method, body in proxy.requests if method == "WaitResults"]


class SharedWaitsTest(HostingTest):
    def setUp(self):
        super().setUp()
        self.enter(mock.patch("fairlane._operations.HINT", 50))  # so that no periodic request hides a wait that was forgotten
        self.proxy = Proxy(self, endpoint().removeprefix("http://"))
        self.pool = self.enter(ThreadPoolExecutor(8))

    def jobs(self, count):
        return self.client.enqueue_many([NewJob.of(double, n, queue=self.queue) for n in range(count)])

    def test_tasks_share_requests_and_outlive_their_cancelled_sender(self):
        jobs = self.jobs(260)

        async def main():
            async with AsyncClient(self.proxy.endpoint) as client:
                waits = [asyncio.ensure_future(client.job(job.id).wait(PATIENCE)) for job in [*jobs, jobs[-1]]]
                await asyncio.to_thread(until, lambda: len(requested(self.proxy)) >= 2)
                self.assertEqual(sorted(map(len, requested(self.proxy))), [4, 256])
                waits[0].cancel()
                await asyncio.to_thread(until, lambda: len(requested(self.proxy)) >= 3)
                self.enter(self.worker(double, slots=16))
                return await asyncio.gather(*waits[1:])

        self.assertEqual(asyncio.run(main()), [*range(2, 520, 2), 518])
        self.assertEqual(self.proxy.count("Wait"), 0)

    def test_each_thread_has_its_own_outcome(self):
        client, jobs = self.enter(Client(self.proxy.endpoint)), self.jobs(4)
        waits = [self.pool.submit(client.job(job.id).wait) for job in jobs]
        until(lambda: 4 in map(len, requested(self.proxy)))
        with self.assertRaises(FairlaneError) as caught:
            client.job(1 << 40).wait(PATIENCE)
        self.assertEqual((caught.exception.reason, self.proxy.count("Wait")), ("UNKNOWN_JOB", 0))
        self.assertRaisesRegex(NoAnswer, "still pending", client.job(jobs[0].id).wait, 0.05)
        jobs[0].cancel()
        self.assertRaises(JobCancelled, waits[0].result, PATIENCE)
        client.close()
        self.assertEqual([wait.exception(PATIENCE).reason for wait in waits[1:]], ["CLIENT_CLOSED"] * 3)

    def test_a_proxy_can_reject_the_path(self):
        self.enter(self.worker(double))
        for rejection in (response(b"<html>", 404, "text/html"), response(b"no", 403, "text/plain"), response(b"{}", 405)):
            self.proxy.requests.clear()
            self.proxy.rewrite = lambda method, *_, rejection=rejection: rejection if method == "WaitResults" else None
            client = self.enter(Client(self.proxy.endpoint))
            self.assertEqual([client.enqueue(double, n, queue=self.queue).wait(PATIENCE) for n in (1, 2)], [2, 4])
            self.assertEqual(self.proxy.count("WaitResults"), 1)

    def test_an_older_node_is_tried_again_later(self):
        real, reasons = Core._attempt, []

        async def older(core, call, scope, address, method, *rest):
            try:
                return await real(core, call, scope, address, method.replace("ResultService", "UnknownService"), *rest)
            except Refused as refused:
                reasons.append(refused.error.reason)
                raise

        async def main():
            async with AsyncClient(self.proxy.endpoint) as client:
                with mock.patch.object(Core, "_attempt", older), mock.patch("fairlane._network._shared_waits.UNSHARED", 0):
                    self.assertEqual(await asyncio.gather(*(client.job(job.id).wait(PATIENCE) for job in jobs)), [0, 2, 4])
                self.assertEqual(await client.job(jobs[1].id).wait(PATIENCE), 2)

        self.enter(self.worker(double))
        jobs = self.jobs(3)
        asyncio.run(main())
        self.assertEqual((reasons, self.proxy.count("Wait")), (["UNKNOWN_METHOD"], 3))

    def test_waits_survive_a_frozen_and_a_killed_leader(self):
        cluster = Cluster()
        self.addCleanup(cluster.close)
        self.client = self.enter(Client(*cluster.endpoints))
        core = self.client._operations.core
        for number in (signal.SIGSTOP, signal.SIGKILL):
            leader, jobs = cluster.leader(), self.jobs(5)
            waits = [self.pool.submit(job.wait) for job in jobs]
            until(lambda: any(5 in map(len, group._requests.copy().values()) for group in core.wait_groups))
            cluster.signal(leader, number)
            survivors = self.enter(Client(*(one for one in cluster.endpoints if one != cluster.endpoints[leader])))
            with self.worker(double, client=survivors):
                self.assertEqual([wait.result(45) for wait in waits], [0, 2, 4, 6, 8])  # before the request itself times out
            if number == signal.SIGSTOP:
                cluster.signal(leader, signal.SIGCONT)
        self.assertEqual(core.nodes.unshared_until, 0)


if __name__ == "__main__":
    unittest.main()
