"""Compares what a client finds at a site with the model."""

from collections.abc import Iterator

from harness.expect import expect
from harness.s3 import translated_errors

from .clock import DAY
from .model import Bucket, History
from .s3 import etag
from .sites import Site
from .world import World


def check_listings(world: World, sites: list[Site]) -> None:
    today = world.clock.today()
    found = []
    for site in sites:
        names = site.s3.buckets()
        known = [*world.model, *world.own_buckets]
        found += [f"{site} has the unknown bucket {name}" for name in names if name not in known]
        for name, bucket in world.model.items():
            if name in names:
                found += _wrong_listings(world, site, name, bucket, today)
            else:
                found.append(f"{site} lacks the bucket {name}")
    expect(not found, "\n  ".join(["the listings differ from the model", *found]))


def _wrong_listings(world: World, site: Site, name: str, bucket: Bucket, today: int) -> Iterator[str]:
    objects = site.s3.objects(name)
    entries = site.s3.entries(name)
    for key in sorted({*bucket.keys, *objects, *(entry.key for entry in entries)}):
        history = bucket.keys.get(key, History())
        allowed = history.reads(site.name)
        if objects.get(key) not in allowed:
            expected = " or ".join(map(history.label, allowed))
            yield f"{name}/{key} is {history.label(objects.get(key))} at {site}, but must be {expected}"
        held = {entry.version_id for entry in entries if entry.key == key and not entry.is_marker}
        if world.has_external_store:
            ids = {version.etag: version.version_id for version in history.versions}
            held = {ids.get(it.etag) or it.version_id for it in entries if it.key == key and not it.is_marker}
        if lost := [version.label for version in history.required(site.name, today) if version.version_id not in held]:
            yield f"{name}/{key} lacks {', '.join(lost)} at {site}"
        if extra := held.difference(version.version_id for version in history.versions):
            yield f"{name}/{key} has deleted or unknown versions at {site}: {', '.join(extra)}"


@translated_errors()
def check_data(world: World, site: Site) -> None:
    """Reads every key, and the bytes and locks of every version that the site must hold."""
    for name, bucket in world.model.items():
        ids = {entry.etag: entry.version_id for entry in site.s3.entries(name)} if world.has_external_store else {}
        for key, history in bucket.keys.items():
            read = site.s3.read(name, key)
            expect(read in history.reads(site.name), f"a GET of {name}/{key} at {site} returns {history.label(read)}")
            for version in history.required(site.name, world.clock.today()):
                assert version.version_id and version.etag
                version_id = ids.get(version.etag, version.version_id)
                response = site.s3.reader.get_object(Bucket=name, Key=key, VersionId=version_id)
                until = response.get("ObjectLockRetainUntilDate")
                is_held = response.get("ObjectLockLegalHoldStatus") == "ON"
                found = (etag(response["Body"].read()), until.timestamp() // DAY if until else None, is_held)
                expected = (version.etag, version.retained_through, version.is_held)
                what = f"the data, retention and legal hold of {name}/{key} {version.label} at {site}"
                expect(found == expected, f"{what} are {found}, but must be {expected}")


def check_expired(world: World, site: Site, day: int) -> None:
    """Checks that the window has removed what was due on that day."""
    for name, bucket in world.model.items():
        held = {entry.version_id for entry in site.s3.entries(name)}
        for key, history in bucket.keys.items():
            kept = [version.label for version in history.overdue(day) if version.version_id in held]
            expect(not kept, f"{name}/{key} still has {', '.join(kept)} at {site} after the window")
