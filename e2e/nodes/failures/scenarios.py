"""Injects the failures. Each scenario gets the nodes with the primary first, and the runner ends its faults."""

import shutil
import signal
import time
from functools import partial

from harness.expect import expect, wait
from harness.process import parallel, run

from .load import Load
from .store import TIMEOUT_SECONDS, Node, Store

# This object is written before any fault, and never changes.
STABLE = "plain/stable"
# A fault lasts at least this long, so that the other nodes notice it.
FAULT_SECONDS = 3


def expect_reads(load: Load, nodes: list[Node], path: str = STABLE) -> None:
    for node in nodes:
        wait(f"{node.name} reads {path}", partial(load.read, node, path), TIMEOUT_SECONDS, 0.3)


def expect_writes(load: Load, nodes: list[Node], after_seconds: float = FAULT_SECONDS) -> None:
    def writes(node: Node) -> bool:
        return load.write(node, f"plain/probe{time.monotonic_ns()}") == 200

    time.sleep(after_seconds)
    for node in nodes:
        wait(f"{node.name} writes", partial(writes, node), TIMEOUT_SECONDS, 0.3)
    expect_reads(load, nodes)


def expect_read_only(load: Load, nodes: list[Node]) -> None:
    time.sleep(FAULT_SECONDS)
    expect_reads(load, nodes)
    statuses = parallel(lambda node: load.write(node, "plain/refused"), nodes)
    expect(set(statuses) == {503}, f"expected 503 for writes without a quorum, got {statuses}")


def lose_one(position: int, fault: str, store: Store, load: Load, nodes: list[Node]) -> None:
    victim = nodes.pop(position)
    if fault == "killed":
        victim.stop()
    if fault == "paused":
        victim.send(signal.SIGSTOP)
    if fault in ("cut", "cut-outbound"):
        victim.drop_packets_to(nodes)
    if fault in ("cut", "cut-inbound"):
        for node in nodes:
            node.drop_packets_to([victim])
    expect_writes(load, nodes)
    for path in list(load.histories):
        expect_reads(load, nodes[:1], path)


def node_and_drive(store: Store, load: Load, nodes: list[Node]) -> None:
    nodes[3].stop()
    nodes[2].stop()
    drive = nodes[2].drives[1]
    detached = drive.rename(drive.with_name("detached"))
    nodes[2].start()
    expect_read_only(load, nodes[:3])
    nodes[2].stop()
    detached.rename(drive)


def split(store: Store, load: Load, nodes: list[Node]) -> None:
    for node in nodes:
        node.drop_packets_to(nodes[2:] if node in nodes[:2] else nodes[:2])
    expect_read_only(load, nodes)


def two_down(store: Store, load: Load, nodes: list[Node]) -> None:
    parallel(Node.stop, nodes[:2])
    expect_read_only(load, nodes[2:])


def wiped(store: Store, load: Load, nodes: list[Node]) -> None:
    nodes[3].stop()
    nodes[3].wipe()
    store.restore()
    # Reads now need the rebuilt node's shards and votes.
    two_down(store, load, nodes)


def restored(store: Store, load: Load, nodes: list[Node]) -> None:
    node = nodes[3]
    backup = node.data.with_suffix(".backup")
    node.stop()
    run("cp", "-a", node.data, backup)
    expect_writes(load, store.restore())
    node.stop()
    shutil.rmtree(node.data)
    backup.rename(node.data)
    store.restore()
    lose_one(0, "killed", store, load, nodes)


def recover(store: Store, load: Load, nodes: list[Node]) -> None:
    # The loss of two nodes at once may lose recent writes. With one down first, each write reaches both survivors.
    nodes[1].stop()
    expect_writes(load, nodes[2:])
    two_down(store, load, nodes)
    for node in nodes[:2]:
        node.wipe()
        node.start()
    wait("the recovery succeeds", lambda: nodes[2].command("recover"), TIMEOUT_SECONDS)


def all_killed(store: Store, load: Load, nodes: list[Node]) -> None:
    store.kill()
    nodes[3].start()
    nodes[2].start()
    expect_read_only(load, nodes[2:])
    nodes[1].start()
    expect_writes(load, nodes[1:], 0)


def rolling_restart(store: Store, load: Load, nodes: list[Node]) -> None:
    for node in nodes:
        node.stop(signal.SIGTERM)
        store.restore()


ALL = {
    f"{role}-{fault}": partial(lose_one, position, fault)
    for position, role in enumerate(("primary", "follower"))
    for fault in ("killed", "paused", "cut", "cut-outbound", "cut-inbound")
} | {
    scenario.__name__.replace("_", "-"): partial(scenario)
    for scenario in (node_and_drive, split, two_down, wiped, restored, recover, all_killed, rolling_restart)
}
