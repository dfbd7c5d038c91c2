"""Applies every YAML block of the team guide. Only names, addresses, images, times and key IDs are replaced."""

import itertools
import json
import re
import shutil
import time
from datetime import UTC, datetime
from typing import NamedTuple

from harness import installer, mlflow
from harness.cluster import node_address
from harness.expect import expect, log, wait
from harness.faults import cluster_lost
from harness.kube import TIMEOUT, condition
from harness.mesh import Mesh, invite
from harness.paths import REPOSITORY, SITES
from harness.process import parallel, run
from harness.site import Site

from .teams import BUCKET, SECRET, check_service_account, client, team

# MinIO has 30901, and its Service outlasts a scenario.
S3_NODE_PORT = 30902
PAUSE_GOAL_SECONDS = 10
PAGE = REPOSITORY / "docs/guides/team-buckets.md"
PEER_ENDPOINT = "s3.ams.example.org:9000"
PEER_NETWORK = "10.0.0.0/8"
RESTORE_TO = "2027-01-31T09:00:00Z"
RESTORE_UNTIL = "2027-01-31T09:30:00Z"
REVOKED_KEY = "ISTBEXAMPLE"


class Guide(NamedTuple):
    """The guide's YAML blocks, in their order on the page."""

    values: str
    resources: list[str]
    pod: str
    restore: str
    revocation: str


def read_guide() -> Guide:
    """Checks that the blocks have the examples that the scenario replaces or waits for."""
    values, *resources, pod, restore, revocation = re.findall(r"```yaml\n(.*?)```", PAGE.read_text(), re.DOTALL)
    for block, examples in (
        (values, (PEER_ENDPOINT, "LoadBalancer", PEER_NETWORK)),
        ("".join(resources), ("name: replicated", "name: team-ml", "name: artifacts", f"secretName: {SECRET}")),
        (pod, ("kind: Pod", "name: writer")),
        (restore, (RESTORE_TO, RESTORE_UNTIL)),
        (revocation, (REVOKED_KEY,)),
    ):
        missing = [example for example in examples if example not in block]
        expect(not missing, f"this block of {PAGE} lacks {missing}:\n{block}")
    return Guide(values, resources, pod, restore, revocation)


def renamed(text: str, site: Site, peer: Site) -> str:
    return re.sub(r"\bams\b", peer.name, re.sub(r"\bfra\b", site.name, text))


def apply(site: Site, text: str) -> None:
    """Names no namespace, so that the block must have its own."""
    run("kubectl", "--context", site.kube.context, "apply", "-f", "-", stdin=text)


def install(site: Site, peer: Site, values: str, token: str) -> None:
    """kind has no load balancers, so the sites reach each other through NodePorts."""
    site.save_options()
    file = site.directory / "values.yaml"
    other = node_address(peer.cluster.control_plane)
    values = values.replace(PEER_ENDPOINT, f"{other}:{S3_NODE_PORT}")
    values = values.replace("LoadBalancer", f"NodePort, nodePort: {S3_NODE_PORT}")
    file.write_text(renamed(values.replace(PEER_NETWORK, f"{other.rsplit('.', 2)[0]}.0.0/16"), site, peer))
    local = {key: installer.helm_values(site, token)[key] for key in ("image", "peers", "join")}
    command = ("install", installer.RELEASE, str(REPOSITORY / "manifests/chart"), "--create-namespace")
    installer.helm(site, *command, "--wait", TIMEOUT, "-f", str(file), "-f", "-", stdin=json.dumps(local))


def written(site: Site) -> dict[str, float]:
    """Waits for further writes of the guide's pod, which ends at its first error. Returns the time of each key."""

    def lines() -> list[str]:
        return team(site).kubectl("logs", "writer").splitlines()

    count = len(lines())
    wait("the pod keeps writing", lambda: len(lines()) >= count + 3)
    expect(team(site).get("pod/writer")["status"]["containerStatuses"][0]["restartCount"] == 0, "a write has failed")
    return {key: float(at) for key, at in map(str.split, lines())}


