"""Every value arrives equal or is refused, over generated annotations. SEED is the first seed, and SEEDS their number."""

import collections
import importlib
import os
import subprocess
import sys
import unittest
import warnings

from cluster import shared
from optional import needs
from shapes import Generator, same

from fairlane import Client, InvalidArgument, NewJob, Run, ValueChangedWarning, Worker, task

SEED, SEEDS = int(os.environ.get("SEED", 0)), int(os.environ.get("SEEDS", 600))


def handlers(seed, shape):
    """Tasks that return their argument: one for each way in which arguments are sent."""

    def alone(value):
        return value

    def optional(value, run, other=1):
        return value if other == 1 and isinstance(run, Run) else "wrong"

    def several(other, *, value):
        return value if other == 2 else "wrong"

    for handler in (alone, optional, several):
        handler.__annotations__ = {"value": shape.annotation, "return": shape.annotation}
    alone, optional, several = (task(f"{one.__name__}.{seed}", max_attempts=1)(one) for one in (alone, optional, several))
    return [
        (alone, lambda v: NewJob.of(alone, v)),
        (optional, lambda v: NewJob.of(optional.with_args(v))),
        (several, lambda v: NewJob.of(several.with_args(2, value=v))),
    ]


def accepted_jobs(test, seeds, pydantic):
    counts = collections.Counter()
    for seed in seeds:
        shape = Generator(seed, pydantic).shape()
        for one, new_job in handlers(seed, shape):
            value = shape.draw()
            about = f"seed {seed}, {one.kind}: {value!r} as {shape.annotation}"
            try:
                result = one.write_result(value)
            except (InvalidArgument, ValueChangedWarning) as error:
                test.assertFalse(shape.certain, f"{about}: result: {error}")
                result = None
            else:
                test.assertTrue(same(value, back := one.read_result(result)), f"{about}: the result is {back!r}")
            try:
                job = new_job(value)
            except (InvalidArgument, ValueChangedWarning) as error:
                test.assertFalse(shape.certain, f"{about}: {error}")
                test.assertNotIn("hunter2", str(error))
                counts["refused"] += 1
                continue
            test.assertNotIn("hunter2", str(job.message))
            test.assertTrue(same(value, got := one.read_arguments(job.message)["value"]), f"{about} arrives as {got!r}")
            counts["certain" if shape.certain else "uncertain"] += 1
            if result is not None:
                yield job, value, about
    test.assertGreater(min(counts[name] for name in ("refused", "certain", "uncertain")), len(seeds) / 4, counts)
    if "SEEDS" in os.environ:
        print(dict(counts))


class RoundTripTest(unittest.TestCase):
    def check(self, pydantic):
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")  # pydantic's, about values that were not validated
            warnings.simplefilter("error", ValueChangedWarning)
            accepted = list(accepted_jobs(self, range(SEED, SEED + SEEDS), pydantic))[:300]
            tasks = [job.task for job, _, _ in accepted]
            with Client(*shared().endpoints) as client, Worker(client, "default:4", tasks):
                for handle, (_, value, about) in zip(client.enqueue_many(job for job, _, _ in accepted), accepted, strict=True):
                    self.assertTrue(same(value, handle.wait(60)), about)

    def test_without_pydantic(self):
        if sys.modules.get("pydantic", "absent") is None:
            return self.check(None)
        program = f"import sys, unittest; sys.modules['pydantic'] = None; unittest.main(None, argv=['', '{self.id()}'])"
        done = subprocess.run([sys.executable, "-c", program], stderr=subprocess.PIPE, text=True)
        self.assertEqual(done.returncode, 0, done.stderr)

    @needs("pydantic")
    def test_with_pydantic(self):
        self.check(importlib.import_module("pydantic"))
