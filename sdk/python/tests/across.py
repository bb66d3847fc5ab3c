"""The Python side of TestAcrossLanguages in e2e/scenarios, which describes what this program does."""

import hashlib
import json
import sys
import threading
from collections.abc import Sequence
from dataclasses import dataclass

from opentelemetry import trace
from opentelemetry.sdk.trace import ReadableSpan, TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor, SpanExporter, SpanExportResult

from fairlane import Client, DirectoryStore, Worker, task
from fairlane.opentelemetry import Tracing

printing = threading.Lock()


def tell(**fields: object) -> None:
    with printing:
        print(json.dumps(fields), flush=True)


class Printer(SpanExporter):
    def export(self, spans: Sequence[ReadableSpan]) -> SpanExportResult:
        for span in spans:
            assert span.context
            tell(
                name=span.name,
                kind=span.kind.name.lower(),
                trace=f"{span.context.trace_id:032x}",
                span=f"{span.context.span_id:016x}",
                parent=f"{span.parent.span_id:016x}" if span.parent else "",
                attributes=dict(span.attributes or {}),
            )
        return SpanExportResult.SUCCESS


class Reversed:
    def encode(self, data: bytes) -> bytes:
        return data[::-1]

    decode = encode


@dataclass
class Value:
    ids: list[int]
    text: str


@task("across")
def across(value: Value) -> Value:
    with tracer.start_as_current_span("handler in python"):
        return Value(value.ids, f"{value.text} python {value.ids[0]}")


provider = TracerProvider()
provider.add_span_processor(SimpleSpanProcessor(Printer()))
trace.set_tracer_provider(provider)
tracer = trace.get_tracer("test")

directory, *queues = sys.argv[1:]
with Client(store=DirectoryStore(directory), codec=Reversed(), middleware=[Tracing()]) as fl, Worker(fl, "python:1", [across]):
    with tracer.start_as_current_span("request in python"):
        for queue in queues:
            for repeat in (1, 400_000):
                result = fl.enqueue(across, Value([1305412393043492864, 1 - 2**63], "é✓" * repeat), queue=queue).wait()
                digest = hashlib.sha256(result.text.encode()).hexdigest()
                tell(result=f"{queue} {result.ids[0]} {result.ids[1]} {digest}")
    sys.stdin.read()
