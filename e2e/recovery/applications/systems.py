"""Sets up the compared systems. The first site takes the writes and is lost, and the second one takes over."""

import itertools
import os
import subprocess
from abc import ABC, abstractmethod
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

from harness.expect import TIMEOUT_SECONDS, Failure, expect, wait
from harness.process import run
from recovery import group, roles, views
from recovery.network import Network, reserve_port
from recovery.s3 import ACCESS_KEY, S3, SECRET_KEY
from recovery.sites import Site

NAMES = ("fra", "ams", "waw")
LOST, SURVIVOR = NAMES[:2]


class System(ABC):
    def __init__(self, stack: ExitStack, binary: Path, directory: Path, buckets: list[str]) -> None:
        self.network = Network()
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

    def converge(self, timeout_seconds: float = TIMEOUT_SECONDS) -> None:
        def is_equal(name: str) -> bool:
            expect(not (buckets := self.behind(name)), f"these differ: {buckets}")
            return True

        for name in self.s3.keys() - {LOST}:
            wait(f"{name} has the same objects as {LOST}", partial(is_equal, name), timeout_seconds, 1)

    def _create_buckets(self) -> None:
        for bucket in self._buckets:
            self.s3[LOST].writer.create_bucket(Bucket=bucket)


class Isthmus(System):
    OPTIONS = "--all --recovery-window 30d"
    STATE = "Consistent"

    def start(self, names: tuple[str, ...]) -> None:
        self._sites = {name: Site(self._stack, self._binary, self._directory / name, {}) for name in names}
        self.s3 = {name: site.s3 for name, site in self._sites.items()}
        first, *others = self._sites.values()
        self._create_buckets()
        for site in others:
            site.do(group.invite(first, site, self.OPTIONS))
        for pair in itertools.combinations(self._sites.values(), 2):
            group.route(self.network, *pair)
        for site in self._sites.values():
            site.do("failover allow")
        roles.switch(first, self._sites[LOST])
        wait(f"every replica is {self.STATE}", lambda: self._states() == {self.STATE}, interval=1)

    def _states(self) -> set[str]:
        reports = (site.report("status") for site in self._sites.values())
        return {link["state"] for report in reports for link in report.get("consistency", [])}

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

    def view(self, name: str, bucket: str, time: str) -> S3:
        """Returns a client for which a site's bucket is as it was at that time."""
        return views.client(self._sites[name], views.add_key(self._sites[name], bucket, time))


class Unordered(Isthmus):
    OPTIONS = f"{Isthmus.OPTIONS} --ordering none"
    STATE = "Unordered"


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
        self._create_buckets()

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
