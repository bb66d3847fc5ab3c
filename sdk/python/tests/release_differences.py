"""Every edit that the tests of an earlier release need in order to pass against today's package, with its reason.

Each replaces some text, so the rest of that test still runs. No example needs an edit. In addition, releases.py updates
the dotted names of private modules that have moved into a subpackage.
"""

from __future__ import annotations

from typing import NamedTuple


class Difference(NamedTuple):
    file: str
    old: str
    new: str
    reason: str


def _wording(file: str, messages: dict[str, str]) -> list[Difference]:
    return [Difference(file, f'"{old}"', f'"{new}"', "the message has new wording") for old, new in messages.items()]


def _private(file: str, edits: dict[str, str]) -> list[Difference]:
    return [Difference(file, old, new, "the test uses a private name") for old, new in edits.items()]


def _hyphens(*files: str) -> list[Difference]:
    return [Difference(file, 'queue="a-b"', 'queue="a/b"', _HYPHENS) for file in files]


_HYPHENS = "a queue name can now contain a hyphen"
_REJECTED_OUTPUT = Difference(
    "test_reporting.py",
    "self.assertEqual(self.result(talk, 100_000), 100_000)",
    'self.assertIn("OUTPUT_REJECTED", self.error(talk, 100_000))',
    "corrected: a job no longer succeeds with incomplete output",
)

_FC34218 = [
    *_hyphens("test_client.py"),
    *_wording(
        "test_client.py",
        {
            "queue may be meant": "did you mean queue",
            "a zone": "a time zone",
            "with a zone": "with a time zone",
            "args.born is a time without a zone": "args.born is a naive datetime",
            "half a character": "unpaired surrogate",
            "give a name of 1 to 64": "specify a name of 1 to 64",
            "job.json has": "limit for a payload",
            "there is no job 18446744073709551615": "job 18446744073709551615 was not found",
            "want its number": "is not a job ID",
            "no node answers": "no node is reachable",
            "speaks no TLS": "does not use TLS",
            "is no node": "is not a Fairlane node",
            "port alone": "host is missing",
            "path of a socket": "PATH is a Unix socket",
            "no password": "username or password",
            "want a timedelta": "seconds or a timedelta",
        },
    ),
    *_wording(
        "test_values.py",
        {
            "args.a is a time without a zone": "args.a is a naive datetime",
            "half a character": "unpaired surrogate",
            "args has no size": "args is missing size",
            "args.data is 1; want text": "args.data is 1; expected a string",
            "want a number": "expected a number",
            "want a time with its zone": "expected a time with a UTC offset",
            "want 'red'": "expected 'red'",
            "is not JSON": "is not valid JSON",
        },
    ),
    *_wording(
        "test_worker.py",
        {
            "refused": "rejected",
            "at the top of a module": "at the top level of a module",
            "write RetryAfter(timedelta(": "for example RetryAfter(30)",
            "write Snooze(timedelta(": "for example Snooze(30)",
        },
    ),
    *_private(
        "test_client.py",
        {"_address import Route, parse, route": "_address import parse\nfrom fairlane._proxy import Route, route"},
    ),
    *_private(
        "test_values.py",
        {
            "from fairlane._processes import _PipeSink, _run": "from fairlane._child import PipeSink as _PipeSink, portable",
            '_run(nothing, pay, nothing, {"json": "3"}, nothing)': 'None, portable(NoFunds("ana", 3))',
            "fairlane._session import outcome": "fairlane._outcome import outcome",
            "from fairlane._values import dump, load": (
                'dump = lambda value, _: Task("k").message(value, {})["json"]\n'
                'load = lambda text, kind, _: Task("k", kind).read_args({"json": text})'
            ),
            "fairlane._worker import HandlerLoop": "fairlane._loop import HandlerLoop",
            "HandlerLoop(None, None)": "HandlerLoop(None)",
        },
    ),
    Difference("test_client.py", "delay=60", 'delay="60"', "a number of seconds is no longer an error"),
    Difference("test_worker.py", "number: Any = 30", 'number: Any = "30"', "a number of seconds is no longer an error"),
    Difference("test_worker.py", '[task("sum")(untyped)], ', "", "a handler with two arguments is no longer an error"),
    Difference(
        "test_worker.py",
        "(signal.signal, (signal.SIGUSR1, signal.SIG_DFL))",
        '(sys.exit, ("main thread",))',
        "a process imports its tasks in the main thread, so a module can handle signals",
    ),
    Difference(
        "test_worker.py",
        'with Worker(self.client, "where:1", [where], processes=True, lifespan=no_model), self.assertRaises(JobFailed) as caught:\n'
        "            self.client.enqueue(where, None).wait()\n"
        '        self.assertIn("FileNotFoundError: model.bin", str(caught.exception))',
        'self.assertRaises(FileNotFoundError, Worker(self.client, "where:1", [where], processes=True, lifespan=no_model).start)',
        "corrected: a lifespan that raises stops the worker, instead of failing every job",
    ),
    Difference(
        "test_worker.py",
        'job.stream()).endswith(b"aend")',
        'job.stream(allow_gaps=True)).endswith(b"aend")',
        "corrected: a reader that joins the data without looking for gaps gets OUTPUT_DROPPED",
    ),
]

