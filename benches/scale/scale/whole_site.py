"""Measure how fast new buckets reach two peers, what they cost when idle, and how a wiped site recovers."""

import json
import shutil
import signal
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path

from harness.expect import wait
from harness.process import run
from measure.traffic import sign
from wan.client import request
from wan.options import program, size

from .buckets import cpu_use, measure_reports, timed
from .lab import Lab
from .load import await_objects, content, send_all
from .runs import Run
from .sites import Isthmus, Site, start_isthmus, start_minio
from .table import Column

SITES = 3
WAIT_SECONDS = 1800


def add_options(parser: ArgumentParser) -> None:
    add = parser.add_argument
    add("--buckets", type=size, default=1000, help="create so many buckets")
    add("--minio", type=program, nargs="?", const="minio", help="first measure MinIO's site replication")
    add("--config", type=json.loads, default={}, metavar="JSON", help="add these keys to the replicator's settings")
    add("--settle", type=size, default=15, help="wait so many seconds before measuring the idle cost")


def await_buckets(site: Site, count: int) -> None:
    def has_all() -> bool:
        return request(site.first, "GET", "/").count("<Bucket>") == count

    wait(f"{site.name} lists {count} buckets", has_all, WAIT_SECONDS, 0.2)


def await_health(site: Isthmus) -> None:
    status = partial(run, site.binary, "status", "--site", site.first.data / "admin.sock")
    wait(f"{site.name} is healthy", lambda: "MEMBER" in status(), WAIT_SECONDS, 1)


def create(column: Column, sites: Sequence[Site], count: int) -> list[str]:
    """Creates the buckets at the first site, and then an object in each. Returns the objects' paths."""
    source, *peers = sites
    started = time.monotonic()
    send_all(source, (sign("PUT", f"/team-{number}") for number in range(count)))
    column.add("All buckets are created, s", time.monotonic() - started, is_compared=True)
    for peer in peers:
        await_buckets(peer, count)
    column.add("Both peers list them, s", time.monotonic() - started, is_compared=True)
    paths = [f"/team-{number}/first" for number in range(count)]
    send_all(source, (sign("PUT", path, content(path)) for path in paths))
    for peer in peers:
        await_objects(peer, paths)
    column.add("Both peers serve an object from each, s", time.monotonic() - started, is_compared=True)
    return paths


def wipe(site: Isthmus) -> None:
    for node in site.nodes:
        node.stop(signal.SIGKILL)
        for drive in map(Path, site.drives(node)):
            shutil.rmtree(drive)
            drive.mkdir()
        for record in [*node.data.glob("journal.sqlite*"), *node.data.glob("*.started")]:
            record.unlink()


def measure_isthmus(options: Namespace, binary: Path, lab: Lab, column: Column) -> None:
    sites = start_isthmus(lab, binary, SITES, options.nodes, replicator=options.config)
    source = sites[0]
    for site in sites:
        site.share_everything()
    for site in sites:
        await_health(site)
    paths = create(column, sites, options.buckets)
    time.sleep(options.settle)
    with cpu_use(column, source, "Idle CPU, % of a core", 100 / options.seconds):
        time.sleep(options.seconds)
    column.add("Resident memory, MiB", source.resident_kib() // 1024)
    measure_reports(column, source)
    wipe(source)
    with timed(column, "Wiped source until it is healthy with every object"):
        source.start()
        source.wait_until_ready()
        await_buckets(source, options.buckets)
        await_health(source)
        # Without its peers, the site cannot pass a read on to them.
        for peer in source.peers:
            for node in peer.nodes:
                node.stop(signal.SIGKILL)
        await_objects(source, paths)


def measure_minio(options: Namespace, lab: Lab, column: Column) -> None:
    create(column, start_minio(lab, options.minio, SITES, options.nodes), options.buckets)


def runs(options: Namespace) -> Iterator[Run]:
    if options.minio:
        yield "MinIO", partial(measure_minio, options)
    for binary in options.binary:
        yield binary.name, partial(measure_isthmus, options, binary)
