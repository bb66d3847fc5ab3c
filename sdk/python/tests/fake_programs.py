"""Reads and runs the programs of sdk/fakes/programs.txt, which explains their format."""

from __future__ import annotations

import asyncio
import inspect
import math
import re
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta, timezone
from functools import reduce
from pathlib import Path
from typing import Any

from fairlane import Discard, FairlaneError, GiveBack, JobError, NewJob, Progress, RateLimited, RetryAfter, Run, Snooze, Task, Worker, task
from fairlane._options_gen import JOB
from fairlane._run import Stopped

TABLE = Path(__file__).resolve().parents[2] / "fakes/programs.txt"
REMEDY = re.compile(r"use a test cluster.*fairlane\.testing\.cluster\(\)")
PATIENCE = 30  # seconds
_IDS = ("id", "retry_of", "retried_as", "after", "prerequisites.cause")
_running: dict[str, Execution] = {}


@dataclass
class Program:
    title: str
    steps: list[str] = field(default_factory=list)
    differences: dict[str, str] = field(default_factory=dict)  # by fake: raises, warns or skips


def read_programs() -> list[Program]:
    programs: list[Program] = []
    for line in TABLE.read_text("utf-8").splitlines():
        verb, *fakes = line.split() or ["#"]
        if verb in ("raises", "warns", "skips"):
            programs[-1].differences.update(dict.fromkeys(fakes, verb))
        elif line.startswith(" "):
            programs[-1].steps.append(line.strip())
        elif verb != "#":
            programs.append(Program(line))
    return programs


def _actions(script: str, run: Run) -> list[list[str]]:
    attempts = script.split("/")
    return [action.split(":") for action in attempts[min(run.attempt, len(attempts)) - 1].split("+")]


@task("program")
def scripted(key: str, script: str, run: Run) -> str:
    _running[key].fences[run.id, run.attempt] = run.fence
    for action in _actions(script, run):
        _running[key].act(run, *action)
    return "ok"


@task("program.async")
async def scripted_async(key: str, script: str, run: Run) -> str:
    for name, *args in _actions(script, run):
        if name in ("hang", "block"):
            await asyncio.sleep(int(args[0]) / 1000 if args else PATIENCE)
        else:
            _running[key].act(run, name, *args)
    return "ok"


idle: Task[Any, Any] = Task("program.idle")
TASKS = [scripted, scripted_async]


def _poll(read: Callable[[], object]) -> None:
    end = time.monotonic() + PATIENCE
    while not read() and time.monotonic() < end:
        time.sleep(0.005)


