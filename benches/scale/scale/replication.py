"""Measure the rate at which new objects reach another site."""

import time
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import Path

from harness.expect import expect, log, wait
from measure.traffic import Request, Traffic, sign
from wan.client import BUCKET, request
from wan.objects import KIB, MIB, Objects, noise
from wan.options import program, size

from .lab import Lab
from .load import create_buckets
from .runs import Run
from .sites import Site, start_isthmus, start_minio
from .table import Column

# Listings during the writes keep the last one short. They are rare, because they take CPU time from the servers.
LISTING_SECONDS = 2
LAST_LISTINGS_SECONDS = 0.25


def add_options(parser: ArgumentParser) -> None:
    add = parser.add_argument
    add("--minio", type=program, nargs="?", const="minio", help="also measure MinIO, from the path or this binary")
    add("--size", type=size, nargs="+", default=[4 * KIB, MIB], help="write objects of each size, such as 4k or 1m")
    add("--connections", type=size, default=16, help="write over so many connections")
    parser.set_defaults(nodes=4)


class EndlessObjects(Objects):
    def requests(self) -> Iterator[Request]:
        while True:
            number = self.written
            self.written += 1
            yield sign("PUT", f"/{BUCKET}/{self._key(number)}", self.body(number))

    def await_all(self, site: Site) -> None:
        wait("all objects have arrived", lambda: self.poll(site.first) == self.written, interval=LAST_LISTINGS_SECONDS)


def measure_rate(options: Namespace, sites: Sequence[Site], objects: EndlessObjects, column: Column) -> None:
    source, peer = sites
    before = [site.cpu_seconds() for site in sites]
    started = time.monotonic()
    with Traffic(source.nodes, options.connections, objects.requests()).running() as traffic:
        while (left := started + options.seconds - time.monotonic()) > LISTING_SECONDS:
            time.sleep(LISTING_SECONDS)
            objects.poll(peer.first)
        time.sleep(max(0, left))
    expect(not traffic.errors, f"writes failed: {traffic}")
    objects.await_all(peer)
    seconds = time.monotonic() - started
    name = f"{objects.size / KIB:g} KiB"
    column.add(f"{name}: replicated per second", objects.written / seconds, is_compared=True)
    column.add(f"{name}: written per second", objects.written / traffic.seconds, is_compared=True)
    column.add(f"{name}: last write until all are at the peer, s", seconds - traffic.seconds)
    for role, site, cpu in zip(("source", "peer"), sites, before, strict=True):
        column.add(f"{name}: CPU per object, ms ({role})", (site.cpu_seconds() - cpu) * 1000 / objects.written)


def measure(options: Namespace, sites: Sequence[Site], column: Column) -> None:
    source, peer = sites
    warm_up = EndlessObjects("warm-up", noise(), KIB)
    for node in source.nodes:
        warm_up.write(node, 4)
    warm_up.await_all(peer)
    loads = [EndlessObjects(f"load{number}", noise(), each) for number, each in enumerate(options.size)]
    for objects in loads:
        measure_rate(options, sites, objects, column)
    column.add("Peak memory, MiB (source)", source.peak_mib())
    column.add("Peak memory, MiB (peer)", peer.peak_mib())
    # Without the source, the peer cannot proxy the reads to it.
    for node in source.nodes:
        node.kill()
    log(f"  Verified the contents of {sum(objects.verify(peer.first) for objects in loads)} objects.")


def measure_isthmus(options: Namespace, binary: Path, lab: Lab, column: Column) -> None:
    sites = start_isthmus(lab, binary, 2, options.nodes, [BUCKET])
    for site in sites:
        create_buckets(site, [BUCKET])
    for site in sites:
        site.add_rules([BUCKET])
    measure(options, sites, column)


def measure_minio(options: Namespace, lab: Lab, column: Column) -> None:
    sites = start_minio(lab, options.minio, 2, options.nodes)
    request(sites[0].first, "PUT", f"/{BUCKET}")
    for node in sites[0].nodes:
        wait("the bucket is replicated", partial(request, node, "GET", f"/{BUCKET}?replication="), 60, 0.2)
    measure(options, sites, column)


def runs(options: Namespace) -> Iterator[Run]:
    if options.minio:
        yield "MinIO", partial(measure_minio, options)
    for binary in options.binary:
        yield binary.name, partial(measure_isthmus, options, binary)
