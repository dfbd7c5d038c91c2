"""The failures of a whole site. Each fails on a wrong result, and prints its timings."""

import json
import random
import re
import signal
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from http.client import HTTPConnection
from pathlib import Path

from failures.store import BINARY
from harness.expect import expect, log, wait
from harness.process import parallel

from .machine import Machine
from .site import LOCAL, REPLICATED, Site

MIB = 1 << 20
UPLOAD_SECONDS = 60


def others(site: Site, node: Machine) -> list[Machine]:
    return [other for other in site.nodes if other is not node]


def note(event: str, seconds: list[float]) -> None:
    log(f"  {event}: synchronous writes resume after {seconds[0]:.1f} s, and the peer's after {seconds[1]:.1f} s.")


def lose(site: Site, node: Machine) -> None:
    """Kills a node, checks the site without it, and replaces it with an empty machine."""
    survivor = others(site, node)[-1]
    role = "primary" if site.primary(survivor) == node.name else "follower"
    killed = time.monotonic()
    node.stop()
    note(f"{node.name} is killed as the {role}", site.resumption(survivor, killed))
    for other in others(site, node):
        verdict = other.isthmus("status", check=False).splitlines()[0]
        expect(f"{node.name} is down" in verdict, f"{other.name} does not name the cause: {verdict}")
    expect(f"{node.address}:" not in survivor.isthmus("peer", "invite", "waw"), "a new peer is sent to the lost node")
    node.discard_disk()
    node.insert_disk(site.directory)
    site.enter(node, survivor)
    site.wait_healthy()


def loss(site: Site) -> None:
    """Loses the node that the peer connects to, and then each node as the primary."""
    with site.load():
        site.lead(site.nodes[1])
        lose(site, site.nodes[0])
        for node in site.nodes:
            site.lead(node)
            lose(site, node)


def buckets(site: Site) -> None:
    """Loses the primary of a site with a thousand more replicated buckets."""
    first, names = site.nodes[0], [f"team-{number}" for number in range(1000)]
    parallel(lambda name: [machine.create_versioned(name) for machine in (first, site.peer)], names)
    grants = site.peer.home / "rules/peer-fra.yaml"
    grants.write_text(re.sub(r"( *- ){bucket: .*\n", r"\g<0>\1{bucket: team-*}\n", grants.read_text()))
    rule = (first.home / f"rules/{REPLICATED}-to-ams.yaml").read_text().split("  synchronous")[0]
    for name in names:
        (first.home / f"rules/{name}.yaml").write_text(rule.replace(REPLICATED, name))
    wait("all links run", lambda: len(json.loads(first.isthmus("status", "-o", "json"))["links"]) > len(names))
    with site.load():
        site.lead(first)
        lose(site, first)
    parallel(lambda name: first.put(name, "key", name.encode()), names)
    for name in names:
        wait(f"{name} replicates", partial(site.peer.get, name, "key"), 30, 0.2)


def power(site: Site) -> None:
    """Cuts the power of all nodes, of a follower, of each node as the primary, of two, and of all again."""
    first, second = site.nodes[:2]
    rounds = [(first, site.nodes), (second, [first]), *((node, [node]) for node in site.nodes)]
    lost_files = []
    with site.load():
        for primary, nodes in [*rounds, (second, [first, second]), (second, site.nodes)]:
            site.lead(primary)
            event = f"{', '.join(node.name for node in nodes)} without power, {primary.name} was the primary"
            since = time.monotonic()
            lost_files += parallel(Machine.cut_power, nodes)
            if len(nodes) == 1:
                note(event, site.resumption(others(site, nodes[0])[-1], since))
            since = time.monotonic()
            parallel(Machine.start, nodes)
            if len(nodes) > 1:
                note(f"{event}, from their start", site.resumption(first, since))
            site.wait_healthy()
    expect(any(lost_files), "no power cut has lost the file that was not synced")


