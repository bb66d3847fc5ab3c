"""Ends attempts at random by timeout, cancellation, lost lease and shutdown, and checks that their work ends with them.

SEED repeats a run's choices, but not its timing.
"""

import collections
import itertools
import os
import random
import subprocess
import sys
import unittest
from unittest import mock

from busy import busy_async, busy_def, journal, note
from hosting import until
from test_reporting import ProxiedTest

from fairlane._network._http import run
from fairlane._workers import _interrupt

SLOTS = 8
FOREVER = 3600  # seconds
# What a worker waits for in both modes, and what only a process can end.
EXECUTORS = [(busy_def, shape) for shape in ("inline", "pool", "own pool", "own loop", "closed loop")]
EXECUTORS += [(busy_async, shape) for shape in ("to_thread", "run_in_executor")]
OTHERS = [(busy_def, shape) for shape in ("thread", "daemon", "program", "left program")]
OTHERS += [(busy_async, shape) for shape in ("task", "blocking", "async program")]
ENDINGS = {"timeout": 6, "cancel": 10, "session": 4, "lease": 1, "shutdown": 3}  # with their weights


class Endings(ProxiedTest):
    def check(self, count, processes):
        seed = int(os.environ.get("SEED", 1))
        self.random, self.processes = random.Random(seed), processes
        self.enter(mock.patch.object(_interrupt, "CLEANUP", 0.2))
        # Hundreds of processes start, and compiling the SDK would take most of their time.
        self.enter(mock.patch.dict(os.environ, PYTHONDONTWRITEBYTECODE="", PYTHONPYCACHEPREFIX=str(self.directory / "bytecode")))
        subprocess.run([sys.executable, "-c", "import busy, multiprocessing.popen_spawn_posix, multiprocessing.connection"], check=True)
        self.proxied = self.behind_proxy(1 << 20)
        self.lines, self.started = [], collections.Counter()  # attempts by job ID
        open(journal(), "x").close()
        self.reader = self.enter(open(journal()))  # noqa: SIM115
        self.current = self.start_worker()
        self.addCleanup(lambda: self.current.stop())
        deck = [ending for ending, weight in ENDINGS.items() for _ in range(weight)]
        endings, ended = itertools.chain(ENDINGS, iter(lambda: self.random.choice(deck), None)), collections.Counter()
        while ended.total() < count or len(ended) < len(ENDINGS):
            ending = next(endings)
            ended[ending] += self.end_attempts(ending)
        self.current.stop()
        self.read()
        print(f"SEED={seed}: {dict(ended)}, {len(self.lines)} journal entries", end=" ", flush=True)
        self.verify()

    def start_worker(self):
        def observe(event):
            if event.kind == "returned":  # the slot is reused, and the job is released, only after this
                note("end", event.job)

        options = {"processes": self.processes, "stop_within": 0.3 if self.processes else FOREVER, "grace": 0, "observe": observe}
        worker = self.worker(busy_def, busy_async, slots=SLOTS, client=self.proxied, **options)
        worker.start()
        return worker

    def read(self):
        for line in self.reader.readlines():
            self.assertEqual(len(line), 32)
            word, job, fence = line.split()
            self.lines.append((word, int(job), int(fence)))
            self.started[int(job)] += word == "start"

    def submit(self, attempts, **options):
        one, shape = self.random.choice(EXECUTORS * 3 + OTHERS if self.processes else EXECUTORS)
        linger = self.random.choice([0, 0, 0.03, 0.03, 0.1, 0.1, FOREVER if self.processes else 0.3])
        return self.client.enqueue(one.with_args(shape, linger, attempts), queue=self.queue, **options)

    def end_attempts(self, ending):
        """Fill all slots and end their attempts, without waiting for their work. Returns their number."""
        if ending == "timeout":
            jobs = [self.submit(2, max_run=0.25, max_attempts=3) for _ in range(SLOTS)]
            until(lambda: all(job.get().final for job in jobs))
            self.read()
            return sum(self.started[job.id] for job in jobs)
        jobs = [self.submit(1, max_attempts=9, **({"lease": 3} if ending == "lease" else {})) for _ in range(SLOTS)]
        until(lambda: self.read() or all(self.started[job.id] or job.get().final for job in jobs))
        if ending == "cancel":
            for job in jobs:
                job.cancel()
        elif ending == "session":
            session = self.current._session
            run(self.current._core.end_session(session.id))
            session._poke()  # or the worker learns of it at its next heartbeat
        elif ending == "lease":
            self.proxy.down = True
            until(lambda: all(job.get().state != "running" for job in jobs))
            self.proxy.down = False
        else:
            self.current.stop()
            self.current = self.start_worker()
        return sum(self.started[job.id] for job in jobs)

    def verify(self):
        ended = set()
        for word, job, fence in self.lines:
            self.assertNotIn(fence, ended, f"work of job {job} ran after its attempt had ended")
            if word == "end":
                ended.add(fence)
        # The same without the worker's word for it: attempts overlap only as far as the slots allow, and never with their retries.
        work = [(job, fence) for word, job, fence in self.lines if word != "end"]
        last, running = {fence: place for place, (_, fence) in enumerate(work)}, {}
        for place, (job, fence) in enumerate(work):
            self.assertEqual(running.setdefault(job, fence), fence, f"two attempts of job {job} overlap")
            self.assertLessEqual(len(running), SLOTS)
            if last[fence] == place:
                del running[job]
        self.assertEqual(self.logged("HANDLERS_LEFT") + self.logged("failed on attempt"), [])


class QuickTest(Endings):
    def test_processes(self):
        self.check(40, processes=True)


class LongTest(Endings):
    def test_processes(self):
        self.check(2000, processes=True)

    def test_threads(self):
        self.check(400, processes=False)


if __name__ == "__main__":
    unittest.main()
