"""Writes through the load balancer, and records every request for promise.py."""

import time
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from random import Random
from typing import TYPE_CHECKING

import boto3
from botocore.config import Config

from harness.expect import Failure, expect, wait
from harness.s3 import translated_errors
from recovery.s3 import ACCESS_KEY, SECRET_KEY, etag

from .background import Step
from .promise import Place, Write

if TYPE_CHECKING:
    from mypy_boto3_s3 import S3Client

BUCKET = "data"
# This bucket has the lock, the table and the uploads, for which promise.py does not account.
APPLICATIONS = "applications"
SHORT_TIMEOUT_SECONDS = 4
# How long each background client waits for an answer. The second one moves on while a site is frozen.
TIMEOUTS_SECONDS = (60, SHORT_TIMEOUT_SECONDS)
PAUSE_SECONDS = 1.5


def connect(port: int, timeout_seconds: int) -> "S3Client":
    """Returns a client that sends each request once."""
    return boto3.client(
        "s3",
        "us-east-1",
        endpoint_url=f"http://127.0.0.1:{port}",
        aws_access_key_id=ACCESS_KEY,
        aws_secret_access_key=SECRET_KEY,
        config=Config(retries={"total_max_attempts": 1}, read_timeout=timeout_seconds, proxies={}),
    )


class Client:
    """Sends each request once. Its keys are its own, so their writes have a known order."""

    def __init__(self, port: int, name: str, seed: int, timeout_seconds: int) -> None:
        self.writes: dict[Place, list[Write]] = defaultdict(list)
        self.last_acknowledged = 0.0
        self._name = name
        self._random = Random(f"{seed} {name}")
        # The keys whose last request was acknowledged. Any other request could still overtake a later one.
        self._settled: list[Place] = []
        self._s3 = connect(port, timeout_seconds)

    def step(self) -> None:
        """Creates an object, or overwrites or deletes one of the last few."""
        action = self._random.choice(("create", "create", "overwrite", "overwrite", "delete"))
        if action == "create" or not self._settled:
            place = (BUCKET, f"{self._name}/{len(self.writes)}")
        else:
            place = self._settled.pop(self._random.randrange(-min(3, len(self._settled)), 0))
        if self._send(place, is_delete=action == "delete" and place in self.writes):
            self._settled.append(place)

    def put(self, bucket: str, key: str) -> None:
        wait(f"{bucket}/{key} is written", partial(self._send, (bucket, key), is_delete=False), interval=1)

    def delete(self, bucket: str, key: str) -> None:
        wait(f"{bucket}/{key} is deleted", partial(self._send, (bucket, key), is_delete=True), interval=1)

    @contextmanager
    def sending(self, count: int) -> Iterator[None]:
        """Creates so many objects at once beside the body, whether or not that succeeds."""
        places = [(BUCKET, f"{self._name}/{len(self.writes)}-{number}") for number in range(count)]
        with ThreadPoolExecutor(count) as pool:
            requests = [pool.submit(self._send, place, is_delete=False) for place in places]
            yield
        for request in requests:
            request.result()

    def _send(self, place: Place, is_delete: bool) -> bool:
        """Returns whether the request was acknowledged."""
        bucket, key = place
        body = self._random.randbytes(32)
        version_id = None
        try:
            with translated_errors():
                if is_delete:
                    version_id = self._s3.delete_object(Bucket=bucket, Key=key)["VersionId"]
                else:
                    version_id = self._s3.put_object(Bucket=bucket, Key=key, Body=body).get("VersionId", "null")
            self.last_acknowledged = time.time()
        except Failure:
            pass
        self.writes[place].append(Write(None if is_delete else etag(body), time.time(), version_id))
        return version_id is not None


class Clients:
    """Some clients that write all the time, and one that the events direct."""

    def __init__(self, port: int, seed: int) -> None:
        self.directed = Client(port, "directed", seed, TIMEOUTS_SECONDS[0])
        self._background = [Client(port, f"client{at}", seed, it) for at, it in enumerate(TIMEOUTS_SECONDS)]

    def steps(self) -> list[Step]:
        return [(client.step, PAUSE_SECONDS) for client in self._background]

    def expect_served_since(self, moment: float) -> None:
        expect(any(client.last_acknowledged > moment for client in self._background), "no client can write")

    def writes(self) -> dict[Place, list[Write]]:
        return {place: it for client in (self.directed, *self._background) for place, it in client.writes.items()}
