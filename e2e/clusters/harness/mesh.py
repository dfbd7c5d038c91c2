"""Installs and joins the sites, and checks that they converge."""

import itertools
import random
import re
import shutil
import time
import uuid
from contextlib import AbstractContextManager

from . import installer
from .checker import Checker, Write
from .expect import Failure, expect, log, wait
from .images import Build
from .load import Client, load
from .paths import SITES
from .process import parallel
from .report import Report
from .s3 import BUCKET
from .site import Options, Site

# This file names the sites and the image of a complete installation that the next scenario can reuse.
REUSABLE = SITES / "reusable"
WRITES = SITES / "writes.jsonl"
FIRST_OBJECT_GOAL_SECONDS = 60
# The cluster of the first of these sites has four nodes.
FOUR_NODE_SITES = ["d", "b"]


def rule_name(peer: Site) -> str:
    return f"{BUCKET}-to-{peer.name}"


def rule_to(peer: Site) -> str:
    return f"replicationrule/{rule_name(peer)}"


def invite(host: Site, guest: Site) -> str:
    return str(re.findall(r"isthmus1-[\w-]+", host.isthmus("peer", "invite", guest.name))[0])


class Mesh:
    """Sites that all replicate one bucket to each other. Helm installs the first, and `isthmus install` the others."""

    def __init__(self, names: list[str], report: Report) -> None:
        self.report = report
        self.sites = [Site(name) for name in names]
        self.checker = Checker(WRITES)

    @property
    def _description(self) -> str:
        return f"sites {', '.join(site.name for site in self.sites)} of {Build('current').image.name}"

    def peers(self, site: Site) -> list[Site]:
        return [peer for peer in self.sites if peer is not site]

    def is_reusable(self) -> bool:
        return REUSABLE.exists() and REUSABLE.read_text() == self._description

    def discard(self) -> None:
        """Makes the next scenario install the sites from scratch."""
        REUSABLE.unlink(missing_ok=True)

    def install(self, previous_release: bool = False, first_options: Options | None = None) -> None:
        """Replaces any existing sites with new ones. The previous release is installed without Helm."""
        is_standard = not previous_release and not first_options
        shutil.rmtree(SITES, ignore_errors=True)
        self.sites = [Site(site.name) for site in self.sites]
        self.checker = Checker(WRITES)
        first, *others = self.sites
        nodes = len(first.cluster.schedulable)
        first.options = first_options or Options(installer="helm", nodes=nodes, drives=4 if nodes == 1 else 2)
        if previous_release:
            for site in self.sites:
                site.options = Options(build="previous")
        parallel(installer.purge, self.sites)
        parallel(installer.load_image, self.sites)

        started = time.monotonic()
        installer.apply(first)
        wait("the first object is stored", lambda: self.write(first), interval=0.5)
        if is_standard and nodes == 1:
            self.report.measure("helm install to first object", time.monotonic() - started, FIRST_OBJECT_GOAL_SECONDS)
        first.wait_rollout()
        for site in others:
            installer.apply(site, join_token=invite(first, site))
        parallel(Site.wait_rollout, others)
        for host, guest in itertools.combinations(self.sites, 2):
            if host is not first:
                guest.isthmus("peer", "join", invite(host, guest))
            self._replicate(host, guest)
        # The first site relayed until the others were connected. The scenarios expect each site to send its own writes.
        for site in others:
            first.kube.patch(rule_to(site), {"forward": "Own"})
        self.settle()
        if is_standard:
            REUSABLE.write_text(self._description)

    def _replicate(self, host: Site, guest: Site) -> None:
        host.kube.wait_condition(f"peer/{guest.name}", "Connected")
        guest.kube.wait_condition(f"peer/{host.name}", "Connected")
        try:
            host.isthmus("replicate", BUCKET, "--with", guest.name)
        except Failure as error:
            # A bucket that exists at both sites needs the command at both.
            if "REFUSED" not in str(error):
                raise
            guest.isthmus("replicate", BUCKET, "--with", host.name)

    def write(self, site: Site, size: int = 4096) -> Write:
        content = random.randbytes(size)
        return self.checker.record(site.name, site.s3.put(f"{site.name}/{uuid.uuid4()}", content), content)

    def load(self, *sites: Site, available: bool = True) -> AbstractContextManager[dict[Site, Client]]:
        """Generates load at the given sites, or at all of them."""
        return load(self.checker, list(sites) or self.sites, available)

    def verify(self, *sites: Site) -> None:
        """Waits until the given sites, or all of them, hold every acknowledged write and list identical versions."""
        stores = {site.name: site.s3 for site in sites or self.sites}

        def converged() -> bool:
            problems = self.checker.problems(stores)
            if wrong := [problem for problem in problems if problem.kind == "wrong"]:
                # Wrong content is an error even if a later read returns the right content, so it is not retried.
                raise AssertionError("\n".join(map(str, wrong[:10])))
            expect(not problems, f"{len(problems)} versions differ:\n" + "\n".join(map(str, problems[:10])))
            return True

        expect(self.checker.writes, "no write was acknowledged, so there is nothing to verify")
        wait("the sites hold identical versions", converged, interval=5)
        log(f"  All {len(self.checker.writes)} acknowledged writes are at {', '.join(stores)}.")

    def settle(self) -> None:
        parallel(Site.wait_healthy, self.sites)
        self.verify()
