"""What a worker tells the cluster and its operator: rejected results and output, health, and schedules."""

import re
import socket
import socketserver
import threading
import unittest
from contextlib import suppress

from hosting import PATIENCE, HostingTest, endpoint, until

from fairlane import Client, DirectoryStore, Health, InvalidArgument, task
from fairlane._network._http import run


class LimitingProxy(socketserver.BaseRequestHandler):
    """Responds with 413 to a request whose body is above the server's limit, as nginx does."""

    def handle(self):
        host, port = endpoint().removeprefix("http://").split(":")
        with suppress(OSError), socket.create_connection((host, int(port))) as node, self.request.makefile("rb") as requests:
            threading.Thread(target=self.respond, args=(node,), daemon=True).start()
            while head := b"".join(iter(lambda: requests.readline() or b"\r\n", b"\r\n")):
                body = requests.read(int(re.search(rb"Content-Length: (\d+)", head)[1]))
                if self.server.down:
                    break
                if len(body) > (self.server.output_limit if b"AppendOutput" in head else self.server.limit):
                    self.request.sendall(b"HTTP/1.1 413 Too Large\r\nContent-Type: text/html\r\nContent-Length: 0\r\n\r\n")
                else:
                    node.sendall(head + b"\r\n" + body)
            node.shutdown(socket.SHUT_RDWR)

    def respond(self, node):
        with suppress(OSError):
            while data := node.recv(1 << 16):
                self.request.sendall(data)


@task("draw")
def draw(size: int) -> bytes:
    return bytes(size)


@task("talk")
async def talk(size: int, run) -> int:
    run.write(b"0123456789" * (size // 10))
    return size


@task("complain")
def complain(size: int) -> None:
    raise ValueError("x" * size)


class ProxiedTest(HostingTest):
    def behind_proxy(self, limit, output_limit=None):
        self.proxy = self.enter(socketserver.ThreadingTCPServer(("127.0.0.1", 0), LimitingProxy))
        self.proxy.daemon_threads, self.proxy.down = True, False
        self.proxy.limit, self.proxy.output_limit = limit, output_limit or limit
        threading.Thread(target=self.proxy.serve_forever, args=(0.02,), daemon=True).start()
        self.addCleanup(self.proxy.shutdown)
        return self.enter(Client(f"127.0.0.1:{self.proxy.server_address[1]}"))


class RejectionTest(ProxiedTest):
    def check_rejected(self, client, size, words):
        events = []
        with self.worker(draw, client=client, observe=events.append):
            self.assertRegex(self.error(draw, size, max_attempts=4), words)
            self.assertEqual(self.result(draw, 1), b"\0")
        self.assertEqual([event.kind for event in events], ["started", "returned", "refused", "started", "returned", "finished"])
        self.assertEqual(events[2].error.reason, "TOO_LARGE")
        self.assertEqual(len(self.logged("failed because its result was rejected")), 1)
        self.assertEqual(len(self.logged("succeeded", level=0)), 1)

    def test_a_result_above_the_limit_of_the_cluster(self):
        self.check_rejected(self.client, 8 << 20, r"8388608 bytes, and the cluster's limit is 1048576.*Client\(store=")

    def test_a_result_above_the_limit_of_a_proxy(self):
        self.check_rejected(self.behind_proxy(1 << 20), 900_000, r"900000 bytes.*client_max_body_size.*Client\(store=")

    def test_the_suggested_store_helps(self):
        self.client = self.enter(Client(endpoint(), store=DirectoryStore(self.directory)))
        for processes in (False, True):
            with self.worker(draw, processes=processes):
                self.assertEqual(self.result(draw, 3 << 20), bytes(3 << 20))

    def test_output_and_errors_shrink_to_fit_a_proxy(self):
        with self.worker(talk, complain, client=self.behind_proxy(8000)):
            job = self.enqueue(talk, 100_000)
            self.assertEqual(job.wait(PATIENCE), 100_000)
            self.assertEqual(b"".join(chunk.data for chunk in job.stream()), b"0123456789" * 10_000)
            self.assertRegex(self.error(complain, 20_000), r"(?s)^ValueError: xxx.*client_max_body_size")

    def test_output_that_never_fits_fails_the_attempt(self):
        with self.worker(talk, client=self.behind_proxy(8000, output_limit=10)):
            self.assertIn("OUTPUT_REJECTED", self.error(talk, 100_000))
            self.assertIn("client_max_body_size", until(lambda: self.logged("dropped the remaining output"))[0])


class HealthTest(ProxiedTest):
    def test_health_follows_the_life_of_a_worker(self):
        worker = self.worker(draw, client=self.behind_proxy(8000), name=self.queue)
        self.assertEqual(worker.health(), Health(False, False, "the worker has not been started"))
        with worker:
            self.assertEqual(worker.health(), Health(True, True))
            for undo, expected in ((False, Health(True, False, "an operator has drained the worker")), (True, Health(True, True))):
                run(self.client._operations.core.call("WorkerService/Drain", lambda _, undo=undo: {"name": self.queue, "undo": undo}))
                worker._session._poke()
                until(lambda expected=expected: worker.health() == expected)
            for self.proxy.down in (True, False):
                worker._session._poke()
                until(lambda: worker.health().ready != self.proxy.down)
                self.assertTrue(worker.health().live)
        self.assertEqual(worker.health(), Health(False, False, "the worker has stopped"))


class PruneTest(HostingTest):
    def declaring(self, *names):
        report = task("report", queue=self.queue)(lambda args: None)
        for name in names:
            report.schedule(f"{self.queue}/{name}", "@yearly", None)
        return report

    def groups(self):
        return {one.name.partition("/")[2]: one.definition.get("group", "") for one in self.client.schedules(prefix=f"{self.queue}/")}

    def test_only_undeclared_schedules_of_the_group_are_deleted(self):
        for name, group in (("manual", ""), ("other", "shop2")):
            self.client.put_schedule(f"{self.queue}/{name}", "@yearly", draw, 1, group=group)
        others = {"manual": "", "other": "shop2"}
        with self.worker(self.declaring("old", "kept"), prune_schedules="shop") as old:
            self.assertEqual(self.groups(), {**others, "old": "shop", "kept": "shop"})
            with self.worker(self.declaring("kept", "new"), prune_schedules="shop"):
                # During a rolling deploy, the old worker must not undo that when it registers again.
                session = old._session
                run(old._core.end_session(session.id))
                until(lambda: old._session is not session)
        self.assertEqual(self.groups(), {**others, "kept": "shop", "new": "shop"})
        self.assertEqual(len(self.logged("deleted schedule")), 1)
        with self.worker(self.declaring(), prune_schedules="shop"):
            self.assertEqual(self.groups(), others)

    def test_a_group_must_have_a_name(self):
        for group in ("", " ", True, False, "x" * 129):
            with self.assertRaisesRegex(InvalidArgument, "^prune_schedules"):
                self.worker(draw, prune_schedules=group)


if __name__ == "__main__":
    unittest.main()