_OBSERVED_STOP = _private("test_lease.py", {"(silent.why, renewed.why)": "(claims.observe(silent), claims.observe(renewed))"})

_246FB86 = [
    *_OBSERVED_STOP,
    _REJECTED_OUTPUT,
    *_private("django_project/builtin_tasks.py", {"_results import _exception_path": "_errors import exception_path as _exception_path"}),
    *(Difference("django_project/builtin_tasks.py", old, old.replace("-", "/"), _HYPHENS) for old in ('queue_name="my-queue"', '["a-b"]')),
    *_hyphens("test_client.py", "test_fake.py", "test_isolation.py", "test_middleware.py"),
    Difference("test_fake.py", '{"queue": "a-b"}', '{"queue": "a/b"}', _HYPHENS),
    *_private("test_failover.py", {"ssl.create_default_context())": "ssl.create_default_context)"}),
    Difference(
        "test_signatures.py",
        'self.assertRaisesRegex(InvalidArgument, "ambiguous", received, lambda args, *, other=1: 0',
        "received(lambda args, *, other=1: []",
        "a value whose keys are parameters is no longer an error, as in fc34218",
    ),
    Difference(
        "test_signatures.py",
        'self.assertRaisesRegex(InvalidArgument, "y receives the Run, so annotate it", received, lambda x, y: 0, 1, 2)',
        "self.assertEqual(received(lambda x, y: (x, y), 1, 2), [1, 2])",
        "two arguments for two unannotated parameters are no longer an error",
    ),
    *(
        Difference(file, old, old.replace("None", "[None]"), "None for a job option is no longer an error")
        for file, old in (("test_signatures.py", '"60", None,'), ("test_batches.py", "1.0, None,"), ("test_flow.py", "(None, 7, [7]"))
    ),
    Difference(
        "test_conversions.py",
        'self.assertLogs("fairlane"), self.assertRaisesRegex(JobFailed, "result is a PartRefund',
        'self.assertWarnsRegex(ValueChangedWarning, "result is a PartRefund',
        "a result that does not match its annotation is stored, as in fc34218, with a warning",
    ),
    Difference(
        "test_containment.py",
        'self.assertEqual(program.wait(PATIENCE), 1)\n        self.assertIn("HANDLERS_LEFT"',
        'self.assertEqual(program.wait(PATIENCE), 0)\n        self.assertIn("HANDLERS_LEFT"',
        "run() returns although handlers are left, as in fc34218, with a warning",
    ),
    Difference(
        "test_fake.py",
        'good, bad = fl.enqueue_many(jobs)\n        self.assertEqual((good.deduplicated, bad.reason), (False, "INVALID_ARGUMENT"))',
        "self.assertRaises(FairlaneError, fl.enqueue_many, jobs)",
        "corrected: like a node, the fake rejects the whole request if one job has an invalid queue name",
    ),
    Difference(
        "test_batches.py",
        "(retry.get().prerequisites.source, retry.get().after), (doomed.id, ())",
        "(retry.get().origin, retry.get().after), (doomed.id, (a.id, bad.id))",
        "corrected: a retry takes the original's place, so it keeps its prerequisites",
    ),
]

_825FA3E3 = [
    Difference(
        "resumable.py",
        'after=[cover]) for name in "ab"})',
        'after=[cover]) for name in "ab"}) if run.attempt > 1 else []',
        "unblocked children keep their place, so all would finish before the parent's retry and it would not be suspended",
    ),
    Difference(
        "test_resume.py",
        """info = self.failure(job)
        self.assertEqual((info.attempt, info.error.partition(":")[0]), (2, "fairlane.QuotaExceeded"))""",
        "self.assertEqual(job.wait(PATIENCE), 0)",
        "a parent that fills its quota can still enqueue a child",
    ),
    *_OBSERVED_STOP,
    _REJECTED_OUTPUT,
    *(
        Difference("test_resume.py", old, new, "corrected: a step's key differs between clusters")
        for old, new in (('f"{job.id}:page"', "mock.ANY"), ('f"{third.id}:page"', "mock.ANY"), ('f"{job.id}:pay"', "self.log.calls[0]"))
    ),
    Difference(
        "resumable.py",
        "    async def other():\n",
        "    async def other():\n        ended.set()\n",
        "a wait now blocks while a step runs, so a step cannot wait until it has raised",
    ),
    *(
        Difference("test_resume.py", old, new, "the test counts requests through a private name, and a wait is now recorded")
        for old, new in (('(2, ["a"], 8)', '(2, ["a"], 12)'), ("(2, 2, 0))", "(2, 2, 3))"), ("(21, 2)", "(3 + 21, 2)"))
    ),
    *_private(
        "test_attempts.py", {"TimedOut, _interrupt, task, testing": "TimedOut, task, testing\nfrom fairlane._workers import _interrupt"}
    ),
    *_private("test_endings.py", {"from fairlane import _interrupt": "from fairlane._workers import _interrupt"}),
    *_private("test_output.py", {"Run, _output, task": "Run, task\nfrom fairlane._workers import _output"}),
]

DIFFERENCES = {"fc34218": _FC34218, "246fb86": _246FB86, "825fa3e3": _825FA3E3}
