"""Measure one team's latency and replication lag beside another team that exceeds its limit."""

import math
import time
from argparse import ArgumentParser, Namespace
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import count
from pathlib import Path
from socket import create_connection

from harness.expect import expect
from measure.traffic import TIMEOUT_SECONDS, sign
from wan.client import S3_PORT
from wan.objects import Objects, noise
from wan.options import size

from .lab import Lab
from .load import await_object, content, create_buckets, exchange, load_processes, replicate
from .runs import Run
from .sites import Document, Site, start_isthmus, user
from .table import Column

QUIET = "team-quiet"
BUSY = "team-busy"
WRITES_PER_SECOND = 50
POLL_SECONDS = 0.002
# A connection of the busy team waits this long after SlowDown, which is less than an SDK would.
BACKOFF_SECONDS = 0.05
# The busy team starts this much earlier, to use up the burst that its limit allows.
HEAD_START_SECONDS = 2


def add_options(parser: ArgumentParser) -> None:
    add = parser.add_argument
    add("--limit", type=int, nargs="+", default=[200], help="allow the busy team these requests per second; 0 for any")
    add("--connections", type=size, default=64, help="give the busy team so many connections")
    add("--size", type=size, default="4k", help="let the busy team write objects of this size")
    parser.set_defaults(seconds=20)


def run_busy_team(addresses: list[str], connections: int, objects: Objects, seconds: float) -> Counter[str]:
    """Writes as fast as the store allows, and counts the outcomes after the head start."""
    counted_from = time.monotonic() + HEAD_START_SECONDS
    numbers = count()

    def outcomes(address: str) -> Iterator[str]:
        while True:
            with create_connection((address, S3_PORT), TIMEOUT_SECONDS) as stream:
                try:
                    # The store closes the connection when it refuses a request without reading its body.
                    status = 200
                    while status == 200:
                        number = next(numbers)
                        put = sign("PUT", f"/{BUSY}/{number}", objects.body(number), user=BUSY)
                        status, answer = exchange(stream, put)
                        expect(status == 200 or b"SlowDown" in answer, f"the busy team got {status}: {answer!r}")
                        yield "writes" if status == 200 else "SlowDown"
                except ConnectionError:
                    yield "closed connections"

    def write(connection: int) -> Counter[str]:
        counted: Counter[str] = Counter()
        for outcome in outcomes(addresses[connection % len(addresses)]):
            if (now := time.monotonic()) > counted_from + seconds:
                break
            counted[outcome] += now >= counted_from
            if outcome != "writes":
                time.sleep(BACKOFF_SECONDS)
        return counted

    with ThreadPoolExecutor(connections) as pool:
        return sum(pool.map(write, range(connections)), Counter())


def run_quiet_team(source: Site, peer: Site, prefix: str, seconds: float) -> dict[str, list[float]]:
    """Returns the seconds that each write took, and those from its acknowledgement until the peer served it."""
    latencies: list[float] = []
    lags = []
    deadline = time.monotonic() + seconds
    with source.first.connect(S3_PORT) as writer, peer.first.connect(S3_PORT) as reader, ThreadPoolExecutor(1) as pool:

        def lag(path: str, written: float) -> float:
            await_object(reader, path, POLL_SECONDS)
            return time.monotonic() - written

        try:
            while (started := time.monotonic()) < deadline:
                path = f"/{QUIET}/{prefix}{len(latencies)}"
                status, _ = exchange(writer, sign("PUT", path, content(path)))
                written = time.monotonic()
                expect(status == 200, f"the quiet team got {status}")
                latencies.append(written - started)
                lags.append(pool.submit(lag, path, written))
                time.sleep(max(0, started + 1 / WRITES_PER_SECOND - written))
            return {"PUT": latencies, "Lag": [each.result() for each in lags]}
        finally:
            pool.shutdown(cancel_futures=True)


def percentile_ms(seconds: list[float], percent: int) -> float:
    return sorted(seconds)[math.ceil(len(seconds) * percent / 100) - 1] * 1000


def measure(options: Namespace, binary: Path, limit: int, lab: Lab, column: Column) -> None:
    store: Document = {"users": [user("test"), user(BUSY)]}
    if limit:
        store["limits"] = {"users": [{"name": BUSY, "requests_per_second": limit}]}
    source, peer = sites = start_isthmus(lab, binary, 2, options.nodes, [QUIET, BUSY], store)
    for site in sites:
        create_buckets(site, [QUIET, BUSY])
    for site in sites:
        site.add_rules([QUIET, BUSY])
    replicate(source, [peer], [f"/{QUIET}/first", f"/{BUSY}/first"])
    run_quiet_team(source, peer, "warm-up", HEAD_START_SECONDS)
    alone = run_quiet_team(source, peer, "alone", options.seconds)
    addresses = [node.address for node in source.nodes]
    objects = Objects(BUSY, noise()[: options.size], options.size)
    with load_processes(1) as pool:
        busy = pool.apply_async(run_busy_team, (addresses, options.connections, objects, options.seconds))
        time.sleep(HEAD_START_SECONDS)
        beside = run_quiet_team(source, peer, "beside", options.seconds)
        outcomes = busy.get()
    for outcome in ("writes", "SlowDown", "closed connections"):
        column.add(f"Busy team: {outcome} per second", outcomes[outcome] / options.seconds)
    column.add("Writes, alone and beside it", f"{len(alone['PUT'])}, {len(beside['PUT'])}")
    for name in alone:
        for percent in (50, 99):
            before, during = (percentile_ms(samples[name], percent) for samples in (alone, beside))
            column.add(
                f"{name} p{percent}, alone and beside it, ms", f"{before:.1f}, {during:.1f} ({during / before:.2f}x)"
            )
    expect(not limit or outcomes["SlowDown"], "the busy team never reached its limit; lower --limit")


def runs(options: Namespace) -> Iterator[Run]:
    for binary in options.binary:
        for limit in options.limit:
            yield f"{binary.name}, limit {limit or 'none'}", partial(measure, options, binary, limit)
