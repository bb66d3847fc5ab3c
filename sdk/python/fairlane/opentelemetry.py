"""OpenTelemetry tracing: one trace from the enqueue to the handler. It requires the package ``opentelemetry-api``."""

from __future__ import annotations

import asyncio
from collections.abc import Generator, Sequence
from contextlib import AbstractContextManager, contextmanager
from typing import Any
from weakref import WeakKeyDictionary

from opentelemetry import trace
from opentelemetry.context import Context
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from . import Cancelled, Draining, GiveBack, Middleware, OutgoingJob, Run, Snooze, Suspended, __version__
from ._resumption._enclosing import enclosing_step
from ._run import decisive

__all__ = ["Tracing"]

# Not the global propagator, which would also store baggage in the job, where other users of the cluster might read it.
_PROPAGATOR = TraceContextTextMapPropagator()
_NOT_ERRORS = (Snooze, Suspended, GiveBack, Cancelled, Draining, asyncio.CancelledError)
# The spans of attempts and steps, for a step in a thread that has not inherited the current span.
_spans: WeakKeyDictionary[object, trace.Span] = WeakKeyDictionary()


class Tracing(Middleware):
    """Creates a span for each enqueue call, attempt and step that runs: ``Client(middleware=[Tracing()])``.

    It uses the global tracer provider of each process, so set that in a module which child processes import too.
    """

    @contextmanager
    def around_enqueue(self, jobs: Sequence[OutgoingJob]) -> Generator[None, None, None]:
        queues = {job.options.get("queue") or job.task.defaults.get("queue") or "default" for job in jobs}
        with _span("send", trace.SpanKind.PRODUCER, _only(queues), _only({job.task.kind for job in jobs}), {}) as span:
            for job in jobs:
                _PROPAGATOR.inject(job.trace)
            yield
            if len(jobs) != 1:
                span.set_attribute("messaging.batch.message_count", len(jobs))
            elif jobs[0].id:
                span.set_attribute("messaging.message.id", str(jobs[0].id))
            if error := next((job.error for job in jobs if job.error), None):
                _record(span, error)

    @contextmanager
    def around_handler(self, run: Run) -> Generator[None, None, None]:
        attributes = {"messaging.message.id": str(run.id), "fairlane.job.attempt": run.attempt}
        parent = _PROPAGATOR.extract(run.job.trace, Context())
        with _span("process", trace.SpanKind.CONSUMER, run.queue, run.job.kind, attributes, parent) as span:
            _spans[run] = span
            yield

    @contextmanager
    def around_step(self, run: Run, name: str) -> Generator[None, None, None]:
        step = enclosing_step(run._resuming().sequencer.id)
        outer, parent = _spans.get((step and step.parent) or run), None
        if outer and outer.get_span_context().trace_id != trace.get_current_span().get_span_context().trace_id:
            parent = trace.set_span_in_context(outer)
        with _current(f"step {name}", trace.SpanKind.INTERNAL, {"fairlane.step.name": name}, parent) as span:
            if step:
                _spans[step] = span
            yield


def _only(values: set[str]) -> str:
    return next(iter(values)) if len(values) == 1 else ""


def _span(
    operation: str, span_kind: trace.SpanKind, queue: str, kind: str, attributes: dict[str, Any], parent: Context | None = None
) -> AbstractContextManager[trace.Span]:
    attributes = {
        "messaging.system": "fairlane",
        "messaging.operation.name": operation,
        "messaging.operation.type": operation,
        "messaging.destination.name": queue,
        "fairlane.job.kind": kind,
        **attributes,
    }
    return _current(f"{operation} {queue}".strip(), span_kind, attributes, parent)


@contextmanager
def _current(title: str, kind: trace.SpanKind, attributes: dict[str, Any], parent: Context | None) -> Generator[trace.Span, None, None]:
    with trace.get_tracer("fairlane", __version__).start_as_current_span(
        title,
        parent,
        kind,
        {name: value for name, value in attributes.items() if value},
        record_exception=False,
        set_status_on_exception=False,
    ) as span:
        try:
            yield span
        except BaseException as error:
            if isinstance(interruption := decisive(error), _NOT_ERRORS):
                span.set_attribute("fairlane.job.interrupted_by", type(interruption).__name__)
                raise
            _record(span, error)
            raise


def _record(span: trace.Span, error: BaseException) -> None:
    span.record_exception(error)
    span.set_attribute("error.type", f"{type(error).__module__}.{type(error).__qualname__}".removeprefix("builtins."))
    span.set_status(trace.StatusCode.ERROR, f"{type(error).__name__}: {error}")
