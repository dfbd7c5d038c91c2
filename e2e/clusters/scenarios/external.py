"""Migrates a bucket from MinIO, and runs a site on MinIO, as the two guides describe."""

import random
import threading
from concurrent.futures import ThreadPoolExecutor

from harness import installer, minio
from harness.checker import Checker
from harness.expect import expect, log
from harness.load import MAX_ROUNDS
from harness.mesh import Mesh, rule_name
from harness.s3 import Bucket
from harness.site import REPLICATOR_POD, STORE_POD, Options

OLD_BUCKET = "legacy"
MIGRATION = "migration/minio"


def migration(mesh: Mesh) -> None:
    """Migrate a bucket from MinIO with a Migration resource, while a client writes with MinIO's keys."""
    mesh.discard()
    site = mesh.sites[0]
    checker = Checker(site.directory / "migrated.jsonl")
    stop = threading.Event()

    def write(bucket: Bucket, rounds: int, pause_seconds: float) -> None:
        for _ in range(rounds):
            content = random.randbytes(4096)
            checker.record(site.name, bucket.put(f"key/{random.randrange(50)}", content), content)
            if stop.wait(pause_seconds):
                return

    write(minio.start(site.cluster, OLD_BUCKET), 100, 0)
    site.options.helm_values |= {"networkPolicy": {"storeExtraEgress": [{"ports": [{"port": 9000}]}]}}
    installer.apply(site)
    minio.give_keys(site.kube)
    spec = {"siteRef": {"name": "local"}, "from": minio.SETTINGS, "buckets": [{"name": OLD_BUCKET}], "phase": "Copy"}
    site.kube.apply_custom("Migration", "minio", spec)
    site.kube.wait_condition(MIGRATION, "Ready")
    site.kube.delete(STORE_POD)
    site.wait_healthy()

    new = site.bucket(minio.ROOT, OLD_BUCKET)
    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write, new, MAX_ROUNDS, 0.2)
        try:
            site.kube.delete(REPLICATOR_POD)
            site.wait_healthy()
            site.kube.patch(MIGRATION, {"phase": "Cutover"})
            site.kube.wait_condition(MIGRATION, "Complete")
            minio.stop(site.cluster)
        finally:
            stop.set()
        writing.result()
    problems = checker.problems({site.name: new})
    expect(not problems, f"{len(problems)} migrated versions differ: {problems[:3]}")
    log(f"  All {len(checker.writes)} versions were migrated, and no request failed.")
    site.kube.delete(MIGRATION)


def external_store(mesh: Mesh) -> None:
    """Run a site on MinIO, and delete its replicator under load."""
    minio.start(mesh.sites[0].cluster)
    mesh.install(first_options=Options(installer="helm", on_minio=True))
    site, peer, *_ = mesh.sites
    expect(not site.pods("store"), "the chart has started a bundled store")
    with mesh.load():
        site.kube.delete(REPLICATOR_POD)
        site.wait_rollout()
    mesh.settle()
    site.isthmus("rule", "verify", rule_name(peer))
