"""Large arguments and results, and references from untrusted producers."""

import asyncio
import base64
import hashlib
import importlib
import json
import logging
import os
import subprocess
import sys
import tempfile
import threading
import time
import unittest
from pathlib import Path

from cluster import shared
from optional import needs

from fairlane import AsyncClient, Client, DirectoryStore, FairlaneError, InvalidArgument, JobFailed, NewJob, Run, Task, Worker, task
from fairlane._conversion._payloads import Payloads

IMAGE = os.urandom(3_000_000)


@task("store.flip", queue="stored", max_attempts=1)
def flip(image: bytes) -> bytes:
    return image[::-1]


@task("store.join", queue="stored", max_attempts=1)
def join(words: list[str], separator: str) -> str:
    return separator.join(words)


@task("store.broken", queue="renewed", max_attempts=1)
def broken(run: Run, text: str) -> None:
    run.step("upper", text.upper)
    raise ValueError("broken")


class Backwards:
    def encode(self, data):
        return data[::-1]

    decode = encode


def reference(**fields):
    return b"\0fls" + json.dumps({"size": 6, "type": "bytes", **fields}).encode()


class StoreTest(unittest.TestCase):
    def setUp(self):
        above = tempfile.TemporaryDirectory()
        self.addCleanup(above.cleanup)
        self.folder = Path(above.name, "store")
        self.folder.mkdir()
        self.store = DirectoryStore(self.folder)
        logging.getLogger("fairlane").addHandler(quiet := logging.NullHandler())
        self.addCleanup(logging.getLogger("fairlane").removeHandler, quiet)

    def client(self, **options):
        client = Client(*shared().endpoints, **options)
        self.addCleanup(client.close)
        return client

    def test_a_manual_retry_renews_its_objects_or_warns(self):
        fl = self.client(store=self.store)
        with Worker(fl, "renewed:1", [broken]):
            job = fl.enqueue(broken, "a" * 300_000)
            self.assertRaises(JobFailed, job.wait, 60)
        files = list(self.folder.iterdir())
        self.assertEqual(len(files), 2)
        for file in files:
            os.utime(file, (1, 1))
        retry = job.retry()
        self.assertEqual(self.store.prune(older_than=86400), 0)

        retry.cancel()
        files[0].unlink()
        with self.assertLogs("fairlane", "WARNING") as logs:
            retry.retry().cancel()
            fl.retry_jobs(queue="renewed")
        self.assertRegex(logs.output[0], "was retried, but its stored objects were not renewed.*cannot read")
        self.assertIn("bulk retry does not renew", logs.output[1])

    def test_large_values_travel_by_reference(self):
        fl = self.client(store=self.store)
        for processes in (False, True):
            with self.subTest(processes=processes), Worker(fl, "stored:1", [flip, join], processes=processes):
                self.assertEqual(fl.enqueue(flip, b"ab").wait(60), b"ba")
                job = fl.enqueue(flip, IMAGE, idempotency_key=f"image {processes}")
                self.assertTrue(job.wait(60) == IMAGE[::-1])
                self.assertTrue(fl.enqueue(flip, IMAGE, idempotency_key=f"image {processes}").deduplicated)
                (text,) = fl.enqueue_many([NewJob.of(join.with_args(["é" * 1000] * 1000, "-"))])
                self.assertEqual(len(text.wait(60)), 1_000_999)
        self.assertEqual(len(os.listdir(self.folder)), 4)
        key = hashlib.sha256(IMAGE).hexdigest()
        documented = b'\0fls{"sha256":"%s","size":3000000,"type":"bytes"}' % key.encode()
        self.assertEqual(self.client().job(job.id).get().data, documented)
        self.assertTrue((self.folder / key).read_bytes() == IMAGE)
        self.assertRaisesRegex(FairlaneError, "this client has none", self.client().job(job.id, flip).wait)
        self.assertEqual(self.store.prune(1e-6), 4)
        self.assertRaisesRegex(FairlaneError, "cannot read [0-9a-f]{64} from the store", job.wait)
        self.assertEqual(job.get().state, "succeeded")

    def test_the_store_sees_only_what_the_codec_made(self):
        fl = self.client(store=self.store, codec=Backwards())
        with Worker(fl, "stored:1", [join]):
            self.assertEqual(fl.enqueue(join.with_args(["secret"] * 99_999, "")).wait(60), "secret" * 99_999)
        self.assertEqual([b"secret" in file.read_bytes() for file in self.folder.iterdir()], [False, False])

    def test_the_store_does_not_block_the_event_loop(self):
        threads = set()

        class Watched(DirectoryStore):
            def _file(self, key):
                threads.add(threading.get_ident())
                return super()._file(key)

        async def main():
            async with AsyncClient(*shared().endpoints, store=Watched(self.folder)) as fl:
                return await (await fl.enqueue(flip, IMAGE)).wait(60)

        with Worker(self.client(store=self.store), "stored:1", [flip]):
            self.assertTrue(asyncio.run(main()) == IMAGE[::-1])
        self.assertTrue(threads and threading.get_ident() not in threads)

    def test_a_worker_without_the_store_does_not_run_the_handler(self):
        with Worker(self.client(), "stored:1", [flip]):
            self.assertRaisesRegex(JobFailed, "this client has none", self.client(store=self.store).enqueue(flip, IMAGE).wait, 60)

    def test_a_failing_store_creates_no_job(self):
        small, unmounted = DirectoryStore(self.folder, max_size=1 << 20), DirectoryStore(self.folder / "unmounted")
        for store, words in ((small, "max_size"), (unmounted, "cannot write 3000000 bytes")):
            self.assertRaisesRegex(FairlaneError, words, self.client(store=store).enqueue, flip, IMAGE, queue="never")
        self.assertEqual((list(self.client().find_jobs(queue="never")), os.listdir(self.folder)), ([], []))

    def test_a_schedule_keeps_its_arguments(self):
        fl = self.client(store=DirectoryStore(self.folder, threshold=0))
        fl.put_schedule("stored", "@yearly", flip, b"ab")
        self.addCleanup(fl.delete_schedule, "stored")
        self.assertEqual((fl.schedule("stored").definition["job"]["data"], os.listdir(self.folder)), ("YWI=", []))

    def test_a_reference_cannot_reach_outside_the_store(self):
        outside = self.folder.parent / "private"
        outside.write_bytes(b"secret")
        link, fifo, corrupt, short = (hashlib.sha256(data).hexdigest() for data in (b"secret", b"fifo", b"damage", b"shorter"))
        (self.folder / link).symlink_to(outside)
        os.mkfifo(self.folder / fifo)
        (self.folder / corrupt).write_bytes(b"Damage")
        (self.folder / short).write_bytes(b"shorter")
        cases = [(reference(sha256=key), "malformed") for key in ("../private", str(outside), link + "\n", link.upper(), "", None, [])]
        cases += [(reference(sha256=link, size=size), "malformed") for size in (-1, "6", True)]
        cases += [(b"\0fls{" + rest, "malformed") for rest in (b"", b"}", b'"a":' + b"[" * 100_000, b"\xff")]
        cases += [(reference(sha256=link), "cannot read"), (reference(sha256=fifo), "not a regular file")]
        cases += [(reference(sha256=key), "corrupt") for key in (corrupt, short)]
        cases += [(reference(sha256=short, size=1 << 40), "max_size")]
        for data, words in cases:
            with self.subTest(data[:90]), self.assertRaisesRegex(FairlaneError, words):
                Payloads(store=self.store).decode_job({"data": base64.b64encode(data).decode()})
        self.assertRaises(InvalidArgument, self.store.get, "../private", 6)

    def test_bytes_that_look_like_a_reference_stay_bytes(self):
        self.store.put(key := hashlib.sha256(b"secret").hexdigest(), b"secret")
        upload, fl = reference(sha256=key), self.client(store=self.store)
        with Worker(fl, "stored:1", [flip]):
            self.assertEqual(fl.enqueue(flip, upload).wait(60), upload[::-1])
            self.assertEqual(fl.enqueue(flip, upload[::-1]).wait(60), upload)
        self.assertRaisesRegex(InvalidArgument, "marks a stored value", self.client().enqueue, Task("any"), upload)

    def test_prune_deletes_only_old_objects(self):
        old, reused, new = (letter * 64 for letter in "abc")
        for name in (old, reused, "notes.txt", f"{old}.{'0' * 32}.tmp"):
            (self.folder / name).touch()
            os.utime(self.folder / name, (time.time() - 7200,) * 2)
        self.store.put(reused, b"")
        self.store.put(new, b"")
        self.assertRaises(InvalidArgument, self.store.prune, 0)
        self.assertEqual((self.store.prune(3600), sorted(os.listdir(self.folder))), (2, [reused, new, "notes.txt"]))


