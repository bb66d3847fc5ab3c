"""One trace from the enqueue to the handler, with the real OpenTelemetry SDK."""

import json
import re
import unittest
import uuid

from cluster import shared
from optional import needs
from programs import DOCS, PATIENCE, ProgramTest, until

from fairlane import Client, Task

APPLICATION = """
    import os
    from concurrent.futures import ThreadPoolExecutor
    from opentelemetry import baggage, context, trace
    from opentelemetry.sdk.trace import TracerProvider
    from opentelemetry.sdk.trace.export import BatchSpanProcessor, ConsoleSpanExporter
    from fairlane import Client, JobFailed, NewJob, Run, Snooze, task
    from fairlane.opentelemetry import Tracing

    # The batch is exported only when the process exits.
    exporter = ConsoleSpanExporter(out=open(f"{os.getpid()}.spans", "w"), formatter=lambda span: span.to_json(None) + "\\n")
    trace.set_tracer_provider(TracerProvider())
    trace.get_tracer_provider().add_span_processor(BatchSpanProcessor(exporter, schedule_delay_millis=600_000))
    tracer = trace.get_tracer("app")
    client = Client(middleware=[Tracing()])

    @task("leaf", queue=os.environ["QUEUE"])
    def leaf(run: Run) -> None:
        def in_thread(name, function):
            with ThreadPoolExecutor() as pool:
                pool.submit(run.step, name, function).result()

        in_thread("outer", lambda: in_thread("inner", lambda: tracer.start_span("call").end()))

    @task("nap", queue=os.environ["QUEUE"])
    async def nap(text: str, run: Run) -> list:
        if run.attempt == 1:
            raise Snooze(0)
        await run.aio.step("once", int)
        await run.aio.wait_for([await run.aio.enqueue("child", leaf)])
        with tracer.start_as_current_span("inside"):
            return [sorted(run.job.trace), dict(baggage.get_all())]

    @task("fail", queue=os.environ["QUEUE"], max_attempts=1)
    def fail(text: str, run: Run) -> None:
        def look_up():
            raise KeyError(text)

        run.step("look up", look_up)

    if __name__ == "__main__":
        context.attach(baggage.set_baggage("secret", "hunter2"))
        with tracer.start_as_current_span("request"):
            job = client.enqueue(nap, "a", idempotency_key=os.environ["QUEUE"])
        assert job.wait(90) == [["traceparent"], {}], job.wait()
        with tracer.start_as_current_span("second request"):
            again = client.enqueue(nap, "a", idempotency_key=os.environ["QUEUE"])
        assert (again.id, again.deduplicated) == (job.id, True)
        failing, refused = client.enqueue_many([NewJob.of(fail, "b"), NewJob.of(nap, "c", idempotency_key=os.environ["QUEUE"])])
        try:
            failing.wait(90)
        except JobFailed:
            print(job.id)
"""


@needs("opentelemetry")
class TracingTest(ProgramTest):
    def setUp(self):
        super().setUp()
        self.environment["FAIRLANE_ENDPOINTS"] = ",".join(shared().endpoints)

    def cluster_keeps_traces(self):
        cluster, trace = shared(), {"traceparent": f"00-{'1' * 32}-{'2' * 16}-01"}
        job = {"kind": "probe", "queue": self.queue, "trace": trace, "idempotencyKey": str(uuid.uuid4())}
        id = cluster.call(cluster.leader(), "JobService/Enqueue", job=job)["id"]
        with Client(*cluster.endpoints) as client:
            client.job(id).cancel()
            return client.job(id).get().trace

    def check(self, *flags):
        until(self.cluster_keeps_traces, "a new cluster to enable its newest format")
        self.write("app.py", APPLICATION)
        worker = self.start("-m", "fairlane", "worker", "app", "--client", "app:client", "--lanes", f"{self.queue}:1", *flags)
        job = self.succeed("app.py").strip()
        self.assertEqual(worker.stop(), 0, worker.output)
        spans = [json.loads(line) for path in self.directory.glob("*.spans") for line in path.read_text().splitlines()]

        def children(parent):
            found = [span for span in spans if span["parent_id"] == parent["context"]["span_id"]]
            self.assertTrue(all(span["context"]["trace_id"] == parent["context"]["trace_id"] for span in found))
            return sorted(found, key=lambda span: span["attributes"].get("fairlane.job.attempt", 0))

        (send,) = children(next(span for span in spans if span["name"] == "request"))
        snoozed, suspended, done = children(send)
        common = {"messaging.system": "fairlane", "messaging.destination.name": self.queue, "messaging.message.id": job}
        for span, operation, kind in ((send, "send", "PRODUCER"), (snoozed, "process", "CONSUMER"), (done, "process", "CONSUMER")):
            self.assertEqual((span["name"], span["kind"]), (f"{operation} {self.queue}", f"SpanKind.{kind}"))
            self.assertEqual((span["status"], span["events"]), ({"status_code": "UNSET"}, []))
            self.assertLessEqual({**common, "messaging.operation.type": operation}.items(), span["attributes"].items())
        self.assertEqual(snoozed["attributes"]["fairlane.job.interrupted_by"], "Snooze")
        self.assertEqual(
            (suspended["attributes"]["fairlane.job.interrupted_by"], suspended["status"]["status_code"]), ("Suspended", "UNSET")
        )
        send_child, once = sorted(children(suspended), key=lambda span: span["name"])
        self.assertEqual((once["name"], once["kind"]), ("step once", "SpanKind.INTERNAL"))
        self.assertEqual(once["attributes"], {"fairlane.step.name": "once"})
        (span,) = children(send_child)
        for name in ("step outer", "step inner", "call"):
            (span,) = children(span)
            self.assertEqual(span["name"], name)
        self.assertEqual([span["attributes"]["fairlane.job.kind"] for span in children(send_child)], ["leaf"])
        self.assertEqual([span["name"] for span in children(done)], ["inside"])

        (batch,) = (span for span in spans if span["attributes"].get("messaging.batch.message_count") == 2)
        self.assertIn("FL1216", batch["status"]["description"])
        (failed,) = children(batch)
        self.assertEqual((failed["status"]["status_code"], failed["attributes"]["error.type"]), ("ERROR", "KeyError"))
        self.assertIn("raise KeyError(text)", failed["events"][0]["attributes"]["exception.stacktrace"])
        (step,) = children(failed)
        self.assertEqual((step["status"]["status_code"], step["attributes"]["error.type"]), ("ERROR", "KeyError"))

    def test_in_threads(self):
        self.check()

    def test_in_processes_that_are_recycled_or_shut_down(self):
        self.check("--processes", "--jobs-per-process", "2")

    def test_guide_with_a_job_that_has_no_trace(self):
        for name, text in re.findall(r"```python\n# (\w+\.py)\n(.*?)```", (DOCS / "python-worker.md").read_text(), re.S):
            self.write(name, text)
        worker = self.start("-m", "fairlane", "worker", "tasks", "--client", "traced:client", "--lanes", f"{self.queue}:1")
        with Client(*shared().endpoints) as client:
            self.assertEqual(client.enqueue(Task("greet"), "Ana", queue=self.queue).wait(PATIENCE), "Hello Ana")
        self.assertEqual(worker.stop(), 0)
        self.assertIn(f'"name": "process {self.queue}"', worker.output)


if __name__ == "__main__":
    unittest.main()
