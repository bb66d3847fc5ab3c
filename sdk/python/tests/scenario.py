"""Carries out the calls of the driver that plays the scenarios; sdk/scenarios/README.md explains them.

Beside them, ``worker`` takes ``processes`` and ``async``, which say how handlers run.
"""

from __future__ import annotations

import asyncio
import base64
import ctypes
import json
import math
import os
import queue
import re
import sys
import threading
import time
from collections.abc import Callable, Generator
from contextlib import contextmanager
from datetime import datetime, timedelta, timezone
from typing import Any

from fairlane import (
    Child,
    ChildFailed,
    Client,
    Discard,
    FairlaneError,
    JobInfo,
    NewJob,
    RateLimited,
    RetryAfter,
    Run,
    SignalTimeout,
    Snooze,
    Stopped,
    Suspended,
    Task,
    Worker,
    task,
)

Steps = dict[str, Any]


def tell(message: dict[str, Any]) -> None:
    # One write for each line, since processes of handlers share the output.
    os.write(1, json.dumps(message).encode() + b"\n")


def event(kind: str, run: Run, why: str = "", **fields: str) -> None:
    fire = int(run.fire_time.timestamp() * 1000) if run.fire_time else 0
    about = {"job": str(run.id), "attempt": run.attempt, "fence": str(run.fence), "queue": run.queue, "fireMs": fire}
    flow = {"limitedBy": run.limited_by, "cost": run.cost, "affinity": run.affinity}
    tell({"event": kind, **about, **flow, **fields, "why": why, "at": time.time()})


def ms(value: Any) -> timedelta:
    return timedelta(milliseconds=int(value))


def step(run: Run, word: str, rest: list[Any]) -> None:
    """Do what threads and coroutines do in the same way."""
    if word == "block":
        # PyDLL keeps the interpreter's lock while C sleeps, which stops every thread; only a process of its own may do that to a worker.
        library = ctypes.PyDLL(None) if os.environ.get("SCENARIO_HOLD_LOCK") else ctypes.CDLL(None)
        library.usleep(int(rest[0]) * 1000)
    elif word == "write":
        run.write(rest[0])
    elif word == "output_interval":
        run.set_output_interval(ms(rest[0]))
    elif word == "progress":
        run.progress(*rest)
    elif word in ("fail", "fail_once"):
        if word == "fail" or run.attempt == 1:
            raise RuntimeError(rest[0])
    elif word == "retry_after":
        raise RetryAfter(ms(rest[0]), "again later")
    elif word == "discard":
        raise Discard(rest[0])
    elif word == "set_cost":
        run.set_cost(rest[0])
    elif word == "rate_limited":
        raise RateLimited(rest[0], ms(rest[1]))
    elif word == "snooze":
        raise Snooze(ms(rest[0]))
    else:
        raise Discard(f"no step is called {word}")


def result(word: str, value: Any) -> Any:
    return "a" * int(value) if word == "return_text" else value


let_go: set[str] = set()  # jobs whose handlers need not hold any longer


def in_thread(args: Steps, run: Run) -> Any:
    with told(run):
        return perform(args["do"], run, {})


def perform(steps: list[Any], run: Run, children: dict[str, Child[Any]]) -> Any:
    values: list[Any] = []
    for word, *rest in steps:
        if word.startswith("return"):
            return values if word == "return_all" else result(word, rest[0])
        if word == "sleep":
            run.stopped(ms(rest[0]))
            run.check()
        elif word in ("until_stopped", "hold"):
            while not (word == "hold" and str(run.id) in let_go) and not run.stopped(timedelta(milliseconds=20)):
                pass
            run.check()
        elif word == "busy":
            while str(run.id) not in let_go:
                time.sleep(0.02)
        elif word == "notice_stop":
            try:
                perform([["hold"]], run, children)
            except Stopped as stop:
                event("stopped", run, stop.reason)
        elif word == "step":
            values.append(run.step(rest[0], announced, rest[0], perform, rest[1], run, children))
        elif word == "count":
            values.append(run.load(rest[0], 0) + 1)
            run.save(rest[0], values[-1])
        elif word == "child":
            made, args, options = child_of(run, rest[1])
            children[rest[0]] = run.enqueue(rest[0], made, args, **options)
        elif word == "wait_for":
            values.append(run.wait_for(children[name] for name in rest[0]))
        elif word == "wait_ended":
            values.append([one.state for one in run.wait_for((children[name] for name in rest[0]), when="ended")])
        elif word == "signal":
            values.append(run.wait_for_signal(rest[0], ms(rest[1])))
        elif word == "try":
            with trying(values):
                perform(rest[0], run, children)
        else:
            step(run, word, rest)


