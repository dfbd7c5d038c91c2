"""Runs two sites that share everything, and HAProxy with the shipped configuration."""

import os
import re
import shutil
import subprocess
from contextlib import ExitStack, closing
from http.client import HTTPConnection, HTTPException
from pathlib import Path

from harness.expect import wait
from harness.paths import REPOSITORY
from harness.process import run

from .clients import BUCKET, SECRET_KEY, Boto
from .network import delayed, free_port


class Server:
    def __init__(self, log: Path, *command: str | Path, **environment: str) -> None:
        self._log = log
        self._command = command
        self._environment = os.environ | environment
        self.start()

    def start(self) -> None:
        with self._log.open("a") as log:
            self._process = subprocess.Popen(self._command, env=self._environment, stdout=log, stderr=log)

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()


def takes_clients(port: int) -> bool:
    try:
        with closing(HTTPConnection("127.0.0.1", port, timeout=5)) as connection:
            connection.request("GET", "/_isthmus/health/read")
            return connection.getresponse().status == 200
    except (OSError, HTTPException):
        return False


class Site:
    def __init__(self, stack: ExitStack, binary: Path, directory: Path, round_trip: float) -> None:
        self.name = directory.name
        self.port = free_port()
        self._binary = binary
        self._directory = directory
        log = directory.with_suffix(".log")
        options = ("--name", self.name, "--listen", "127.0.0.1:0", "--address", "127.0.0.1")
        with ExitStack() as creation:
            creation.callback(Server(log, binary, "serve", directory, *options, ISTHMUS_SECRET_KEY=SECRET_KEY).kill)
            wait(f"{self.name} is created", lambda: self.isthmus("status"), interval=0.2)
        peer_port = free_port()
        ports = {"s3_listen": self.port, "peer_listen": peer_port, "admin_listen": free_port(), "console": free_port()}
        for key, port in ports.items():
            self._set_port("site.yaml", key, port)
        self._set_port("rules/site.yaml", "advertisedEndpoint", delayed(peer_port, round_trip))
        self.server = Server(log, binary, "serve", "--config", directory / "site.yaml")
        stack.callback(self.server.kill)
        self.s3 = Boto(self.port)
        self.wait_for_clients()

    def _set_port(self, name: str, key: str, port: int) -> None:
        file = self._directory / name
        file.write_text(re.sub(rf"(?s)({key}:.*?127\.0\.0\.1:)\d+", rf"\g<1>{port}", file.read_text(), count=1))

    def isthmus(self, *arguments: str) -> str:
        return run(self._binary, *arguments, "--site", self._directory)

    def wait_for_clients(self) -> None:
        wait(f"the health URL of {self.name} passes", lambda: takes_clients(self.port), interval=0.02)

    def erase(self) -> None:
        """Empties the drives of a stopped site, and removes its journal."""
        for drive in list((self._directory / "drives").iterdir()):
            shutil.rmtree(drive)
            drive.mkdir()
        for file in self._directory.glob("journal.sqlite*"):
            file.unlink()


def start(stack: ExitStack, binary: Path, root: Path, round_trip: float) -> tuple[Site, Site, int]:
    """Returns the sites and the port of HAProxy. It is next to the first site, and far from the second."""
    fra, ams = (Site(stack, binary, root / name, round_trip) for name in ("fra", "ams"))
    ams.isthmus("peer", "join", re.findall(r"isthmus1-[\w-]+", fra.isthmus("peer", "invite", "ams"))[0])
    fra.s3.client.create_bucket(Bucket=BUCKET)
    ams.isthmus("replicate", "--all", "--with", "fra", "--no-wait")
    fra.isthmus("replicate", "--all", "--with", "ams")
    ams.isthmus("failover", "allow", "fra")
    fra.isthmus("failover", "allow", "ams")
    wait("both sites are healthy", lambda: fra.isthmus("status") and ams.isthmus("status"))
    front = free_port()
    ports = {"ISTHMUS_LISTEN": front, "ISTHMUS_SITE_1": fra.port, "ISTHMUS_SITE_2": delayed(ams.port, round_trip)}
    command = ("haproxy", "-db", "-f", REPOSITORY / "manifests/haproxy/haproxy.cfg")
    addresses = {name: f"127.0.0.1:{port}" for name, port in ports.items()}
    stack.callback(Server(root / "haproxy.log", *command, **addresses).kill)
    wait("HAProxy answers", lambda: takes_clients(front), interval=0.1)
    return fra, ams, front
