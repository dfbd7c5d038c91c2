"""A site on four machines and its peer, set up with the commands of the manual."""

import json
import random
import shutil
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from failures.store import create_bridge
from harness.expect import Failure, expect, log, wait
from harness.process import parallel, run

from .machine import Machine

# Writes to this bucket at the nodes wait for the peer.
REPLICATED = "orders"
LOCAL = "local"


class Site:
    def __init__(self) -> None:
        create_bridge()
        self.machines = [Machine(number) for number in range(1, 6)]
        *self.nodes, self.peer = self.machines
        self.acknowledged: dict[str, bytes] = {}

    @contextmanager
    def created(self, directory: Path, binary: Path) -> Iterator[None]:
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        self.directory, self.acknowledged = directory, {}
        for machine in self.machines:
            machine.binary = binary
            machine.shape()
            machine.insert_disk(directory)
        try:
            self._set_up()
            yield
            self._verify()
        finally:
            parallel(Machine.discard_disk, self.machines)

    def _set_up(self) -> None:
        first, addresses = self.nodes[0], ",".join(node.address for node in self.nodes)
        first.start("--name=fra", "--node=node1", "--nodes", addresses, "--bucket", REPLICATED, LOCAL)
        self.peer.start("--name=ams", "--address", self.peer.address)
        for node in self.nodes[1:]:
            self.enter(node, first)
        self.wait_healthy()
        self.peer.isthmus("peer", "join", first.isthmus("peer", "invite", "ams").split()[-1])
        first.isthmus("replicate", REPLICATED, "--with", "ams")
        rule = first.home / f"rules/{REPLICATED}-to-ams.yaml"
        wait("the rule is written", rule.exists, 30, 0.1)
        rule.write_text(rule.read_text() + "  synchronous: {peers: One, timeout: 5s}\n")
        wait("the rule is synchronous", lambda: "SYNCHRONOUS" in first.isthmus("status"), 30, 0.2)
        run("sync", rule)

    def enter(self, node: Machine, running: Machine) -> None:
        token = wait("a token is printed", lambda: running.isthmus("serve", ".", "--print-token"), 30, 0.2)
        node.start("--token", token.strip(), "--node", node.name)

    def wait_healthy(self) -> None:
        for node in self.nodes:
            wait(f"{node.name} is ready", node.is_ready, 150, 0.2)
        for machine in (self.nodes[0], self.peer):
            wait(f"{machine.name} is healthy", partial(machine.isthmus, "status"), 90, 0.3)

    def lead(self, node: Machine) -> None:
        wait(f"{node.name} is the primary", lambda: node.isthmus("storage", "move-primary", node.name), 60, 0.5)
        self.wait_healthy()

    def primary(self, asked: Machine) -> str | None:
        name: str | None = json.loads(asked.isthmus("storage", "nodes", "-o", "json", check=False)).get("primary")
        return name

    def write(self, machine: Machine) -> str:
        key, body = str(uuid.uuid4()), random.randbytes(random.choice([100, 4096, 4096, 300_000]))
        machine.put(REPLICATED, key, body)
        self.acknowledged[key] = body
        return key

    @contextmanager
    def load(self) -> Iterator[None]:
        """Writes through every node and at the peer, without retries."""
        stopped = threading.Event()

        def work(machine: Machine) -> None:
            while not stopped.wait(random.uniform(0, 0.4)):
                with suppress(Failure):
                    self.write(machine)

        with ThreadPoolExecutor(len(self.machines)) as pool:
            workers = [pool.submit(work, machine) for machine in self.machines]
            try:
                yield
            finally:
                stopped.set()
        for worker in workers:
            worker.result()

    def resumption(self, node: Machine, since: float) -> list[float]:
        """Returns the seconds until a node acknowledges a synchronous write, and until it has one of the peer."""
        key = self.write(self.peer)

        def seconds(probe: Callable[[], object]) -> float:
            wait("replication resumes", probe, 90, 0.05)
            return time.monotonic() - since

        probes: list[Callable[[], object]] = [partial(self.write, node), partial(node.get, REPLICATED, key)]
        return parallel(seconds, probes)

    def _verify(self) -> None:
        self.wait_healthy()
        for key, body in self.acknowledged.items():
            for machine in (random.choice(self.nodes), self.peer):
                found = wait(f"{machine.name} has {key}", partial(machine.get, REPLICATED, key), 30, 0.2)
                expect(found == body, f"{key} has the wrong content at {machine.name}")
        for file in self.directory.glob("*.log"):
            for sign in ("comparing all keys", "has lost data", "panicked"):
                expect(sign not in file.read_text(), f"{file.name} says {sign!r}")
        log(f"  All {len(self.acknowledged)} acknowledged writes are at both sites, without a resync.")