async def on_loop(args: Steps, run: Run) -> Any:
    with told(run):
        return await perform_async(args["do"], run, {})


async def perform_async(steps: list[Any], run: Run, children: dict[str, Child[Any]]) -> Any:
    values: list[Any] = []
    for word, *rest in steps:
        if word.startswith("return"):
            return values if word == "return_all" else result(word, rest[0])
        if word in ("sleep", "until_stopped", "hold"):
            try:
                while word == "hold" and str(run.id) not in let_go:
                    await asyncio.sleep(0.02)
                if word != "hold":
                    await asyncio.sleep(int(rest[0]) / 1000 if rest else 1e6)
            except asyncio.CancelledError:
                run.check()
                raise
        elif word == "notice_stop":
            try:
                await perform_async([["hold"]], run, children)
            except Stopped as stop:
                event("stopped", run, stop.reason)
        elif word == "step":
            values.append(await run.aio.step(rest[0], announced, rest[0], perform_async, rest[1], run, children))
        elif word == "count":
            values.append(await run.aio.load(rest[0], 0) + 1)
            await run.aio.save(rest[0], values[-1])
        elif word == "child":
            made, args, options = child_of(run, rest[1])
            children[rest[0]] = await run.aio.enqueue(rest[0], made, args, **options)
        elif word == "wait_for":
            values.append(await run.aio.wait_for(children[name] for name in rest[0]))
        elif word == "wait_ended":
            values.append([one.state for one in await run.aio.wait_for((children[name] for name in rest[0]), when="ended")])
        elif word == "signal":
            values.append(await run.aio.wait_for_signal(rest[0], ms(rest[1])))
        elif word == "try":
            with trying(values):
                await perform_async(rest[0], run, children)
        else:
            step(run, word, rest)


def announced(name: str, function: Callable[..., Any], steps: list[Any], run: Run, children: dict[str, Child[Any]]) -> Any:
    event("step", run, name=name)
    return function(steps, run, children)


def child_of(run: Run, fields: dict[str, Any]) -> tuple[Task[Any, Any], Any, Any]:
    fields = {"kind": run.job.kind, "queue": run.queue, **fields}
    if "do" in fields:
        fields["json"] = json.dumps({"do": fields.pop("do")})
    return Adapter().new(fields)


@contextmanager
def trying(values: list[Any]) -> Generator[None, None, None]:
    try:
        yield
    except (ChildFailed, SignalTimeout) as error:
        values.append(error.reason)
    except BaseException:
        values.append("error")
    else:
        values.append("ok")


@contextmanager
def told(run: Run) -> Generator[None, None, None]:
    """Tell when a handler starts, is stopped and ends."""
    why = "returned"
    event("started", run)
    try:
        yield
    except Stopped as stop:
        why = stop.reason
        event("stopped", run, why)
        raise
    except BaseException as error:
        why = "suspended" if isinstance(error, Suspended) else type(error).__name__
        raise
    finally:
        event("ended", run, why)


