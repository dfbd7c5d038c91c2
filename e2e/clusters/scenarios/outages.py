"""Separates a site from its peers, in a drill and for real."""

import json

from harness.expect import expect, log, wait
from harness.faults import node_killed, partitioned
from harness.kube import Json, condition
from harness.mesh import Mesh, rule_name, rule_to
from harness.site import SITE, Site


def attempt_drill(site: Site, peer: Site, kind: str, **fields: object) -> Json:
    """Creates a FailoverDrill, and returns the resource once the drill has ended."""
    name = kind.lower()
    resource = f"failoverdrill/{name}"
    site.kube.delete(resource)
    spec = {"peerRef": {"name": peer.name}, "ruleRefs": [{"name": rule_name(peer)}], "type": kind, "deadline": "5m"}
    site.kube.apply_custom("FailoverDrill", name, {**spec, "objectives": {"rpo": "10s", "rto": "1m"}, **fields})

    def finished() -> bool:
        current = site.kube.get(resource)
        return any(condition(current, end).get("status") == "True" for end in ("Complete", "Failed"))

    wait(f"the {kind} drill ends", finished, timeout=360)
    return site.kube.get(resource)


def run_drill(site: Site, peer: Site, kind: str, **fields: object) -> None:
    peer.kube.patch(f"peer/{site.name}", {"replicator": {"drills": "Enabled"}})
    status = attempt_drill(site, peer, kind, **fields)["status"]
    report = status.get("report", {})
    expect(report.get("result") == "Pass", f"the {kind} drill did not pass: {status}")
    log(f"  The {kind} drill passed with RPO {report.get('rpoObserved')} and RTO {report.get('rtoObserved')}.")


def drill(mesh: Mesh) -> None:
    """Run a FailoverDrill under load. Clients must not notice it."""
    site, peer = mesh.sites[:2]
    with mesh.load() as clients:
        run_drill(site, peer, "Partition", partition={"duration": "10s", "direction": "Both"})
    for client in clients.values():
        client.expect_no_errors()


def partition(mesh: Mesh) -> None:
    """Cut one cluster off while clients write at every site, also to the same keys."""
    site, peer = mesh.sites[:2]
    with mesh.load() as clients, partitioned(site, mesh.peers(site)):
        isolated = mesh.write(site)
        for near, far in ((site, peer), (peer, site)):
            near.kube.wait_condition(f"peer/{far.name}", "Connected", "False")
            near.kube.wait_condition(rule_to(far), "Ready", "False")
            near.kube.wait_condition(SITE, "Healthy", "False")
        expect(isolated.version not in peer.s3.versions(), "a write crossed the partition")
    for client in clients.values():
        client.expect_no_errors()
    site.kube.wait_condition(SITE, "Healthy")


def plan_has_no_backlog(site: Site, peer: Site) -> bool:
    """Reads the failover plan. Its exit code also counts the unreplicated buckets that other scenarios leave."""
    line = site.isthmus("failover", "plan", peer.name, "-o", "json", check=False).partition("\n")[0]
    if not line.startswith("{"):
        return False
    plan = json.loads(line)
    return bool(plan["versions"] == plan["unsent_versions"])


def failover(mesh: Mesh) -> None:
    """Lose a site that has a backlog, move its client to a peer, and fail back."""
    primary, standby = mesh.sites[:2]
    replicated = mesh.write(primary)
    mesh.verify()
    wait("the failover plan reports no backlog", lambda: plan_has_no_backlog(primary, standby))

    with partitioned(primary, mesh.peers(primary)):
        with mesh.load(primary):
            unsent = mesh.write(primary)
        with node_killed(primary, primary.store_node()), mesh.load(standby) as clients:
            expect(primary.s3.get_status(replicated.key) is None, "the lost site still answers")
            expect(standby.s3.get_status(replicated.key) == 200, "the standby does not serve a replicated object")
            expect(unsent.version not in standby.s3.versions(), "the lost site had no backlog")
            clients[standby].wait_for_writes(10)
        clients[standby].expect_no_errors()

    with mesh.load(standby):
        primary.wait_healthy()
    mesh.checker.reread(primary.name)
    mesh.settle()
    standby.isthmus("rule", "verify", rule_name(primary))
    with mesh.load(primary) as clients:
        clients[primary].wait_for_writes()
    clients[primary].expect_no_errors()
