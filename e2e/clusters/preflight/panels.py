"""Repeats the events of the scenario `monitoring` at local sites, and runs the scenarios' dashboard queries."""

import random
import re
import uuid
from contextlib import ExitStack

import yaml

from harness.expect import expect_refusal, wait
from harness.process import run
from harness.prometheus import Prometheus
from harness.s3 import BUCKET, Credentials
from scenarios import metrics

from . import local
from .local import Binary, LocalSite

TIMEOUT_SECONDS = 60
DRILL = ("failover", "drill", "run", "--duration", "1s")


def write(site: LocalSite, size: int) -> None:
    site.bucket(site.admin).put(str(uuid.uuid4()), random.randbytes(size))


def connect(first: LocalSite, *others: LocalSite) -> None:
    """Replicates between the first site and each other one, without relaying."""
    first.isthmus("bucket", "add", BUCKET)
    for other in others:
        other.isthmus("peer", "join", re.findall(r"isthmus1-[\w-]+", first.isthmus("peer", "invite", other.name))[0])
        first.isthmus("replicate", BUCKET, "--with", other.name, "--no-wait")
    for other in others:
        first.isthmus("rule", "set", f"{BUCKET}-to-{other.name}", "--forward", "own", "--rpo", "10s")


def limit_rebuilds(site: LocalSite) -> None:
    file = site.directory / "site.yaml"
    configuration = yaml.safe_load(file.read_text())
    configuration["store"]["limits"] = metrics.REBUILD_LIMITS
    file.write_text(yaml.safe_dump(configuration))


def rebuild_drive(site: LocalSite, prometheus: Prometheus) -> bool:
    """Empties a drive of the running store. Returns whether its rebuild lasted long enough to be scraped."""
    drive = site.directory / "drives/1"
    run("find", drive, "-mindepth", "1", "-delete", check=False)
    wait("the drive is formatted", (drive / "log").exists, TIMEOUT_SECONDS, interval=0.2)
    wait("the drive is rebuilt", lambda: site.isthmus("storage", "status"), TIMEOUT_SECONDS, interval=0.5)
    return metrics.has_data(prometheus, metrics.REBUILD_PROGRESS)


def check_panels(binary: Binary) -> str:
    with ExitStack() as running:
        site, peer, third = (running.enter_context(local.site(binary, name)) for name in "abc")
        prometheus = running.enter_context(local.prometheus(binary.directory, [site.addresses["admin"]]))
        limit_rebuilds(site)
        connect(site, peer, third)
        site.isthmus("bucket", "quota", BUCKET, "--size", "10GiB")
        metrics.limit_recoverable_data(site.isthmus)
        wait("Prometheus scrapes the site", lambda: prometheus.query("up == 1"), TIMEOUT_SECONDS, interval=0.5)

        site.bucket(Credentials(site.admin.access_key, "wrong-secret")).get_status("refused")
        peer.isthmus("peer", "allow", site.name, "drills")
        site.isthmus(*DRILL, peer.name)
        expect_refusal(lambda: peer.isthmus(*DRILL, site.name), "drills")
        write(third, 4096)
        write(site, metrics.REBUILT_BYTES)
        wait("Prometheus has seen a rebuild", lambda: rebuild_drive(site, prometheus), TIMEOUT_SECONDS)
        # Rates need requests between two scrapes.
        for each in (site, peer):
            write(each, 4096)
        count = metrics.wait_for_data(prometheus, of_nodes=False, timeout=TIMEOUT_SECONDS)
    return f"{count} dashboard queries returned data"


def check_node_panels(binary: Binary) -> str:
    with local.nodes(binary) as nodes, local.prometheus(binary.directory, nodes) as prometheus:
        count = metrics.wait_for_data(prometheus, of_nodes=True, timeout=TIMEOUT_SECONDS)
    return f"{count} dashboard queries returned data"