class S3Test(unittest.TestCase):
    @needs("boto3", "moto", "flask")
    def test_the_example(self):
        logging.getLogger("werkzeug").setLevel(logging.ERROR)
        server = importlib.import_module("moto.server").ThreadedMotoServer("127.0.0.1", 0, verbose=False)
        server.start()
        self.addCleanup(server.stop)
        url = f"http://127.0.0.1:{server.get_host_and_port()[1]}"
        s3 = importlib.import_module("boto3").client(
            "s3", endpoint_url=url, aws_access_key_id="test", aws_secret_access_key="test", region_name="us-east-1"
        )
        s3.create_bucket(Bucket="jobs")
        env = {
            **os.environ,
            "AWS_ENDPOINT_URL": url,
            "AWS_ACCESS_KEY_ID": "test",
            "AWS_SECRET_ACCESS_KEY": "test",
            "AWS_EC2_METADATA_DISABLED": "true",
            "BUCKET": "jobs",
            "FAIRLANE_ENDPOINTS": ",".join(shared().endpoints),
        }
        example = Path(__file__).parent.parent / "examples/s3_store.py"
        done = subprocess.run([sys.executable, example], env=env, capture_output=True, text=True, timeout=120)
        self.assertEqual(done.stdout, "3000000 white pixels\n", done.stderr)
        self.assertEqual([one["Size"] for one in s3.list_objects_v2(Bucket="jobs", Prefix="fairlane/")["Contents"]], [3_000_000] * 2)
