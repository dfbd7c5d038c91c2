"""Compares what the sites hold and say with what the clients were told."""

from collections.abc import Iterable
from functools import partial

from harness.expect import expect
from recovery.s3 import S3, etag
from recovery.sites import Site, Violation

from . import promise
from .clients import BUCKET
from .deployment import Deployment
from .operator import Operator, late_writes
from .promise import Place


def await_delivery(deployment: Deployment, operator: Operator, bucket: str = BUCKET) -> None:
    """Waits until every running site has a new write. In commit order, it then has all earlier ones."""
    client = deployment.clients.directed
    client.put(bucket, "last")
    expected = client.writes[bucket, "last"][-1].etag

    def holds(site: Site) -> bool:
        return site.s3.read(bucket, "last") == expected

    for site in deployment.awake():
        operator.wait(f"the writes reach {site}", partial(holds, site), interval=0.5)


def check_promise(deployment: Deployment, operator: Operator) -> int:
    """Checks the promise while no client writes, and returns the number of late writes."""
    active = deployment.active()
    found: dict[Place, str] = {}

    def sites_agree() -> bool:
        found.clear()
        found.update(_objects(deployment.front, deployment.buckets))
        for site in deployment.sites:
            differences = _objects(site.s3, deployment.buckets).items() ^ found.items()
            expect(not differences, f"{site} differs from the balancer in {differences}")
        return True

    operator.wait("all sites hold the same objects", sites_agree)
    rows = late_writes(active)
    late = operator.dismissed | {row["version_id"]: row["site"] for row in rows}
    writes = deployment.clients.writes()
    if violations := list(promise.violations(writes, found, late, deployment.losses)):
        raise Violation("\n  ".join([f"{len(violations)} keys break the promise:", *violations[:8]]))

    # A listing does not prove that the bytes can be read.
    for (bucket, key), expected in found.items():
        expect(deployment.front.read(bucket, key) == expected, f"{bucket}/{key} differs from its listing")
    for row in rows:
        if not row["is_delete"]:
            bucket, key = row["bucket"], row["key"]
            body = deployment.front.writer.get_object(Bucket=bucket, Key=key, VersionId=row["version_id"])["Body"]
            written = {write.etag for write in writes.get((bucket, key), ())}
            expect(etag(body.read()) in written, f"no client has sent the late write {row}")
    return len(rows)


def _objects(s3: S3, buckets: Iterable[str]) -> dict[Place, str]:
    return {(bucket, key): etag for bucket in buckets for key, etag in s3.objects(bucket).items()}


def await_reminders(deployment: Deployment, operator: Operator) -> None:
    """Waits until the status of every site mentions the late writes."""

    def mentions(site: Site) -> bool:
        answer = site.ask("status")
        expect("late write" in answer.text, str(answer))
        return True

    for site in deployment.sites:
        operator.wait(f"{site} reports the late writes", partial(mentions, site))
