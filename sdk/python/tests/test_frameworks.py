"""Jobs share neither Flask's context nor Sentry's scope. Each worker is a program, because importing these changes every worker."""

import json
import os
import re
import sqlite3
import unittest
from contextlib import closing
from unittest import mock

import postgres
from hosting import PATIENCE, HostingTest, first_output, until
from optional import needs
from programs import DOCS
from sentry_server import SentryServer

from fairlane import JobError, Task

FLASK = """
import asyncio, os, sys, time
from flask import Flask, g, has_app_context
from flask_sqlalchemy import SQLAlchemy
from sqlalchemy import text
from fairlane import Client, Run, Worker, task

app = Flask("shop")
app.config["SQLALCHEMY_DATABASE_URI"] = os.environ.get("SHOP", "sqlite:///" + os.environ["HOSTING"] + "/shop.db")
db = SQLAlchemy(app)
torn_down = []

@app.teardown_appcontext
def teardown(error):
    if "name" in g:
        torn_down.append([g.name, error and type(error).__name__])
    if g.get("name") == "bad teardown":
        raise OSError("in the teardown")

if "unpushed" not in sys.argv:
    app.app_context().push()

def use(name):
    if name == "push":
        app.app_context().push()
    seen = [g.get("name"), db.session.info.get("name")]
    g.name = db.session.info["name"] = name
    if name == "fail":
        raise KeyError(name)
    return seen

@task("coroutine")
async def coroutine(name):
    return await asyncio.to_thread(use, name)

@task("report")
def report(args):
    return [has_app_context(), torn_down]

@task("read")
def read(args, run: Run):
    one = db.session.scalar(text("select 1"))
    run.write("read\\n")
    while args and not os.path.exists(os.environ["HOSTING"] + "/" + args):
        time.sleep(0.01)
    return [one, len(db.session.registry.registry)]

@task("plain")
def plain(name):
    return use(name)

if __name__ == "__main__":
    Worker(Client(), os.environ["LANES"], [plain, coroutine, report, read], processes="processes" in sys.argv).run()
"""

BLOG = """
import os
from flask import Flask
from flask_sqlalchemy import SQLAlchemy

app = Flask("blog")
app.config["SQLALCHEMY_DATABASE_URI"] = "sqlite:///" + os.environ["HOSTING"] + "/blog.db"
db = SQLAlchemy(app)

class Post(db.Model):
    id = db.Column(db.Integer, primary_key=True)
    published = db.Column(db.Boolean)

with app.app_context():
    db.create_all()
    db.session.add(Post(id=1))
    db.session.commit()
"""

SENTRY = """
import asyncio, logging, os, signal, sys
import sentry_sdk
from fairlane import Client, Run, Worker, task

def work(args, run):
    how, email = args
    if email:
        sentry_sdk.set_user({"email": email})
        sentry_sdk.add_breadcrumb(message=email)
    if how == "crash":
        os.kill(os.getpid(), signal.SIGKILL)
    elif how == "hang":
        run.stopped(600)
    elif how == "log":
        logging.error("logged by the handler")
    elif how == "fail":
        raise KeyError(email)

@task("plain")
def plain(args, run: Run):
    work(args, run)

@task("coroutine")
async def coroutine(args, run: Run):
    await asyncio.to_thread(work, args, run)

if __name__ == "__main__" or "only_main" not in sys.argv:
    sentry_sdk.init(sys.argv[1])
    sentry_sdk.set_tag("region", "eu")

if __name__ == "__main__":
    Worker(Client(), os.environ["LANES"], [plain, coroutine], processes="processes" in sys.argv).run()
"""


class FrameworkTest(HostingTest):
    def stop(self, program):
        program.terminate()
        self.assertEqual(program.wait(PATIENCE), 0, (self.directory / "stderr").read_text())


