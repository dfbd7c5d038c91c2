"""Converts a store with four drives on one node into four nodes with one drive each, as the manual describes."""

import tempfile

from harness import installer
from harness.expect import expect, expect_refusal, wait
from harness.faults import partitioned
from harness.kube import is_ready
from harness.mesh import Mesh
from harness.paths import REPOSITORY
from harness.process import run
from harness.site import STORE_POD, Options, Site

from .nodes import LARGE_BYTES, primary

MANUAL = REPOSITORY / "manifests/README.md"
# The steps that the scenario runs, each with a command that identifies it.
STEPS = {2: "delete statefulset", 3: "patch pv"}


def move_volume(site: Site, claim: str, source: str, target: str) -> None:
    """Moves a local volume to another node, which stands in for attaching a network volume there."""
    volume = site.kube.get("pvc", claim)["spec"]["volumeName"]
    spec = site.kube.get("pv", volume)["spec"]
    path = (spec.get("local") or spec["hostPath"])["path"]
    with tempfile.TemporaryDirectory() as directory:
        run("docker", "cp", f"{source}:{path}", f"{directory}/volume")
        run("docker", "exec", target, "mkdir", "-p", path)
        run("docker", "cp", f"{directory}/volume/.", f"{target}:{path}")
    run("docker", "exec", target, "chown", "-R", "65532:65532", path)
    run("docker", "exec", source, "rm", "-r", path)
    spec["nodeAffinity"]["required"]["nodeSelectorTerms"][0]["matchExpressions"][0]["values"] = [target]
    # The node of a volume cannot be changed. The claim binds to the replacement, which has the same name.
    site.kube.delete("pv", volume, "--wait=false")
    site.kube.kubectl("patch", "pv", volume, "--type", "merge", "-p", '{"metadata":{"finalizers":null}}')
    site.kube.apply_core("PersistentVolume", volume, spec=spec)
    wait(f"{volume} is bound", lambda: site.kube.get("pv", volume)["status"]["phase"] == "Bound")
    wait(f"{claim} is bound", lambda: site.kube.get("pvc", claim)["status"]["phase"] == "Bound")


def commands_of(step: int) -> str:
    """Returns the commands of a numbered step of the manual's conversion."""
    section = MANUAL.read_text().partition("## Convert a store from one node")[2]
    commands = section.partition(f"\n{step}. ")[2].partition(f"\n{step + 1}. ")[0].partition("```sh")[2]
    expect(STEPS[step] in commands, f"step {step} of the conversion in {MANUAL} lacks `{STEPS[step]}`")
    return commands.partition("```")[0]


def follow_manual(site: Site, step: int) -> None:
    kubectl = f'kubectl() {{ command kubectl --context {site.kube.context} "$@"; }}'
    run("sh", "-c", kubectl + commands_of(step).replace("-n isthmus ", f"-n {site.kube.name} "))


def expect_no_start_without_the_drives(site: Site) -> None:
    """Starts four nodes of which only the first has its drive. They must not begin with an empty store."""
    installer.apply(site)
    reason = "drives needed to convert the store"
    wait("the nodes ask for the drives", lambda: reason in site.isthmus("storage", "nodes", check=False))
    expect(not any(map(is_ready, site.pods("store"))), "a store pod is Ready without the drives")
    follow_manual(site, step=2)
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
        follow_manual(site, step=2)
        expect_no_start_without_the_drives(site)
        follow_manual(site, step=3)
        for drive, node in enumerate((node for node in site.cluster.nodes if node != home), start=1):
            move_volume(site, f"drive-0-isthmus-store-{drive}", home, node)
        installer.apply(site)
        site.wait_rollout()
        primary(site)
        mesh.checker.reread(site.name)
        mesh.verify(site)
    for each in mesh.sites:
        mesh.write(each)
