"""Keeps a folder whose states are known, and reads it as a mirroring client and other programs would.

The folder changes only between the faults, so no fault may lose any of it.
"""

import itertools
import time
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from random import Random
from typing import NamedTuple

from harness.expect import expect
from harness.process import parallel
from harness.s3 import RequestFailed, translated_errors
from recovery.s3 import S3, etag
from recovery.sites import Site, Violation

from . import truth
from .clients import SHORT_TIMEOUT_SECONDS, connect
from .truth import State

FOLDER = "library/"
# This key is never overwritten or deleted, so a create-only PUT must always fail.
CONFIG = f"{FOLDER}config"
FILES = 10
# A slow line needs some seconds for the whole folder.
FILE_BYTES = 30_000
READ_PERIOD_SECONDS = 0.7


class Version(NamedTuple):
    key: str
    version_id: str
    etag: str


class Floor(NamedTuple):
    """What every site has had."""

    # The position of the newest such state.
    position: int
    versions: tuple[Version, ...]


class Library:
    def __init__(self, bucket: str, seed: float) -> None:
        self.bucket = bucket
        # A state is added before the request that creates it.
        self.states: list[State] = [{}]
        self.floor = Floor(0, ())
        self._versions: list[Version] = []
        self._random = Random(seed)

    def fill(self, s3: S3) -> None:
        self._put(s3, CONFIG)
        for number in range(FILES):
            self._put(s3, f"{FOLDER}{number}")
        self.change(s3)

    @translated_errors()
    def change(self, s3: S3) -> None:
        """Adds one file, overwrites another, and deletes a third."""
        overwritten, deleted = self._random.sample(sorted(self.states[-1].keys() - {CONFIG}), 2)
        self._put(s3, f"{FOLDER}{len(self.states)}")
        self._put(s3, overwritten)
        self.states.append({key: it for key, it in self.states[-1].items() if key != deleted})
        s3.writer.delete_object(Bucket=self.bucket, Key=deleted)

    def raise_floor(self, sites: Iterable[Site]) -> bool:
        """Fails unless these sites show the newest state. From then on, none may show an older one."""
        for site in sites:
            found = {key: it for key, it in site.s3.objects(self.bucket).items() if key.startswith(FOLDER)}
            expect(found == self.states[-1], f"{site} does not show the newest state of {FOLDER}")
        self.floor = Floor(len(self.states) - 1, tuple(self._versions))
        return True

    def _put(self, s3: S3, key: str) -> None:
        body = self._random.randbytes(FILE_BYTES)
        self.states.append({**self.states[-1], key: etag(body)})
        if version_id := s3.writer.put_object(Bucket=self.bucket, Key=key, Body=body).get("VersionId"):
            self._versions.append(Version(key, version_id, etag(body)))


class Reader:
    """Raises a Violation for each false answer at one address. An error or silence is never false."""

    def __init__(self, library: Library, name: str, port: int) -> None:
        self.name = name
        # How many requests have got an answer that could be judged.
        self.answers = 0
        self._library = library
        self._bucket = library.bucket
        self._s3 = connect(port, SHORT_TIMEOUT_SECONDS)
        self._random = Random(name)
        self._turns = itertools.count()

    def step(self) -> None:
        """Lists the folder at every second step, and takes the other kinds of request in turn."""
        turn, is_listing = divmod(next(self._turns), 2)
        others = self._other_requests([self._random.choice(self._keys())])
        self._judge(self._list if is_listing else others[turn % len(others)])

    def inspect(self) -> None:
        """Sends every kind of request, and reads every key. The listing goes first, because it tells the most."""
        requests = [self._list, *self._other_requests(self._keys())]
        parallel(self._judge, requests, threads=len(requests))

    def _keys(self) -> list[str]:
        return sorted({key for state in self._library.states for key in state})

    def _other_requests(self, keys: Iterable[str]) -> list[Callable[[Floor], str]]:
        reads = [partial(self._read, key) for key in keys]
        return [*reads, self._list_versions, self._read_version, self._create, self._list_buckets, self._remove_bucket]

    def _judge(self, request: Callable[[Floor], str]) -> None:
        """Sends a request, which returns what is wrong with its answer. It cannot judge a 404 that it lets through."""
        try:
            with translated_errors():
                fault = request(self._library.floor)
        except RequestFailed as error:
            if error.status != 404:
                return
            fault = str(error)
        self.answers += 1
        if fault:
            raise Violation(f"a false answer from {self.name} at {time.strftime('%H:%M:%S')}: {fault}")

    def _since(self, floor: Floor) -> Sequence[State]:
        return self._library.states[floor.position :]

    def _list(self, floor: Floor) -> str:
        rows = self._s3.list_objects_v2(Bucket=self._bucket, Prefix=FOLDER).get("Contents", [])
        return truth.false_listing({row["Key"]: row["ETag"] for row in rows}, self._since(floor))

    def _list_versions(self, floor: Floor) -> str:
        rows = self._s3.list_object_versions(Bucket=self._bucket, Prefix=FOLDER).get("Versions", [])
        if missing := {it.version_id for it in floor.versions} - {row["VersionId"] for row in rows}:
            return f"the list of versions lacks {len(missing)} of {len(floor.versions)}"
        return truth.false_listing({row["Key"]: row["ETag"] for row in rows if row["IsLatest"]}, self._since(floor))

    def _read(self, key: str, floor: Floor) -> str:
        try:
            found = etag(self._s3.get_object(Bucket=self._bucket, Key=key)["Body"].read())
        except self._s3.exceptions.NoSuchKey:
            found = None
        return truth.false_read(key, found, self._since(floor))

    def _read_version(self, floor: Floor) -> str:
        if not floor.versions:
            return ""
        key, version_id, expected = self._random.choice(floor.versions)
        body = self._s3.get_object(Bucket=self._bucket, Key=key, VersionId=version_id)["Body"].read()
        return "" if etag(body) == expected else f"the version {version_id} of {key} has other bytes"

    def _create(self, _: Floor) -> str:
        self._s3.put_object(Bucket=self._bucket, Key=CONFIG, Body=b"second", IfNoneMatch="*")
        return f"{CONFIG} exists, but a create-only PUT succeeds"

    def _list_buckets(self, _: Floor) -> str:
        names = [row["Name"] for row in self._s3.list_buckets()["Buckets"]]
        return "" if self._bucket in names else f"the list of buckets lacks {self._bucket}"

    def _remove_bucket(self, _: Floor) -> str:
        self._s3.delete_bucket(Bucket=self._bucket)
        return f"{self._bucket} has objects, but DeleteBucket succeeds"
