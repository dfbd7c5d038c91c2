"""Drives boto3, mc and rclone with their default retries, and records what each of them sees."""

import itertools
import threading
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Protocol

import boto3

from harness.expect import Failure, expect, wait
from harness.process import run
from harness.s3 import translated_errors

BUCKET = "media"
SECRET_KEY = "the-secret-key-of-both-sites"
PAUSE_SECONDS = 0.02
WRITES_PER_LISTING = 5


def content(key: str) -> str:
    return key * 1000


class Client(Protocol):
    name: str

    def put(self, key: str) -> None: ...
    def get(self, key: str) -> str: ...
    def listing(self, prefix: str) -> set[str]: ...


class Boto:
    name = "boto3"

    def __init__(self, port: int) -> None:
        session = boto3.Session("admin", SECRET_KEY, region_name="us-east-1")
        self.client = session.client("s3", endpoint_url=f"http://127.0.0.1:{port}")

    @translated_errors()
    def put(self, key: str) -> None:
        self.client.put_object(Bucket=BUCKET, Key=key, Body=content(key).encode())

    @translated_errors()
    def get(self, key: str) -> str:
        return self.client.get_object(Bucket=BUCKET, Key=key)["Body"].read().decode()

    @translated_errors()
    def listing(self, prefix: str) -> set[str]:
        pages = self.client.get_paginator("list_objects_v2").paginate(Bucket=BUCKET, Prefix=prefix)
        return {entry["Key"] for page in pages for entry in page.get("Contents", [])}


class Program:
    """Runs mc or rclone once for each call."""

    def __init__(self, name: str, port: int, root: Path) -> None:
        self.name = name
        self._file = root / f"{name}.upload"
        if name == "mc":
            alias = f"MC_HOST_s3=http://admin:{SECRET_KEY}@127.0.0.1:{port}"
            self._command = ["env", alias, "mc", "--config-dir", str(root / "mc"), "--quiet"]
            self._remote, self._copy, self._list = f"s3/{BUCKET}/", "cp", "ls"
        else:
            keys = f"access_key_id=admin\nsecret_access_key={SECRET_KEY}"
            (root / "rclone.conf").write_text(
                f"[s3]\ntype=s3\nprovider=Minio\nendpoint=http://127.0.0.1:{port}\n{keys}\n"
            )
            self._command = ["env", "-u", "AWS_CA_BUNDLE", "rclone", "--config", str(root / "rclone.conf")]
            self._remote, self._copy, self._list = f"s3:{BUCKET}/", "copyto", "lsf"

    def put(self, key: str) -> None:
        self._file.write_text(content(key))
        run(*self._command, self._copy, self._file, self._remote + key)

    def get(self, key: str) -> str:
        return run(*self._command, "cat", self._remote + key)

    def listing(self, prefix: str) -> set[str]:
        return {
            prefix + line.split()[-1] for line in run(*self._command, self._list, self._remote + prefix).splitlines()
        }


class Load:
    """One client that writes without a break. With `reads`, it also reads each write back and checks its listings."""

    def __init__(self, client: Client, reads: bool) -> None:
        self.client = client
        self.written: list[str] = []
        self.failures: list[str] = []
        self._reads = reads
        self._prefix = f"{client.name}-{uuid.uuid4().hex[:8]}/"
        self._successes: list[float] = []

    def longest_pause(self) -> float:
        """Returns the longest time between two successful calls, which includes the start of a program."""
        return max(later - earlier for earlier, later in itertools.pairwise(self._successes))

    def run(self, stop: threading.Event) -> None:
        while not stop.wait(PAUSE_SECONDS):
            try:
                self._round(f"{self._prefix}{len(self.written):06}")
            except Failure as error:
                self.failures.append(f"{time.strftime('%H:%M:%S')} {self.client.name}: {error}")

    def _round(self, key: str) -> None:
        self.client.put(key)
        self._successes.append(time.monotonic())
        self.written.append(key)
        if self._reads:
            expect(self.client.get(key) == content(key), f"{key} has the wrong content")
            self._successes.append(time.monotonic())
        if self._reads and len(self.written) % WRITES_PER_LISTING == 0:
            missing = set(self.written) - self.client.listing(self._prefix)
            expect(not missing, f"the listing lacks {len(missing)} keys")
            self._successes.append(time.monotonic())


def wait_for_writes(loads: list[Load], count: int = 3) -> None:
    goals = [(load, len(load.written) + count) for load in loads]

    def have_written() -> bool:
        for load, goal in goals:
            expect(len(load.written) >= goal, f"{load.client.name} is stuck: {load.failures[-1:]}")
        return True

    wait("every client has written", have_written, timeout=90, interval=0.1)


@contextmanager
def running(clients: list[Client], reads: bool = True) -> Iterator[list[Load]]:
    """Runs the clients from before the body until after it."""
    stop = threading.Event()
    loads = [Load(client, reads) for client in clients]
    threads = [threading.Thread(target=load.run, args=(stop,)) for load in loads]
    for thread in threads:
        thread.start()
    try:
        wait_for_writes(loads)
        yield loads
        wait_for_writes(loads)
    finally:
        stop.set()
        for thread in threads:
            thread.join()
