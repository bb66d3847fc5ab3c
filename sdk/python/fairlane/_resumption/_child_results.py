"""Reads the outcomes of a job's children, so that a replay needs no request for each of them."""

from __future__ import annotations

import itertools
import math
import threading
from collections import OrderedDict
from collections.abc import Callable, Iterable, Sequence

from .._network._core import Message

MAX_CACHE_BYTES = 16 << 20
JOB_BYTES = 3 << 10  # the approximate memory of a parsed job without its result and labels
MAX_IDS = 1000  # in one request
_UNSUCCESSFUL = ("JOB_STATE_FAILED", "JOB_STATE_TIMED_OUT", "JOB_STATE_CANCELLED")


def first_id(job: Message) -> int:
    """Return the ID that a child had before any manual retry."""
    return int(job.get("origin") or job["id"])


def _size(job: Message) -> int:
    return JOB_BYTES + len(job.get("result", "")) + len(job.get("error", "")) + len(str(job.get("labels", "")))


class ChildCache:
    """A session's succeeded children, which never change, as the cluster sent them. Thread-safe."""

    def __init__(self) -> None:
        self._parents: OrderedDict[int, dict[int, Message]] = OrderedDict()  # least recently used first
        self._bytes = 0
        self._lock = threading.Lock()

    def get(self, parent: int, ids: Iterable[int]) -> dict[int, Message]:
        """Return those of the children that are cached."""
        with self._lock:
            if not (children := self._parents.get(parent)):
                return {}
            self._parents.move_to_end(parent)
            return {id: children[id] for id in ids if id in children}

    def add(self, parent: int, job: Message) -> None:
        """Keep a child. At the limit, this evicts the oldest children of the least recently used parent."""
        with self._lock:
            children = self._parents.setdefault(parent, {})
            self._parents.move_to_end(parent)
            if first_id(job) not in children:
                children[first_id(job)] = job
                self._bytes += _size(job)
            while self._bytes > MAX_CACHE_BYTES:
                oldest, children = next(iter(self._parents.items()))
                self._bytes -= _size(children.pop(next(iter(children))))
                if not children:
                    del self._parents[oldest]

    def drop(self, parent: int) -> None:
        """Remove a parent's children."""
        if parent in self._parents:
            with self._lock:
                self._bytes -= sum(map(_size, self._parents.pop(parent, {}).values()))


class ChildResults:
    """One attempt's reader, by first ID. Results have not passed the codec and the store. Thread-safe."""

    def __init__(self, parent: int, cache: ChildCache) -> None:
        self.unread: set[int] = set()  # the children of earlier attempts that this one has not requested
        self._parent = parent
        self._cache = cache
        self._unsuccessful: dict[int, Message] = {}  # read ahead; a retry can replace them, so they are not cached
        self._reading_ahead = threading.Lock()

    def known(self, ids: Sequence[int]) -> dict[int, Message]:
        """Return the children that need no request."""
        return {id: job for id in ids if (job := self._unsuccessful.get(id))} | self._cache.get(self._parent, ids)

    def keep(self, jobs: Iterable[Message]) -> None:
        """Cache the succeeded ones among children that were read with their results."""
        for job in jobs:
            if job["state"] == "JOB_STATE_SUCCEEDED" and not job.get("redacted"):
                self._cache.add(self._parent, job)

    def refresh(self, ids: Iterable[str]) -> None:
        """Forget the failures of children for which a new wait begins."""
        for id in ids:
            self._unsuccessful.pop(int(id), None)

    def page(self, ids: Sequence[int], results: bool, send: Callable[[Message], Message]) -> Message:
        """Return the first page of these children, in ascending order. ``send`` calls ListPrerequisites."""
        if results and not self.unread.isdisjoint(ids):
            with self._reading_ahead:  # concurrent waits find their children in the first one's response
                return self._page(ids, results, send, ahead=True)
        return self._page(ids, results, send, ahead=False)

    def _page(self, ids: Sequence[int], results: bool, send: Callable[[Message], Message], ahead: bool) -> Message:
        found, end = self.known(ids), math.inf
        if missing := {id for id in ids if id not in found}:
            others = sorted(self.unread - missing) if ahead else []
            known = self.known(others)
            asked = sorted([*missing, *itertools.islice((id for id in others if id not in known), MAX_IDS - len(missing))])
            selection = {"id": str(self._parent), "children": True, "childIds": [str(id) for id in asked]}
            page = send({**selection, "results": results, "limit": MAX_IDS})
            jobs, end = {first_id(job): job for job in page.get("jobs", ())}, int(page.get("nextAfterId", 0)) or math.inf
            found.update(jobs)
            if results:
                self.keep(jobs.values())
                self._unsuccessful.update({id: job for id, job in jobs.items() if id not in missing and job["state"] in _UNSUCCESSFUL})
                # The children before the last missing one must not fill another page.
                last = max(end, *missing)
                self.unread -= {id for id in asked if id <= last}
        return {"jobs": [found[id] for id in ids if id in found and id <= end], "nextAfterId": end if end < ids[-1] else 0}
