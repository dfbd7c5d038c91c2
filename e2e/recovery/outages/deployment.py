"""Creates the set-up that the guides recommend: replication, a failover group, confirmed starts and a load balancer."""

import re
from contextlib import ExitStack
from pathlib import Path
from random import Random

from harness.expect import expect, log, wait
from recovery import ways
from recovery.balancer import haproxy
from recovery.network import Network, reserve_port
from recovery.roles import asks_for_clients, switch
from recovery.s3 import S3
from recovery.sites import Site
from recovery.ways import JOIN, Way

from .clients import BUCKET, Clients
from .promise import Loss

NAMES = ("fra", "ams", "waw")


class Clone(Site):
    """A second process that runs on a copy of a site's directory, with other ports."""

    def _create(self, *options: str) -> None:
        file = self._directory / "site.yaml"
        moved = re.sub(r"127\.0\.0\.1:\d+", lambda _: f"127.0.0.1:{reserve_port(self._stack)}", file.read_text())
        file.write_text(moved)
        self.start()


class Deployment:
    def __init__(self, stack: ExitStack, binary: Path, directory: Path, random: Random, count: int, way: Way) -> None:
        log(f"Set-up of {count} sites by the way {way}")
        self.way = way
        self.random = random
        self.network = Network()
        self.buckets = [BUCKET]
        # The folder of the keys that the last backlog has written.
        self.prefix = ""
        # The outages that the product has reported.
        self.losses: list[Loss] = []
        self._stack = stack
        self._binary = binary
        self.sites = [Site(stack, binary, directory / name, {}) for name in NAMES[:count]]
        self._connect()
        port = stack.enter_context(haproxy(directory, self.sites))
        self.front = S3(port)
        self.clients = Clients(port, random.getrandbits(32))

    def _connect(self) -> None:
        first = self.sites[0]
        self.way.connect(self.network, self.sites)
        self.way.add_bucket(self.sites, BUCKET)
        ways.await_order(self.sites, [BUCKET])
        for site in self.sites:
            if self.way is JOIN:
                site.do(f"replicate --all --with {self.others(site)[0]} --read-from-peers --no-wait")
            site.do(f"failover allow {' '.join(map(str, self.others(site)))}")
        switch(first, first)

    def others(self, site: Site) -> list[Site]:
        return [other for other in self.sites if other is not site]

    def awake(self) -> list[Site]:
        return [site for site in self.sites if site.is_awake]

    def writable(self) -> list[Site]:
        return list(filter(asks_for_clients, self.awake()))

    def active(self) -> Site:
        """Waits until exactly one site asks for writes."""

        def only() -> Site:
            found = self.writable()
            expect(len(found) == 1, f"these ask for writes: {', '.join(map(str, found))}")
            return found[0]

        return wait("one site is active", only, interval=0.5)

    def clone(self, snapshot: Path) -> Site:
        return Clone(self._stack, self._binary, snapshot.rename(snapshot.with_name(f"copy-of-{snapshot.stem}")), {})
