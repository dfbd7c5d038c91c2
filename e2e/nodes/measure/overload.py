"""Saturates four nodes with requests, and checks that they keep their primary."""

import random
import re
import time
from collections.abc import Iterator
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from threading import Event

from failures.store import TIMEOUT_SECONDS, Node, Store
from harness.expect import Failure, expect, log
from harness.process import run

from .bench import SMALL, upload
from .systems import empty_drives, peak_memory
from .traffic import Request, Traffic, sign

# The number of keys and the share of requests for each object size.
OBJECTS = {SMALL: (2000, 0.97), 1 << 20: (64, 0.028), 8 << 20: (16, 0.002)}
# Above this disk use, reads replace writes until the store has reclaimed overwritten objects.
DISK_LIMIT_MIB = 2048
SAMPLE_SECONDS = 1
REPORT_SECONDS = 60


def requests(is_full: Event) -> Iterator[Request]:
    bodies = [random.randbytes(size) for size in OBJECTS]
    while True:
        yield sign("GET", "/plain?list-type=2")
        for body in random.choices(bodies, [share for _, share in OBJECTS.values()], k=200):
            path = f"/plain/{len(body)}-{random.randrange(OBJECTS[len(body)][0])}"
            is_write = random.random() < 0.5 and not is_full.is_set()
            yield sign("PUT", path, body) if is_write else sign("GET", path, b"", len(body))


def term(node: Node) -> int:
    with closing(HTTPConnection(node.address, 9090, timeout=TIMEOUT_SECONDS)) as connection:
        connection.request("GET", "/metrics")
        if found := re.search(rb"\nisthmus_store_term\S* (\d+)", connection.getresponse().read()):
            return int(found[1])
    raise Failure(f"{node.name} does not report its term")


def disk_mib(directory: Path) -> int:
    # du exits with an error if a file disappears while it runs.
    return int(run("du", "-sm", directory, check=False).split()[0])


def overload(store: Store, seconds: float, connections: int) -> None:
    with empty_drives(store, "overload") as directory:
        nodes = store.restore()
        for size, (keys, _) in OBJECTS.items():
            upload(nodes, [f"/plain/{size}-{number}" for number in range(keys)], size)
        terms = {term(nodes[1])}
        disk = [disk_mib(directory)]
        is_full = Event()

        def state() -> str:
            paused = sum(used > DISK_LIMIT_MIB for used in disk) / len(disk)
            return (
                f"{len(terms) - 1} elections; {peak_memory(nodes)}; peak disk use {max(disk)} MiB, "
                f"which paused writes for {paused:.0%} of the time"
            )

        started = reported = time.monotonic()
        with Traffic(nodes, connections, requests(is_full)).running() as traffic:
            while time.monotonic() - started < seconds and not traffic.has_ended:
                time.sleep(SAMPLE_SECONDS)
                for node in nodes:
                    expect(node.process and node.process.poll() is None, f"{node.name} exited; see {directory}")
                terms.add(term(nodes[1]))
                disk.append(disk_mib(directory))
                if disk[-1] > DISK_LIMIT_MIB:
                    is_full.set()
                else:
                    is_full.clear()
                if time.monotonic() - reported > REPORT_SECONDS:
                    reported = time.monotonic()
                    log(f"  {traffic.succeeded} succeeded, errors {dict(traffic.errors) or 0}; {state()}")
        log(f"{traffic.seconds:.0f} s: {traffic}; longest time without a success {traffic.longest_gap_seconds:.1f} s")
        try:
            terms.add(term(store.restore()[0]))
        finally:
            log(state())
        expect(traffic.succeeded, "no request succeeded")
        expect(len(terms) == 1, f"the store held elections; see {directory}")
