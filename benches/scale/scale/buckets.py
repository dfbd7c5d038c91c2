"""Measure what many replicated buckets cost, when idle and under writes."""

import json
import statistics
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from harness.expect import log, wait
from harness.process import parallel, run
from measure.traffic import sign
from wan.client import ADMIN_PORT, request
from wan.options import size

from .lab import Lab
from .load import await_objects, content, create_buckets, replicate, send_all
from .runs import Run
from .sites import Isthmus, start_isthmus
from .table import Column

# These buckets get their rules last, one at a time.
ADDED = [f"team-added-{number}" for number in range(3)]
# Checkpoints follow the writes, so the CPU time of this period counts towards them.
TAIL_SECONDS = 2
# Links may start in any order, so the writes after a restart go to several buckets.
RESTART_WRITES = 10


def add_options(parser: ArgumentParser) -> None:
    add = parser.add_argument
    add("--buckets", type=size, nargs="+", default=[10, 1000, 10_000], help="run once with each number of buckets")
    add("--sites", type=int, choices=[2, 3], default=2, help="replicate between so many sites")
    add("--journal", choices=["sqlite", "postgres"], default="sqlite", help="use this journal")
    add("--explicit-grants", action="store_true", help="name each bucket, for releases without patterns in grants")
    add("--rules-per-file", type=size, default=1000, help="put so many rules in each file")
    add("--config", type=json.loads, default={}, metavar="JSON", help="add these keys to the replicator's settings")
    add("--writes", type=size, default=3000, help="spread so many writes over the buckets")
    add("--settle", type=size, default=15, help="wait so many seconds before measuring the idle cost")
    add("--hold", type=float, default=0, help="keep the idle sites running for so many seconds before the writes")


def spread(buckets: list[str], name: str, count: int) -> list[str]:
    """Returns paths that take turns in the buckets, or are evenly spaced if there are more buckets than paths."""
    step = max(1, len(buckets) / count)
    return [f"/{buckets[-1 - int(number * step) % len(buckets)]}/{name}{number}" for number in range(count)]


@contextmanager
def timed(column: Column, row: str) -> Iterator[None]:
    started = time.monotonic()
    yield
    column.add(f"{row}, s", time.monotonic() - started)


@contextmanager
def cpu_use(column: Column, source: Isthmus, row: str, factor: float) -> Iterator[None]:
    """Records the CPU seconds that the block costs the servers, multiplied by the factor."""
    meters = {"source": source.cpu_seconds, "peer": source.peers[0].cpu_seconds}
    if source.postgres:
        meters["source's PostgreSQL"] = source.postgres.cpu_seconds
    before = {name: meter() for name, meter in meters.items()}
    yield
    for name, meter in meters.items():
        column.add(f"{row} ({name})", (meter() - before[name]) * factor, is_compared=True)


def measure_writes(column: Column, source: Isthmus, paths: list[str]) -> None:
    log("  The writes start.")
    with cpu_use(column, source, "CPU per write, ms", 1000 / len(paths)):
        traffic, late = replicate(source, source.peers, paths)
        time.sleep(TAIL_SECONDS)
    column.add("Writes per second", traffic.succeeded / traffic.seconds)
    column.add("Last write until all are at the peers, s", late)


def measure_added_rules(column: Column, source: Isthmus) -> None:
    seconds = []
    with cpu_use(column, source, "CPU per added rule, ms", 1000 / len(ADDED)):
        for bucket in ADDED:
            started = time.monotonic()
            for site in (source, *source.peers):
                site.add_rules([bucket])
            replicate(source, source.peers, [f"/{bucket}/first"])
            seconds.append(time.monotonic() - started)
    column.add("New rule until a write is at the peers, s", statistics.median(seconds))


def measure_reports(column: Column, source: Isthmus) -> None:
    with timed(column, "Scrape"):
        metrics = request(source.first, "GET", "/metrics", port=ADMIN_PORT)
    column.add("Metric series", sum(not line.startswith("#") for line in metrics.splitlines()))
    with timed(column, "`status`"):
        status = run(source.binary, "status", "--site", source.first.data / "admin.sock", check=False)
    column.add("Lines of `status`", len(status.splitlines()))
    column.add("Health", next((word for word in status.split() if word in ("HEALTHY", "DEGRADED")), "unknown"))


def measure_restart(column: Column, source: Isthmus, paths: list[str]) -> None:
    with timed(column, "Shutdown"):
        source.stop()
    with timed(column, "Start until new writes are at the peers"):
        source.start()
        log(f"  {source.first.name} restarts as process {source.first.pid}.")
        for node in source.nodes:
            probe = partial(request, node, "GET", f"/{ADDED[0]}?versioning=")
            wait(f"{node.name} serves S3", probe, interval=0.05)
        writes = [sign("PUT", path, content(path)) for path in paths]
        wait("the site accepts writes", partial(send_all, source, writes), interval=0.05)
        parallel(partial(await_objects, paths=paths), source.peers)


def measure(options: Namespace, binary: Path, count: int, lab: Lab, column: Column) -> None:
    buckets = [f"team-{number:05}" for number in range(count)]
    grants = buckets + ADDED if options.explicit_grants else ["team-*"]
    has_postgres = options.journal == "postgres"
    sites = start_isthmus(
        lab, binary, options.sites, options.nodes, grants, replicator=options.config, has_postgres=has_postgres
    )
    source = sites[0]
    existing = spread(buckets, "existing", count)
    with timed(column, "Creating the buckets, with one object each"):
        parallel(partial(create_buckets, buckets=buckets + ADDED), sites)
        send_all(source, (sign("PUT", path, content(path)) for path in existing))
    without_rules_kib = source.resident_kib()
    with timed(column, "All rules until those objects are at the peers"):
        for site in sites:
            for start in range(0, count, options.rules_per_file):
                site.add_rules(buckets[start : start + options.rules_per_file])
        parallel(partial(await_objects, paths=existing), source.peers)

    time.sleep(options.settle)
    with cpu_use(column, source, "Idle CPU, % of a core", 100 / options.seconds):
        time.sleep(options.seconds)
    idle_kib = source.resident_kib()
    column.add("Idle memory, MiB", idle_kib // 1024)
    column.add("Memory per idle link, KiB", (idle_kib - without_rules_kib) / (count * len(source.peers)))
    lab.hold(options.hold)

    measure_writes(column, source, spread(buckets, "new", options.writes))
    with cpu_use(column, source, "CPU after the writes, % of a core", 100 / options.seconds):
        time.sleep(options.seconds)
    measure_added_rules(column, source)
    measure_reports(column, source)
    column.add("Peak memory, MiB", source.peak_mib())
    measure_restart(column, source, spread(buckets, "restarted", RESTART_WRITES))


def runs(options: Namespace) -> Iterator[Run]:
    for binary in options.binary:
        for count in options.buckets:
            yield f"{binary.name}, {count:,}", partial(measure, options, binary, count)
