"""Compares what the sites hold and say with what the clients were told."""

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any

from harness.expect import expect
from recovery.s3 import S3, etag
from recovery.sites import Site, Violation

from . import past, promise, truth
from .clients import BUCKET
from .deployment import Deployment
from .library import Reader
from .operator import Operator, late_writes
from .promise import Place

# A site must not take a peer's silence for an answer. This exceeds every deadline that it has for a peer.
SILENCE_SECONDS = 23


def watch(
    deployment: Deployment, readers: Iterable[Reader], seconds: float = 3, also: Callable[[], None] | None = None
) -> None:
    """Sends every kind of request for so long, and at least once. The steps in the background could miss a moment."""
    chosen = list(readers)
    deadline = time.monotonic() + seconds
    while True:
        if also:
            also()
        for reader in chosen:
            reader.inspect()
        deployment.check_clients()
        if time.monotonic() >= deadline:
            return
        time.sleep(1)


def drain(deployment: Deployment) -> None:
    """Waits until every site has sent everything. The writers must be paused."""
    for site in deployment.sites:
        site.until_succeeds("rule backlog")


def change_library(deployment: Deployment, operator: Operator) -> None:
    """Gives the mirrors something new, which the next fault must not take from them."""
    deployment.library.change(deployment.active().s3)
    operator.wait("every site has the library", partial(deployment.library.raise_floor, deployment.sites), interval=0.5)


def check_locks(deployment: Deployment) -> int:
    """Returns how often a lock was granted."""
    holds = [hold for contender in deployment.contenders.values() for hold in contender.holds]
    _refuse("locks had two holders", truth.double_holds(holds, deployment.losses))
    return len(holds)


def await_conditional_writes(deployment: Deployment, operator: Operator) -> None:
    """Waits until each site that takes writes grants a lock and a commit. Refusing all would break no other check."""
    for site in [deployment.active()] if deployment.has_group else deployment.sites:
        operator.wait(f"{site} grants a lock", deployment.contenders[site].acquire, interval=0.5)
        operator.wait(f"{site} accepts a commit", partial(deployment.table.commit, site), interval=0.5)


def check_table(deployment: Deployment, operator: Operator) -> int:
    """Reads the table at every site while no client writes, and returns the number of its rows."""
    rows: list[str] = []

    def sites_agree() -> bool:
        rows[:], *others = map(deployment.table.rows, deployment.sites)
        return all(other == rows for other in others)

    operator.wait("all sites have the same table", sites_agree, interval=1)
    _refuse("rows of the table are wrong", truth.false_rows(rows, deployment.table.commits, deployment.losses))
    return len(rows)


def check_views(deployment: Deployment, operator: Operator) -> None:
    """Opens the moment after each failover at every site."""
    for moment in deployment.moments:
        for site in deployment.sites:
            operator.wait(f"{site} serves the view of {moment.time}", partial(past.check, moment, site))


def _refuse(what: str, violations: Iterable[str]) -> None:
    if found := list(violations):
        raise Violation("\n  ".join([f"{len(found)} {what}:", *found[:8]]))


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
    found: dict[Place, str] = {}

    def sites_agree() -> bool:
        found.clear()
        found.update(_objects(deployment.front, deployment.buckets))
        for site in deployment.sites:
            differences = _objects(site.s3, deployment.buckets).items() ^ found.items()
            expect(not differences, f"{site} differs from the balancer in {differences}")
        return True

    operator.wait("all sites hold the same objects", sites_agree)
    rows = list({row["version_id"]: row for site in deployment.reviewers() for row in late_writes(site)}.values())
    writes = deployment.clients.writes()
    accounted = [row for row in (*operator.dismissed, *rows) if row["bucket"] in deployment.buckets]
    late = _late_versions(deployment, accounted, writes)
    _refuse("keys break the promise", promise.violations(writes, found, late, deployment.losses))

    # A listing does not prove that the bytes can be read.
    for (bucket, key), expected in found.items():
        expect(deployment.front.read(bucket, key) == expected, f"{bucket}/{key} differs from its listing")
    for row in rows:
        if row["bucket"] in deployment.buckets and not row["is_delete"]:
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
    """Waits until the status of every site mentions the late writes. Without a group, only some may list any."""

    def mentions(site: Site) -> bool:
        answer = site.ask("status")
        expect("late write" in answer.text, str(answer))
        return True

    for site in deployment.sites:
        if deployment.has_group or late_writes(site):
            operator.wait(f"{site} reports the late writes", partial(mentions, site))
