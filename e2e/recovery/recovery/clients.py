"""What clients do. Each action sends S3 requests to one site, and records in the model what was acknowledged."""

from collections.abc import Callable
from datetime import UTC, datetime

from harness.expect import expect, expect_refusal, log
from harness.s3 import translated_errors

from . import contents
from .clock import DAY
from .model import LEDGER, Bucket, Expiry, History, Version
from .s3 import Entry, etag
from .sites import Site
from .world import World

# The bucket of most events, one that is removed and created again, and one that the first site's configuration creates.
PHOTOS, SCRATCH, DOCUMENTS = "photos", "scratch", "documents"
# Expiry rules cover this prefix. Data is deleted permanently only elsewhere, so that one version expires at all sites.
EXPIRING = "logs/"
# There are few keys, so that actions meet.
KEYS = {PHOTOS: ("a", "b", "c d+é", "logs/1", "logs/2"), LEDGER: ("x", "y"), SCRATCH: ("s", "t"), DOCUMENTS: ("p", "q")}
PLACES = [(bucket, key) for bucket, keys in KEYS.items() for key in keys]
SIZES_BYTES = (16, 16, 100, 100, 1000, 5000, 200_000)

Action = Callable[[World, Site], None]


def create_bucket(world: World, site: Site, bucket: str) -> None:
    log(f"  {site}: create bucket {bucket}")
    world.way.add_bucket([site, *world.members_without(site)], bucket, has_lock=bucket == LEDGER)
    # Object Lock and a configuration's `versioning: true` ask for versions too.
    keeps_versions = world.way.ASKS_FOR_VERSIONS or bucket in (LEDGER, DOCUMENTS)
    world.model.setdefault(bucket, Bucket(keeps_versions=keeps_versions))


def remove_bucket(world: World, site: Site, bucket: str) -> None:
    """Sends the requests of `mc rb --force`."""
    _catch_up(world, site)
    log(f"  {site}: rb --force {bucket}")
    _delete_entries(site, bucket, site.s3.entries(bucket))
    site.s3.writer.delete_bucket(Bucket=bucket)
    del world.model[bucket]


def set_expiry(world: World, site: Site, days: int) -> None:
    log(f"  {site}: expire {PHOTOS}/{EXPIRING} after {days} days")
    site.s3.writer.put_bucket_lifecycle_configuration(
        Bucket=PHOTOS,
        LifecycleConfiguration={
            "Rules": [{"ID": "logs", "Status": "Enabled", "Filter": {"Prefix": EXPIRING}, "Expiration": {"Days": days}}]
        },
    )
    world.model[PHOTOS].expiry = Expiry(EXPIRING, days, world.clock.today())


def remove_expiry(world: World, site: Site) -> None:
    log(f"  {site}: remove the lifecycle rules of {PHOTOS}")
    site.s3.writer.delete_bucket_lifecycle(Bucket=PHOTOS)
    world.model[PHOTOS].expiry = None


def put(world: World, site: Site, bucket: str, key: str) -> Version:
    label = next(world.labels)
    log(f"  {site}: put {bucket}/{key} {label}")
    body = world.random.randbytes(world.random.choice(SIZES_BYTES))
    response = site.s3.writer.put_object(Bucket=bucket, Key=key, Body=body)
    expect("VersionId" in response, f"the PUT of {bucket}/{key} at {site} got no version ID")
    version = Version(label, world.clock.today(), response["VersionId"], etag(body))
    world.model[bucket].add(key, version)
    return version


def delete(world: World, site: Site, bucket: str, key: str) -> None:
    label = next(world.labels)
    log(f"  {site}: delete {bucket}/{key} with the marker {label}")
    response = site.s3.writer.delete_object(Bucket=bucket, Key=key)
    world.model[bucket].add(key, Version(label, world.clock.today(), response["VersionId"]))


def tag(world: World, site: Site, bucket: str) -> None:
    """Gives every object new tags, which only recorded moments know. The site must have caught up."""
    label = next(world.labels)
    log(f"  {site}: tag the objects of {bucket} with {label}")
    for key in site.s3.objects(bucket):
        site.s3.writer.put_object_tagging(Bucket=bucket, Key=key, Tagging={"TagSet": [{"Key": "at", "Value": label}]})


def put_any(world: World, site: Site) -> None:
    put(world, site, *world.random.choice(PLACES))


def delete_any(world: World, site: Site) -> None:
    delete(world, site, *world.random.choice(PLACES))


