"""One attempt's view of its job's checkpoints, on the side that has the codec, the store and the connection.

Values enter and leave as plain bytes. Arguments, results and errors can all be pickled, because handler processes call these methods.
"""

from __future__ import annotations

import base64
import itertools
import threading
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Literal

from .._conversion._payloads import CHECKPOINT_THRESHOLD, REFERENCE_BYTES, Payloads
from .._errors import FairlaneError, InvalidArgument, SignalTimeout, body_error, permanent
from .._network._core import Message, dump, from_bytes, logger
from .._requests import MAX_BYTES, MAX_JOBS, oversized
from .._results import LIST_PREREQUISITES, decode_page
from ._child_requests import ChildRequests, Enqueued, Submission
from ._child_results import ChildCache, ChildResults

SAVE = "ResumeService/SaveCheckpoints"
AWAIT = "StepLimitService/AwaitSteps"
LIST = "ResumeService/ListCheckpoints"
ENQUEUE = "ResumeService/EnqueueChildren"
SIGNAL_JOB = "ResumeService/SignalJob"

STEP = "CHECKPOINT_TYPE_STEP"
CURSOR = "CHECKPOINT_TYPE_CURSOR"
CHILD = "CHECKPOINT_TYPE_CHILD"
SIGNAL = "CHECKPOINT_TYPE_SIGNAL"
ERROR = "CHECKPOINT_TYPE_ERROR"
WAIT = "CHECKPOINT_TYPE_WAIT"

MAX_NAME = 128  # bytes
PAGE = 1000  # checkpoints or children in one response
OVERHEAD = 64  # bytes that each checkpoint counts beside its name and value
INLINE_BYTES = 128 << 10  # of a job's checkpoints, after which a store gets every value that is larger than its reference
_PERMANENT_REASONS = ("CHECKPOINT_LIMIT", "TOO_LARGE", "INVALID_ARGUMENT", "PATH_CHANGED")  # another attempt would be rejected again


def check_name(what: str, name: object) -> None:
    """Raise unless the cluster accepts this name for a checkpoint."""
    try:
        valid = isinstance(name, str) and 0 < len(name.encode()) <= MAX_NAME
    except UnicodeEncodeError:
        valid = False
    if not valid:
        problem = f'the name of a {what} is {name!r:.200}; pass a string of 1 to {MAX_NAME} bytes of UTF-8 first, such as "page:7"'
        raise permanent(InvalidArgument(problem))


@dataclass(eq=False, slots=True)
class Record:
    """A step, an error or a wait without its value. See JobCheckpoint in resume.proto."""

    type: str
    name: str
    number: int = 0
    order: int = 0
    after: int = 0
    idle_ms: int = 0
    duration_ms: int = 0
    parent: str = ""
    has_output: bool = False
    echoed: bool = False
    retried: bool = False
    timed_out: bool = False
    hold: float = 0.0  # seconds by which the cluster extends the grace period of a wait
    listed: bool = False  # an earlier attempt recorded it
    fresh: bool = False  # this attempt has saved or polled it
    sent: bool = False  # this attempt has sent all fields of the wait
    shown: bool = False  # this attempt has written its output


def _record(saved: Message) -> Record:
    number, order, after, idle, duration = (int(saved.get(name, 0)) for name in ("number", "order", "after", "idleMs", "durationMs"))
    flags = (bool(saved.get(name)) for name in ("output", "echoed", "retried", "timedOut"))
    record = Record(saved["type"], saved["name"], number, order, after, idle, duration, saved.get("parent", ""), *flags)
    record.listed = True
    return record