class Adapter:
    def __init__(self) -> None:
        self.clients: dict[str, Client] = {}
        self.workers: dict[str, Worker] = {}
        self.main: queue.SimpleQueue[Worker] = queue.SimpleQueue()  # what the main thread runs

    def client(self, options: dict[str, Any]) -> Client:
        return self.clients[options.pop("client", "") or next(iter(self.clients))]

    def call(self, name: str, options: dict[str, Any]) -> Any:
        if name == "client":
            key, timeout = options.get("key"), ms(options.get("timeoutMs", 30_000))
            self.clients[options.get("name", "")] = Client(*options.get("endpoints", ()), key=key, timeout=timeout)
            return {}
        if name == "close":
            for client in self.clients.values():
                client.close()
            return {"threads": [thread.name for thread in threading.enumerate() if thread.name.startswith("fairlane")]}
        if name == "stop":
            self.workers.pop(options["name"]).stop()
            return {}
        if name == "join":
            self.workers.pop(options["name"]).join()
            return {}
        if name == "go_on":
            let_go.add(options["id"])
            return {}
        client = self.client(options)
        if "id" in options:
            return self.about_job(name, client, options)
        if name == "enqueue":
            made, args, rest = self.new(options)
            job = client.enqueue(made, args, **rest)
            return {"id": str(job.id), "deduplicated": job.deduplicated}
        if name == "enqueue_many":
            jobs = [NewJob.of(made, args, **rest) for made, args, rest in map(self.new, options["jobs"])]
            outcomes = client.enqueue_many(jobs, all_or_nothing=options.get("allOrNothing", False))
            return [{"error": problem(one)} if isinstance(one, FairlaneError) else {"id": str(one.id)} for one in outcomes]
        if name == "events":
            filters = {key: options[key] for key in ("queue", "user", "schedule") if key in options}
            stream = client.events(options.get("after", ""), **filters)
            events = [next(stream) for _ in range(options["count"])]
            return [{"id": one.id, "kind": one.kind, "job": str(one.job), "state": one.state} for one in events]
        if name == "put_schedule":
            made, args, rest = self.new(options.pop("job"))
            schedule, spec = options.pop("name"), options.pop("spec")
            return {"change": client.put_schedule(schedule, spec, made, args, **rest, **self.options(options))}
        if name in ("worker", "run"):
            return self.worker(client, options, name == "run")
        return self.operate(name, client, options)

    def operate(self, name: str, client: Client, options: dict[str, Any]) -> Any:
        what, settings = options.pop("name", ""), self.options(options.pop("settings", {}))
        if name == "set_limit":
            rates = {key: (value["amount"], ms(value["periodMs"])) for key, value in settings.items() if key.endswith("rate")}
            settings.update(rates)
            return api_names(client.set_limit(what, **options, **settings))
        if name == "get_limit":
            limit = client.limit(what, **options)
            state = limit.states[0] if options else limit.state
            totals = {"totalStarts": limit.total_starts, "totalCost": limit.total_cost, "overrides": len(limit.overrides)}
            return {**{key: getattr(state, key) for key in ("running", "pending", "open", "paused", "cost")}, **totals}
        if name == "list_limits":
            return [limit.name for limit in client.limits()]
        if name == "pause_limit":
            return client.pause_limit(what, ms(options.pop("forMs")) if "forMs" in options else None, **options) or {}
        if name in ("resume_limit", "delete_limit"):
            return getattr(client, name)(what, **self.options(options)) or {}
        if name == "set_user":
            return client.set_user(what, **settings)
        if name == "set_queue":
            client.set_queue(what, **settings)
            return {}
        if name == "shares":
            return {share.user: share.entitled for share in client.shares(what)}
        raise ValueError(f"no call is named {name}")

    def about_job(self, name: str, client: Client, options: dict[str, Any]) -> Any:
        job = client.job(options["id"])
        if name == "wait":
            return job.wait(ms(options["timeoutMs"]) if "timeoutMs" in options else None)
        if name == "get":
            return plain(job.get())
        if name == "cancel":
            return {"cancelled": job.cancel()}
        if name == "retry":
            return {"id": str(job.retry(fresh=options.get("fresh", False)).id)}
        if name == "signal":
            return {"stored": job.signal(options["name"], options.get("value"))}
        if name == "checkpoints":
            return [{"type": one.type, "name": one.name} for one in job.checkpoints()]
        if name == "output":
            data, restarted = b"", False
            for chunk in job.stream():
                if chunk.restarted:
                    data, restarted = b"", True
                data += chunk.data
                if len(data) >= options.get("bytes", math.inf):
                    break
            return {"data": base64.b64encode(data).decode(), "restarted": restarted}
        raise ValueError(f"no call is named {name}")

    def worker(self, client: Client, options: dict[str, Any], as_program: bool) -> Any:
        handler: Any = on_loop if options.get("async") else in_thread
        tasks = [task(kind)(handler) for kind in options["kinds"]]
        worker = Worker(
            client,
            options["lanes"],
            tasks,
            name=options["name"],
            grace=ms(options.get("graceMs", 30_000)),
            stop_within=ms(options.get("stopWithinMs", 10_000)),
            processes=options.get("processes", False),
            run_through_outages=options.get("runThroughOutages", False),
            warm=options.get("warm", 1),
            exit_when_idle=ms(options["exitWhenIdleMs"]) if "exitWhenIdleMs" in options else None,
        )
        self.workers[options["name"]] = worker
        if not as_program:
            worker.start()
            return {}
        self.main.put(worker)
        with worker._changed:
            worker._changed.wait_for(lambda: worker._registered or worker._over)
        return {}

    def new(self, options: dict[str, Any]) -> tuple[Task[Any, Any], Any, Any]:
        options = dict(options)
        kind, args = options.pop("kind"), json.loads(options.pop("json", "null"))
        return Task(kind), args, self.options({**options.pop("limits", {}), **options})

    def options(self, options: dict[str, Any]) -> Any:
        """Turn fields of the API into keywords."""
        out: dict[str, Any] = {}
        for name, value in options.items():
            word = re.sub(r"(?<!^)([A-Z])", r"_\1", name).lower()
            if word.endswith("_ms"):
                word = word[:-3]
                at = word in ("run_at", "start", "end")
                value = datetime.fromtimestamp(int(value) / 1000, timezone.utc) if at else ms(value)
            elif isinstance(value, str) and value.startswith(("ON_TIMEOUT_", "CATCH_UP_", "OVERLAP_")):
                value = value.rpartition("_")[2].lower()
            out[{"memory_bytes": "memory", "backoff_first": "backoff"}.get(word, word)] = value
        return out