class Execution:
    """One run of a program. ``key`` replaces "$". An asynchronous client runs on ``loop``."""

    def __init__(self, key: str, client: Any, loop: asyncio.AbstractEventLoop) -> None:
        self.key, self.client, self.loop = key, client, loop
        self.names: dict[int, str] = {}
        self.noted: list[Callable[[], str]] = []  # a handler can run before its job has a name
        self.fences: dict[tuple[int, int], int] = {}
        _running[key] = self

    def run(self, program: Program) -> str:
        """Return the first difference from the table, or "". An error that asks for a test cluster is raised."""
        for line in program.steps:
            step, _, expected = line.replace("$", self.key).partition(" => ")
            actual = self.step(*step.split())
            matches = f"{actual} ".startswith(f"{expected} ") if expected.startswith("!") else actual == expected
            if not matches if expected else actual.startswith("!"):
                return f"{line}, but got {actual}"
        return ""

    def step(self, verb: str, *args: str) -> str:
        try:
            return self.show(getattr(self, verb)(*args))
        except FairlaneError as error:
            if REMEDY.search(str(error)):
                raise
            return self.show(error)

    def done(self, value: Any) -> Any:
        return asyncio.run_coroutine_threadsafe(value, self.loop).result() if inspect.iscoroutine(value) else value

    def each(self, items: Any) -> Any:
        async def following() -> Any:
            return await anext(items, None)

        return iter(lambda: self.done(following()), None) if inspect.isasyncgen(items) else items

    def show(self, value: Any, name: str = "") -> str:
        if isinstance(value, JobError):
            return f"!{value.reason} {self.show(value.error, 'error')}"
        if isinstance(value, FairlaneError):
            return f"!{value.reason} {value.code}"
        if isinstance(value, bool) or not value:
            return str(value).lower() if isinstance(value, bool) else "-"
        if isinstance(value, (list, tuple)):
            return (" " if isinstance(value, list) else ",").join(self.show(one, name) for one in value)
        if isinstance(value, Mapping):
            return ",".join(f"{key}:{one}" for key, one in value.items())
        if isinstance(value, Progress):
            return f"{value.fraction:g}:{value.message}:{self.show(value.at)}"
        if name.endswith("error"):
            boom = re.search(r"boom\d+", value)
            return boom[0] if boom else re.sub(r"\d+", lambda id: self.show(int(id[0]), "id"), value)
        if name in _IDS or name == "worker":
            return "yes" if name == "worker" else self.names.get(value, str(value))
        return "time" if isinstance(value, datetime) else value.decode() if isinstance(value, bytes) else str(value)

    def job(self, name: str) -> Any:
        return self.client.job(next((id for id, one in self.names.items() if one == name), None) or int(name))

    def named(self, name: str, job: Any) -> Any:
        return job if isinstance(job, FairlaneError) else self.names.setdefault(job.id, name)

    def options(self, *words: str) -> dict[str, Any]:
        def value(name: str, text: str) -> Any:
            unit = JOB[name].unit if name in JOB else ""
            if name in ("labels", "needs"):
                return {text.split(":")[0]: value("", text.split(":")[1])}
            if name in ("after", "batch"):
                return [self.job(one) for one in text.split(",")] if name == "after" else self.job(text)
            if unit in ("duration", "time"):
                return timedelta(milliseconds=int(text)) + (datetime.now(timezone.utc) if unit == "time" else timedelta())
            return int(text) if re.fullmatch(r"-?\d+", text) else text == "true" or text

        return {name: value(name, text) for name, _, text in (word.partition("=") for word in words if word != "async")}

    def call_of(self, script: str, *words: str) -> Any:
        return idle if script == "idle" else (scripted_async if "async" in words else scripted).with_args(self.key, script)

    def read(self, name: str, path: str) -> Any:
        job, (first, _, rest) = self.job(name), path.partition(".")
        if not first.isdigit():
            return reduce(getattr, path.split("."), self.done(job.get()))
        return self.fences[job.id, int(first)] if rest == "fence" else getattr(self.done(job.attempts())[int(first) - 1], rest)

    # ---- the actions of a script

    def act(self, run: Run, action: str, *args: str) -> None:
        boom, delay = f"boom{run.attempt}", int(args[0]) / 1000 if args and args[0].isdigit() else 0
        errors: dict[str, Callable[[], Exception]] = {
            "fail": lambda: OSError(boom),
            "discard": lambda: Discard(boom),
            "snooze": lambda: Snooze(delay),
            "retry_after": lambda: RetryAfter(delay, boom),
            "give_back": lambda: GiveBack(0),
            "rate_limited": lambda: RateLimited(args[0], 0.1),
        }
        if action in errors:
            raise errors[action]()
        if action == "see":
            seen = [reduce(getattr, path.split("."), run if hasattr(run, path.split(".")[0]) else run.job) for path in args]
            self.noted.append(lambda: self.show(list(map(self.show, seen, args))))
        elif action == "do":
            result = self.step(args[0], str(run.id), *args[1:])
            self.noted.append(lambda: result)
        elif action == "results":
            all = [(one.id, one.state, self.show(one.error, "error") if one.error else one.result) for one in run.results()]
            self.noted.append(lambda: self.show([f"{self.names[id]}:{state}:{value}" for id, state, value in all]))
        elif action == "hang":
            try:
                _poll(run.check)
            except Stopped as stopped:
                self.noted.append(lambda reason=stopped.reason: reason)
        elif action == "progress":  # a worker may drop a report that comes just before the outcome
            run.progress(float(args[0]), "half")
            _poll(lambda: self.read(str(run.id), "progress"))
        elif action != "ok":
            {"block": lambda: time.sleep(delay), "write": lambda: run.write(args[0]), "cost": lambda: run.set_cost(int(args[0]))}[action]()

    # ---- the steps

    def enqueue(self, name: str, script: str, *words: str) -> Any:
        return self.named(name, self.done(self.client.enqueue(self.call_of(script, *words), **self.options(*words))))

    def many(self, *words: str) -> Any:
        jobs = [job.split() for job in " ".join(words).removeprefix("all_or_nothing").split(" , ")]
        new = [NewJob.of(self.call_of(script), **self.options(*rest)) for _, script, *rest in jobs]
        added = self.done(self.client.enqueue_many(new, all_or_nothing=words[0] == "all_or_nothing"))
        return [self.named(job[0], one) for job, one in zip(jobs, added, strict=True)]

    def wait(self, name: str, ms: str = "") -> Any:
        return self.done(self.job(name).wait(int(ms) / 1000 if ms else PATIENCE))

    def get(self, name: str, *paths: str) -> Any:
        return [self.show(self.read(name, path), path) for path in paths]

    def until(self, name: str, state: str) -> Any:
        _poll(lambda: self.read(name, "state") == state)
        return self.read(name, "state") != state and "!" + self.read(name, "state")

    def apart(self, start: str, end: str, least: str, most: str = "") -> Any:
        def number(path: str) -> float:
            value = datetime.now(timezone.utc) if path == "now" else self.read(*path.split(".", 1))
            return round(value.timestamp() * 1000) if isinstance(value, datetime) else value or math.nan

        difference = -number(start) + number(end)
        return not int(least) <= difference <= float(most or "inf") and f"!{difference}"

    def notes(self, count: str) -> Any:
        _poll(lambda: len(self.noted) >= int(count))
        return [note() for note in self.noted[: int(count)]]

    def sleep(self, ms: str) -> None:
        time.sleep(int(ms) / 1000)

    def cancel(self, name: str) -> Any:
        return self.done(self.job(name).cancel())

    def seal(self, name: str) -> Any:
        return self.done(self.job(name).seal())

    def delete(self, name: str) -> Any:
        return self.done(self.job(name).delete())

    def retry(self, name: str, new: str, script: str = "") -> Any:
        return self.named(new, self.done(self.job(name).retry(self.call_of(script) if script else None)))

    def update(self, name: str, *words: str) -> Any:
        updated = self.done(self.job(name).update(**self.options(*words)) if words else self.job(name).run_now())
        return [updated.changed, updated.state, updated.priority, updated.due]

    run_now = update

    def stream(self, name: str) -> Any:
        chunks, errors = [], []
        try:
            chunks.extend(self.each(self.job(name).stream()))
        except JobError as error:
            errors.append(error)
        return [b"".join(chunk.data for chunk in chunks), *[chunk.progress for chunk in chunks if chunk.progress][-1:], *errors]

    def why(self, name: str) -> Any:
        why = self.done(self.job(name).why())
        return [why.state, bool(why.blocked_by)]

    def find(self, *words: str) -> Any:
        return [self.names[job.id] for job in self.each(self.client.find_jobs(**self.options(*words)))]

    def limit(self, name: str, *words: str) -> None:
        self.done(self.client.set_limit(name, **self.options(*words)))

    def pause_limit(self, name: str) -> None:
        self.done(self.client.pause_limit(name))

    def resume_limit(self, name: str) -> None:
        self.done(self.client.resume_limit(name))

    def delete_limit(self, name: str) -> None:
        self.done(self.client.delete_limit(name))

    def totals(self, name: str) -> Any:
        limit = self.done(self.client.limit(name))
        return [limit.total_starts, limit.total_cost]

    def call(self, what: str, name: str) -> Any:
        fl, done = self.client, self.done

        def work() -> None:
            with Worker(fl, f"{name}:1", TASKS):
                pass

        calls: dict[str, Callable[[], Any]] = {
            "cancel_jobs": lambda: fl.cancel_jobs(queue=name),
            "retry_jobs": lambda: fl.retry_jobs(queue=name),
            "update_jobs": lambda: fl.update_jobs(queue=name, priority=1),
            "delete_jobs": lambda: fl.delete_jobs(queue=name),
            "queues": lambda: done(fl.queues()) and "yes",
            "set_queue": lambda: done(fl.set_queue(name, max_running=1)).name,
            "pause_queue": lambda: fl.pause_queue(name),
            "watch_queue": lambda: next(self.each(fl.watch_queue(name))).name,
            "set_user": lambda: done(fl.set_user(name, weight=2)) and None,
            "shares": lambda: fl.shares(name),
            "put_schedule": lambda: fl.put_schedule(name, "@yearly", idle),
            "trigger_schedule": lambda: fl.trigger_schedule(name),
            "coordinator": lambda: fl.coordinator(name),
            "events": lambda: next(one.kind for one in self.each(fl.events("0", queue=name)) if one.job),
            "worker": work,
        }
        return done(calls[what]())
