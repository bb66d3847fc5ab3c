"""Both clients behind proxies and DNS names, and at the size limits."""

import asyncio
import base64
import dataclasses
import itertools
import json
import logging
import os
import socket
import tempfile
import threading
import unittest
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

from cluster import free_ports, shared
from proxies import Nginx, Proxy, needs_nginx, response, until

from fairlane import (
    AsyncClient,
    Client,
    DirectoryStore,
    FairlaneError,
    InvalidArgument,
    Middleware,
    NewJob,
    Run,
    Task,
    Worker,
    task,
    testing,
)
from fairlane._network._address import parse
from fairlane._network._proxy import Route, route

text = Task("text", str, str)


def node():
    return shared().endpoints[shared().leader()]


def new_queue():
    return f"q{uuid.uuid4().hex}"


def pending(queue):
    return int(shared().call(0, "QueueService/GetQueue", name=queue)["queue"]["counts"].get("pending", 0))


def enqueue_blocking(endpoint, value, queue, **settings):
    with Client(endpoint, **settings) as client:
        return client.enqueue(text, value, queue=queue).id


def enqueue_async(endpoint, value, queue, **settings):
    async def main():
        async with AsyncClient(endpoint, **settings) as client:
            return (await client.enqueue(text, value, queue=queue)).id

    return asyncio.run(main())


BOTH = (enqueue_blocking, enqueue_async)


def proxy_variables(**variables):
    others = {name: value for name, value in os.environ.items() if not name.lower().endswith("_proxy")}
    return mock.patch.dict(os.environ, {**others, **variables}, clear=True)


class ResponseTest(unittest.TestCase):
    def test_interim_responses(self):
        interim = b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n"
        proxy, queue = Proxy(self, node(), lambda _, status, body: interim + response(body, status)), new_queue()
        for enqueue in BOTH:
            enqueue(proxy.endpoint, "x", queue)
        self.assertEqual((proxy.count("Enqueue"), pending(queue)), (2, 2))

    def test_a_damaged_response_is_retried_and_adds_one_job(self):
        head = b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n"
        damaged = [
            head + b'\r\n{"id"',
            head + b"\r\n",
            head + b"Content-Length: 50\r\n\r\n{",
            head + b"Content-Length: many\r\n\r\n{}",
            head + b"Transfer-Encoding: chunked\r\n\r\n-5\r\n{",
            head[:12],
            b'HTTP/1.1 400 X\r\nContent-Type: application/json\r\n\r\n{"code":"inv',
            response(b"[]"),
            response(b"\xff\xfe"),
            response(b"ok", content_type="text/plain"),
            response(b'{"details": "upstream failed"}', 502),
            response(b"<html>", 429, "text/html"),
            b"HTTP/1.1 204 No Content\r\n\r\n",
        ]
        left = []
        proxy = Proxy(self, node(), lambda method, *_: left.pop() if method == "Enqueue" and left else None)
        for enqueue, bad in itertools.product(BOTH, damaged):
            with self.subTest(enqueue=enqueue.__name__, response=bad):
                queue = new_queue()
                left.append(bad)
                enqueue(proxy.endpoint, "x", queue)
                self.assertEqual((left, pending(queue)), ([], 1))

    def test_a_gateway_error_names_the_proxy(self):
        proxy = Proxy(self, node(), lambda *_: response(b"<html>", 504, "text/html"))
        with Client(proxy.endpoint, timeout=3) as client, self.assertRaisesRegex(FairlaneError, "proxy's read timeout"):
            client.enqueue(Task("k", str, str), "x")

    def test_a_node_that_does_not_know_trace_contexts(self):
        class Tracing(Middleware):
            def around_enqueue(self, jobs):
                for job in jobs:
                    job.trace["traceparent"] = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
                return super().around_enqueue(jobs)

        def field(number, value):
            return bytes([number << 3 | 2, len(value)]) + value

        info = field(1, b"INVALID_ARGUMENT")
        for name, value in {b"field": b"trace", b"value": b"not a field of this message"}.items():
            info += field(3, field(1, name) + field(2, value))
        rejection = json.dumps({"details": [{"type": "google.rpc.ErrorInfo", "value": base64.b64encode(info).decode()}]}).encode()
        # The job was added with its trace context, as if a new node had taken an earlier attempt.
        proxy = Proxy(self, node(), lambda *_: response(rejection, 400) if b'"trace"' in proxy.requests[-1][1] else None)
        queue = new_queue()
        with Client(proxy.endpoint, middleware=[Tracing()]) as client:
            client.enqueue(text, "x", queue=queue)
            client.enqueue_many([NewJob.of(text, "x", queue=queue)])
        self.assertEqual((proxy.count("Enqueue"), proxy.count("EnqueueMany"), pending(queue)), (2, 1, 2))


