"""Installs, upgrades and removes a site with Helm or `isthmus install`, as the manual describes."""

import json

from . import minio
from .cluster import node_address
from .expect import log
from .images import Build
from .kube import TIMEOUT, Json
from .paths import REPOSITORY
from .process import run
from .s3 import BUCKET
from .site import Site

PEER_NODE_PORT = 30443
RELEASE = "isthmus"
KINDS_WITH_FINALIZERS = "replicationrules,replicationjobs,failoverdrills"


def load_image(site: Site) -> None:
    site.cluster.load(Build(site.options.build).image, site.cluster.schedulable)


def helm(site: Site, *arguments: str, stdin: str = "") -> str:
    return run("helm", "--kube-context", site.kube.context, "-n", site.kube.name, *arguments, stdin=stdin)


def helm_values(site: Site, join_token: str) -> Json:
    repository, tag = Build(site.options.build).image.name.split(":")
    store: Json = {
        "nodes": site.options.nodes,
        "drives": {"count": site.options.drives},
        "buckets": [{"name": BUCKET, "quotaBytes": "10Gi"}],
    }
    return {
        "site": site.name,
        "image": {"repository": repository, "tag": tag},
        **({"externalStore": minio.SETTINGS} if site.options.on_minio else store),
        "peers": {"host": node_address(site.cluster.control_plane), "port": PEER_NODE_PORT},
        "join": {"token": join_token},
        "ha": {"enabled": True, "existingSecret": "isthmus-journal"} if site.options.ha else {},
        "teams": {"enabled": site.options.teams},
        **site.options.helm_values,
    }


def manifests(site: Site, join_token: str) -> str:
    build = Build(site.options.build)
    layout = ("--nodes", str(site.options.nodes), "--drives", str(site.options.drives))
    return run(
        *(build.binary, "install", "--site", site.name, "--image", build.image.name, "--bucket", BUCKET),
        *("--address", f"{node_address(site.cluster.control_plane)}:{PEER_NODE_PORT}"),
        *("--keys", site.directory / "keys"),
        *(layout if site.options.nodes > 1 else ()),
        *(("--with", "ha") if site.options.ha else ()),
        *(("--teams",) if site.options.teams else ()),
        *(("--join", join_token) if join_token else ()),
    )


def apply(site: Site, join_token: str = "") -> None:
    """Installs the site or updates it to its current options, without waiting for the pods."""
    log(f"  Applying site {site.name} ({site.options.installer}, {site.options.build} build).")
    site.save_options()
    if site.options.on_minio:
        minio.give_keys(site.kube)
    if site.options.installer == "helm":
        command = ("upgrade", "--install", RELEASE, str(REPOSITORY / "manifests/chart"), "--create-namespace")
        helm(site, *command, "--values", "-", stdin=json.dumps(helm_values(site, join_token)))
    else:
        site.kube.apply(manifests(site, join_token))


def uninstall_keeping_data(site: Site) -> None:
    if site.options.installer == "helm":
        helm(site, "uninstall", RELEASE, "--wait", TIMEOUT)
    else:
        site.kube.delete("statefulsets,deployments,services,pdb", "--selector=app.kubernetes.io/name=isthmus")


def uninstall(site: Site) -> None:
    for peer in site.kube.items("peers"):
        site.isthmus("peer", "remove", peer["metadata"]["name"])
    site.kube.delete(KINDS_WITH_FINALIZERS, "--all")
    if site.options.installer == "helm":
        helm(site, "uninstall", RELEASE, "--wait", TIMEOUT)
    site.kube.delete("namespace", site.kube.name)
    site.kube.delete("-f", str(REPOSITORY / "crds"))


def purge(site: Site) -> None:
    """Removes a site and the CRDs, whatever state a failed scenario has left them in."""
    kube = site.kube
    kube.delete("statefulsets,deployments,jobs", "--all")
    kube.delete("pods", "--all", "--grace-period=1")
    if crds := [name for name in kube.names("crds") if name.endswith(".isthmus.dev")]:
        if resources := kube.names(",".join(name.split("/")[1] for name in crds)):
            kube.kubectl("patch", *resources, "--type", "merge", "-p", '{"metadata": {"finalizers": null}}')
        kube.delete(*crds)
    kube.delete("namespace", kube.name, "database", "monitoring", "team-ml")
    shared = kube.names(
        "clusterroles,clusterrolebindings,validatingadmissionpolicies,validatingadmissionpolicybindings"
    )
    if ours := [name for name in shared if "/isthmus-" in name]:
        kube.delete(*ours)
