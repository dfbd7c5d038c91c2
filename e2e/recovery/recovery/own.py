"""Gives an event a bucket of its own. The model does not know it, so only recorded moments say what it must hold."""

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial

from harness.expect import expect, log

from . import past, sight, ways
from .sight import Moment
from .sites import Site
from .world import World

SIZES_BYTES = (16, 1000, 200_000)


@contextmanager
def own_bucket(world: World, bucket: str, exists: bool = False) -> Iterator[None]:
    """Adds the bucket for the time of the body. If the sites do not share its removal, it stays behind empty."""
    site = world.members[0]
    if bucket not in world.own_buckets:
        world.own_buckets.append(bucket)
        if not exists:
            world.way.add_bucket(world.members, bucket)
    world.eventually(f"every site has the bucket {bucket}", partial(_check_existence, world, bucket, True))
    if not world.way.SHARES_BUCKETS:
        ways.await_order(world.members, [bucket])
    yield
    if world.way.SHARES_BUCKETS:
        remove(world, site, bucket)
        world.own_buckets.remove(bucket)
    else:
        _empty(world, site, bucket)
        await_agreement(world, bucket)


def remove(world: World, site: Site, bucket: str) -> None:
    _empty(world, site, bucket)
    log(f"  {site}: remove the bucket {bucket}")
    site.s3.writer.delete_bucket(Bucket=bucket)
    world.eventually(f"no site has the bucket {bucket}", partial(_check_existence, world, bucket, False))


def _empty(world: World, site: Site, bucket: str) -> None:
    _await_backlogs(world)
    log(f"  {site}: delete all versions in {bucket}")
    for entry in site.s3.entries(bucket):
        site.s3.writer.delete_object(Bucket=bucket, Key=entry.key, VersionId=entry.version_id)


def put(world: World, site: Site, bucket: str, *keys: str) -> None:
    for key in keys:
        label = next(world.labels)
        log(f"  {site}: put {bucket}/{key} {label}")
        body = world.random.randbytes(world.random.choice(SIZES_BYTES))
        site.s3.writer.put_object(Bucket=bucket, Key=key, Body=body, Metadata={"label": label}, Tagging=f"by={site}")


def purge(site: Site, bucket: str, *keys: str, keeps_current: bool = False) -> None:
    """Deletes the versions of these keys by their IDs."""
    log(f"  {site}: purge the {'noncurrent ' if keeps_current else ''}versions of {', '.join(keys)} in {bucket}")
    for row in site.s3.writer.list_object_versions(Bucket=bucket)["Versions"]:
        if row["Key"] in keys and not (keeps_current and row["IsLatest"]):
            site.s3.writer.delete_object(Bucket=bucket, Key=row["Key"], VersionId=row["VersionId"])


def record(world: World, bucket: str) -> Moment:
    await_agreement(world, bucket)
    return past.record(world, bucket)


def await_agreement(world: World, bucket: str) -> None:
    """Waits until the members have the same versions and shared settings. An external store has its own IDs."""

    def state(site: Site) -> Counter[object]:
        rows = sight.versions(site.s3, bucket).items()
        settings = {} if world.has_external_store else sight.settings(site.s3, bucket)
        shared = [str(item) for item in settings.items() if item[0] != "notification"]
        return Counter([*shared, *((name.key, row.is_latest, row.content) for name, row in rows)])

    def check() -> None:
        first, *others = map(state, world.members)
        for site, other in zip(world.members[1:], others, strict=True):
            expect(other == first, f"{site} lacks {list(first - other)}, and also has {list(other - first)}")

    if not world.has_external_store:
        _await_backlogs(world)
    world.eventually(f"the members agree on {bucket}", check)


def _await_backlogs(world: World) -> None:
    # The first member passes the others' changes on to the archive.
    for site in reversed(world.members):
        site.until_succeeds("rule backlog")


def _check_existence(world: World, bucket: str, exists: bool) -> None:
    for site in world.sites:
        expect((bucket in site.s3.buckets()) == exists, f"{site} differs")