def api_names(settings: Any) -> dict[str, Any]:
    out: dict[str, Any] = {}
    for name, value in settings.items():
        name = re.sub(r"_(.)", lambda found: found[1].upper(), name)
        if isinstance(value, timedelta):
            name, value = name + "Ms", value // ms(1)
        out[name] = {"amount": value[0], "periodMs": value[1] // ms(1)} if isinstance(value, tuple) else value
    return out


def plain(info: JobInfo) -> dict[str, Any]:
    return {
        "id": str(info.id),
        "state": info.state,
        "attempt": info.attempt,
        "charged": info.charged,
        "error": info.error,
        "worker": info.worker,
        "fence": str(info.fence),
        "result": json.loads(info.result) if info.result else None,
        "totalCost": info.total_cost or 0,
        "suspended": info.suspension is not None,
        "parent": str(info.parent),
    }


def problem(error: BaseException) -> dict[str, str]:
    return {"reason": getattr(error, "reason", type(error).__name__), "code": getattr(error, "code", ""), "message": str(error)}


def main() -> None:
    adapter = Adapter()

    def answer(request: dict[str, Any]) -> None:
        try:
            tell({"id": request["id"], "ok": adapter.call(request["call"], request.get("with", {}))})
        except Exception as error:
            tell({"id": request["id"], "error": problem(error)})

    def read() -> None:
        for line in sys.stdin:
            threading.Thread(target=answer, args=(json.loads(line),), daemon=True).start()
        os._exit(0)

    threading.Thread(target=read, daemon=True).start()
    adapter.main.get().run()


if __name__ == "__main__":
    main()
