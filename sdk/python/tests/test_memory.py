"""With enforce_memory, a job that exceeds its declared memory fails alone."""

import mmap
import os
import subprocess
import sys
import time
import unittest
from pathlib import Path
from unittest import mock

from hosting import PATIENCE, HostingTest, first_output, is_running, until

from fairlane import InvalidArgument, Run, Worker, task
from fairlane._workers import _memory

MIB = 1 << 20
LIMIT = 150 * MIB
ERROR = r"^the job used \d+ MiB, more than its declared memory of 150 MiB, so its process was killed$"
linux = unittest.skipUnless(sys.platform == "linux", "needs /proc")
kept = []


def path(name):
    return Path(os.environ["HOSTING"]) / name


@task("allocate")
def allocate(args: tuple[str, int], run: Run) -> int:
    how, size = args[0], args[1] * MIB
    data = b"x" * size if how in ("own", "keep", "fork") else b""
    if how == "keep":
        kept.append(data)
        return os.getpid()
    forks = [os.fork() or time.sleep(600) for _ in range(3 * (how == "fork"))]
    if how == "program":
        source = f"import os, time; open({str(path('program'))!r}, 'w').write(str(os.getpid())); data = b'x' * {size}; time.sleep(600)"
        subprocess.run([sys.executable, "-c", source], start_new_session=True)
    elif how == "file":
        with open(sys.executable, "rb") as file:
            maps = [mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) for _ in range(size // os.path.getsize(sys.executable) + 1)]
        assert sum(len(one[::4096]) for one in maps) * 4096 >= size  # this makes the pages resident
    run.write(".")
    while not path(f"finish {run.id}").exists():
        time.sleep(0.01)
    for pid in forks:
        os.kill(pid, 9)
        os.waitpid(pid, 0)
    return os.getpid()


class MemoryTest(HostingTest):
    def enforcing(self, **options):
        return self.worker(allocate, processes=True, enforce_memory=True, memory=1 << 40, grace=0, stop_within=0, **options)

    def survives(self, args, **options):
        """Let a job hold its memory for two whole samples, and return its process's ID."""
        job = self.enqueue(allocate, args, memory=LIMIT, **options)
        first_output(job)
        with mock.patch.object(_memory.Meter, "overrun", autospec=True, side_effect=_memory.Meter.overrun) as samples:
            until(lambda: samples.call_count >= 3 or job.get().final)
        return self.finish(job)

    def finish(self, job):
        path(f"finish {job.id}").touch()
        return job.wait(PATIENCE)

    def test_only_the_job_that_exceeds_its_memory_fails(self):
        with self.enforcing(slots=3):
            neighbours = [self.enqueue(allocate, ("own", 10), memory=LIMIT), self.enqueue(allocate, ("own", 200))]
            list(map(first_output, neighbours))
            self.assertRegex(self.error(allocate, ("own", 200), memory=LIMIT, max_attempts=2, backoff=0), ERROR)
            until(lambda: len(self.logged("more than its declared memory")) == 2)
            list(map(self.finish, neighbours))

    def test_a_subprocess_counts_and_is_killed(self):
        with self.enforcing():
            self.assertRegex(self.error(allocate, ("program", 200), memory=LIMIT), ERROR)
            self.assertFalse(sys.platform == "linux" and is_running(path("program").read_text()))

    def test_ps_is_enough_without_proc(self):
        self.enter(mock.patch.object(_memory, "check_supported"))
        self.enter(mock.patch("fairlane._workers._programs.has_proc", lambda: False))
        with self.enforcing():
            self.survives(("own", 10))
            self.assertRegex(self.error(allocate, ("own", 200), memory=LIMIT), ERROR)

    def test_what_earlier_jobs_left_does_not_count(self):
        with self.enforcing():
            pid = self.result(allocate, ("keep", 80))
            self.assertEqual(self.survives(("own", 80)), pid)
            self.assertEqual(self.result(allocate, ("keep", 100)), pid)
            self.assertNotEqual(self.survives(("own", 80)), pid)

    @linux
    def test_shared_pages_count_once(self):
        with self.enforcing():
            self.survives(("fork", 80))
            self.survives(("file", 200))

    def test_memory_is_not_enforced_by_default_and_a_missing_budget_is_reported_once(self):
        for lanes, options, warnings in (("1@1GiB", {}, 0), ("1", {"memory": 1 << 30}, 0), ("1", {"processes": True}, 1)):
            with self.subTest(lanes, **options), Worker(self.client, f"{self.queue}:{lanes}", [allocate], **options):
                self.result(allocate, ("keep", 0))
                self.assertEqual(self.logged("no memory budget"), [])
                for _ in range(2):
                    self.result(allocate, ("keep", 0), memory=MIB)
                self.assertEqual(len(self.logged("declares memory, but the worker has no memory budget")), warnings)

    def test_refusals(self):
        self.assertRaisesRegex(InvalidArgument, "requires processes=True", self.worker, allocate, enforce_memory=True)
        with mock.patch.object(sys, "platform", "win32"):
            self.assertRaisesRegex(InvalidArgument, "omit it on this system", self.enforcing)


if __name__ == "__main__":
    unittest.main()