class Checkpoints(ABC):
    """Thread-safe. The methods block. ``job`` is the job's ID, ``count`` its number of checkpoints, and ``records`` of replay records."""

    def __init__(self, job: int, count: int, records: int, payloads: Payloads, cache: ChildCache | None = None) -> None:
        self._results = ChildResults(job, cache or ChildCache())
        self._enqueues = ChildRequests()
        self._job = job
        self._payloads = payloads
        self._loaded = not count and not records
        self._listing = {"limit": PAGE, "replay": True} if records else {"limit": PAGE}
        self._replay = records > 0  # the cluster is known to have the fields for replays
        self._bytes = 0  # of the known checkpoints
        self._warned: set[str] = set()
        self._loading = threading.Lock()
        self._known: dict[tuple[str, str], Message] = {}  # by type and name, with values as they are stored
        self._lock = threading.Lock()
        self._sequence = itertools.count(1)

    @abstractmethod
    def _send(self, method: str, message: Message) -> Message:
        """Send a request on behalf of the claim, and return the response."""

    @abstractmethod
    def _confirm(self) -> None:
        """Raise unless the claim is known to be live."""

    def release(self) -> None:
        """Stop the handler, so that the job is released. Only a worker that is shutting down does so."""
        raise NotImplementedError

    def report_busy(self, busy_ms: str) -> None:  # noqa: B027
        """Report in the background that a branch continued after its suspended handler had ended. Only a worker does so."""

    def warn(self, message: str) -> None:
        """Log a warning about the job, once."""
        if message not in self._warned:
            self._warned.add(message)
            logger.warning("job %d: %s", self._job, message)

    def in_memory(self) -> bool:
        """Report whether the checkpoints can be read without blocking. A codec can block too, as on a key service."""
        return self._loaded and not self._payloads.active

    def _load(self) -> dict[tuple[str, str], Message]:
        with self._loading:
            after = ""
            while not self._loaded:
                after = self._list({**self._listing, "after": after})
                self._loaded = not after
        return self._known

    def _find(self, type: str, name: str) -> Message | None:
        return self._load().get((type, name))

    def _list(self, selection: Message) -> str:
        page = self._send(LIST, {"id": str(self._job), "values": True, **selection})
        for one in page.get("checkpoints", ()):
            self._keep(one)
            if one["type"] == CHILD and not one.get("needsRetry"):
                self._results.unread.add(int(one["child"]))
        return page.get("nextAfter", "")

    def _keep(self, new: Message) -> None:
        """Keep the version with the highest sequence, as the cluster does. This attempt's saves are at least as new as a listing."""
        with self._lock:
            old = self._known.get((new["type"], new["name"]))
            if not old or old.get("sequence", 0) < new.get("sequence", 0):
                self._known[new["type"], new["name"]] = new
                self._bytes += _size(new) - (_size(old) if old else 0)

    def _value(self, saved: Message, field: str = "value") -> bytes:
        return self._payloads.decode_result(base64.b64decode(saved.get(field, "")), _label(saved["type"], saved["name"]))

    def _sealed(self, value: bytes, what: str) -> str:
        threshold = CHECKPOINT_THRESHOLD if self._bytes < INLINE_BYTES else REFERENCE_BYTES
        return from_bytes(self._payloads.encode_checkpoint(value, what, threshold))

    def records(self) -> list[Record]:
        """List the job's steps, errors and waits."""
        return [_record(one) for (type, _), one in self._load().copy().items() if type in (STEP, ERROR, WAIT)]

    def read(self, type: str, name: str) -> tuple[bytes, bytes]:
        """Return the value and the output of a saved step or error."""
        saved = self._known[type, name]
        return self._value(saved), self._value(saved, "output")

    def begin_step(self) -> tuple[bool, bool]:
        """Confirm the claim before a step's function. Report whether the job must be released instead, and whether steps need grants."""
        self._confirm()
        return False, False

    def try_begin_step(self) -> tuple[bool, bool] | None:
        """Like ``begin_step``, but return None instead of blocking."""
        return False, False

    def enter_step(self, step: int, parent: int, replays: bool) -> bool:
        """Count a step that needs a grant, and report whether it may start. This sends no request."""
        raise NotImplementedError

    def await_grant(self, step: int) -> Literal["start", "wait", "release"]:
        """Wait briefly for a grant, and say what the step should do."""
        raise NotImplementedError

    def leave_step(self, step: int) -> None:
        """Stop counting a step. This sends no request."""
        raise NotImplementedError

    def note_step(self, step: int, name: str = "", ancestors: Sequence[int] = ()) -> None:  # noqa: B027
        """Note that a step's function starts or, without a name, has ended. This does not block."""

    def _stamp(self) -> Message:
        return {"sequence": str(next(self._sequence))}

    def can_replay(self) -> bool:
        """Report whether the cluster records errors and waits."""
        if not self._replay:
            self._confirm()
        return self._replay

    def cursor(self, name: str) -> tuple[bytes | None, int]:
        """Return a cursor's value, or None if it has never been saved, and its order if an earlier attempt saved it."""
        saved = self._find(CURSOR, name)
        return (self._value(saved), int(saved.get("order", 0))) if saved else (None, 0)

    def has_signal(self, name: str) -> bool:
        """Report whether ``signal`` needs no request."""
        return (SIGNAL, name) in self._known

    def signal(self, name: str) -> bytes | None:
        """Return a signal's value, or None if it has not arrived. Raises SignalTimeout."""
        if not self._find(SIGNAL, name):
            self._list({"type": SIGNAL, "name": name})
        saved = self._known.get((SIGNAL, name))
        if saved and saved.get("timedOut"):
            raise SignalTimeout(name)
        return self._value(saved) if saved else None

    def exchange(self, fields: Message) -> Message:
        """Send a SaveCheckpoints request, and return the response."""
        stamp = self._stamp()
        try:
            response = self._send(SAVE, {**stamp, **fields, **({"replay": True} if self._replay else {})})
        except FairlaneError as error:
            _classify(error)
            raise
        for new in fields.get("checkpoints", ()):
            self._keep({**new, "sequence": int(stamp["sequence"])})
        for wait in fields.get("waits", ()):
            self._results.refresh(wait.get("children", ()))
        self._results.keep(response.pop("children", ()))
        if response.get("warning"):
            self.warn(response["warning"])
        return response

    def save(
        self,
        type: str,
        name: str,
        value: bytes,
        duration_ms: int = 0,
        position: Message | None = None,
        output: bytes = b"",
        waits: Sequence[Message] = (),
    ) -> Message:
        """Store a step, an error or a cursor, and poll ``waits``. An older cluster gets no error, position or output."""
        if type == ERROR and not self._replay:
            return {}
        what = _label(type, name)
        try:
            new = {"type": type, "name": name, "value": self._sealed(value, what), "durationMs": str(duration_ms)}
        except FairlaneError as error:
            _classify(error)
            raise
        if self._replay and position:
            new.update(position)
        if self._replay and output:
            try:
                new["output"] = self._sealed(output, f"output of the {what}")
            except FairlaneError as error:
                self.warn(f"the {what} is saved without its output, so a replay will omit that: {error}")
        return self.exchange({"checkpoints": [new], **({"waits": waits} if waits else {})})

    def existing_children(self, kinds: Mapping[str, str]) -> dict[str, int]:
        """Given names and kinds of children, return the first IDs of those that need no request."""
        ids: dict[str, int] = {}
        for name, kind in kinds.items():
            saved = self._find(CHILD, name)
            if saved and saved["kind"] != kind:
                problem = f"the child {name!r} already exists with the kind {saved['kind']}, not {kind}; give the new child another name"
                raise permanent(InvalidArgument(problem))
            if saved and not saved.get("needsRetry"):
                ids[name] = int(saved["child"])
        return ids

    def enqueue(self, jobs: Mapping[str, Message]) -> Enqueued:
        """Create children by name, in order, until one is rejected."""
        submission = self.submit(jobs)
        self.flush()
        return submission.outcome or self.send_children(submission.children)

    def submit(self, jobs: Mapping[str, Message]) -> Submission:
        """Queue children for the next ``flush``. This sends no request."""
        try:
            submission = Submission([{"name": name, "job": self._encoded(job)} for name, job in jobs.items()])
        except FairlaneError as error:
            return Submission((), Enqueued([], _classify(error)))
        self._enqueues.queued.append(submission)
        return submission

    def flush(self) -> None:
        """Send the queued children."""
        self._enqueues.flush(self.send_children)

    def send_children(self, children: Sequence[Message]) -> Enqueued:
        """Send NewChild messages, in order, until one is rejected. They are safe to resend."""
        ids: list[int] = []
        try:
            for request in _requests(children):
                response = self._send(ENQUEUE, {"children": request})
                for child, id in zip(request, response.get("ids", ()), strict=False):
                    self._known[CHILD, child["name"]] = {"kind": child["job"]["kind"], "child": id}
                    ids.append(int(id))
                if response.get("error"):
                    return Enqueued(ids, _classify(body_error(response["error"])), int(response.get("unfinished", 0)))
        except FairlaneError as error:
            return Enqueued(ids, _classify(error))
        return Enqueued(ids)

    def _encoded(self, job: Message) -> Message:
        job = self._payloads.encode_job(job)
        if error := oversized(job):
            raise error
        return job

    def read_children(self, ids: Sequence[int], results: bool) -> Message:
        """Read the first page of the current jobs of up to 1,000 children, by ascending first ID."""
        return decode_page(self._payloads, self._results.page(ids, results, lambda request: self._send(LIST_PREREQUISITES, request)))

    def known_children(self, ids: Sequence[int]) -> list[Message]:
        """Return finished children that need no request."""
        return decode_page(self._payloads, {"jobs": self._results.known(ids).values()})["jobs"]


def _label(type: str, name: str) -> str:
    return f"{type.rpartition('_')[2].lower()} {name!r}"


def _size(checkpoint: Message) -> int:
    return OVERHEAD + len(checkpoint["name"]) + (len(checkpoint.get("value", "")) + len(checkpoint.get("output", ""))) * 3 // 4


def _classify(error: FairlaneError) -> FairlaneError:
    return permanent(error) if error.reason in _PERMANENT_REASONS else error


def _requests(children: Sequence[Message]) -> list[list[Message]]:
    """Split children so that each request meets the cluster's limits."""
    requests: list[list[Message]] = []
    total = 0
    for child in children:
        size = len(dump(child)) + len(",") if len(children) > 1 else 0
        if not requests or len(requests[-1]) == MAX_JOBS or total + size > MAX_BYTES:
            requests.append([])
            total = 0
        requests[-1].append(child)
        total += size
    return requests
