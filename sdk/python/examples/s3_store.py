"""Large arguments and results in S3-compatible object storage. Requires boto3.

boto3 reads its credentials and AWS_ENDPOINT_URL from the environment. Start ``fairlane dev``, then run:
BUCKET=my-bucket python s3_store.py

Fairlane never deletes an object. Give the bucket a lifecycle rule that expires the prefix after more than the longest
time from an enqueue until the job's retention expires, for example 14 days.
"""

import os
from typing import Any

import boto3

from fairlane import Client, Store, Worker, task


class S3Store(Store):
    """Needs the permissions s3:PutObject and s3:GetObject on the prefix."""

    def __init__(self, bucket: str, prefix: str = "fairlane/") -> None:
        self.bucket = bucket
        self.prefix = prefix
        self.s3: Any = boto3.client("s3")

    def put(self, key: str, data: bytes) -> None:
        self.s3.put_object(Bucket=self.bucket, Key=self.prefix + key, Body=data)

    def get(self, key: str, size: int) -> bytes:
        body = self.s3.get_object(Bucket=self.bucket, Key=self.prefix + key)["Body"]
        try:
            return body.read(size)
        finally:
            body.close()


@task("image.invert", queue="images")
def invert(pixels: bytes) -> bytes:
    return pixels.translate(bytes(range(255, -1, -1)))


if __name__ == "__main__":
    with Client(store=S3Store(os.environ["BUCKET"])) as fl, Worker(fl, "images:1", [invert]):
        inverted = fl.enqueue(invert, bytes(3_000_000)).wait()
        print(f"{inverted.count(255)} white pixels")