def wait_writable(site: Site, reason: str) -> None:
    wait(f"Writable is {reason}", lambda: condition(team(site).get(BUCKET), "Writable").get("reason") == reason)


def check_switch(mesh: Mesh, first: Site, second: Site) -> None:
    secret = team(first).secret(SECRET)
    first.isthmus("failover", "allow", second.name)
    second.isthmus("failover", "allow", first.name)
    times = written(first)
    for active, reason in (second, "ActiveElsewhere"), (first, "Writable"):
        first.isthmus("failover", "switch", active.name)
        wait_writable(first, reason)
        times = written(first)
        bucket = client(active, secret)
        expect(all(bucket.get_status(key) == 200 for key in times), f"site {active.name} lacks a write")
        log(team(first).kubectl("get", "buckets"))
    expect(team(first).secret(SECRET) == secret, "the Secret has changed")
    pause = max(later - earlier for earlier, later in itertools.pairwise(times.values()))
    mesh.report.measure("longest time between a pod's writes in two switches", pause, PAUSE_GOAL_SECONDS)
    team(first).delete("pod/writer", "--grace-period=1")


def moment() -> str:
    time.sleep(1)
    return datetime.now(UTC).strftime("%FT%TZ")


def check_restore(first: Site, second: Site, block: str) -> None:
    here, there = (client(site, team(first).secret(SECRET)) for site in (first, second))
    here.put("models/good", b"good")
    block = block.replace(RESTORE_TO, moment())
    here.put("models/junk", b"junk")
    apply(first, block.replace(RESTORE_UNTIL, moment()))
    team(first).wait_condition(BUCKET, "Restored")
    for bucket in here, there:
        expect([bucket.get_status(f"models/{key}") for key in ("good", "junk")] == [200, 404], "it is not restored")
    wait("the restore has an event", lambda: team(first).names("events", "--field-selector=reason=Restore"))
    log(team(first).kubectl("describe", BUCKET))


def check_revocation(first: Site, second: Site, block: str) -> None:
    secret = team(second).secret(SECRET)
    key, bucket = secret["AWS_ACCESS_KEY_ID"], client(first, secret)
    with cluster_lost(second, [first]):
        expect(key in team(first).get(BUCKET)["status"]["keys"], "the peer's key is not listed")
        expect(bucket.get_status("models/good") == 200, "the peer's key does not work")
        apply(first, block.replace(REVOKED_KEY, key))
        wait("the key has ended", lambda: bucket.get_status("models/good") == 403)
    wait("the issuer has replaced the key", lambda: team(second).secret(SECRET)["AWS_ACCESS_KEY_ID"] != key)


def team_guides(mesh: Mesh) -> None:
    """Follow the team guide with one `helm install` per cluster. A pod must keep writing through two switches."""
    values, resources, pod, restore, revocation = read_guide()
    shutil.rmtree(SITES, ignore_errors=True)
    parallel(installer.purge, mesh.sites)
    first, second = (Site(site.name) for site in mesh.sites[:2])
    parallel(installer.load_image, [first, second])
    mlflow.copy_to(first.cluster)
    install(first, second, values, "")
    install(second, first, values, invite(first, second))
    for block in resources:
        apply(first, renamed(block, first, second))
        apply(second, renamed(block, second, first))
    for site in first, second:
        site.kube.wait_condition("bucketclass/replicated", "Confined")
        team(site).wait_condition(BUCKET, "Replicated")
    mlflow.apply_text(team(first), pod)
    check_switch(mesh, first, second)
    check_restore(first, second, restore)
    mlflow.apply(team(first), "team.yaml")
    check_service_account(first, mlflow.artifacts(team(first), "mlflow"))
    check_revocation(first, second, revocation)