class SizeTest(unittest.TestCase):
    def setUp(self):
        self.client = Client(node())
        self.addCleanup(self.client.close)
        self.queue = new_queue()

    def jobs(self, *sizes):
        return [NewJob.of(text, "x" * (size - len('""')), queue=self.queue) for size in sizes]

    def test_the_error_names_the_payload_limit(self):
        for value, kind in itertools.product(((1 << 20) + 1, 5_000_000), (text, Task("bytes", bytes, str))):
            with self.subTest(value), self.assertRaisesRegex(FairlaneError, rf"{value} bytes.*1 MiB.*store=") as caught:
                self.client.enqueue(kind, "x" * (value - 2) if kind is text else bytes(value))
            self.assertEqual(caught.exception.reason, "TOO_LARGE")
        self.client.enqueue(Task("bytes", bytes, str), bytes(1 << 20), queue=self.queue).cancel()

    def test_many_jobs_are_split_by_bytes(self):
        jobs = self.jobs(*[5000] * 300, 3_000_000, 1 << 20, 10, 10)
        jobs.insert(7, NewJob.of(text, "x", queue=self.queue, labels={"long": "x" * 200}))
        with self.assertLogs("fairlane", "WARNING"):
            outcomes = self.client.enqueue_many(jobs)
        errors = {place: one.reason for place, one in enumerate(outcomes) if isinstance(one, FairlaneError)}
        self.assertEqual(errors, {7: "TOO_LARGE", 301: "TOO_LARGE"})
        ids = [one.id for place, one in enumerate(outcomes) if place not in errors]
        self.assertEqual((ids, pending(self.queue)), (sorted(set(ids)), 303))

    def test_all_or_nothing_is_never_split(self):
        self.client.enqueue_many(self.jobs(1 << 19, 1 << 19), all_or_nothing=True)
        with self.assertRaisesRegex(FairlaneError, "all_or_nothing.*No job was enqueued"):
            self.client.enqueue_many(self.jobs(1 << 19, 1 << 19, 2), all_or_nothing=True)
        self.assertEqual(pending(self.queue), 2)

    @needs_nginx
    def test_the_limit_of_a_proxy(self):
        nginx = Nginx(self, node(), "client_max_body_size 20k;")
        for enqueue in BOTH:
            with self.assertRaisesRegex(FairlaneError, "proxy.*client_max_body_size") as caught:
                enqueue(nginx.endpoint, "x" * 900_000, self.queue)
            self.assertEqual(caught.exception.reason, "TOO_LARGE")
        with Client(nginx.endpoint) as client:
            outcomes = client.enqueue_many(self.jobs(*[5000] * 20, 30_000, 5000))
        self.assertEqual([place for place, one in enumerate(outcomes) if isinstance(one, FairlaneError)], [20])
        self.assertEqual(pending(self.queue), 21)

    def test_a_stream_does_not_drop_its_beginning_silently(self):
        @task("draw")
        def draw(args: None, run: Run) -> None:
            run.write(bytes(1_500_000))

        with Worker(self.client, f"{self.queue}:1", [draw]):
            job = self.client.enqueue(draw, None, queue=self.queue)
            job.wait()

        def read_blocking(look, **options):
            return [look(chunk) for chunk in job.stream(**options)]

        def read_async(look, **options):
            async def main():
                async with AsyncClient(node()) as client:
                    return [look(chunk) async for chunk in client.job(job.id).stream(**options)]

            return asyncio.run(main())

        for read in (read_blocking, read_async):
            with self.assertRaisesRegex(FairlaneError, "max_output_bytes.*allow_gaps") as caught:
                read(lambda chunk: (chunk.data, repr(chunk), chunk == chunk))
            self.assertEqual(caught.exception.reason, "OUTPUT_DROPPED")
            self.assertEqual(sum(read(lambda chunk: chunk.skipped + len(chunk.data))), 1_500_000)
            skipped = read(dataclasses.asdict)[0]["skipped"]
            self.assertEqual(sum(read(lambda chunk: len(chunk.data), allow_gaps=True)), 1_500_000 - skipped)

    def test_get_works_without_the_stored_value(self):
        with tempfile.TemporaryDirectory() as folder, Client(node(), store=DirectoryStore(folder, threshold=0)) as client:
            job = client.enqueue(text, "x", queue=self.queue)
            (stored,) = [path for path in Path(folder).rglob("*") if path.is_file()]
            stored.unlink()
            with self.assertLogs("fairlane", "WARNING"):
                self.assertEqual(job.get().state, "pending")
        self.assertEqual(self.client.job(job.id).get().state, "pending")


