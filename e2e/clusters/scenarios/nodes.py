"""Disrupts a store on several nodes, which must keep serving and replicating."""

import json
import re
import time
import uuid
from contextlib import ExitStack

from harness import installer
from harness.expect import expect, expect_refusal, wait
from harness.faults import cordoned, node_killed
from harness.kube import TIMEOUT
from harness.load import Client
from harness.mesh import Mesh
from harness.paths import REPOSITORY
from harness.site import STORE_POD, Options, Site

from .journal import switch_to_ha

# A body of this size moves directly between the receiving node and the drives.
LARGE_BYTES = 6 << 20


def placement(site: Site, component: str) -> dict[str, str]:
    """Returns the node of each pod."""
    return {pod["metadata"]["name"]: pod["spec"]["nodeName"] for pod in site.pods(component)}


def primary(site: Site) -> str:
    """Waits until all nodes are healthy, and returns the name of the primary's pod."""
    report = wait("all nodes are healthy", lambda: site.isthmus("storage", "nodes", "-o", "json"))
    return str(json.loads(report)["primary"])


def primary_on_own_worker(site: Site) -> tuple[str, str]:
    """Moves the primary to a worker that has no replicator, and returns its pod and that worker."""
    taken = {site.cluster.control_plane, *placement(site, "replicator").values()}
    pod, node = next((pod, node) for pod, node in placement(site, "store").items() if node not in taken)
    if primary(site) != pod:
        site.isthmus("storage", "move-primary", pod)
    return pod, node


def note(mesh: Mesh, event: str, client: Client) -> None:
    counts = f"{client.acknowledged} writes, {len(client.errors)} failed requests"
    mesh.report.add("NOTE", f"{event}: {counts}, at most {client.longest_gap_seconds:.1f} s between writes.")


def lose_node(mesh: Mesh, node: str) -> None:
    """Kills a node under load, and checks S3 and replication in both directions before the node returns."""
    site = mesh.sites[0]
    with ExitStack() as outage:
        with mesh.load() as clients:
            killed = time.monotonic()
            outage.enter_context(node_killed(site, node))
        note(mesh, f"Loss of {node}", clients[site])
        gap = clients[site].longest_gap_seconds
        expect(gap < 0.8 * (time.monotonic() - killed), f"writes waited {gap:.0f} s, until Kubernetes noticed the loss")
        mesh.write(site, LARGE_BYTES)
        mesh.checker.reread(site.name)
        mesh.verify()


def nodes_install(mesh: Mesh) -> None:
    """Install a four-node store with Helm, which then refuses another number of nodes."""
    mesh.install()
    site = mesh.sites[0]
    expect(sorted(placement(site, "store").values()) == site.cluster.nodes, "the store does not have one pod per node")
    table = site.kube.kubectl("exec", STORE_POD, "--", "isthmus", "storage", "nodes")
    expect(table.count("follower") == 3, f"expected three followers:\n{table}")
    mesh.write(site, LARGE_BYTES)
    upgrade = ("upgrade", installer.RELEASE, str(REPOSITORY / "manifests/chart"), "--reuse-values")
    expect_refusal(lambda: installer.helm(site, *upgrade, "--set=nodes=1"), "nodes cannot change")


def nodes_primary_loss(mesh: Mesh) -> None:
    """Kill the primary's worker under load. S3 and replication must continue without it."""
    _, node = primary_on_own_worker(mesh.sites[0])
    lose_node(mesh, node)


def nodes_standby(mesh: Mesh) -> None:
    """Kill the active replicator's worker under load. The standby must take over, without PostgreSQL."""
    site = mesh.sites[0]
    workers = placement(site, "replicator")
    expect(len(set(workers.values())) == 2, f"the replicators run on {workers}")
    pod = next(pod for pod, node in workers.items() if node != site.cluster.control_plane)
    site.kube.delete("pod", *(workers.keys() - {pod}))
    site.wait_healthy()
    roles = re.findall("This replicator (is active|stands by)", site.kube.kubectl("logs", pod))
    expect(roles[-1] == "is active", f"{pod} has not taken over from the deleted pod")
    lose_node(mesh, workers[pod])


