"""Runs the processes of a store, each in a network namespace on one bridge."""

import json
import os
import re
import shutil
import signal
import socket
import subprocess
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

from harness.expect import expect, wait
from harness.paths import REPOSITORY
from harness.process import run

BINARY = Path(os.environ.get("ISTHMUS_BINARY", REPOSITORY / "target/debug/isthmus")).resolve()
BUCKETS = ("plain", "versioned")
SECRET_KEY = "only-for-this-test"
TIMEOUT_SECONDS = 40
UNUSED_MAC = "02:00:00:00:00:ff"


class Node:
    def __init__(self, number: int) -> None:
        self.number = number
        self.name = f"node{number}"
        self.address = f"192.0.2.{number}"
        self.mac = f"02:00:00:00:00:0{number}"
        self.peak_mib = 0
        self.process: subprocess.Popen[bytes] | None = None
        run("ip", "netns", "add", self.name)
        run(*f"ip link add name {self.name} type veth peer name eth0 netns {self.name}".split())
        run(*f"ip link set {self.name} master br0 up".split())
        self.ip(f"link set eth0 address {self.mac} up")
        self.ip(f"address add {self.address}/24 dev eth0")
        self.ip("link set lo up")

    def ip(self, command: str) -> None:
        run("ip", "-n", self.name, *command.split())

    def configure(self, directory: Path, members: list["Node"], drives: int = 2) -> None:
        self.data = directory / self.name
        self.config = self.data.with_suffix(".yaml")
        self.drives = [self.data / str(number) for number in range(drives)]
        addresses = [{"name": node.name, "address": f"{node.address}:9002"} for node in members]
        config = {
            "origin": "test",
            "store": {
                "drives": list(map(str, self.drives)),
                "users": [{"access_key": "test", "secret_key_file": "secret-key"}],
                "buckets": [{"name": name, "versioning": name == "versioned"} for name in BUCKETS],
            },
            "api": {"tls_dir": "certs/test/store", "clients": ["spiffe://example.org/site/test/replicator"]},
            "cluster": {"node": self.name, "members": addresses},
            "admin_listen": f"{self.address}:9090",
        }
        self.config.write_text(json.dumps(config))
        self.wipe()

    def wipe(self) -> None:
        shutil.rmtree(self.data, ignore_errors=True)
        for drive in self.drives:
            drive.mkdir(parents=True)

    def start(self) -> None:
        self.spawn(BINARY, "serve", "--only", "store", "--config", self.config)

    def spawn(self, *command: str | Path) -> None:
        with self.data.with_suffix(".log").open("ab") as log:
            # Unlike `ip netns exec`, this does not keep the disks of other nodes mounted.
            self.process = subprocess.Popen(
                ["nsenter", f"--net=/run/netns/{self.name}", *command], stdout=log, stderr=log
            )

    def update_peak_mib(self) -> int:
        if self.process and self.process.poll() is None:
            status = Path(f"/proc/{self.process.pid}/status").read_text()
            if peak := re.search(r"VmHWM:\s+(\d+)", status):
                self.peak_mib = max(self.peak_mib, int(peak[1]) // 1024)
        return self.peak_mib

    def send(self, number: signal.Signals) -> None:
        self.update_peak_mib()
        if self.process:
            self.process.send_signal(number)

    def stop(self, number: signal.Signals = signal.SIGKILL) -> None:
        if process := self.process:
            self.send(number)
            wait(f"{self.name} exits", lambda: process.poll() is not None, TIMEOUT_SECONDS, 0.02)
            self.process = None

    def drop_packets_to(self, others: list["Node"]) -> None:
        """Addresses the packets to nobody, so they are lost without an error at the sender."""
        for other in others:
            self.ip(f"neighbour replace {other.address} lladdr {UNUSED_MAC} dev eth0")

    def limit_link(self, rate: str = "") -> None:
        """Limits the link in both directions to a rate such as `100mbit`. Without one, it is unlimited again."""
        queue = f"tbf rate {rate} burst 64k latency 100ms" if rate else "pfifo"
        run(*f"tc qdisc replace dev {self.name} root {queue}".split())
        run(*f"tc -n {self.name} qdisc replace dev eth0 root {queue}".split())

    def command(self, name: str) -> str:
        return run(BINARY, "storage", name, "--site", self.config, "-o", "json", timeout=TIMEOUT_SECONDS)

    def is_ready(self) -> bool:
        try:
            with closing(HTTPConnection(self.address, 9090, timeout=2)) as connection:
                connection.request("GET", "/readyz")
                return connection.getresponse().status == 200
        except OSError:
            return False


def create_bridge() -> None:
    is_private = os.getpid() == 1 and len(socket.if_nameindex()) == 1
    expect(is_private, "the harness needs private namespaces; start it with `just nodes`")
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    run("ip", "link", "add", "name", "br0", "address", "02:00:00:00:00:fe", "up", "type", "bridge")
    run("ip", "address", "add", "192.0.2.254/24", "dev", "br0")


class Store:
    def __init__(self, nodes: int = 4, drives_per_node: int = 2) -> None:
        create_bridge()
        self.nodes = [Node(number) for number in range(1, nodes + 1)]
        self.drives_per_node = drives_per_node

    def create(self, directory: Path) -> None:
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        (directory / "secret-key").write_text(SECRET_KEY)
        run(
            BINARY,
            "tools",
            "certs",
            directory / "certs",
            "--trust-domain",
            "example.org",
            "--site",
            "test=store.example.org",
        )
        for node in self.nodes:
            node.configure(directory, self.nodes, self.drives_per_node)

    def restore(self) -> list[Node]:
        """Ends all faults, waits until the store is healthy, and returns the nodes with the primary first."""
        for node in self.nodes:
            for other in self.nodes:
                node.ip(f"neighbour replace {other.address} lladdr {other.mac} dev eth0")
            node.send(signal.SIGCONT)
            if not node.process:
                node.start()
        for node in self.nodes:
            wait(f"{node.name} is ready", node.is_ready, TIMEOUT_SECONDS, 0.2)
        report = json.loads(wait("the store is healthy", lambda: self.nodes[0].command("nodes"), TIMEOUT_SECONDS, 0.3))
        return sorted(self.nodes, key=lambda node: node.name != report["primary"])

    def kill(self) -> None:
        for node in self.nodes:
            node.send(signal.SIGKILL)
        for node in self.nodes:
            node.stop()
