"""python -m fairlane worker, as a process against a real cluster."""

import socket
import unittest

from cluster import free_ports, shared
from programs import PATIENCE, ProgramTest, fetch, until

from fairlane import Client, InvalidArgument, Task, Worker, task

ECHO = """
    from fairlane import task

    @task("echo")
    def echo(text: str) -> str:
        return text + "{}"
"""


class Reverse:
    def encode(self, data):
        return data[::-1]

    decode = encode


class CommandTest(ProgramTest):
    def setUp(self):
        super().setUp()
        self.environment["FAIRLANE_ENDPOINTS"] = ",".join(shared().endpoints)
        self.client = Client(*shared().endpoints)
        self.addCleanup(self.client.close)
        self.write("tasks.py", ECHO.format(""))

    def worker(self, *arguments, **environment):
        return self.start("-m", "fairlane", "worker", "--lanes", f"{self.queue}:1", *arguments, **environment)

    def enqueue(self, kind, value, **options):
        return self.client.enqueue(Task(kind), value, queue=self.queue, **options)

    def test_a_package_is_searched_and_sigterm_lets_the_job_finish(self):
        self.write("app/__init__.py", "")
        self.write("app/__main__.py", "raise SystemExit('not a task module')")
        self.write("app/tests.py", "import a_test_dependency")
        self.write("app/again.py", "from tasks import echo")
        self.write("app/deep/__init__.py", "from tasks import echo")
        self.write(
            "app/deep/slow.py",
            """
            import os, time
            from fairlane import task

            @task("slow")
            def slow(path: str) -> str:
                print("began")
                while not os.path.exists(path):
                    time.sleep(0.02)
                return "finished"
            """,
        )
        (port,) = free_ports(1)
        flags = f"--worker-name {self.queue} --memory 2GiB --resource gpu=2 --only-user ana --grace 1m30s --health-listen 127.0.0.1:{port}"
        worker = self.worker("app", *flags.split())
        other = self.enqueue("echo", "hi", user="ben")
        job = self.enqueue("echo", "hi", user="ana", needs={"gpu": 2}, memory=2 << 30)
        self.assertEqual((job.wait(PATIENCE), job.get().worker), ("hi", self.queue))
        job = self.enqueue("slow", "go", user="ana")
        worker.expect("began")
        self.assertEqual(fetch(port, "/readyz"), (200, "ok\n"))
        worker.process.terminate()
        until(lambda: fetch(port, "/readyz")[0] == 503, "the worker to be unready")
        self.assertEqual(fetch(port, "/livez")[0], 200)
        self.write("go", "")
        self.assertEqual((job.wait(PATIENCE), job.get().attempt, worker.wait()), ("finished", 1, 0))
        self.assertEqual(other.get().state, "pending")
        self.assertIn("INFO fairlane: worker", worker.output)

    def test_processes_get_the_applications_client_middleware_lifespan_and_logging(self):
        self.write(
            "wiring.py",
            """
            import contextlib, logging.config
            from fairlane import Client, Middleware

            logging.config.dictConfig({
                "version": 1,
                "formatters": {"own": {"format": "OWN %(name)s %(message)s"}},
                "handlers": {"own": {"class": "logging.StreamHandler", "formatter": "own"}},
                "root": {"handlers": ["own"], "level": "INFO"},
            })

            class Reverse:
                def encode(self, data):
                    return data[::-1]
                decode = encode

            class Announce(Middleware):
                def around_handler(self, run):
                    logging.getLogger("app").info("around job %d", run.id)
                    return contextlib.nullcontext()

            @contextlib.asynccontextmanager
            async def lifespan():
                print("lifespan began")
                yield

            client = Client(codec=Reverse())
            """,
        )
        self.write("pid.py", "import os, fairlane\n@fairlane.task('pid')\ndef pid(text: str): return [text, os.getpid()]")
        flags = "--client wiring:client --middleware wiring:Announce --lifespan wiring.lifespan --processes --max-memory-per-process 1MiB"
        worker = self.worker("pid", *flags.split())
        with Client(*shared().endpoints, codec=Reverse()) as client:
            jobs = [client.enqueue(Task("pid"), "abc", queue=self.queue) for _ in range(2)]
            texts, pids = zip(*(job.wait(PATIENCE) for job in jobs), strict=True)
        self.assertEqual(texts, ("abc", "abc"))
        self.assertEqual(len({*pids, worker.process.pid}), 3)
        self.assertEqual(worker.stop(), 0)
        self.assertEqual(worker.output.count(f"OWN app around job {jobs[1].id}\n"), 1, worker.output)
        self.assertIn("OWN fairlane worker", worker.output)
        self.assertIn("lifespan began", worker.output)
        self.assertNotIn("INFO", worker.output)

    def test_exit_when_idle_waits_for_the_lifespan_of_each_process(self):
        self.write(
            "model.py",
            """
            import asyncio, contextlib

            @contextlib.asynccontextmanager
            async def lifespan():
                await asyncio.sleep(0.3)
                yield
            """,
        )
        for flags in ([], ["--processes", "--jobs-per-process=1"]):
            jobs = [self.enqueue("echo", "hi") for _ in range(2)]
            worker = self.worker("tasks", "--exit-when-idle=0", "--grace=0", "--stop-within=0", "--lifespan=model:lifespan", *flags)
            self.assertEqual(worker.wait(), 0, worker.output)
            self.assertEqual([(job.get().state, job.get().attempt) for job in jobs], [("succeeded", 1)] * 2)
            self.assertEqual(worker.output.count("exiting because the worker is idle"), 1, worker.output)

    def test_exit_when_idle_rejects_bad_values(self):
        worker = self.worker("tasks", "--exit-when-idle=0", "--reload")
        self.assertEqual(worker.wait(), 2, worker.output)
        self.assertIn("cannot be used with --reload", worker.output)
        for value in (-1, True, "5m", float("nan")):
            with self.assertRaisesRegex(InvalidArgument, "exit_when_idle"):
                Worker(self.client, tasks=[task("echo")(lambda args: args)], exit_when_idle=value)

    def test_a_handler_that_does_not_stop_sets_the_exit_status(self):
        self.write("hangs.py", "import time, fairlane\nhang = fairlane.task('hang')(lambda args: (print('began'), time.sleep(600)))")
        worker = self.worker("hangs", "--grace=1ms", "--stop-within=1ms")
        self.enqueue("hang", None)
        worker.expect("began")
        self.assertEqual(worker.stop(), 1, worker.output)
        self.assertIn("HANDLERS_LEFT", worker.output)

    def test_the_default_name_has_the_package_that_was_run(self):
        self.worker("tasks")
        job = self.enqueue("echo", "hi")
        job.wait(PATIENCE)
        self.assertRegex(job.get().worker, r"/fairlane-\d+-[0-9a-f]{8}$")

    def test_prune_schedules_and_log_level(self):
        for name in ("old", "new"):
            self.write("plan.py", f"from tasks import echo\necho.schedule('{self.queue}/{name}', '0 0 1 1 *', 'hi')")
            worker = self.worker("plan", "--prune-schedules", self.queue, "--log-level", "WARNING", PYTHONDONTWRITEBYTECODE="1")
            self.enqueue("echo", "hi").wait(PATIENCE)
            wanted = [f"{self.queue}/{name}"]
            until(lambda wanted=wanted: [one.name for one in self.client.schedules(self.queue)] == wanted, wanted)  # lists can lag
            self.assertEqual(worker.stop(), 0)
            self.assertNotIn("INFO", worker.output)
        self.client.delete_schedule(f"{self.queue}/new")

    def test_errors_name_their_cause_and_set_the_exit_status(self):
        self.write("empty.py", "import fairlane\nremote = fairlane.Task('remote')")
        self.write("twin.py", ECHO.format("!"))
        self.write("broken.py", "import missing_dependency")
        self.write("exits.py", "raise SystemExit(0)")
        taken = socket.create_server(("127.0.0.1", 0))
        self.addCleanup(taken.close)
        cases = [
            ("nowhere.tasks", 2, "there is no module nowhere"),
            ("tasks.py", 2, "write app.tasks for the file"),
            ("empty", 2, "no tasks in empty"),
            ("tasks twin", 2, "tasks.echo and twin.echo both have the kind 'echo'"),
            ("broken", 1, 'broken.py", line 1'),
            ("exits", 1, "cannot import exits: SystemExit"),
            ("tasks --grace 30", 2, "expected a duration such as 90s"),
            ("tasks --memory 2GB", 2, "such as 512MiB"),
            ("tasks --only-user=", 2, "the value is empty"),
            ("tasks --jobs-per-process 1", 2, "--jobs-per-process requires --processes"),
            ("tasks --client tasks:nothing", 2, "the module tasks has no nothing"),
            ("tasks --client os:sep", 2, "expected a fairlane.Client"),
            ("tasks --lanes a:b:c", 2, "invalid lanes"),
            (f"tasks --health-listen 127.0.0.1:{taken.getsockname()[1]}", 1, "choose another --health-listen"),
        ]
        for (arguments, status, text), worker in [(case, self.worker(*case[0].split())) for case in cases]:
            with self.subTest(arguments):
                self.assertEqual(worker.wait(), status, worker.output)
                self.assertIn(text, worker.output)
                self.assertEqual("Traceback" in worker.output, arguments in ("broken", "exits"), worker.output)

    def test_probe_without_a_cluster_and_with_stalled_clients(self):
        port, nobody = free_ports(2)
        worker = self.worker("tasks", "--endpoints", f"127.0.0.1:{nobody}", "--health-listen", f"127.0.0.1:{port}")
        until(lambda: fetch(port, "/livez")[0] == 200, "the probe")
        stalled = [socket.create_connection(("127.0.0.1", port), PATIENCE) for _ in range(40)]
        for one in stalled:
            self.addCleanup(one.close)
        self.assertEqual([fetch(port, path)[0] for path in ("/livez", "/readyz?verbose", "/")], [200, 503, 404])
        self.assertEqual(stalled[0].recv(1), b"", "the oldest connection is evicted")
        stalled[-1].sendall(b"x" * 8192)
        self.assertEqual(stalled[-1].recv(1), b"", "an oversized request is dropped")
        self.assertEqual(worker.stop(), 0)

    def test_reload_survives_a_syntax_error(self):
        worker = self.worker("tasks", "--reload")
        self.assertEqual(self.enqueue("echo", "hi").wait(PATIENCE), "hi")
        self.write("tasks.py", "def broken(:")
        worker.expect("exited with status 1")
        self.assertIn("SyntaxError", worker.output)
        self.write("tasks.py", ECHO.format(" again"))
        self.assertEqual(self.enqueue("echo", "hi").wait(PATIENCE), "hi again")
        self.assertEqual(worker.stop(), 0)


if __name__ == "__main__":
    unittest.main()
