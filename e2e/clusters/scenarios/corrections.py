"""Checks that a corrected `helm upgrade` reaches a replicator that is not Ready."""

import json
import tempfile
from pathlib import Path

from harness import installer, minio
from harness.expect import expect, expect_refusal, log, wait
from harness.kube import Json, is_ready
from harness.mesh import Mesh
from harness.paths import REPOSITORY
from harness.process import run
from harness.site import REPLICATOR, REPLICATOR_POD, SITE, Options, Site

# The last release whose chart gave the replicator the policy OrderedReady.
ORDERED_RELEASE = "d49f36a"
# MinIO's Service has no such port.
WRONG_ENDPOINT = {"externalStore": minio.SETTINGS | {"endpoint": "http://minio.minio.svc:9009"}}


def upgrade(site: Site, chart: Path, helm_values: Json) -> None:
    all_values = installer.helm_values(site, "") | {"peers": {}, "crds": {"install": False}} | helm_values
    del all_values["teams"]
    command = ("upgrade", "--install", installer.RELEASE, str(chart), "--values", "-")
    installer.helm(site, *command, stdin=json.dumps(all_values))


def expect_policy(site: Site, expected: str) -> None:
    policy = site.kube.get(REPLICATOR)["spec"]["podManagementPolicy"]
    expect(policy == expected, f"the replicator's policy is {policy}; expected {expected}")


def corrected_upgrade(mesh: Mesh) -> None:
    """Correct a replicator that is not Ready, in a release from an earlier chart and after changing its policy."""
    expect_policy(mesh.sites[0], "Parallel")
    site = Site(mesh.sites[0].name)
    site.kube = site.cluster.namespace("corrected")
    site.options = Options(installer="helm", on_minio=True)
    chart = REPOSITORY / "manifests/chart"
    minio.start(site.cluster)
    minio.give_keys(site.kube)
    try:
        with tempfile.TemporaryDirectory() as old:
            run("git", "-C", REPOSITORY, "archive", "--output", f"{old}/tar", ORDERED_RELEASE, "manifests", "crds")
            run("tar", "-C", old, "-xf", f"{old}/tar")
            upgrade(site, Path(old, "manifests/chart"), WRONG_ENDPOINT)
        site.kube.wait_condition(SITE, "StoreReachable", "False")
        wait("the replicator is not Ready", lambda: not is_ready(site.kube.get(REPLICATOR_POD)))
        upgrade(site, chart, {})
        expect_policy(site, "OrderedReady")
        site.wait_rollout()
        log("  The corrected endpoint reached the replicator of an OrderedReady StatefulSet.")

        replacing = {"replicator": {"replaceUnready": True}}
        expect_refusal(lambda: upgrade(site, chart, helm_values=replacing), "--cascade=orphan")
        site.kube.delete(REPLICATOR, "--cascade=orphan")
        upgrade(site, chart, helm_values=replacing)
        absent = {"name": "ABSENT", "valueFrom": {"secretKeyRef": {"name": "absent", "key": "absent"}}}
        upgrade(site, chart, helm_values={"replicator": {"extraEnv": [absent]}})
        wait("the replicator cannot start", lambda: "CreateContainerConfigError" in str(site.kube.get(REPLICATOR_POD)))
        upgrade(site, chart, {})
        expect_policy(site, "Parallel")
        site.wait_rollout()
    finally:
        log(site.kube.kubectl("get", "pods,sites", check=False))
        site.kube.delete("namespace", site.kube.name)
        minio.stop(site.cluster)
