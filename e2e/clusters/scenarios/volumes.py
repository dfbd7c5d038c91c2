"""Replaces a store's volumes with empty ones."""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from harness.expect import hold, wait
from harness.faults import node_killed, scaled_down
from harness.images import Build
from harness.kube import is_ready
from harness.mesh import Mesh
from harness.process import run
from harness.site import REPLICATOR, REPLICATOR_POD, SITE, STORE, STORE_POD, Site, selector

CONTROL_PLANE_TAINT = "node-role.kubernetes.io/control-plane:NoSchedule"
OUT_OF_SERVICE_TAINT = "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute"


@contextmanager
def readiness_ignored(site: Site) -> Iterator[None]:
    """Sends requests to the store even while it is not Ready, as a load balancer with slow health checks would."""
    site.kube.patch("service/isthmus-s3", {"publishNotReadyAddresses": True})
    try:
        yield
    finally:
        site.kube.patch("service/isthmus-s3", {"publishNotReadyAddresses": None})


def claim(drive: int) -> str:
    return f"pvc/drive-{drive}-isthmus-store-0"


def drive_directory(site: Site, drive: int) -> str:
    """Returns the path of a drive on the store's node."""
    volume = site.kube.get("pv", site.kube.get(claim(drive))["spec"]["volumeName"])["spec"]
    return f"{(volume.get('local') or volume['hostPath'])['path']}/drive"


def replace_volumes(site: Site, pod: str, *claims: str) -> None:
    site.kube.delete(*claims, "--wait=false")
    site.kube.delete(pod)


def wait_redundant(site: Site) -> None:
    wait(f"the drives of site {site.name} are rebuilt", lambda: site.isthmus("storage", "status"), interval=3)
    for condition in ("DrivesOnline", "FullyRedundant", "Healthy"):
        site.kube.wait_condition(SITE, condition)


def warning_count(site: Site) -> int:
    events = site.kube.items("events", "--field-selector=involvedObject.kind=Site,type=Warning")
    return sum(event.get("series", event).get("count", 1) for event in events if "drive" in event["message"].lower())


def one_volume_lost(mesh: Mesh) -> None:
    """Break one drive under load, check conditions and events, and replace its PVC."""
    site = mesh.sites[0]
    node = site.store_node()
    directory = drive_directory(site, 2)
    warnings = warning_count(site)
    with mesh.load() as clients:
        with scaled_down(site, STORE):
            run("docker", "exec", node, "chown", "-R", "0:0", directory)
            run("docker", "exec", node, "chmod", "0", directory)
        clients[site].wait_for_writes()
        site.kube.wait_condition(SITE, "DrivesOnline", "False")
        site.kube.wait_condition(SITE, "Healthy", "False")
        wait("the Site has a warning event about the drive", lambda: warning_count(site) > warnings)
        replace_volumes(site, STORE_POD, claim(2))
        clients[site].wait_for_writes()
        wait_redundant(site)
    mesh.checker.reread(site.name)


def all_volumes_lost(mesh: Mesh) -> None:
    """Replace all drives. The empty store must wait for its replicator and never answer 404."""
    site = mesh.sites[1]
    key = mesh.write(site).key
    # Replication is asynchronous, so only writes that have reached a peer can survive the loss of all drives.
    mesh.verify()

    def refuses_requests() -> bool:
        return site.s3.get_status(key) == site.s3.put_status("refused") == 503 and not is_ready(
            site.kube.get(STORE_POD)
        )

    with readiness_ignored(site), mesh.load(*mesh.peers(site)), ExitStack() as until_recovered:
        # Stopping the replicator prolongs the time in which the store cannot know whether its site is new.
        with scaled_down(site, REPLICATOR):
            with scaled_down(site, STORE):
                site.kube.delete(*map(claim, range(4)))
                until_recovered.enter_context(mesh.load(site, available=False))
            wait("the empty store listens", lambda: site.s3.get_status(key))
            hold("the empty store is not Ready and answers 503", refuses_requests, seconds=10)
        site.wait_rollout()
        wait_redundant(site)
    mesh.checker.reread(site.name)


def node_replacement(mesh: Mesh) -> None:
    """Lose a node with all drives and the journal, and follow the runbook to recover on another node."""
    site = mesh.sites[0]
    lost = site.store_node()
    spare = site.cluster.control_plane
    site.cluster.load(Build("current").image, [spare])
    with mesh.load() as clients:
        clients[site].wait_for_writes(10)
    mesh.verify()
    # The site ends up on the control plane node, which other scenarios must not kill or drain.
    mesh.discard()

    with node_killed(site, lost), mesh.load(available=False), ExitStack() as undo:
        site.kube.kubectl("taint", "node", spare, f"{CONTROL_PLANE_TAINT}-")
        undo.callback(site.kube.kubectl, "taint", "node", spare, CONTROL_PLANE_TAINT)
        site.kube.kubectl("taint", "node", lost, OUT_OF_SERVICE_TAINT)
        undo.callback(site.kube.kubectl, "taint", "node", lost, f"{OUT_OF_SERVICE_TAINT}-")
        site.kube.wait_condition(STORE_POD, "PodScheduled", "False")
        replace_volumes(site, STORE_POD, "pvc", selector("store"))
        site.kube.wait_condition(REPLICATOR_POD, "PodScheduled", "False")
        replace_volumes(site, REPLICATOR_POD, "pvc/journal-isthmus-replicator-0")
        site.wait_healthy()
    mesh.checker.reread(site.name)
