"""Writes at one site from several clients while others read at its peers, and records every request for promise.py."""

import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from random import Random

from harness.expect import Failure, expect, log
from harness.process import parallel

from . import promise
from .promise import Read, Write
from .s3 import etag
from .sites import Site, Violation
from .world import World

# The model does not know this bucket, which exists only during an event.
BUCKET = "stream"
# Each writer has its own keys, so the writes of a key have a known order.
WRITERS = [[f"{writer}/{name}" for name in "abcd"] for writer in range(3)]
KEYS = [key for keys in WRITERS for key in keys]
SIZES_BYTES = (16, 16, 1000, 1000, 50_000, 400_000)
PAUSE_SECONDS = 0.05


@contextmanager
def repeating(step: Callable[[], object], pause_seconds: float = PAUSE_SECONDS) -> Iterator[None]:
    """Repeats a step beside the body, and raises its error afterwards."""
    stop = threading.Event()

    def repeat() -> None:
        while not stop.wait(pause_seconds):
            step()

    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(repeat)
        try:
            yield
        finally:
            stop.set()
            running.result()


class Stream:
    def __init__(self, world: World, source: Site) -> None:
        self.source = source
        self.peers = [site for site in world.sites if site is not source]
        self._world = world
        self._writes: dict[str, list[Write]] = {key: [] for key in KEYS}
        # The ID and the ETag of each version or marker of a key, oldest first.
        self._versions: dict[str, list[tuple[str, str | None]]] = {key: [] for key in KEYS}
        self._reads: dict[Site, list[Read]] = {peer: [] for peer in self.peers}

    def write(self, changes: int = 8) -> None:
        """Lets each writer make so many changes."""
        log(f"  {self.source}: {len(WRITERS)} clients make {changes} changes each")
        seed = self._world.random.random()

        def work(keys: list[str]) -> None:
            random = Random(f"{seed} {keys}")
            for key in random.choices(keys, k=changes):
                self._change(random, key)

        parallel(work, WRITERS)

    def await_delivery(self) -> None:
        expected = {key: writes[-1].etag for key, writes in self._writes.items() if writes and writes[-1].etag}

        def check() -> None:
            for site in self._world.sites:
                found = site.s3.objects(BUCKET)
                expect(found == expected, f"{site} has {found}, but must have {expected}")

        self._world.eventually("every site has the last writes", check)

    @contextmanager
    def reading(self) -> Iterator[None]:
        with ExitStack() as stack:
            for peer in self.peers:
                stack.enter_context(repeating(partial(self._read, peer, Random(peer.name))))
            yield
        # The second of these listings is bound by all that the first one shows.
        for peer in 2 * self.peers:
            self._world.eventually(f"{peer} answers", partial(self._list, peer))

    def violations(self) -> list[str]:
        return [
            f"at {peer}, {text}" for peer in self.peers for text in promise.violations(self._writes, self._reads[peer])
        ]

    def check(self) -> None:
        if found := self.violations():
            raise Violation("\n  ".join([f"the order is broken {len(found)} times:", *found[:5]]))
        for peer, reads in self._reads.items():
            states = {tuple(read.items()) for read in reads if len(read) > 1}
            log(f"  {len(reads)} reads at {peer} kept the promise, and found {len(states)} different listings")

    def _change(self, random: Random, key: str) -> None:
        client = self.source.s3.writer
        versions = self._versions[key]
        action = random.choice(("put", "put", "put", "delete", "purge", "tag")) if versions else "put"
        began = time.monotonic()
        if action == "purge":
            version_id, _ = versions.pop(random.choice((0, -1)))
            client.delete_object(Bucket=BUCKET, Key=key, VersionId=version_id)
        elif action == "delete":
            version_id = client.delete_object(Bucket=BUCKET, Key=key)["VersionId"]
            versions.append((version_id, None))
        elif action == "tag" and versions[-1][1]:
            # This changes a version that may still be waiting, which must not lose its place.
            version_id, _ = versions[-1]
            client.put_object_tagging(Bucket=BUCKET, Key=key, Tagging={"TagSet": [{"Key": "at", "Value": str(began)}]})
        else:
            action = "put"
            body = random.randbytes(random.choice(SIZES_BYTES))
            version_id = client.put_object(Bucket=BUCKET, Key=key, Body=body)["VersionId"]
            versions.append((version_id, etag(body)))
        current = versions[-1][1] if versions else None
        self._writes[key].append(Write(f"{action} {key} {version_id}", current, began, time.monotonic()))

    def _read(self, peer: Site, random: Random) -> None:
        """A site that is down, or refuses to answer, breaks no promise."""
        key = random.choice(KEYS)
        with suppress(Failure):
            self._list(peer)
            self._reads[peer].append({key: peer.s3.read(BUCKET, key)})

    def _list(self, peer: Site) -> None:
        self._reads[peer].append(dict.fromkeys(KEYS) | peer.s3.objects(BUCKET))
