"""Measure a fast client beside many slow uploads and downloads."""

import time
from argparse import ArgumentParser, Namespace
from collections import Counter
from collections.abc import Iterator
from functools import partial
from itertools import cycle
from pathlib import Path

from harness.expect import expect, log
from harness.process import parallel
from measure.traffic import Traffic, sign
from wan.client import BUCKET, request, respond
from wan.objects import KIB, MIB, noise
from wan.options import program, size

from .lab import CLIENT_ADDRESSES, Lab
from .load import load_processes, send_all
from .runs import Run
from .sites import Document, Site, start_isthmus, start_minio
from .slow_transfers import DOWNLOADED_OBJECTS, RAMP_SECONDS, SlowTransfers, download_path, upload_path
from .table import Column

FAST_SIZES = {"4 KiB": 4 * KIB, "8 MiB": 8 * MIB}
FAST_KEYS = 16
PROXY = CLIENT_ADDRESSES[:1]


def add_options(parser: ArgumentParser) -> None:
    add = parser.add_argument
    add("--minio", type=program, nargs="?", const="minio", help="also measure MinIO, from the path or this binary")
    add("--count", type=size, default=500, help="run so many slow uploads, and as many slow downloads")
    add("--size", type=size, default="2m", help="transfer objects of this size, up to 64m")
    add("--rate", type=size, default="50k", help="move so many bytes per second in each slow transfer")
    add("--proxy", action="store_true", help="send everything from one address, which is in `trusted_proxies`")


def describe(failures: Counter[str]) -> str:
    return ", ".join(f"{count} ({cause})" for cause, count in failures.most_common()) or "0"


def run_fast_client(site: Site, seconds: float) -> list[Traffic]:
    """Writes and reads in turn, on one connection for each size."""

    def run(length: int) -> Traffic:
        body = noise()[:length]
        paths = cycle(f"/{BUCKET}/fast{length}-{number}" for number in range(FAST_KEYS))
        requests = (each for path in paths for each in (sign("PUT", path, body), sign("GET", path, b"", length)))
        return Traffic(site.nodes, 1, requests).run(seconds)

    return parallel(run, FAST_SIZES.values())


def measure(options: Namespace, site: Site, column: Column) -> None:
    body = noise()[: options.size]
    overlap_seconds = options.size / options.rate - RAMP_SECONDS
    expect(len(body) == options.size, "--size must be at most 64m")
    expect(overlap_seconds >= 1, "the transfers are too short to overlap; raise --size or lower --rate")
    request(site.first, "PUT", f"/{BUCKET}")
    send_all(site, (sign("PUT", download_path(number), body) for number in range(DOWNLOADED_OBJECTS)))
    alone = run_fast_client(site, options.seconds)
    for traffic in alone:
        expect(not traffic.errors, f"the fast client failed on its own: {traffic}")
    column.add("Peak memory before, MiB", site.peak_mib())

    log("  The slow transfers start.")
    clients = PROXY if options.proxy else CLIENT_ADDRESSES[1:]
    servers = [node.address for node in site.nodes]
    slow = [SlowTransfers(each, options.count, options.size, options.rate, clients, servers) for each in ("PUT", "GET")]
    with load_processes(len(slow)) as pool:
        results = pool.map_async(SlowTransfers.run, slow)
        time.sleep(RAMP_SECONDS)
        beside = run_fast_client(site, overlap_seconds)
        (failed_uploads, upload_seconds), (failed_downloads, download_seconds) = results.get()
    column.add("Peak memory, MiB", site.peak_mib())
    column.add(f"Failed uploads of {options.count}", describe(failed_uploads))
    column.add(f"Failed downloads of {options.count}", describe(failed_downloads))
    column.add("Longest upload, s", upload_seconds)
    column.add("Longest download, s", download_seconds)
    for name, before, during in zip(FAST_SIZES, alone, beside, strict=True):
        rate = before.succeeded / before.seconds
        column.add(f"Fast {name}: requests per second alone", rate)
        column.add(f"Fast {name}: rate kept, %", 100 * during.succeeded / during.seconds / rate)
        column.add(f"Fast {name}: slowest success, ms", during.latency_ms(1))
        column.add(f"Fast {name}: failed requests", describe(during.errors))
    if not failed_uploads:
        for path in map(upload_path, range(options.count)):
            with respond(site.first, "GET", path) as response:
                expect(response.read() == body, f"{path} has the wrong content")


def measure_isthmus(options: Namespace, binary: Path, lab: Lab, column: Column) -> None:
    store: Document = {"trusted_proxies": PROXY} if options.proxy else {}
    measure(options, start_isthmus(lab, binary, 1, options.nodes, store=store)[0], column)


def measure_minio(options: Namespace, lab: Lab, column: Column) -> None:
    measure(options, start_minio(lab, options.minio, 1, options.nodes)[0], column)


def runs(options: Namespace) -> Iterator[Run]:
    if options.minio:
        yield "MinIO", partial(measure_minio, options)
    for binary in options.binary:
        yield binary.name, partial(measure_isthmus, options, binary)
