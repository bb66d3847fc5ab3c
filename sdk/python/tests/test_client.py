"""What a producer does, on a real cluster."""

from __future__ import annotations

import asyncio
import os
import re
import signal
import socket
import subprocess
import tempfile
import threading
import time
import unittest
import uuid
from collections.abc import Callable
from dataclasses import dataclass, field
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any
from unittest import mock

from cluster import Cluster, free_ports, shared

from fairlane import (
    AsyncClient,
    Client,
    FairlaneError,
    InvalidArgument,
    Job,
    JobCancelled,
    NewJob,
    Task,
    UnknownOutcome,
    Worker,
    task,
)


@dataclass
class Person:
    name: str
    born: datetime = datetime(2000, 1, 1, tzinfo=timezone.utc)
    labels: list[str] = field(default_factory=list)


@task("greet", queue="nobody")
def greet(args: Person) -> str:
    return f"Hello {args.name}"


class ClientTest(unittest.TestCase):
    def setUp(self) -> None:
        self.cluster = shared()
        self.client = Client(*self.cluster.endpoints)
        self.addCleanup(self.client.close)

    def test_life_of_a_job(self) -> None:
        job = self.client.enqueue(greet, Person("Ana"), user="ana", priority=3, labels={"a": "b"})
        info = job.get()
        self.assertEqual((info.state, info.user, info.priority, info.queue), ("pending", "ana", 3, "nobody"))
        self.assertEqual(info.labels, {"a": "b"})
        self.assertTrue(job.cancel())
        self.assertFalse(job.cancel())
        with self.assertRaises(JobCancelled):
            job.wait()
        again = job.retry()
        self.assertEqual(again.get().retry_of, job.id)

    def test_a_job_that_nobody_can_run_says_why(self) -> None:
        job = self.client.enqueue(greet, Person("Ana"))
        why = job.why()
        self.assertIn("no live worker has a lane for queue nobody", str(why))
        self.assertEqual((why.state, why.steps), ("pending", ("enqueued",)))
        with mock.patch("fairlane._operations.HINT", 0.1), self.assertLogs("fairlane", "WARNING") as logs, self.assertRaises(TimeoutError):
            job.wait(timedelta(seconds=1))
        self.assertEqual([record.getMessage() for record in logs.records], [str(job.why())])

    def test_a_queue_setting_can_be_unset(self) -> None:
        self.client.set_queue("unset", retention_jobs=5, max_backoff=3, max_running=1)
        self.assertEqual(self.client.set_queue("unset", unset=["retention_jobs", "max_backoff"]).settings, {"max_running": 1})

    def test_a_cold_start_is_no_reason_to_warn(self) -> None:
        self.client.set_queue("cold", cold_start=timedelta(hours=1), max_running_per_user=1)
        jobs = [self.client.enqueue(greet, Person("Ana"), queue="cold") for _ in range(2)]
        self.assertEqual(self.client.queue("cold").demand, 1)
        with mock.patch("fairlane._operations.HINT", 0.1), self.assertNoLogs("fairlane", "WARNING"), self.assertRaises(TimeoutError):
            jobs[0].wait(timedelta(seconds=1))

    def test_many_jobs_are_found_cancelled_and_run_again(self) -> None:
        jobs = [self.client.enqueue(greet, Person(str(i)), queue="batches", labels={"batch": str(i % 2)}).id for i in range(10)]
        found = [job.id for job in self.client.find_jobs(queue="batches", labels={"batch": "1"}, states=["pending"])]
        self.assertEqual(found, jobs[1::2][::-1])
        with mock.patch("fairlane._operations.STEP", 2):
            self.assertEqual(self.client.cancel_jobs(queue="batches", labels={"batch": "1"}), 5)
            self.assertEqual(self.client.retry_jobs(queue="batches"), 5)
        self.assertEqual(self.client.retry_jobs(queue="batches"), 0)
        counts = self.client.queue("batches").counts
        self.assertEqual((counts.pending, counts.cancelled), (10, 5))
        cases: list[tuple[str, dict[str, Any]]] = [
            ("did you mean queue", {"quue": "a"}),
            ("a time zone", {"enqueued_from": datetime(2030, 1, 1)}),
        ]
        for words, selected in cases:
            with self.assertRaises(InvalidArgument) as caught:
                self.client.cancel_jobs(**selected)
            self.assertIn(words, str(caught.exception))
        with self.assertRaises(FairlaneError):
            self.client.cancel_jobs()  # nobody means all jobs of the cluster

    def test_a_queue_is_watched(self) -> None:
        self.client.enqueue(greet, Person("Ana"), queue="watched")
        changes = self.client.watch_queue("watched")
        self.assertEqual(next(changes).counts.pending, 1)
        self.client.enqueue(greet, Person("Ben"), queue="watched")
        self.assertEqual(next(changes).counts.pending, 2)
        changes.close()

    def test_the_times_of_a_schedule(self) -> None:
        fires = self.client.try_spec("30 2 * * *", zone="Europe/Berlin", count=400)
        self.assertEqual({(at.hour, at.minute) for at in fires}, {(2, 30), (3, 30)})  # 03:30 when the clock is set forward
        self.assertEqual(len({at.utcoffset() for at in fires}), 2)
        day = datetime(2026, 1, 1, tzinfo=timezone.utc)
        self.client.put_schedule("hours", "@hourly", greet, Person("Ana"), start=day)
        self.assertEqual(self.client.next_fires("hours", 1)[0].minute, 0)
        self.assertEqual(self.client.backfill_schedule("hours", day, day + timedelta(hours=2)), 3)
        end = time.monotonic() + 10
        while not (ticks := self.client.ticks("hours")) and time.monotonic() < end:
            time.sleep(0.02)
        self.assertEqual((ticks[-1].result, ticks[-1].reason, ticks[-1].first_fire), ("fired", "backfill", day))
        self.client.delete_schedule("hours")

    def test_an_idempotency_key_makes_one_job(self) -> None:
        key = str(uuid.uuid4())
        first = self.client.enqueue(greet, Person("Ana"), idempotency_key=key)
        other = Client(self.cluster.endpoints[1])
        self.addCleanup(other.close)
        second = other.enqueue(greet, Person("Ana"), idempotency_key=key)
        self.assertEqual((first.id, False, True), (second.id, first.deduplicated, second.deduplicated))
        with self.assertRaises(FairlaneError) as caught:
            self.client.enqueue(greet, Person("Ben"), idempotency_key=key)
        self.assertEqual((caught.exception.reason, caught.exception.code), ("KEY_REUSED", "FL1216"))

    def test_many_jobs_have_outcomes_of_their_own(self) -> None:
        key = str(uuid.uuid4())
        jobs = [NewJob.of(greet, Person(name), idempotency_key=key) for name in ("Ana", "Ben")]
        good, bad = self.client.enqueue_many(jobs)
        assert isinstance(good, Job) and isinstance(bad, FairlaneError)
        self.assertEqual(bad.reason, "KEY_REUSED")
        self.assertEqual(good.get().state, "pending")

    def test_errors_name_what_is_wrong(self) -> None:
        cases: list[tuple[str, Callable[[], Any]]] = [
            ("did you mean queue", lambda: self.client.enqueue(greet, Person("Ana"), quue="a")),  # pyright: ignore[reportCallIssue]
            ('Task("greet", ', lambda: self.client.enqueue("greet", 1)),  # pyright: ignore[reportArgumentType]
            ("seconds or a timedelta", lambda: self.client.enqueue(greet, Person("Ana"), delay="60")),
            ("with a time zone", lambda: self.client.enqueue(greet, Person("Ana"), run_at=datetime(2030, 1, 1))),
            ("args.born is a naive datetime", lambda: self.client.enqueue(greet, Person("Ana", datetime(2030, 1, 1)))),
            ("unpaired surrogate", lambda: self.client.enqueue(greet, Person("\ud83d"))),
            ("unpaired surrogate", lambda: self.client.enqueue(greet, Person("Ana"), user="\ud83d")),
            ("specify a name of 1 to 64", lambda: self.client.enqueue(greet, Person("Ana"), queue="a/b")),
            ("limit for a payload is 1048", lambda: self.client.enqueue(greet, Person("a" * (1 << 20)))),
            ("job 18446744073709551615 was not found", lambda: self.client.job((1 << 64) - 1).get()),
            ("is not a job ID", lambda: self.client.job(-1)),
        ]
        for words, call in cases:
            with self.subTest(words), self.assertRaises(FairlaneError) as caught:
                call()
            self.assertIn(words, str(caught.exception))

    def test_one_mebibyte_passes(self) -> None:
        exact: Task[str, None] = Task("big", str, type(None), queue="nobody")
        self.assertEqual(self.client.enqueue(exact, "a" * ((1 << 20) - 2)).get().state, "pending")
        with self.assertRaises(FairlaneError) as caught:
            self.client.enqueue(exact, "a" * ((1 << 20) - 1))
        self.assertEqual(caught.exception.reason, "TOO_LARGE")

    def test_queues_schedules_and_coordinators(self) -> None:
        self.client.enqueue(greet, Person("Ana"), coordinator="one")
        self.assertEqual(self.client.coordinator("one").waiting, 1)
        self.client.pause_queue("nobody")
        self.assertTrue(self.client.queue("nobody").paused)
        self.client.resume_queue("nobody")
        self.assertIn("nobody", [queue.name for queue in self.client.queues() if not queue.paused])
        put = [
            self.client.put_schedule("north", "0 2 * * mon-fri", greet, Person("Ana"), zone="Europe/Berlin", misfire_grace=None)
            for _ in range(2)
        ]
        self.assertEqual(put, ["created", "unchanged"])
        self.client.pause_schedule("north")
        self.assertTrue(self.client.schedule("north").paused)
        self.assertEqual(self.client.trigger_schedule("north").get().schedule, "north")
        self.client.delete_schedule("north")
        self.assertEqual(self.client.schedules("north"), [])

    def test_events_go_on_where_they_ended(self) -> None:
        first = self.client.enqueue(greet, Person("Ana"))
        stream = self.client.events("0", job=first.id)
        seen = next(stream)
        stream.close()
        self.assertEqual((seen.kind, seen.job), ("job_enqueued", first.id))
        first.cancel()
        other = Client(self.cluster.endpoints[2])
        self.addCleanup(other.close)
        rest = other.events(seen.id, job=first.id)
        self.assertEqual([next(rest).kind for _ in range(2)], ["job_ready", "job_cancelled"])

    def test_a_client_works_in_forked_processes(self) -> None:
        mine = self.client.enqueue(greet, Person("parent"), queue="forked")
        children = []
        for _ in range(4):
            child = os.fork()
            if not child:
                try:
                    jobs = [self.client.enqueue(greet, Person(f"{os.getpid()} {i}"), queue="forked") for i in range(50)]
                    right = all(str(os.getpid()) in (job.get().json or "") for job in jobs[::10])
                    os._exit(0 if right else 1)
                finally:
                    os._exit(2)
            children.append(child)
        for i in range(50):
            self.client.enqueue(greet, Person(f"parent {i}"), queue="forked")
        self.assertEqual([os.waitpid(child, 0)[1] for child in children], [0] * 4)
        self.assertEqual(mine.get().state, "pending")
        self.assertEqual(self.client.queue("forked").counts.pending, 251)

    def test_close_ends_calls(self) -> None:
        job = self.client.enqueue(greet, Person("Ana"))
        errors: list[BaseException] = []

        def wait() -> None:
            try:
                job.wait()
            except FairlaneError as error:
                errors.append(error)

        thread = threading.Thread(target=wait)
        thread.start()
        time.sleep(0.3)
        self.client.close()
        thread.join(60)
        self.assertFalse(thread.is_alive())
        self.assertEqual([getattr(error, "reason", "") for error in errors], ["CLIENT_CLOSED"])

    def test_asyncio(self) -> None:
        async def use(client: AsyncClient) -> None:
            jobs = await asyncio.gather(*(client.enqueue(greet, Person(str(i)), queue="loop") for i in range(1000)))
            self.assertEqual(len({job.id for job in jobs}), 1000)
            self.assertEqual((await client.queue("loop")).counts.pending, 1000)
            with self.assertRaises(TimeoutError):
                await jobs[0].wait(timedelta(seconds=0.1))
            waits = [asyncio.ensure_future(job.wait()) for job in jobs[:2]]
            await asyncio.sleep(0.1)
            waits[0].cancel()
            self.assertTrue(await jobs[1].cancel())
            outcomes = await asyncio.gather(*waits, return_exceptions=True)
            self.assertEqual([type(outcome) for outcome in outcomes], [asyncio.CancelledError, JobCancelled])

        async def main() -> None:
            async with AsyncClient(*self.cluster.endpoints) as client:
                await use(client)
            self.assertEqual([task for task in asyncio.all_tasks() if task is not asyncio.current_task()], [])

        asyncio.run(main())