def upload(node: Machine, body: bytes, seconds: float = 0) -> str:
    """Sends one PUT without retries, spread over the given time. Returns its key."""
    key = random.randbytes(8).hex()
    url = node.client.generate_presigned_url("put_object", {"Bucket": LOCAL, "Key": key})

    def pieces() -> Iterator[memoryview]:
        size = len(body) // 64
        for start in range(0, len(body), size):
            time.sleep(seconds / 64)
            yield memoryview(body)[start : start + size]

    with closing(HTTPConnection(node.address, 9000, timeout=120)) as connection:
        connection.request("PUT", url.split(":9000")[1], pieces(), {"Content-Length": str(len(body))})
        response = connection.getresponse()
        expect(response.status == 200, f"a PUT of {len(body)} bytes through {node.name} failed: {response.read()!r}")
    return key


def upload_rate(node: Machine, count: int = 40) -> float:
    body, started = bytes(16 * MIB), time.monotonic()
    for _ in range(count):
        upload(node, body)
    return 16 * count / (time.monotonic() - started)


def is_blamed(asked: Machine, node: Machine) -> bool:
    lines = asked.isthmus("status", check=False).splitlines()
    return any(line.startswith(node.name) and "link is slow" in line for line in lines)


def slow(site: Site) -> None:
    """Limits a follower to 10 Mbit/s, and then lets the primary lose a quarter of its packets."""
    primary, follower, limited, _ = site.nodes
    site.lead(primary)
    usual = {node: upload_rate(node) for node in (primary, follower)}
    limited.shape(rate="10mbit")
    for node, before in usual.items():
        first = ", ".join(f"{16 / upload_rate(node, 1):.1f}" for _ in range(3))
        rate = upload_rate(node)
        log(f"  {node.name}: the first PUTs take {first} s; then {rate:.0f} MiB/s, {rate / before:.2f} of the usual.")
    wait("the status names the slow node", partial(is_blamed, follower, limited), 30, 0.5)
    limited.shape()
    site.lead(primary)
    with site.load():
        since = time.monotonic()
        primary.shape(loss_percent=25)
        wait("the primary hands over", lambda: site.primary(follower) not in (None, primary.name), 60, 0.3)
        log(f"  A primary that loses packets is replaced after {time.monotonic() - since:.1f} s.")
        wait("the status names the lossy node", partial(is_blamed, follower, primary), 60, 0.5)
        primary.shape()


def restart_node(node: Machine) -> None:
    process = node.process
    node.send(signal.SIGTERM)
    expect(process and process.wait(150) == 0, f"{node.name} did not stop cleanly")
    node.start()
    wait(f"{node.name} is ready", node.is_ready, 150, 0.2)


def restart(site: Site) -> None:
    """Restarts each node as the primary, while uploads of one minute run through the others."""
    bodies = [random.randbytes(size) for size in (MIB // 8, 2 * MIB, 16 * MIB)]
    with site.load(), ThreadPoolExecutor(9) as pool:
        for node in site.nodes:
            site.lead(node)
            # The primary waits for the small uploads, so only without them do the large ones span two terms.
            chosen = [(other, body) for other in others(site, node) for body in bodies[2 * (node.number % 2) :]]
            uploads = [(pool.submit(upload, other, body, UPLOAD_SECONDS), body) for other, body in chosen]
            time.sleep(3)
            restart_node(node)
            for key, body in uploads:
                expect(node.get(LOCAL, key.result()) == body, "an upload has the wrong content")
            log(f"  All {len(uploads)} uploads outlasted the restart of {node.name}.")


def upgrade(site: Site) -> None:
    """Upgrades node by node beside a peer of the previous release, rolls back, upgrades all, and loses node1."""
    first, previous = site.nodes[0], site.peer.binary

    def install(machines: list[Machine], binary: Path) -> None:
        for machine in machines:
            machine.binary = binary
            restart_node(machine)
            site.wait_healthy()
            site.resumption(site.nodes[1], 0)

    with site.load():
        install(site.nodes, BINARY)
        site.lead(site.nodes[2])
        wait("the nodes share the resources", (site.nodes[2].home / "rules/site.yaml").exists, 30, 0.2)
        site.lead(first)
        install(site.nodes, previous)
        install(site.machines[::-1], BINARY)
        lose(site, first)


ALL: dict[str, Callable[[Site], None]] = {run.__name__: run for run in (loss, buckets, power, slow, restart, upgrade)}