class IdleTest(unittest.TestCase):
    @needs_nginx
    def test_long_polls_and_streams_outlast_the_timeout_of_a_proxy(self):
        nginx, queue, release = Nginx(self, node(), "proxy_read_timeout 300ms;"), new_queue(), threading.Event()

        @task("slow")
        def slow(args: None, run: Run) -> str:
            run.write("first ")
            release.wait(60)
            run.write("second")
            return "done"

        async def follow(id):
            async with AsyncClient(nginx.endpoint) as client:
                return b"".join([chunk.data async for chunk in client.job(id).stream()])

        with Client(nginx.endpoint) as client, ThreadPoolExecutor() as pool, Worker(client, f"{queue}:1", [slow]):
            self.addCleanup(release.set)
            with self.assertNoLogs("fairlane", logging.ERROR):
                until(lambda: nginx.timeouts("/Claim") >= 2, "the idle worker's claims time out")
                job = client.enqueue(slow, None, queue=queue)
                chunks = job.stream()
                self.assertEqual(next(chunks).data, b"first ")  # before the job ends, so nginx does not buffer it
                event = pool.submit(next, client.events(job=job.id, states=["succeeded"]))
                result, rest, whole = pool.submit(job.wait), pool.submit(list, chunks), pool.submit(asyncio.run, follow(job.id))
                until(lambda: all(nginx.timeouts(method) >= 2 for method in ("/Wait", "/StreamOutput", "/WatchEvents")), "all time out")
                release.set()
                self.assertEqual((result.result(60), whole.result(60)), ("done", b"first second"))
                self.assertEqual(b"".join(chunk.data for chunk in rest.result(60)), b"second")
                self.assertEqual((event.result(60).job, job.get().attempt), (job.id, 1))


class NameTest(unittest.TestCase):
    """A DNS name whose first address is dead."""

    def check(self, dead):
        ports, real = [dead, int(node().rpartition(":")[2])], socket.getaddrinfo

        def resolve(host, port, *rest, **options):
            if host != "localhost" or options.get("flags"):
                return real(host, port, *rest, **options)
            return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", ("127.0.0.1", one)) for one in ports]

        queue = new_queue()
        with mock.patch("socket.getaddrinfo", resolve), mock.patch("fairlane._network._nodes.CONNECT", 0.6):
            for enqueue in BOTH:
                enqueue("localhost:1", "x", queue)
        self.assertEqual(pending(queue), 2)

    def test_it_refuses_connections(self):
        self.check(free_ports(1)[0])

    def test_it_drops_packets(self):
        # The system ignores connection requests while the backlog is full.
        with socket.create_server(("127.0.0.1", 0), backlog=0) as server, socket.create_connection(server.getsockname()):
            self.check(server.getsockname()[1])

    def test_it_accepts_connections_but_does_not_serve(self):
        for failure in (b"", response(b"", 503, "text/plain")):
            self.check(Proxy(self, node(), lambda *_, failure=failure: failure).server_port)


