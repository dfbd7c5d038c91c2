"""Replaces pool 1 with a second pool through Helm, as the manual describes."""

import json
import random

from harness import installer
from harness.expect import TIMEOUT_SECONDS, expect, expect_refusal, log, wait
from harness.faults import crash
from harness.kube import Json
from harness.mesh import Mesh
from harness.paths import REPOSITORY
from harness.site import Options, Site, selector

from .nodes import LARGE_BYTES, note, placement, primary

OF_POOL_1 = selector("store") + ",!replication.isthmus.dev/pool"
# Two store pods must fit beside the control plane on a host with two cores.
SMALL_PODS = {"store": {"resources": {"requests": {"cpu": "100m", "memory": "128Mi"}}}}


class LocalBucket:
    """A bucket that no peer has, so that neither a resync nor a proxied read can hide a loss."""

    def __init__(self, site: Site) -> None:
        self._bucket = site.bucket(site.admin, "unreplicated")
        self._bucket.create_versioned()
        bodies = map(random.randbytes, [LARGE_BYTES, *[0, 4096, 300_000] * 50])
        self._contents = {self._bucket.put(f"key-{n % 100}", body): body for n, body in enumerate(bodies)}
        self._bucket.delete("key-1")
        self._listing = self._bucket.versions()

    def verify(self) -> None:
        expect(self._bucket.versions() == self._listing, "the unreplicated bucket lists other versions than before")
        for version, content in self._contents.items():
            expect(self._bucket.get(*version) == content, f"{version} has the wrong content")


def upgrade(site: Site, option: str) -> None:
    log(f"  Upgrading site {site.name} with {option}.")
    chart = str(REPOSITORY / "manifests/chart")
    installer.helm(site, "upgrade", installer.RELEASE, chart, "--reset-then-reuse-values", option)
    site.wait_rollout()


def pool(site: Site, number: int) -> Json:
    listed = json.loads(site.isthmus("storage", "pool", "list", "-o", "json"))["pools"]
    return next((entry for entry in listed if entry["id"] == number), {})


def wait_state(site: Site, number: int, state: str) -> None:
    def probe() -> bool:
        found = pool(site, number)
        expect(found.get("state") == state, f"the pool is {found or 'absent'}")
        return True

    wait(f"pool {number} is {state}", probe, timeout=2 * TIMEOUT_SECONDS)


def add_pool(mesh: Mesh, site: Site) -> None:
    with mesh.load() as clients:
        upgrade(site, "--set=pools.2.drives.size=40Gi")
        wait_state(site, 2, "active")
        clients[site].wait_for_writes(20)
    note(mesh, "Adding a pool", clients[site])
    expect_refusal(lambda: upgrade(site, "--set=pools.2.drives.count=3"), "pools.2.drives.count cannot change")
    # These are the values of the installation, which lack the new pool.
    expect_refusal(lambda: installer.apply(site), "pools.2 is missing")
    budgets = [budget["status"]["expectedPods"] for budget in site.kube.items("pdb")]
    pods = site.pods("store") + site.pods("replicator")
    expect(sum(budgets) == len(pods), f"the budgets cover {budgets} pods, not each pod once")


def drain_with_crash(mesh: Mesh, site: Site) -> None:
    with mesh.load() as clients:
        pod = site.kube.get("pod", primary(site) if site.options.nodes > 1 else "isthmus-store-0")
        site.isthmus("storage", "pool", "drain", "1")
        before = pool(site, 1)
        crash(site, pod)
        mesh.report.add("NOTE", f"Before the kill, pool 1 was {before['state']}: {before.get('drain')}.")
        wait_state(site, 1, "drained")
    note(mesh, "Drain with a kill", clients[site])


def removed_nodes(site: Site) -> int:
    nodes = json.loads(site.isthmus("storage", "nodes", "-o", "json"))["nodes"]
    return sum(node["role"] == "removed" for node in nodes)


def retire_pool(mesh: Mesh, site: Site) -> None:
    with mesh.load() as clients:
        site.isthmus("storage", "pool", "remove", "1")
        if site.options.nodes > 1:
            wait("the nodes of pool 1 have left", lambda: removed_nodes(site) == site.options.nodes)
        upgrade(site, "--set=pools.1.retired=true")
        wait("the old pods are gone", lambda: all(pod.startswith("isthmus-pool") for pod in placement(site, "store")))
    note(mesh, "Retiring a pool", clients[site])
    claims = site.kube.names("pvc", OF_POOL_1)
    expect(len(claims) == site.options.nodes * site.options.drives, f"pool 1 has kept the claims {claims}")
    site.kube.delete(*claims)


def resyncs(mesh: Mesh) -> set[str]:
    """Returns the log lines in which a replicator reports lost data or a lost position in the change feed."""
    logs = (site.kube.kubectl("logs", selector("replicator"), "--tail=-1") for site in mesh.sites)
    lines = (line for text in logs for line in text.splitlines())
    return {line for line in lines if "comparing all keys" in line or "has lost data" in line}


def replace_pool(mesh: Mesh, nodes: int, drives: int) -> None:
    mesh.install(first_options=Options(installer="helm", nodes=nodes, drives=drives, helm_values=SMALL_PODS))
    site = mesh.sites[0]
    local = LocalBucket(site)
    mesh.write(site, LARGE_BYTES)
    expect_refusal(lambda: upgrade(site, "--set=drives.size=40Gi"), "drives.size cannot change")
    earlier = resyncs(mesh)
    for step in (add_pool, drain_with_crash, retire_pool):
        step(mesh, site)
        mesh.settle()
        local.verify()
        since = resyncs(mesh) - earlier
        expect(not since, f"a link has not kept its position: {since}")
    mesh.checker.reread(site.name)
    for each in mesh.sites:
        mesh.write(each)


def pools(mesh: Mesh) -> None:
    """Add a pool to a store in one pod, and drain and retire pool 1, under load and with a kill."""
    replace_pool(mesh, nodes=1, drives=4)


def nodes_pools(mesh: Mesh) -> None:
    """Add four nodes as a pool, and drain and retire pool 1, under load and with a kill of the primary."""
    replace_pool(mesh, nodes=4, drives=1)
