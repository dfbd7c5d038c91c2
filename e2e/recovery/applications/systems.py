"""Sets up the compared systems. The first site takes the writes and is lost, and the second one takes over."""

import os
import subprocess
from abc import ABC, abstractmethod
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

from harness.expect import TIMEOUT_SECONDS, Failure, expect, wait
from harness.process import run
from recovery import roles, views, ways
from recovery.network import Network, reserve_port
from recovery.s3 import ACCESS_KEY, S3, SECRET_KEY
from recovery.sites import Site
from recovery.ways import Way

NAMES = ("fra", "ams", "waw")
LOST, SURVIVOR = NAMES[:2]


class System(ABC):
    def __init__(self, stack: ExitStack, binary: Path, directory: Path, buckets: list[str], way: Way) -> None:
        self.network = Network()
        self.way = way
        self.s3: dict[str, S3] = {}
        self._stack = stack
        self._binary = binary
        self._directory = directory
        self._buckets = buckets

    @abstractmethod
    def start(self, names: tuple[str, ...]) -> None:
        """Starts sites that share the buckets."""

    @abstractmethod
    def kill(self) -> None: ...

    @abstractmethod
    def force(self) -> None:
        """Makes the survivor accept writes."""

    @abstractmethod
    def bring_back(self) -> None:
        """Starts the lost site, and waits until the sites have exchanged their writes."""

    def behind(self, name: str) -> list[str]:
        """Returns the buckets in which a site lists other objects than the first site."""
        return [bucket for bucket in self._buckets if self.s3[name].objects(bucket) != self.s3[LOST].objects(bucket)]

    def overtaken(self) -> list[str]:
        """Returns the buckets in which the survivor shows the newest change, but not all earlier ones."""
        found = []
        for bucket in self._buckets:
            written, arrived = self.s3[LOST].entries(bucket), set(self.s3[SURVIVOR].entries(bucket))
            if written[0] in arrived and not arrived.issuperset(written):
                found.append(bucket)
        return found

    def converge(self, timeout_seconds: float = TIMEOUT_SECONDS) -> None:
        def is_equal(name: str) -> bool:
            expect(not (buckets := self.behind(name)), f"these differ: {buckets}")
            return True

        for name in self.s3.keys() - {LOST}:
            wait(f"{name} has the same objects as {LOST}", partial(is_equal, name), timeout_seconds, 1)


class Isthmus(System):
    def start(self, names: tuple[str, ...]) -> None:
        self._sites = {name: Site(self._stack, self._binary, self._directory / name, {}) for name in names}
        self.s3 = {name: site.s3 for name, site in self._sites.items()}
        sites = list(self._sites.values())
        self.way.connect(self.network, sites)
        for bucket in self._buckets:
            self.way.add_bucket(sites, bucket)
        ways.await_order(sites, self._buckets)
        for site in sites:
            site.do("failover allow")
        roles.switch(self._sites[LOST], self._sites[LOST])

    def kill(self) -> None:
        self._sites[LOST].kill()

    def force(self) -> None:
        self._sites[SURVIVOR].change_roles(f"failover force --lost {LOST}")

    def bring_back(self) -> None:
        self._sites[LOST].start()
        self._sites[SURVIVOR].until_succeeds("failover late-writes")
        for site in self._sites.values():
            site.until_succeeds("rule backlog")
        self.converge()

    def dismiss_late_writes(self) -> None:
        for bucket in self._buckets:
            self._sites[SURVIVOR].do(f"failover late-writes --dismiss {bucket} --yes")

    def fail_back(self) -> None:
        roles.switch(self._sites[SURVIVOR], self._sites[LOST])

    def restore(self, name: str, bucket: str, time: str) -> None:
        answer = self._sites[name].do(f"bucket restore {bucket} --to {time} --yes")
        expect(answer.code == 0 and answer.lines("RESTORED"), str(answer))

    def view(self, name: str, bucket: str, time: str) -> S3:
        """Returns a client for which a site's bucket is as it was at that time."""
        return views.client(self._sites[name], views.add_key(self._sites[name], bucket, time))


class Unordered(Isthmus):
    """The first site gives up the order of its buckets."""

    def start(self, names: tuple[str, ...]) -> None:
        super().start(names)
        source, *peers = self._sites.values()
        for bucket in self._buckets:
            source.do(f"replicate {bucket} --ordering none")
        for peer in peers:
            wait("the order is off", partial(ways.has_state, source, peer, self._buckets, "Unordered"), interval=0.5)


class Minio(System):
    # MinIO loses its queue in a kill, and finds those versions again when they are listed or scanned.
    RETURN_SECONDS = 60

    def start(self, names: tuple[str, ...]) -> None:
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        aliases = []
        for name in names:
            self.s3[name] = S3(reserve_port(self._stack))
            self._serve(name)
            address = self.network.proxy((LOST, name), self.s3[name].port)
            aliases.append(f"MC_HOST_{name}=http://{ACCESS_KEY}:{SECRET_KEY}@{address}")
        run("env", *aliases, "mc", "--config-dir", self._directory / "mc", "admin", "replicate", "add", *names)
        for bucket in self._buckets:
            self.s3[LOST].writer.create_bucket(Bucket=bucket)

    def kill(self) -> None:
        self._processes[LOST].kill()
        self._processes[LOST].wait()

    def force(self) -> None:
        """Every site already accepts writes."""

    def bring_back(self) -> None:
        self._serve(LOST)
        with suppress(Failure):
            self.converge(self.RETURN_SECONDS)

    def _serve(self, name: str) -> None:
        settings = {
            "ROOT_USER": ACCESS_KEY,
            "ROOT_PASSWORD": SECRET_KEY,
            "UPDATE": "off",
            "BROWSER": "off",
            "CI_CD": "on",
        }
        with (self._directory / f"{name}.log").open("a") as log:
            process = self._processes[name] = subprocess.Popen(
                ["minio", "server", "--address", f"127.0.0.1:{self.s3[name].port}", self._directory / name],
                env=os.environ | {"HOME": str(self._directory)} | {f"MINIO_{key}": settings[key] for key in settings},
                stdout=log,
                stderr=log,
            )
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        wait(f"{name} has started", lambda: self.s3[name].buckets() is not None, interval=0.2)


SYSTEMS: dict[str, type[System]] = {"isthmus": Isthmus, "unordered": Unordered, "minio": Minio}
