"""Injects faults, most of which last for a `with` block."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from .cluster import node_address
from .expect import log, wait
from .kube import Json
from .process import run
from .site import Site


@contextmanager
def partitioned(site: Site, peers: list[Site]) -> Iterator[None]:
    """Drops all packets between the nodes of the site and those of its peers."""
    log(f"  Cutting site {site.name} off from its peers.")
    addresses = ",".join(map(node_address, site.cluster.nodes))
    with ExitStack() as undo:
        # The rules are on the peers' nodes, so that they outlast a restart of the site's nodes.
        for node in (node for peer in peers for node in peer.cluster.nodes):
            for chain, match in (("PREROUTING", "--source"), ("POSTROUTING", "--destination")):
                rule = (chain, "-t", "mangle", match, addresses, "-j", "DROP")
                run("docker", "exec", node, "iptables", "-w", "-I", *rule)
                undo.callback(run, "docker", "exec", node, "iptables", "-w", "-D", *rule)
        yield


@contextmanager
def node_killed(site: Site, node: str) -> Iterator[None]:
    """Kills every process of a node and waits until Kubernetes notices. The node's disks survive."""
    log(f"  Killing node {node}.")
    run("docker", "kill", node)
    try:
        site.kube.wait_condition(f"node/{node}", "Ready", "Unknown")
        yield
    finally:
        run("docker", "start", node)
        site.kube.wait_condition(f"node/{node}", "Ready")


@contextmanager
def cluster_lost(site: Site, peers: list[Site]) -> Iterator[None]:
    """Freezes and disconnects all nodes of a cluster. Killed nodes could return with each other's addresses."""
    with partitioned(site, peers):
        run("docker", "pause", *site.cluster.nodes)
        try:
            yield
        finally:
            run("docker", "unpause", *site.cluster.nodes)
    for node in site.cluster.nodes:
        site.kube.wait_condition(f"node/{node}", "Ready")


def crash(site: Site, pod: Json) -> None:
    """Ends a pod's process with SIGKILL, and waits until the kubelet has restarted it."""
    name = pod["metadata"]["name"]
    before = pod["status"]["containerStatuses"][0]
    log(f"  Killing the process of {name}.")
    kill = ("tasks", "kill", "--signal", "SIGKILL", before["containerID"].removeprefix("containerd://"))
    run("docker", "exec", pod["spec"]["nodeName"], "ctr", "-n", "k8s.io", *kill)
    wait(
        f"{name} has restarted",
        lambda: site.kube.get("pod", name)["status"]["containerStatuses"][0]["restartCount"] > before["restartCount"],
    )


@contextmanager
def scaled_down(site: Site, statefulset: str) -> Iterator[None]:
    log(f"  Stopping {statefulset} at site {site.name}.")
    replicas = site.kube.get(statefulset)["spec"]["replicas"]
    site.kube.kubectl("scale", statefulset, "--replicas=0")
    try:
        wait(f"{statefulset} has no pods", lambda: site.kube.get(statefulset)["status"]["replicas"] == 0)
        yield
    finally:
        site.kube.kubectl("scale", statefulset, f"--replicas={replicas}")


@contextmanager
def cordoned(site: Site, node: str) -> Iterator[None]:
    site.kube.kubectl("cordon", node)
    try:
        yield
    finally:
        site.kube.kubectl("uncordon", node)
