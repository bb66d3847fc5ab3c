"""One attempt's view of its job's checkpoints, on the side that has the codec, the store and the connection.

Values enter and leave as plain bytes. Arguments, results and errors can all be pickled, because handler processes call these methods.
"""

from __future__ import annotations

import base64
import itertools
import threading
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from .._conversion._payloads import Payloads
from .._errors import FairlaneError, InvalidArgument, SignalTimeout, body_error, permanent
from .._network._core import Message, dump, from_bytes
from .._requests import MAX_BYTES, MAX_JOBS, oversized
from .._results import LIST_PREREQUISITES, decode_page

SAVE = "ResumeService/SaveCheckpoints"
LIST = "ResumeService/ListCheckpoints"
ENQUEUE = "ResumeService/EnqueueChildren"
SIGNAL_JOB = "ResumeService/SignalJob"

STEP = "CHECKPOINT_TYPE_STEP"
CURSOR = "CHECKPOINT_TYPE_CURSOR"
CHILD = "CHECKPOINT_TYPE_CHILD"
SIGNAL = "CHECKPOINT_TYPE_SIGNAL"

MAX_NAME = 128  # bytes
PAGE = 1000  # checkpoints or children in one response
QUOTA_REASONS = ("QUOTA_EXCEEDED", "STATE_FULL")
_PERMANENT_REASONS = ("CHECKPOINT_LIMIT", "TOO_LARGE", "INVALID_ARGUMENT")  # another attempt would be rejected again


def check_name(what: str, name: object) -> None:
    """Raise unless the cluster accepts this name for a checkpoint."""
    try:
        valid = isinstance(name, str) and 0 < len(name.encode()) <= MAX_NAME
    except UnicodeEncodeError:
        valid = False
    if not valid:
        problem = f'the name of a {what} is {name!r:.200}; pass a string of 1 to {MAX_NAME} bytes of UTF-8 first, such as "page:7"'
        raise permanent(InvalidArgument(problem))


class Enqueued(NamedTuple):
    """The first IDs of the children before the first one that was rejected."""

    ids: list[int]
    error: FairlaneError | None = None
    unfinished: int = 0
    """The number of the job's children that have not ended."""


class Checkpoints(ABC):
    """Thread-safe. The methods block. ``job`` is the job's ID, and ``count`` the number of checkpoints that its claim reported."""

    def __init__(self, job: int, count: int, payloads: Payloads) -> None:
        self._job = job
        self._payloads = payloads
        self._loaded = not count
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

    def _find(self, type: str, name: str) -> Message | None:
        with self._loading:
            after = ""
            while not self._loaded:
                after = self._list({"limit": PAGE, "after": after})
                self._loaded = not after
        return self._known.get((type, name))

    def _list(self, selection: Message) -> str:
        page = self._send(LIST, {"id": str(self._job), "values": True, **selection})
        for one in page.get("checkpoints", ()):
            self._known.setdefault((one["type"], one["name"]), one)  # this attempt's own saves are at least as new
        return page.get("nextAfter", "")

    def _value(self, what: str, saved: Message) -> bytes:
        return self._payloads.decode_result(base64.b64decode(saved.get("value", "")), f"{what} {saved['name']!r}")

    def begin_step(self, name: str) -> bytes | None:
        """Return a step's saved value, or None if its function may run now."""
        if saved := self._find(STEP, name):
            return self._value("step", saved)
        self._confirm()
        return None

    def cursor(self, name: str) -> bytes | None:
        """Return a cursor's value, or None if it has never been saved."""
        saved = self._find(CURSOR, name)
        return self._value("cursor", saved) if saved else None

    def signal(self, name: str) -> bytes | None:
        """Return a signal's value, or None if it has not arrived. Raises SignalTimeout."""
        if not self._find(SIGNAL, name):
            self._list({"type": SIGNAL, "name": name})
        saved = self._known.get((SIGNAL, name))
        if saved and saved.get("timedOut"):
            raise SignalTimeout(name)
        return self._value("signal", saved) if saved else None

    def save(self, type: str, name: str, value: bytes, duration_ms: int = 0) -> None:
        """Store a step or a cursor, and return after the commit."""
        try:
            stored = self._payloads.encode_checkpoint(value, f"{'step' if type == STEP else 'cursor'} {name!r}")
            new = {"type": type, "name": name, "value": from_bytes(stored), "durationMs": str(duration_ms)}
            sequence = next(self._sequence)
            self._send(SAVE, {"sequence": str(sequence), "checkpoints": [new]})
        except FairlaneError as error:
            _classify(error)
            raise
        with self._lock:  # among concurrent saves, the cluster also keeps the highest sequence
            if self._known.get((type, name), {}).get("sequence", 0) < sequence:
                self._known[type, name] = {**new, "sequence": sequence}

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
        ids: list[int] = []
        try:
            for request in _requests([{"name": name, "job": self._encoded(job)} for name, job in jobs.items()]):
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
        request = {"id": str(self._job), "children": True, "childIds": [str(id) for id in ids], "results": results, "limit": PAGE}
        return decode_page(self._payloads, self._send(LIST_PREREQUISITES, request))


def _classify(error: FairlaneError) -> FairlaneError:
    return permanent(error) if error.reason in _PERMANENT_REASONS else error


def _requests(children: Sequence[Message]) -> list[list[Message]]:
    """Split children so that each request meets the cluster's limits."""
    requests: list[list[Message]] = []
    total = 0
    for child in children:
        size = len(dump(child)) + len(",")
        if not requests or len(requests[-1]) == MAX_JOBS or total + size > MAX_BYTES:
            requests.append([])
            total = 0
        requests[-1].append(child)
        total += size
    return requests