def put_locked(world: World, site: Site) -> None:
    key = world.random.choice(KEYS[LEDGER])
    version = put(world, site, LEDGER, key)
    assert version.version_id
    if days := world.random.choice((None, 10, 50, 300)):
        log(f"  {site}: retain {version.label} for {days} days")
        version.retained_through = version.day + days
        until = datetime.fromtimestamp((version.retained_through + 1) * DAY - 1, UTC)
        site.s3.writer.put_object_retention(
            Bucket=LEDGER,
            Key=key,
            VersionId=version.version_id,
            Retention={"Mode": "COMPLIANCE", "RetainUntilDate": until},
        )
    else:
        log(f"  {site}: put a legal hold on {version.label}")
        version.is_held = True
        site.s3.writer.put_object_legal_hold(
            Bucket=LEDGER, Key=key, VersionId=version.version_id, LegalHold={"Status": "ON"}
        )


def delete_locked(world: World, site: Site) -> None:
    """Tries to delete a locked version, which every site must refuse."""
    today = world.clock.today()
    histories = world.model[LEDGER].keys.items()
    locked = [(key, version) for key, history in histories for version in history.versions if version.is_locked(today)]
    if locked:
        key, version = world.random.choice(locked)
        _catch_up(world, site)
        world.eventually(f"{site} has every lock", lambda: contents.check_data(world, site))
        log(f"  {site}: try to delete the locked {LEDGER}/{key} {version.label}")
        expect_refusal(lambda: _delete_version(site, LEDGER, key, version), "AccessDenied")


def delete_version(world: World, site: Site) -> None:
    """Undoes the last write or delete of a key, or prunes the version before it."""
    candidates = [
        (bucket, key, history)
        for bucket, key, history in _erasable(world)
        if len(history.versions) > 1 and history.versions[-2] in history.required(site.name, world.clock.today())
    ]
    if candidates:
        bucket, key, history = world.random.choice(candidates)
        version = history.versions[-1 if world.chance(0.75) else -2]
        _catch_up(world, site)
        log(f"  {site}: delete {bucket}/{key} {version.label} by its version ID")
        _delete_version(site, bucket, key, version)
        history.purge([version.version_id], world.clock.today())


def erase(world: World, site: Site) -> None:
    """Sends the requests of `mc rm --versions --force`, often for an object that has just been deleted."""
    candidates = [(bucket, key) for bucket, key, _ in _erasable(world)]
    if candidates:
        bucket, key = world.random.choice(candidates)
        if world.chance(0.5):
            delete(world, site, bucket, key)
        erase_key(world, site, bucket, key)


def erase_key(world: World, site: Site, bucket: str, key: str) -> None:
    history = world.model[bucket].keys[key]
    _catch_up(world, site)
    log(f"  {site}: erase all versions of {bucket}/{key}")
    entries = [entry for entry in site.s3.entries(bucket) if entry.key == key]
    _delete_entries(site, bucket, entries)
    history.purge([entry.version_id for entry in entries], world.clock.today())
    # An archive may still serve a version that had expired at the members, where it must not return.
    history.versions.append(Version("erased", world.clock.today()))


# These actions do not depend on earlier writes, so they are also possible on both sides of a cut.
WRITES: dict[Action, int] = {put_any: 6, delete_any: 3, put_locked: 1}
EVERYTHING: dict[Action, int] = WRITES | {delete_version: 3, erase: 1, delete_locked: 1}


def work(world: World, sites: list[Site], weights: dict[Action, int]) -> None:
    """Runs a few random actions, each at one of the sites."""
    for action in world.random.choices(list(weights), list(weights.values()), k=world.random.randint(4, 8)):
        action(world, world.random.choice(sites))


def _erasable(world: World) -> list[tuple[str, str, History]]:
    return [
        (bucket, key, history)
        for bucket in (PHOTOS, SCRATCH, DOCUMENTS)
        for key, history in world.model[bucket].keys.items()
        if not key.startswith(EXPIRING)
    ]


def _catch_up(world: World, site: Site) -> None:
    world.eventually(f"{site} has the earlier writes", lambda: contents.check_listings(world, [site]))


@translated_errors()
def _delete_version(site: Site, bucket: str, key: str, version: Version) -> None:
    assert version.version_id
    site.s3.writer.delete_object(Bucket=bucket, Key=key, VersionId=version.version_id)


def _delete_entries(site: Site, bucket: str, entries: list[Entry]) -> None:
    if entries:
        response = site.s3.writer.delete_objects(
            Bucket=bucket, Delete={"Objects": [{"Key": entry.key, "VersionId": entry.version_id} for entry in entries]}
        )
        expect(not response.get("Errors"), f"DeleteObjects at {site} failed: {response.get('Errors')}")
