"""Converts a store with four drives on one node into four nodes with one drive each, as the manual describes."""

import tempfile

from harness import installer
from harness.expect import expect, expect_refusal, wait
from harness.faults import partitioned
from harness.kube import is_ready
from harness.mesh import Mesh
from harness.process import run
from harness.site import STORE, STORE_POD, Options, Site

from .nodes import LARGE_BYTES, primary


def move_volume(site: Site, volume: str, source: str, target: str) -> None:
    """Moves a local volume to another node, which stands in for attaching a network volume there."""
    spec = site.kube.get("pv", volume)["spec"]
    path = (spec.get("local") or spec["hostPath"])["path"]
    with tempfile.TemporaryDirectory() as directory:
        run("docker", "cp", f"{source}:{path}", f"{directory}/volume")
        run("docker", "exec", target, "mkdir", "-p", path)
        run("docker", "cp", f"{directory}/volume/.", f"{target}:{path}")
    run("docker", "exec", target, "chown", "-R", "65532:65532", path)
    run("docker", "exec", source, "rm", "-r", path)
    spec["nodeAffinity"]["required"]["nodeSelectorTerms"][0]["matchExpressions"][0]["values"] = [target]
    site.kube.delete("pv", volume)
    site.kube.apply_core("PersistentVolume", volume, spec=spec)


def hand_over_drive(site: Site, drive: int, source: str, target: str) -> None:
    """Binds a volume of the first pod to a claim for the pod that has the drive's number."""
    old, new = f"drive-{drive}-isthmus-store-0", f"drive-0-isthmus-store-{drive}"
    claim = site.kube.get("pvc", old)
    volume = claim["spec"]["volumeName"]
    site.kube.patch(f"pv/{volume}", {"persistentVolumeReclaimPolicy": "Retain"})
    site.kube.delete("pvc", old)
    move_volume(site, volume, source, target)
    site.kube.patch(f"pv/{volume}", {"claimRef": {"name": new, "uid": None, "resourceVersion": None}})
    metadata = {"name": new, "labels": claim["metadata"]["labels"]}
    site.kube.apply_core("PersistentVolumeClaim", new, metadata=metadata, spec=claim["spec"])
    wait(f"{new} is bound", lambda: site.kube.get("pvc", new)["status"]["phase"] == "Bound")


def expect_no_start_without_the_drives(site: Site) -> None:
    """Starts four nodes of which only the first has its drive. They must not begin with an empty store."""
    installer.apply(site)
    reason = "drives needed to convert the store"
    wait("the nodes ask for the drives", lambda: reason in site.isthmus("store", "nodes", check=False))
    expect(not any(map(is_ready, site.pods("store"))), "a store pod is Ready without the drives")
    site.kube.delete(STORE, "--cascade=foreground")
    site.kube.delete("pvc", *(f"drive-0-isthmus-store-{node}" for node in (1, 2, 3)))


def nodes_conversion(mesh: Mesh) -> None:
    """Convert a one-node store of `isthmus install`, after two wrong attempts that must do no harm."""
    mesh.install(first_options=Options())
    site, peer = mesh.sites
    home = site.store_node()
    site.options.nodes = 4
    expect_refusal(lambda: installer.apply(site), "updates to statefulset spec")
    site.kube.delete(STORE_POD)
    site.kube.wait_condition(STORE_POD, "Ready")
    site.options.drives = 1

    # The peer does not get these writes in time, so a resync cannot hide their loss.
    with partitioned(site, [peer]):
        with mesh.load(site):
            mesh.write(site, LARGE_BYTES)
        site.kube.delete(STORE, "--cascade=foreground")
        expect_no_start_without_the_drives(site)
        for drive, node in enumerate((node for node in site.cluster.nodes if node != home), start=1):
            hand_over_drive(site, drive, home, node)
        installer.apply(site)
        site.wait_rollout()
        primary(site)
        mesh.checker.reread(site.name)
        mesh.verify(site)
    for each in mesh.sites:
        mesh.write(each)