@needs("flask_sqlalchemy")
class FlaskTest(FrameworkTest):
    def test_each_job_has_a_context_that_is_torn_down(self):
        for mode in ("threads", "processes"):
            with self.subTest(mode):
                program = self.program(FLASK, mode)
                for kind, name in (("plain", "a"), ("coroutine", "b"), ("plain", "push"), ("plain", "c")):
                    self.assertEqual(self.result(Task(kind), name), [None, None])
                self.assertIn("KeyError", self.error(Task("plain"), "fail"))
                expected = [["a", None], ["b", None], ["push", None], ["c", None], ["fail", "KeyError"]]
                self.assertEqual(self.result(Task("report")), [True, expected])
                self.assertIn("in the teardown", self.error(Task("plain"), "bad teardown"))  # it may have been a commit
                self.stop(program)

    def test_a_context_that_a_handler_pushes_ends_with_it(self):
        self.program(FLASK, "unpushed")
        self.assertEqual([self.result(Task("plain"), "push") for _ in range(2)], [[None, None]] * 2)
        self.assertEqual(self.result(Task("report")), [False, [["push", None]] * 2])

    def test_the_guide(self):
        [jobs] = re.findall(r"```python\n# jobs.py\n(.*?)```", (DOCS / "flask.md").read_text(), re.S)
        (self.directory / "jobs.py").write_text(jobs)
        (self.directory / "blog.py").write_text(BLOG)
        program = self.program("import runpy; runpy.run_module('fairlane', run_name='__main__')", "worker", "jobs", "--lanes=posts:4")
        self.client.enqueue(Task("publish"), 1, queue="posts").wait(PATIENCE)
        self.stop(program)
        with closing(sqlite3.connect(self.directory / "blog.db")) as database:
            self.assertEqual(database.execute("select published from post").fetchall(), [(1,)])

    @needs("psycopg")
    @unittest.skipUnless(postgres.binaries() or os.environ.get("CI"), "PostgreSQL is not installed")
    def test_a_result_survives_a_connection_that_breaks_after_its_last_query(self):
        database = postgres.Postgres("shop")
        self.addCleanup(database.close)
        self.enter(mock.patch.dict(os.environ, database.environment, SHOP="postgresql+psycopg:///shop"))
        self.program(FLASK)
        job = self.enqueue(Task("read"), "restarted")
        first_output(job)
        database.stop()
        database.start()
        (self.directory / "restarted").touch()
        self.assertEqual([job.wait(PATIENCE), self.result(Task("read"))], [[1, 1]] * 2)  # and its session is gone


@needs("sentry_sdk")
class SentryTest(FrameworkTest):
    def setUp(self):
        super().setUp()
        self.sentry = SentryServer()
        self.addCleanup(self.sentry.close)

    def fail_job(self, kind, how, email="", **options):
        self.assertRaises(JobError, self.result, Task(kind), [how, email], **options)

    def test_each_permanent_failure_is_one_event_without_the_data_of_other_jobs(self):
        for mode in ("threads", "processes"):
            with self.subTest(mode):
                self.sentry.events.clear()
                program = self.program(SENTRY, self.sentry.dsn, mode)
                for kind in ("plain", "coroutine"):
                    self.result(Task(kind), ["succeed", "ana@example.com"])
                    self.result(Task(kind), ["log", ""])
                    self.fail_job(kind, "fail", "ben@example.com", max_attempts=2, backoff=0)
                self.fail_job("plain", "hang", max_run=0.2)
                if mode == "processes":
                    until(lambda: len(self.sentry.events) == 5)  # before the process that sends them dies
                    self.fail_job("plain", "crash")
                self.stop(program)
                events = sorted(self.sentry.events, key=lambda event: event["timestamp"])
                self.assertEqual([event.get("user", {}).get("email") for event in events[:4]], [None, "ben@example.com"] * 2)
                for event in events:
                    event.pop("exception", None)
                    self.assertNotIn("ana@", json.dumps(event))
                    self.assertEqual(("ben@" in json.dumps(event), event["tags"]["region"]), ("user" in event, "eu"))
                self.assertEqual([event["tags"]["fairlane.kind"] for event in events[:4]], ["plain"] * 2 + ["coroutine"] * 2)
                self.assertEqual(len({event["contexts"]["trace"]["trace_id"] for event in events[:4]}), 4)
                words = ["timed out", "SIGKILL"][: 1 + (mode == "processes")]
                for word, event in zip(words, events[4:], strict=True):
                    self.assertIn(word, event["logentry"]["formatted"])

    def test_the_worker_reports_for_processes_that_have_not_set_up_sentry(self):
        program = self.program(SENTRY, self.sentry.dsn, "processes", "only_main")
        self.fail_job("plain", "fail")
        self.stop(program)
        self.assertEqual([event["exception"]["values"][-1]["type"] for event in self.sentry.events], ["KeyError"])


if __name__ == "__main__":
    unittest.main()
