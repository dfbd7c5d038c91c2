"""Compares what the sites hold and say with what the clients were told."""

from collections.abc import Iterable, Mapping, Sequence
from functools import partial
from typing import Any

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
    writes = deployment.clients.writes()
    late = _late_versions(deployment, [*operator.dismissed, *rows], writes)
    if violations := list(promise.violations(writes, found, late, deployment.losses)):
        raise Violation("\n  ".join([f"{len(violations)} keys break the promise:", *violations[:8]]))

    # A listing does not prove that the bytes can be read.
    for (bucket, key), expected in found.items():
        expect(deployment.front.read(bucket, key) == expected, f"{bucket}/{key} differs from its listing")
    for row in rows:
        if not row["is_delete"]:
            written = {write.etag for write in writes.get((row["bucket"], row["key"]), ())}
            expect(_content(deployment, row) in written, f"no client has sent the late write {row}")
    return len(rows)


def _late_versions(
    deployment: Deployment, rows: Iterable[Any], writes: Mapping[Place, Sequence[promise.Write]]
) -> dict[str, str]:
    """Returns the site of each listed version, and of those that a client replaced with a listed one."""
    late = {}
    for row in rows:
        late[row["version_id"]] = row["site"]

        # A site can be killed between a commit and its answer. The list then has that write instead of the earlier one.
        history = writes.get((row["bucket"], row["key"]), ())
        if all(write.version_id != row["version_id"] for write in history):
            late |= dict.fromkeys(promise.replaced_by_unanswered(history, _content(deployment, row)), row["site"])
    return late


def _content(deployment: Deployment, row: Any) -> str | None:
    """Returns the ETag of the bytes of a late write, or None for a delete."""
    if row["is_delete"]:
        return None
    version = deployment.front.writer.get_object(Bucket=row["bucket"], Key=row["key"], VersionId=row["version_id"])
    return etag(version["Body"].read())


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
