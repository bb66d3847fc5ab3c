"""Generates handlers, interrupts each at every point, and compares it with an uninterrupted run. SEED selects another handler."""

import itertools
import os
import random
import signal
import tempfile
import time
import unittest
from contextlib import suppress

from programs import PATIENCE, until
from replaying import Overloaded, Tasks, Threads, flaky, gated, join, together, winner
from resumable import HOUR, Log, echo
from test_replay import OnWorker, output

from fairlane import ClaimLost, Run, SignalTimeout, task
from fairlane._network._http import run as without_loop
from fairlane._workers._lease import State

SEEDS = [int(os.environ["SEED"])] if os.environ.get("SEED") else [1, 2]


class Generated:
    """One attempt of a generated handler. A function that wrongly runs again has another outcome, because ``log`` counts calls."""

    def __init__(self, r, run, seed, directory, how, at):
        self.r, self.run, self.seed, self.log, self.how, self.at = r, run, seed, Log(directory), how, at
        self.parts = [self.say, self.fall_back, self.retry, self.race, self.parallel, self.child, self.sleep, self.signals, self.nested]

    def random(self, name):
        return random.Random(f"{self.seed} {name}")

    async def block(self, prefix="", count=7):
        results = []
        for number, part in enumerate(self.random(prefix).sample(self.parts[: -1 if prefix else None], count)):
            name = f"{prefix}{number}.{part.__name__}"
            self.run.write(f"[{name}]")
            results.append(await part(name))
            await self.point(name)
        return results

    async def point(self, name):
        self.log.set(f"point {name}")
        if name != self.at:
            return
        if self.how == "suspend":
            await self.r.wait_for_signal("resume", HOUR)
        elif not self.log.has("interrupted"):
            self.log.set("interrupted")
            sink = self.run._sink
            if self.how == "release":
                sink.checkpoints().release()
            if not hasattr(sink, "claim"):
                os.kill(os.getpid(), signal.SIGKILL)
            sink._sender.session.claims.stop(sink.claim, ClaimLost, State.CUT)
            raise ClaimLost

    async def call(self, name, failures=0):
        self.run.write(f"<{name}")
        await self.point(f"in:{name}")
        flaky(self.log, name, failures)
        self.run.write(">")
        return f"{name}#{self.log.calls.count(name)}"

    async def say(self, name):
        return await self.r.do(name, self.call, name)

    async def fall_back(self, name):
        try:
            return await self.r.do(name, self.call, name, 1)
        except Overloaded as error:
            await self.point(f"caught:{name}")
            return [error.status_code, await self.say(f"{name}.second")]

    async def retry(self, name):
        for tries in itertools.count():
            with suppress(Overloaded):
                return [tries, await self.r.do(name, self.call, name, self.random(name).randint(1, 2))]
            await self.point(f"caught:{name}:{tries}")

    async def race(self, name):
        r = self.r
        slow = r.start(r.do(f"{name}.slow", gated, r, self.log, name, "slow"))
        won = await winner(r, slow, r.start(r.step(f"{name}.fast", self.log.paid, name)), name=name)
        if isinstance(r, Tasks) and self.random(name).random() < 0.5:
            slow.cancel()
            await r.first([slow])
            self.log.set(name)
            return [won, slow.cancelled()]
        self.log.set(name)
        return [won, await join(r, slow)]

    async def parallel(self, name):
        async def branch(own):
            with suppress(Overloaded):
                return await self.r.step(own, flaky, self.log, own, self.random(own).randint(0, 1))
            return await self.r.step(f"{own}.second", self.log.paid, f"{own}.second")

        return await together(self.r, *(branch(f"{name}.{number}") for number in range(3)))

    async def child(self, name):
        child = await self.r.enqueue(name, echo, name)
        await self.point(f"enqueued:{name}")
        return await self.r.wait_for([child])

    async def sleep(self, name):
        with suppress(SignalTimeout):
            await self.random(name).choice([self.r.sleep, self.r.wait_for_signal])(name, 0.01)

    async def signals(self, name):
        r = self.r
        late, early = r.start(r.wait_for_signal(f"late:{name}", HOUR)), r.start(r.wait_for_signal(f"early:{name}", HOUR / 2))
        return [await winner(r, late, early, name=name), await join(r, late)]

    async def nested(self, name):
        return await self.r.do(name, self.block, f"{name}-", 2)


@task("generated", backoff=0.001)
def generated(run: Run, seed: int, directory: str, how: str, at: str):
    return without_loop(Generated(Threads(run), run, seed, directory, how, at).block())


@task("generated_async", backoff=0.001)
async def generated_async(run: Run, seed: int, directory: str, how: str, at: str):
    return await Generated(Tasks(run), run, seed, directory, how, at).block()


class ThreadsTest(OnWorker, unittest.TestCase):
    tasks = (generated, generated_async, echo)
    handler, seeds = generated, SEEDS

    def outcomes(self, seed, interruptions):
        """Run the handler once for each interruption, and return the results, output and paid calls."""
        logs = [Log(self.stack.enter_context(tempfile.TemporaryDirectory())) for _ in interruptions]
        jobs = [
            self.fl.enqueue(self.handler.with_args(seed, str(log.directory), *one)) for log, one in zip(logs, interruptions, strict=True)
        ]
        self.log, unfinished = logs[0], jobs

        def send_signals():
            nonlocal unfinished
            infos = [(job, job.get()) for job in unfinished]
            for job, info in infos:
                if info.suspension and (name := info.suspension.signal).startswith(("resume", "early", "late")):
                    job.signal(name, name)
            unfinished = [job for job, info in infos if not info.final]
            return len(unfinished) < len(infos) or any(info.suspension for _, info in infos)

        while unfinished:
            until(send_signals, "progress")
            time.sleep(0.2)
        return [(job.wait(PATIENCE), output(job), sorted(log.calls)) for job, log in zip(jobs, logs, strict=True)]

    def test_an_interruption_changes_neither_result_nor_output(self):
        self.work(slots=6 if self.processes else 16)
        for seed in self.seeds:
            (expected,) = self.outcomes(seed, [("", "")])
            points = sorted(path.name.removeprefix("point ") for path in self.log.directory.glob("point *"))
            interruptions = list(itertools.product(("suspend", "release", "kill"), points))
            for (how, at), got in zip(interruptions, self.outcomes(seed, interruptions), strict=True):
                self.assertEqual(got, expected, f"SEED={seed}: {how} at {at}")


class AsyncTest(ThreadsTest):
    handler = generated_async


class ProcessesTest(AsyncTest):
    processes, seeds = True, SEEDS[:1]


if __name__ == "__main__":
    unittest.main()
