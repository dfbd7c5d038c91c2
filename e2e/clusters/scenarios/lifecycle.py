"""Installs, upgrades and uninstalls sites."""

import uuid

from harness import installer
from harness.expect import expect, wait
from harness.faults import partitioned
from harness.images import Build
from harness.kube import Json
from harness.mesh import Mesh, rule_name
from harness.process import parallel
from harness.site import SITE, STORE_POD, Site


def keys(site: Site) -> Json:
    secrets = site.kube.items("secrets", "--field-selector=type!=helm.sh/release.v1")
    expect(secrets, f"site {site.name} has no Secrets")
    return {secret["metadata"]["name"]: secret["data"] for secret in secrets}


def install(mesh: Mesh) -> None:
    """Install with Helm and `isthmus install`, join, replicate, and write at every site."""
    mesh.install()
    with mesh.load() as clients:
        for client in clients.values():
            client.wait_for_writes(5)
    mesh.verify()
    for site, client in clients.items():
        client.expect_no_errors()
        site.kube.wait_condition(SITE, "Healthy")
        site.isthmus("rule", "verify", rule_name(mesh.peers(site)[0]))
        for pod in site.pods("store") + site.pods("replicator"):
            restarts = sum(container["restartCount"] for container in pod["status"]["containerStatuses"])
            expect(restarts == 0, f"{pod['metadata']['name']} at site {site.name} restarted {restarts} times")


def helm_upgrade(mesh: Mesh) -> None:
    """Run `helm upgrade` under load. It must keep all keys and certificates."""
    site = mesh.sites[0]
    before = keys(site)
    revision = str(uuid.uuid4())
    labelled = {"podLabels": {"revision": revision}}
    site.options.helm_values |= {"store": labelled, "replicator": labelled}
    with mesh.load():
        installer.apply(site)
        site.wait_rollout()
    expect(site.kube.get(STORE_POD)["metadata"]["labels"].get("revision") == revision, "the store was not updated")
    expect(keys(site) == before, "helm upgrade changed the Secrets")


def upgrade(mesh: Mesh) -> None:
    """Install the previous release and upgrade one site at a time under load."""
    mesh.install(previous_release=True)
    for site in mesh.sites:
        site.options.build = "current"
        installer.load_image(site)
        with mesh.load():
            installer.apply(site)
            site.wait_rollout()
        images = {pod["spec"]["containers"][0]["image"] for pod in site.kube.items("pods")}
        expect(images == {Build("current").image.name}, f"site {site.name} runs {images} after the upgrade")
        mesh.checker.reread(site.name)
        mesh.settle()


def uninstall_keep_data(mesh: Mesh) -> None:
    """Uninstall with both installers, keep the data, and install again."""

    def reinstall(site: Site) -> None:
        before = keys(site)
        # No peer has this write, so a resync cannot hide the loss of the volumes.
        mesh.write(site)
        installer.uninstall_keeping_data(site)
        wait(f"site {site.name} has no pods", lambda: not site.kube.names("pods"))
        installer.apply(site)
        site.wait_rollout()
        expect(keys(site) == before, f"site {site.name} has different Secrets after the new installation")

    first, second = mesh.sites[:2]
    with partitioned(first, mesh.peers(first)), partitioned(second, mesh.peers(second)):
        parallel(reinstall, (first, second))
    mesh.checker.reread(first.name)
    mesh.checker.reread(second.name)


def uninstall(mesh: Mesh) -> None:
    """Uninstall the sites with their data, one at a time. The remaining sites keep every object."""

    def remove(site: Site) -> None:
        volumes = [f"pv/{claim['spec']['volumeName']}" for claim in site.kube.items("pvc")]
        installer.uninstall(site)
        wait(f"the volumes of site {site.name} are deleted", lambda: not site.kube.names(*volumes))

    mesh.discard()
    for index, site in enumerate(mesh.sites):
        mesh.verify(*mesh.sites[index:])
        remove(site)
