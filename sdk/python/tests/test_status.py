"""What a status page reads: the decoded result and the progress."""

import asyncio
import json
import unittest

from hosting import PATIENCE, HostingTest, endpoint, until
from optional import needs

from fairlane import AsyncClient, Chunk, Client, DirectoryStore, JobInfo, QueueInfo, Run, task
from fairlane.testing import FakeClient, FakeRun


class Reversed:
    def encode(self, data):
        return data[::-1]

    decode = encode


@task("echo")
def echo(args):
    return args


@task("raw")
def raw(text: str) -> bytes:
    return text.encode()


@task("report")
def report(fractions: list[float], run: Run, hold: bool = False) -> None:
    for fraction in fractions:
        run.progress(fraction)
    run.write("done")
    run.stopped(PATIENCE * hold)  # only a running job has progress


class ValueTest(HostingTest):
    def test_the_value_is_what_wait_returns(self):
        async def get(job):
            async with AsyncClient(endpoint(), **options) as client:
                return await client.job(job.id).get()

        for options in ({}, {"codec": Reversed(), "store": DirectoryStore(self.directory, threshold=0)}):
            self.client = self.enter(Client(endpoint(), **options))
            jobs = [self.enqueue(echo, value) for value in ({"a": [1]}, "text", 0, None, b"\xff")]
            self.assertIsNone(jobs[0].get().value)
            with self.worker(echo):
                values = [job.wait(PATIENCE) for job in jobs]
            self.assertEqual([job.get().value for job in jobs], values)
            self.assertEqual((asyncio.run(get(jobs[0])).value, jobs[0].get().result), ({"a": [1]}, b'{"a":[1]}'))
            self.assertEqual([one.job.value for one in self.enqueue(echo, after=jobs, queue="nobody").results()], values)
        self.assertEqual(FakeClient([echo], eager=True).enqueue(echo, [1]).get().value, [1])

    def test_a_result_that_cannot_be_decoded_has_no_value(self):
        plain, self.client = self.client, self.enter(Client(endpoint(), store=DirectoryStore(self.directory, threshold=0)))
        with self.worker(echo):
            job = self.enqueue(echo, 1)
            job.wait(PATIENCE)
        for path in self.directory.iterdir():
            path.unlink()
        for info in (job.get(), plain.job(job.id).get()):
            self.assertEqual((info.state, info.value, info.result[:4]), ("succeeded", None, b"\0fls"))

    @needs("pydantic")
    def test_pydantic_accepts_the_records(self):
        import pydantic

        with self.worker(report):
            job = self.enqueue(report, [1], lease=60)
            chunk = list(job.stream())[-1]
        for cls, record, field in (
            (JobInfo, job.get(), "options"),
            (QueueInfo, self.client.queue(self.queue), "counts"),
            (Chunk, chunk, "data"),
        ):
            self.assertTrue(pydantic.TypeAdapter(cls).dump_python(record, mode="json", warnings="error")[field])

    @needs("fastapi", "flask")
    def test_status_routes(self):
        import fastapi
        import flask

        api, site = fastapi.FastAPI(), flask.Flask(__name__)

        @api.get("/untyped/{id}")
        def untyped(id: int):
            return self.client.job(id).get()

        @api.get("/typed/{id}")
        def typed(id: int) -> JobInfo:
            return self.client.job(id).get()

        @site.get("/<int:id>")
        def status(id):
            info = self.client.job(id).get()
            return {"state": info.state, "progress": info.progress, "value": info.value}

        async def fetch(path):
            sent = asyncio.Queue()
            await api({"type": "http", "method": "GET", "path": path, "query_string": b"", "headers": []}, None, sent.put)
            self.assertEqual(sent.get_nowait()["status"], 200)
            return json.loads(sent.get_nowait()["body"])

        with self.worker(raw):
            for text, value in (("not JSON", "not JSON"), ("NaN", "NaN"), ('"\\ud800"', '"\\ud800"'), ('{"a":1}', {"a": 1})):
                job = self.enqueue(raw, text)
                job.wait(PATIENCE)
                for route in ("untyped", "typed"):
                    got = asyncio.run(fetch(f"/{route}/{job.id}"))
                    self.assertEqual((got["value"], got["result"]), (value, text))
        self.assertEqual(site.test_client().get(f"/{job.id}").json, {"state": "succeeded", "progress": None, "value": {"a": 1}})


class ProgressTest(HostingTest):
    def test_a_percentage_is_clamped_with_one_warning_for_each_worker(self):
        for options in ({}, {"processes": True, "jobs_per_process": 1}):
            self.records.clear()
            with self.worker(report, **options):
                jobs = [self.enqueue(report, fractions) for fractions in ([-0.005, 1.005], [42, 43], [-1])]
                held = self.client.enqueue(report.with_args([42], hold=True), queue=self.queue)
                self.assertEqual(until(lambda held=held: held.get().progress).fraction, 1)
                held.cancel()
            (warning,) = self.logged("progress")
            self.assertRegex(warning, f"job {jobs[1].id} report reported the progress 42.*done / total.*0.42")

    def test_the_fakes_warn_too(self):
        one = task("report")(report.handler)
        fake = FakeClient([one], eager=True)
        for _ in range(2):
            fake.enqueue(one, [-0.5])
        one([42, 43], FakeRun())
        self.assertEqual(len(self.logged("done / total")), 2)


if __name__ == "__main__":
    unittest.main()