class SettingsTest(unittest.TestCase):
    """Keys and proxies, against servers of this test."""

    def serve(self, *answers: bytes) -> tuple[str, list[bytes]]:
        """Answer one request on each connection."""
        server = socket.create_server(("127.0.0.1", 0))
        self.addCleanup(server.close)
        requests: list[bytes] = []

        def run() -> None:
            for answer in answers:
                connection, _ = server.accept()
                with connection:
                    requests.append(connection.recv(65536))
                    connection.sendall(answer)

        threading.Thread(target=run, daemon=True).start()
        return f"127.0.0.1:{server.getsockname()[1]}", requests

    def test_a_key_is_sent_and_never_told(self) -> None:
        body = b'{"code":"unauthenticated","message":"not valid"}'
        refused = b"HTTP/1.1 401 Unauthorized\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body)
        address, requests = self.serve(refused, refused, refused)
        first, second = "flk_" + "a" * 43, "flk_" + "b" * 43
        with tempfile.NamedTemporaryFile("w") as file, mock.patch.dict(os.environ, FAIRLANE_API_KEY="", FAIRLANE_API_KEY_FILE=file.name):
            file.write(f'\ufeffFAIRLANE_API_KEY="{first}"\n')
            file.flush()
            for client, key in (
                (Client(address), first),
                (Client(f"http://web:{second}@{address}"), second),
                (Client(address, key=second), second),
            ):
                with client, self.assertRaises(FairlaneError) as caught:
                    client.queues()
                self.assertIn(f"\r\nAuthorization: Bearer {key}\r\n".encode(), requests[-1])
                self.assertNotIn(key, f"{caught.exception!r} {caught.exception} {client._config!r}")
        with self.assertRaises(InvalidArgument) as bad:
            Client(address, key="flk_a\r\nX: y")
        self.assertNotIn("flk_a", str(bad.exception))
        with self.assertLogs("fairlane", "WARNING") as logs:
            Client("10.0.0.1", key=first)
        self.assertNotIn(first, str(logs.output))

    def test_a_cluster_that_wants_keys(self) -> None:
        cluster = Cluster()
        self.addCleanup(cluster.close)
        socket_ = f"--data={cluster.directory}/n{cluster.leader()}"

        def fairlane(*arguments: str) -> str:
            out = subprocess.run([cluster.binary, *arguments, socket_], capture_output=True, text=True, check=True)
            return "".join(re.findall(r"flk_\w+", out.stdout))

        web, work = fairlane("key", "create", "web", "--role=client", "--user=ana"), fairlane("key", "create", "work", "--role=worker")
        fairlane("auth", "on")
        with Client(*cluster.endpoints) as stranger, self.assertRaises(FairlaneError) as caught:
            stranger.enqueue(greet, Person("Ana"))
        self.assertEqual((caught.exception.reason, caught.exception.code), ("NO_KEY", "FL1512"))
        # The socket of a node is for its admin, who needs no key.
        near = f"unix:{socket_.removeprefix('--data=')}/admin.sock"
        with Client(near) as admin:
            self.assertEqual(admin.queues(), [])

        async def without_a_key() -> None:
            async with AsyncClient(near) as admin:
                self.assertEqual(await admin.queues(), [])

        asyncio.run(without_a_key())
        worker = Worker(Client(*cluster.endpoints, key=work), "nobody:1", [greet])
        worker.start()
        file = Path(cluster.directory, "key")
        file.write_text(web)
        with mock.patch.dict(os.environ, FAIRLANE_API_KEY_FILE=str(file)):
            client = Client(*cluster.endpoints)
        self.addCleanup(client.close)
        self.assertEqual(client.enqueue(greet, Person("Ana"), user="ana").wait(), "Hello Ana")
        with self.assertRaises(FairlaneError) as caught:
            client.enqueue(greet, Person("Ana"), user="ben")
        self.assertEqual(caught.exception.reason, "OUTSIDE_KEY")
        # The new key in the file takes the place of the one that is refused.
        file.write_text(fairlane("key", "rotate", "web", "--former=0s"))
        self.assertEqual(client.enqueue(greet, Person("Ben"), user="ana").wait(), "Hello Ben")
        # A worker whose key has ended ends too, and says why.
        fairlane("key", "revoke", "work")
        with self.assertRaises(FairlaneError) as caught:
            worker.join()
        self.assertEqual(caught.exception.reason, "KEY_ENDED")