class ProxyVariableTest(unittest.TestCase):
    def test_which_proxy(self):
        for variables, address, want in [
            ({"http_proxy": "http://proxy:3128"}, "far", Route("proxy", 3128, absolute=True)),
            ({"HTTP_PROXY": ' "HTTP://proxy/"\r'}, "far", Route("proxy", 80, absolute=True)),
            ({"HTTP_PROXY": "upper:1", "http_proxy": "lower:2"}, "far", Route("lower", 2, absolute=True)),
            ({"HTTPS_PROXY": "[fd00::1]:3129"}, "https://far", Route("fd00::1", 3129, tunnel=True)),
            ({"HTTPS_PROXY": "proxy:3129"}, "far", Route("far", 7171)),
            ({"HTTP_PROXY": "proxy:3128", "REQUEST_METHOD": "GET"}, "far", Route("far", 7171)),  # under CGI, a header sets it
            ({"http_proxy": "socks5://proxy"}, "127.0.0.2", Route("127.0.0.2", 7171)),
            ({"http_proxy": "proxy:3128"}, "LOCALHOST", Route("LOCALHOST", 7171)),
        ]:
            with self.subTest(variables), proxy_variables(**variables):
                self.assertEqual(route(parse(address, False)), want)

    def test_no_proxy(self):
        for address, exempt, others in [
            ("n1.corp.test", ["*", "a, *", "corp.test", ".corp.test", "*.CORP.test", "a corp.test:7171", '"a,corp.test"'], ["orp.test"]),
            ("n1.corp.test", [], ["corp.test:1", "10.0.0.0/8", ","]),
            ("10.1.2.3", ["10.0.0.0/8", "10.1.2.3", "10.1.2.3:7171"], ["10.2.0.0/16", "fd00::/8", "10.1.2.3/99"]),
            ("[fd00::1]", ["fd00::/8", "fd00:0::1", "[fd00::1]:7171"], ["[fd00::1]:1", "fd00::2"]),
        ]:
            for value in exempt + others:
                with self.subTest(address=address, no_proxy=value), proxy_variables(http_proxy="proxy:3128", NO_PROXY=value):
                    self.assertEqual(route(parse(address, False)).absolute, value in others)

    def test_a_malformed_value_is_named_but_not_shown(self):
        for value in ("socks5://a:secret@proxy:1080", "https://a:secret@proxy", "http://a:secret@proxy:x", "http://a:secret", "http://"):
            with self.subTest(value), proxy_variables(HTTP_PROXY=value), self.assertRaisesRegex(InvalidArgument, "HTTP_PROXY") as caught:
                Client("far")
            self.assertNotIn("secret", str(caught.exception))

    def test_credentials(self):
        proxy, queue = Proxy(self, node(), authorization="Basic " + base64.b64encode(b"ana:p@s/#@").decode()), new_queue()
        for enqueue in BOTH:
            with proxy_variables(http_proxy=f"http://ana:p%40s/#@@{proxy.endpoint}"):
                enqueue("node.invalid", "x", queue)
            with proxy_variables(http_proxy=proxy.endpoint), self.assertRaisesRegex(FairlaneError, "credentials.*HTTP_PROXY"):
                enqueue("node.invalid", "x", queue)
        self.assertEqual(pending(queue), 2)

    def test_the_test_cluster_ignores_them(self):
        proxy = Proxy(self, node())  # it answers GET with an error
        with proxy_variables(http_proxy=proxy.endpoint), testing.cluster(shared().binary) as endpoint:
            self.assertEqual(enqueue_blocking(endpoint, "x", "default"), 1)
        self.assertEqual(proxy.requests, [])


if __name__ == "__main__":
    unittest.main()
