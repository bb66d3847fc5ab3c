"""The Django, Flask and FastAPI examples on three nodes with authentication, through a database restart and a leader kill."""

import http.client
import json
import os
import re
import signal
import socket
import subprocess
import unittest
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta

import postgres
from cluster import Cluster, free_ports
from optional import needs
from programs import DOCS, PATIENCE, SDK, ProgramTest, fetch, until
from proxies import Nginx, needs_nginx
from sentry_server import SentryServer

from fairlane import Client, FairlaneError, JobFailed, Task, Worker, task

EXAMPLES = SDK / "examples"
SHOP = EXAMPLES / "django_shop"
H11 = "--http=h11"  # the default of a plain installation; httptools sends chunks even to HTTP/1.0, which nginx happens to pass on


class ApplicationTest(ProgramTest):
    def setUp(self):
        super().setUp()
        self.cluster = Cluster()
        self.addCleanup(self.cluster.close)
        self.environment["FAIRLANE_ENDPOINTS"] = ",".join(self.cluster.endpoints)
        self.leader = self.cluster.leader()
        self.admin_key = self.key("admin", "--role=admin")
        self.admin = Client(*self.cluster.endpoints, key=self.admin_key)
        self.addCleanup(self.admin.close)
        self.fairlane("auth", "on", "--yes")
        anonymous = ("/fairlane.v1.QueueService/ListQueues", b"{}", {"Content-Type": "application/json"})
        until(lambda: all(fetch(port, *anonymous)[0] == 401 for port in self.cluster.api), "every node to require a key")
        (self.port,) = free_ports(1)

    def fairlane(self, *arguments):
        command = [self.cluster.binary, *arguments, "--data", self.cluster.directory / f"n{self.leader}"]
        return subprocess.run(command, check=True, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True).stdout.strip()

    def key(self, name, *flags):
        return self.fairlane("key", "create", name, *flags)

    def kill_leader(self):
        for index in range(3):
            headers = {"Content-Type": "application/json", "Authorization": f"Bearer {self.admin_key}"}
            if json.loads(fetch(self.cluster.api[index], "/fairlane.v1.ClusterService/Status", b"{}", headers)[1])["role"] == "leader":
                return self.cluster.signal(index, signal.SIGKILL)
        self.fail("no leader")

    def jobs(self, kind):
        return list(self.admin.find_jobs(kind=kind))

    def expect_states(self, states, **selected):
        """Wait, because a follower lists jobs from its own state, which can lag."""

        def current():
            return sorted(job.state for job in self.admin.find_jobs(**selected))

        until(lambda: current() == sorted(states), lambda: f"{states}, not {current()}")

    @needs("django", "psycopg")
    @unittest.skipUnless(postgres.binaries() or os.environ.get("CI"), "PostgreSQL is not installed")
    def test_django_shop(self):
        database = postgres.Postgres("shop")
        self.addCleanup(database.close)
        self.environment.update(database.environment)
        scope = ("--queue=default,receipts", "--kind=shop.tasks.write_receipt,shop.list_receipts")
        worker_key, web_key = self.key("worker", "--role=worker", *scope), self.key("web", "--role=client", "--user=*", *scope)
        self.succeed("manage.py", "migrate", directory=SHOP)
        own_tests = self.start("manage.py", "test", directory=SHOP)
        workers = [
            self.start("manage.py", "fairlane_worker", "--capacity=1", *flags, directory=SHOP, FAIRLANE_API_KEY=worker_key)
            for flags in ((), ("--processes",))
        ]
        self.start("manage.py", "runserver", "--noreload", f"127.0.0.1:{self.port}", directory=SHOP, FAIRLANE_API_KEY=web_key)
        for worker in workers:
            worker.expect("is handling")
        until(lambda: fetch(self.port, "/orders")[0], "the web server")
        self.assertEqual(own_tests.wait(), 0, own_tests.output)
        self.assertIn("Ran 1 test", own_tests.output)
        kind, placed = "shop.tasks.write_receipt", []

        def order(item="tea"):
            status, _ = fetch(self.port, "/orders", f"customer=ana&item={item}".encode())
            self.assertEqual(status, 201 if item == "tea" else 409)
            placed.extend([item] * (status == 201))

        def settle():
            self.expect_states(["succeeded"] * len(placed), kind=kind)
            self.assertEqual(json.loads(fetch(self.port, "/receipts/ana")[1]), {"receipts": ["1 x tea"] * len(placed)})

        def order_from_both_workers():
            before = len(placed)
            until(lambda: order() or len({job.worker for job in self.jobs(kind)[::-1][before:]} - {""}) == 2, "both workers")
            settle()

        order("unicorn")
        order_from_both_workers()

        # Every async view runs on a new event loop under WSGI. They share one session, and the other views another.
        for _ in range(8):
            self.assertEqual(fetch(self.port, "/receipts/ben"), (200, '{"receipts": []}'))
        self.expect_states(["succeeded"] * 8, user="ben")
        last = self.jobs("shop.list_receipts")[0].id
        sessions = 0
        for event in self.admin.events("0"):
            sessions += event.kind == "session_opened"
            if event.job == last:
                break
        self.assertEqual(sessions, len(workers) + 2)

        # The workers' persistent connections break while they are idle, and no attempt fails.
        database.stop()
        database.start()
        order_from_both_workers()
        self.assertEqual({job.attempt for job in self.admin.find_jobs()}, {1})

        # Jobs that start while the database is down are retried.
        self.admin.pause_queue("receipts")
        order()
        database.stop()
        self.admin.resume_queue("receipts")
        until(lambda: self.jobs(kind)[0].charged, "a failed attempt")
        database.start()
        settle()

        with ThreadPoolExecutor(4) as pool:
            orders = [pool.submit(order) for _ in range(24)]
            orders[3].result()
            self.kill_leader()
            for one in orders:
                one.result()
        settle()
        self.assertEqual([worker.stop() for worker in workers], [0, 0])
        self.assertEqual(len(self.jobs(kind)), len(placed))

    @needs("flask_sqlalchemy", "psycopg", "sentry_sdk")
    @unittest.skipUnless(postgres.binaries() or os.environ.get("CI"), "PostgreSQL is not installed")
    def test_flask_blog(self):
        database = postgres.Postgres("blog")
        self.addCleanup(database.close)
        sentry = SentryServer()
        self.addCleanup(sentry.close)
        self.environment.update(database.environment, SENTRY_DSN=sentry.dsn)
        scope = ("--queue=exports", "--kind=blog.export_posts")
        worker_key, web_key = self.key("worker", "--role=worker", *scope), self.key("web", "--role=client", "--user=*", *scope)
        flask = ("-m", "flask", "--app=flask_blog")
        self.succeed(*flask, "init", directory=EXAMPLES)
        self.start(*flask, "run", f"--port={self.port}", directory=EXAMPLES, FAIRLANE_API_KEY=web_key)
        until(lambda: fetch(self.port, "/users/ana/exports")[0], "the web server")
        exported, failed = [], []

        def export(user):
            status, text = fetch(self.port, f"/users/{user}/exports", b"")
            self.assertEqual(status, 202, text)
            return self.admin.job(int(json.loads(text)["job"]))

        def export_all():
            """Mix jobs that commit with jobs that roll back: ben has no posts, and eve is unknown."""
            jobs = [(user, export(user)) for user in ["ana", "ben", "ana", "eve"] * 3]
            for user, job in jobs:
                if user == "ana":
                    exported.append(job.wait(PATIENCE))
                else:
                    self.assertRaises(JobFailed, job.wait, PATIENCE)
                    failed.append((str(job.id), "ben@example.com" if user == "ben" else None))
                self.assertEqual(job.get().attempt, 1, worker.output)
            self.assertCountEqual(json.loads(fetch(self.port, "/users/ana/exports")[1])["exports"], exported)
            self.assertEqual(json.loads(fetch(self.port, "/users/ben/exports")[1])["exports"], [])

        def restart():
            database.stop()
            database.start()
            until(lambda: fetch(self.port, "/users/ana/exports")[0] == 200, "the web server to reconnect")

        for flags in ((), ("--processes",)):
            command = ("-m", "fairlane", "worker", "flask_worker", "--lanes=exports:2", *flags)
            worker = self.start(*command, directory=EXAMPLES, FAIRLANE_API_KEY=worker_key)
            worker.expect("is handling")
            export_all()

            # Pooled connections break while they are idle, and no attempt fails.
            restart()
            export_all()

            # A job that starts while the database is down is retried.
            self.admin.pause_queue("exports")
            job = export("ana")
            database.stop()
            self.admin.resume_queue("exports")
            until(lambda job=job: job.get().charged, "a failed attempt")
            database.start()
            exported.append(job.wait(PATIENCE))
            self.assertEqual(worker.stop(), 0, worker.output)
            until(lambda: fetch(self.port, "/users/ana/exports")[0] == 200, "the web server to reconnect")

        # Each permanent failure is one event, with its own user or none. Retried attempts are not events.
        events = [event for event in sentry.events if "request" not in event]
        seen = [(event["contexts"]["fairlane"]["id"], event.get("user", {}).get("email")) for event in events]
        self.assertCountEqual(seen, failed)
        for event in events:
            self.assertNotIn("ana@", json.dumps(event.get("breadcrumbs")))
            self.assertIn("export_posts", [frame["function"] for frame in event["exception"]["values"][-1]["stacktrace"]["frames"]])

    @needs("fastapi", "uvicorn")
    def test_fastapi_app(self):
        scope = ("--queue=questions", "--kind=web.answer,web.summarize")
        worker_key, web_key = self.key("worker", "--role=worker", *scope), self.key("web", "--role=client", "--user=*", *scope)
        server = self.start("-m", "uvicorn", f"--port={self.port}", "fastapi_app:app", directory=EXAMPLES, FAIRLANE_API_KEY=web_key)
        server.expect("Uvicorn running")

        def ask(path, text, user="ana"):
            return fetch(self.port, path, json.dumps({"user": user, "text": text}).encode(), {"Content-Type": "application/json"})

        def connect(path):
            body = b'{"user": "gone", "text": "Anyone?"}'
            client = socket.create_connection(("127.0.0.1", self.port), PATIENCE)
            self.addCleanup(client.close)
            client.sendall(
                f"POST {path} HTTP/1.1\r\nHost: a\r\nContent-Type: application/json\r\nContent-Length: {len(body)}\r\n\r\n".encode()
            )
            client.sendall(body)
            return client

        def abandoned(*states):
            self.expect_states(states, user="gone")

        # There is no worker yet, so these clients leave while their jobs are pending.
        clients = [connect("/answers"), connect("/summaries")]
        abandoned("pending", "pending")
        for client in clients:
            client.close()
        abandoned("cancelled", "cancelled")

        # This one leaves during the enqueue, which cannot finish while the nodes are suspended.
        for index in range(3):
            self.cluster.signal(index, signal.SIGSTOP)
        with connect("/answers") as client:
            self.assertIn(b"200 OK", client.recv(1000))
        self.assertEqual(ask("/summaries", "")[0], 422)  # by now the server has seen the disconnect
        for index in range(3):
            self.cluster.signal(index, signal.SIGCONT)
        abandoned("cancelled", "cancelled", "cancelled")

        # This one leaves in the middle of an answer.
        @task("web.answer")
        def endless(question, run):
            run.write("Well")
            run.stopped(timedelta(seconds=PATIENCE))
            run.check()

        with Worker(self.admin, "questions:1", [endless]):
            with connect("/answers") as client, client.makefile("rb") as response:
                self.assertIn(b"Well\r\n", response)
            abandoned(*["cancelled"] * 4)

        flags = ("fastapi_app", "web", "--lanes=questions:4")
        worker = self.start("-m", "fairlane", "worker", *flags, directory=EXAMPLES, FAIRLANE_API_KEY=worker_key)

        def converse(number):
            status, text = ask("/answers", f"Why {number}?")
            self.assertEqual((status, text.rpartition("(retrying)\n")[2]), (200, f"You asked: Why {number}? I have to think about it. "))
            self.assertEqual(ask("/summaries", "a " * number + "question"), (200, f'{{"words":{number + 1},"longest":"question"}}'))

        with ThreadPoolExecutor(4) as pool:
            conversations = [pool.submit(converse, number) for number in range(20)]
            conversations[3].result()
            self.kill_leader()
            for one in conversations:
                one.result()
        self.expect_states(["succeeded"] * 40, user="ana")
        self.assertEqual(worker.stop(), 0)
        server.stop()
        self.assertIn("Application shutdown complete", server.output)
        self.assertNotIn("Traceback", server.output)

    def test_waiting_for_the_job_of_another_user(self):
        done = task("done")(lambda: 1)
        with (
            Worker(self.admin, "default:1", [done]),
            Client(*self.cluster.endpoints, key=self.key("ana", "--role=client", "--user=ana")) as ana,
        ):
            id = self.admin.enqueue(done, user="ben").id
            self.assertIsNone(ana.job(id, Task("done", None, type(None))).wait(PATIENCE))
            self.assertRaisesRegex(FairlaneError, "FL1515", ana.job(id).wait)
            self.assertIsNone(ana.job(id).get().value)

    def through_nginx(self, path, body=None):
        """Send a request through nginx with its default settings, and return the open response."""
        connection = http.client.HTTPConnection(Nginx(self, f"127.0.0.1:{self.port}").endpoint, timeout=PATIENCE)
        self.addCleanup(connection.close)
        connection.request("POST" if body else "GET", path, body, {"Content-Type": "application/json"})
        response = connection.getresponse()
        self.addCleanup(response.close)
        return response

    @needs("fastapi", "uvicorn")
    @needs_nginx
    def test_tokens_pass_nginx_while_the_job_runs(self):
        @task("web.answer")
        def endless(question, run):
            run.write("Well")
            run.stopped(timedelta(days=1))

        web_key = self.key("web", "--role=client", "--user=*", "--queue=questions")
        with Worker(self.admin, "questions:2", [endless], grace=0):
            for app in ("web:app", "fastapi_app:app"):
                server = self.start("-m", "uvicorn", H11, f"--port={self.port}", app, directory=EXAMPLES, FAIRLANE_API_KEY=web_key)
                server.expect("Uvicorn running")
                self.assertEqual(self.through_nginx("/answers", b'{"user": "ana", "text": "Why?"}').read(4), b"Well")
                server.kill()

    @needs("fastapi", "uvicorn")
    @needs_nginx
    def test_the_guide_to_a_worker_beside_a_server(self):
        guide = (DOCS / "web-server.md").read_text()
        source, command = re.search(r"```python\n# app.py\n(.*?)```\n\n```bash\n(.*?)```", guide, re.S).groups()
        self.write("app.py", source)
        key = self.key("app", "--role=client", "--role=worker", "--user=*", "--queue=default", "--kind=count")
        server = self.start("-m", *command.split(), H11, f"--port={self.port}", FAIRLANE_API_KEY=key)

        def start(last):
            return self.admin.job(json.loads(fetch(self.port, f"/jobs?last={last}", b"")[1])["id"])

        def status(job):
            return json.loads(fetch(self.port, f"/jobs/{job.id}")[1])

        server.expect("Application startup complete")
        short, long = start(1), start(100_000)
        self.assertEqual(self.through_nginx(f"/jobs/{long.id}/output").read(2), b"1\n")  # this stream stays open
        short.wait(PATIENCE)
        self.assertEqual([status(short)["value"], status(long)["state"]], ["counted to 1", "running"])

        self.write("app.py", source.replace("counted to", "reached"))
        server.expect("Application startup complete", 2)
        self.assertEqual(start(0).wait(PATIENCE), "reached 0")
        until(lambda: long.get().attempt == 2, "the new worker to continue the job")

        self.assertEqual(server.stop(), 0, server.output)
        self.assertEqual(server.output.count("Application shutdown complete"), 2)
        self.assertEqual((long.get().state, long.get().charged), ("pending", 0))


if __name__ == "__main__":
    unittest.main()