class FirstContactTest(unittest.TestCase):
    """One sentence with the address and what to do, although calls have no time limit."""

    def check(self, words: str, at: str) -> None:
        with Client(at, timeout=None) as client, self.assertRaises(FairlaneError) as caught:
            client.queues()
        self.assertIn(words, str(caught.exception))

    def test_nobody_listens(self) -> None:
        self.check("fairlane dev", at=f"127.0.0.1:{free_ports(1)[0]}")

    def test_a_port_of_something_else(self) -> None:
        with socket.create_server(("127.0.0.1", 0)) as server:

            def serve() -> None:
                while True:
                    try:
                        server.accept()[0].close()
                    except OSError:
                        return

            threading.Thread(target=serve, daemon=True).start()
            self.check("no node is reachable", at=f"127.0.0.1:{server.getsockname()[1]}")

    def test_tls_on_one_side(self) -> None:
        self.check("does not use TLS", at=f"https://{shared().endpoints[0]}")

    def test_a_web_server(self) -> None:
        with socket.create_server(("127.0.0.1", 0)) as server:

            def serve() -> None:
                connection, _ = server.accept()
                with connection:
                    connection.recv(65536)
                    connection.sendall(b"HTTP/1.1 404 Not Found\r\nContent-Type: text/html\r\nContent-Length: 2\r\n\r\nno")

            threading.Thread(target=serve, daemon=True).start()
            self.check("is not a Fairlane node", at=f"127.0.0.1:{server.getsockname()[1]}")

    def test_addresses(self) -> None:
        cases = {
            "7171": "host is missing",
            "http:/a": "two slashes",
            "ftp://a": "http://",
            "unix:": "PATH is a Unix socket",
            "a:0": "1 to 65535",
            "http://ana:secret@a": "username or password",
        }
        for address, words in cases.items():
            with self.subTest(address), self.assertRaises(InvalidArgument) as caught:
                Client(address)
            self.assertIn(words, str(caught.exception))
            self.assertNotIn("secret", str(caught.exception))


