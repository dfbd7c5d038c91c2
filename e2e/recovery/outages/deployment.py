"""Creates sites, a load balancer and their clients, with or without a failover group, and with no safety option."""

import itertools
import re
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from random import Random

from harness.expect import expect, log, wait
from recovery import ways
from recovery.balancer import haproxy
from recovery.network import Network, reserve_port
from recovery.roles import asks_for_clients, switch
from recovery.s3 import S3
from recovery.sites import Site
from recovery.ways import Way

from .background import Background
from .clients import APPLICATIONS, BUCKET, Clients
from .library import READ_PERIOD_SECONDS, Library, Reader
from .locks import LOCK_PERIOD_SECONDS, Contender
from .past import Moment
from .promise import Loss
from .table import COMMIT_PERIOD_SECONDS, Table

NAMES = ("fra", "ams", "waw")


class Clone(Site):
    """A second process that runs on a copy of a site's directory, with other ports."""

    def _create(self, *options: str) -> None:
        file = self._directory / "site.yaml"
        moved = re.sub(r"127\.0\.0\.1:\d+", lambda _: f"127.0.0.1:{reserve_port(self._stack)}", file.read_text())
        file.write_text(moved)
        self._read_ports()
        self.start()


class Deployment:
    def __init__(
        self, stack: ExitStack, binary: Path, directory: Path, random: Random, count: int, way: Way, has_group: bool
    ) -> None:
        log(f"Set-up of {count} sites by the way {way}, {'with' if has_group else 'without'} a failover group")
        self.way = way
        self.has_group = has_group
        self.random = random
        self.stack = stack
        self.directory = directory
        self.network = Network()
        # The buckets for which promise.py accounts.
        self.buckets = [BUCKET]
        # The folder of the keys that the last backlog has written.
        self.prefix = ""
        # The outages that the product has reported, and the crashes.
        self.losses: list[Loss] = []
        # What clients have read after each failover.
        self.moments: list[Moment] = []
        self._binary = binary
        self._strangers = (f"site{number}" for number in itertools.count(len(NAMES) + 1))
        self.sites = [Site(stack, binary, directory / name, {}) for name in NAMES[:count]]
        self._connect()
        self.front = S3(stack.enter_context(haproxy(directory, self.sites)))
        self._add_clients()

    def _connect(self) -> None:
        self.way.connect(self.network, self.sites)
        for bucket in (BUCKET, APPLICATIONS):
            self.way.add_bucket(self.sites, bucket)
        ways.await_order(self.sites, [BUCKET, APPLICATIONS])
        if self.has_group:
            for site in self.sites:
                site.do(f"failover allow {' '.join(map(str, self.others(site)))}")
            switch(self.sites[0], self.sites[0])

    def _add_clients(self) -> None:
        self.library = Library(BUCKET, self.random.random())
        self.library.fill(self.sites[0].s3)
        self.table = Table()
        wait("the table exists", partial(self.table.create, self.sites[0]), interval=0.5)
        wait("every site has the library", partial(self.library.raise_floor, self.sites), interval=0.5)

        # These clients ask each site directly, whatever its role and its health URL say.
        ports = {site.name: site.s3.port for site in self.sites} | {"the balancer": self.front.port}
        self._readers = {name: Reader(self.library, name, port) for name, port in ports.items()}
        self.readers = Background((reader.step, READ_PERIOD_SECONDS) for reader in self._readers.values())
        self.contenders = {site: Contender(site) for site in self.sites}
        locking = [(contender.step, LOCK_PERIOD_SECONDS) for contender in self.contenders.values()]
        committing = [(partial(self.table.commit, site), COMMIT_PERIOD_SECONDS) for site in self.sites]

        self.clients = Clients(self.front.port, self.random.getrandbits(32))
        self.writers = Background([*self.clients.steps(), *locking, *committing])

    def reader(self, site: Site) -> Reader:
        return self._readers[site.name]

    def count_answers(self) -> int:
        return sum(reader.answers for reader in self._readers.values())

    def check_clients(self) -> None:
        """Raises what a client in the background has found."""
        self.readers.check()
        self.writers.check()

    def others(self, site: Site) -> list[Site]:
        return [other for other in self.sites if other is not site]

    def awake(self) -> list[Site]:
        return [site for site in self.sites if site.is_awake]

    def writable(self) -> list[Site]:
        return list(filter(asks_for_clients, self.awake()))

    def active(self) -> Site:
        """Waits until exactly one site asks for writes. Without a group, returns the first that does."""

        def only() -> Site:
            found = self.writable()
            expect(len(found) == 1 if self.has_group else found, f"these ask for writes: {', '.join(map(str, found))}")
            return found[0]

        return wait("one site is active", only, interval=0.5)

    def reviewers(self) -> list[Site]:
        """Returns the sites that together list all late writes. Without a group, only those concerned know them."""
        return [self.active()] if self.has_group else self.sites

    def stranger(self, *options: str) -> Site:
        """Starts a site that is connected to nothing."""
        return Site(self.stack, self._binary, self.directory / next(self._strangers), {}, *options)

    def clone(self, snapshot: Path) -> Site:
        return Clone(self.stack, self._binary, snapshot.rename(snapshot.with_name(next(self._strangers))), {})
