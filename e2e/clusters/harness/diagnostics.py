"""Saves a cluster's logs, events and resources after a failure. Secrets are left out."""

from pathlib import Path

from .expect import Failure, log
from .process import run
from .site import Site

RESOURCES = "isthmus"  # The category of all our CRDs.
QUERIES = {
    "events.txt": ("get", "events", "--all-namespaces", "--sort-by=.lastTimestamp"),
    "overview.txt": ("get", "nodes,pods,pvc,services,endpointslices", "--all-namespaces", "-o", "wide"),
    "pods.txt": ("describe", "pods"),
    "resources.yaml": ("get", RESOURCES, "-o", "yaml"),
}


def collect(site: Site, parent: Path) -> None:
    directory = parent / site.name
    directory.mkdir(parents=True, exist_ok=True)
    try:
        # A node's /var/log holds the logs of its pods, and can be copied even if the node or the API server is down.
        for node in site.cluster.nodes:
            run("docker", "cp", f"{node}:/var/log", directory / node, check=False)
        for file, query in QUERIES.items():
            (directory / file).write_text(site.kube.kubectl(*query, "--request-timeout=30s", check=False))
        (directory / "status.txt").write_text(site.isthmus("status", check=False))
    except Failure as error:
        log(f"The diagnostics of site {site.name} are incomplete: {error}")