class LossTest(unittest.TestCase):
    """Connections that break and leaders that die."""

    def test_an_answer_that_is_lost_makes_no_second_job(self) -> None:
        # A proxy that passes the request on, and closes the connection before the first answers.
        cluster = shared()
        dropped = 0
        with socket.create_server(("127.0.0.1", 0)) as server:

            def serve() -> None:
                nonlocal dropped
                while True:
                    try:
                        connection, _ = server.accept()
                    except OSError:
                        return
                    with connection, socket.create_connection(("127.0.0.1", cluster.api[cluster.leader()])) as node:
                        request = connection.recv(65536)
                        node.sendall(request)
                        answer = node.recv(65536)
                        if b"/Enqueue " in request and dropped < 3:
                            dropped += 1
                            continue
                        connection.sendall(answer)

            threading.Thread(target=serve, daemon=True).start()
            with Client(f"127.0.0.1:{server.getsockname()[1]}") as client:
                client.enqueue(greet, Person("Ana"), queue="lossy")
        self.assertEqual(dropped, 3)
        self.assertEqual(cluster.call(0, "QueueService/GetQueue", name="lossy")["queue"]["counts"]["pending"], "1")

    def test_a_page_in_place_of_an_answer_loses_nothing(self) -> None:
        # A proxy that shows its own page for some calls, after it passed others on.
        cluster = shared()
        pages = 0
        with socket.create_server(("127.0.0.1", 0)) as server:

            def serve() -> None:
                nonlocal pages
                while True:
                    try:
                        connection, _ = server.accept()
                    except OSError:
                        return
                    with connection, socket.create_connection(("127.0.0.1", cluster.api[cluster.leader()])) as node:
                        request = connection.recv(65536)
                        if b"/Enqueue " in request and pages < 3:
                            pages += 1
                            connection.sendall(b"HTTP/1.1 403 Forbidden\r\nContent-Type: text/html\r\nContent-Length: 4\r\n\r\nwait")
                            continue
                        node.sendall(request)
                        connection.sendall(node.recv(65536))

            threading.Thread(target=serve, daemon=True).start()
            with Client(f"127.0.0.1:{server.getsockname()[1]}") as client:
                client.queues()
                client.enqueue(greet, Person("Ana"), queue="paged")
        self.assertEqual(pages, 3)
        self.assertEqual(cluster.call(0, "QueueService/GetQueue", name="paged")["queue"]["counts"]["pending"], "1")

    def test_leaders_die_while_jobs_are_added(self) -> None:
        cluster = Cluster()
        self.addCleanup(cluster.close)
        added: list[int] = []
        stop = threading.Event()

        def produce() -> None:
            while not stop.is_set():
                added.append(client.enqueue(greet, Person("Ana"), queue="kills").id)

        with Client(*cluster.endpoints) as client:
            threads = [threading.Thread(target=produce) for _ in range(4)]
            for thread in threads:
                thread.start()
            for _ in range(3):
                before = len(added)
                killed = cluster.kill_leader()
                end = time.monotonic() + 20
                while len(added) < before + 50 and time.monotonic() < end:
                    time.sleep(0.02)
                self.assertGreaterEqual(len(added), before + 50)
                cluster.start(killed)
            stop.set()
            for thread in threads:
                thread.join()
            self.assertEqual(len(added), len(set(added)))
            self.assertEqual(client.queue("kills").counts.pending, len(added))

            # Without a majority the call ends with its time, and says that nobody knows.
            first = cluster.leader()
            cluster.signal(first, signal.SIGKILL)
            cluster.signal((first + 1) % 3, signal.SIGKILL)
            with Client(*cluster.endpoints, timeout=timedelta(seconds=2)) as hasty, self.assertRaises((UnknownOutcome, TimeoutError)):
                hasty.enqueue(greet, Person("Ana"))


if __name__ == "__main__":
    unittest.main()