def nodes_replicator_loss(mesh: Mesh) -> None:
    """Switch to `ha`, and kill each replicator's worker in turn under load."""
    site = mesh.sites[0]
    # The control plane also runs the clients' proxy and the database, so it cannot be killed.
    with cordoned(site, site.cluster.control_plane):
        if site.options.ha:
            site.kube.delete("pod", *placement(site, "replicator"))
            site.wait_healthy()
        else:
            switch_to_ha(site)
    workers = set(placement(site, "replicator").values())
    expect(len(workers) == 2, f"the replicators run on {workers}")
    for node in sorted(workers):
        site.wait_healthy()
        lose_node(mesh, node)


def nodes_drain(mesh: Mesh) -> None:
    """Drain the primary's worker under load. No request may fail, and a second eviction is refused."""
    site = mesh.sites[0]
    pod, node = primary_on_own_worker(site)
    other = next(name for name in placement(site, "store") if name != pod)
    eviction = json.dumps({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": other}})
    evict = ("create", "--raw", f"/api/v1/namespaces/{site.kube.name}/pods/{other}/eviction", "-f", "-")
    with mesh.load() as clients:
        with cordoned(site, node):
            site.kube.kubectl("drain", node, "--ignore-daemonsets", "--delete-emptydir-data", TIMEOUT)
            site.kube.wait_condition(f"pod/{pod}", "PodScheduled", "False")
            expect_refusal(lambda: site.kube.kubectl(*evict, stdin=eviction), "disruption budget")
            clients[site].wait_for_writes(20)
        # A cluster upgrade evicts the next pod as soon as the budget allows it.
        wait("the budget allows the next eviction", lambda: site.kube.kubectl(*evict, stdin=eviction), interval=1)
        site.kube.wait_condition(f"pod/{other}", "Ready", "False")
        site.wait_rollout()
    note(mesh, "Drain", clients[site])
    clients[site].expect_no_errors()


def nodes_rollout(mesh: Mesh) -> None:
    """Run `helm upgrade` and `helm rollback` under load. No request may fail."""
    site = mesh.sites[0]
    revision = str(uuid.uuid4())

    def updated_pods() -> int:
        site.wait_rollout()
        return len(site.kube.names("pods", f"--selector=revision={revision}"))

    upgrade = ("upgrade", installer.RELEASE, str(REPOSITORY / "manifests/chart"), "--reuse-values")
    with mesh.load() as clients:
        installer.helm(site, *upgrade, f"--set-string=store.podLabels.revision={revision}")
        expect(updated_pods() == site.options.nodes, "the upgrade did not replace every pod")
        installer.helm(site, "rollback", installer.RELEASE)
        expect(updated_pods() == 0, "the rollback did not replace every pod")
    note(mesh, "Rollout and rollback", clients[site])
    clients[site].expect_no_errors()


def nodes_volumes_lost(mesh: Mesh) -> None:
    """Delete the primary with all its volumes under load. The others must rebuild them."""
    site = mesh.sites[0]
    pod = primary(site)
    claims = [f"pvc/drive-{drive}-{pod}" for drive in range(site.options.drives)]

    def volumes() -> set[str]:
        return {site.kube.get(claim)["spec"]["volumeName"] for claim in claims}

    before = volumes()
    with mesh.load() as clients:
        site.kube.delete(*claims, "--wait=false")
        site.kube.delete("pod", pod)
        site.kube.wait_condition(f"pod/{pod}", "Ready")
    expect(before.isdisjoint(volumes()), f"{pod} has kept a volume")
    site.kube.wait_condition("site/local", "FullyRedundant")
    clients[site].expect_no_errors()


def nodes_three_workers(mesh: Mesh) -> None:
    """Install a store on three workers, and repeat the loss, drain, rollout and rebuild of its primary under load."""
    on_worker = {"matchExpressions": [{"key": "node-role.kubernetes.io/control-plane", "operator": "DoesNotExist"}]}
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [on_worker]}}}
    options = Options(installer="helm", nodes=3, drives=2, helm_values={"store": {"affinity": affinity}})
    mesh.install(first_options=options)
    site = mesh.sites[0]
    workers = sorted(placement(site, "store").values())
    expect(workers == site.cluster.workers, f"the store does not have one pod per worker, but runs on {workers}")
    mesh.write(site, LARGE_BYTES)
    for disruption in (nodes_primary_loss, nodes_drain, nodes_rollout, nodes_volumes_lost):
        disruption(mesh)
        mesh.settle()
