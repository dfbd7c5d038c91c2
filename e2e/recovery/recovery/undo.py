"""Events in which clients destroy objects, and the operator returns the bucket to an earlier moment."""

import re
from collections import Counter
from dataclasses import replace
from datetime import datetime, timedelta, timezone

from harness.expect import expect

from . import checks, clients, events, group, own, past, sight, views
from .clients import EVERYTHING, KEYS, SCRATCH
from .clock import HOUR
from .own import own_bucket
from .sight import Moment
from .sites import Site
from .world import World

# So many moments are opened at the end of a run.
LAST_VIEWS = 3
PURGED_KEYS = 16


def undo_writes(world: World) -> None:
    """Clients overwrite, tag, delete and erase the objects of any bucket."""
    moment = _random_moment(world, world.random.choice(list(KEYS)))
    checks.drain(world)
    past.restore(world, moment, world.random.choice(world.members))


def undo_removal(world: World) -> None:
    """A client also removes the bucket, and may use its name again."""
    moment = _random_moment(world, SCRATCH)
    if world.chance(0.5):
        events.recreated_bucket(world)
    else:
        clients.remove_bucket(world, world.random.choice(world.members), SCRATCH)
    checks.drain(world)
    past.restore(world, moment, world.random.choice(world.members))


def look_back(world: World) -> None:
    """Returns to any moment of the run. A site that no longer has it may refuse, but must not claim success."""
    moment = world.random.choice([moment for moment in world.moments if moment.bucket in KEYS])
    site = world.random.choice(world.members)
    checks.drain(world)
    for viewed in world.random.sample(world.moments, min(LAST_VIEWS, len(world.moments))):
        views.check(world, viewed, world.sites)
    (past.restore if world.covers(site, moment) else past.attempt)(world, moment, site)


def purged_history(world: World) -> None:
    """A client deletes the earlier versions of two keys. A restore counts them, and with --versions returns them."""
    bucket, keys = "states", ("prod", "test")
    writer, site = world.random.choices(world.members, k=2)
    with own_bucket(world, bucket):
        own.put(world, writer, bucket, *3 * keys)
        moment = own.record(world, bucket)
        own.purge(writer, bucket, *keys, keeps_current=True)
        own.await_agreement(world, bucket)

        answer = past.restore(world, moment, site)
        expect("4 noncurrent versions" in answer.text, f"four versions are still missing, but {answer}")
        _restore_versions(world, moment, site)


def interrupted_versions(world: World) -> None:
    """The same with so many keys that an interruption finds some half done. Some are also deleted, then or since."""
    bucket, copy, keys = "manifests", "manifests-copy", [f"{number:02}" for number in range(PURGED_KEYS)]
    writer, site = world.random.choices(world.members, k=2)
    with own_bucket(world, bucket), own_bucket(world, copy):
        own.put(world, writer, bucket, *3 * keys)
        for key in keys[::4]:
            writer.s3.writer.delete_object(Bucket=bucket, Key=key)
        moment = own.record(world, bucket)
        own.purge(writer, bucket, *keys, keeps_current=True)
        for key in keys[1::4]:
            writer.s3.writer.delete_object(Bucket=bucket, Key=key)
        own.put(world, writer, bucket, *keys[2::4])
        own.await_agreement(world, bucket)
        _restore_versions(world, moment, site)

        answer = site.do(f"bucket restore {bucket} --to {moment} --into {copy} --yes")
        expect(answer.lines("RESTORED"), str(answer))
        past.check_objects(world, replace(moment, bucket=copy), site, answer)


def _restore_versions(world: World, moment: Moment, site: Site) -> None:
    """Every version of that time must be back with its date, and only once, although the restore is interrupted."""

    def noncurrent(rows: dict[sight.Name, sight.Row]) -> Counter[object]:
        current = moment.sights[site].objects
        return Counter(
            (name.key, row.content, row.date)
            for name, row in rows.items()
            if row.content and row.content != current.get(name.key)
        )

    answer = past.restore(world, moment, site, "--versions")
    for member in world.members:
        found, expected = (
            noncurrent(sight.versions(member.s3, moment.bucket)),
            noncurrent(moment.sights[member].versions),
        )
        wrong = [f"{version} is there {found[version]} times" for version in expected if found[version] != 1]
        sight.forbid(wrong, f"the earlier versions are wrong at {member}", answer)


def unversioned_bucket(world: World) -> None:
    """A new member brings a bucket that had no versioning. Clients then replace and delete its null versions."""
    bucket, site = "legacy", world.new_site(next(world.names))
    site.s3.writer.create_bucket(Bucket=bucket)
    own.put(world, site, bucket, "overwritten", "overwritten", "deleted", "hidden", "untouched")
    ids = [entry.version_id for entry in site.s3.entries(bucket)]
    expect(ids == 4 * ["null"], f"{bucket} must have only null versions, but has {ids}")
    with group.guest(world, site), own_bucket(world, bucket, exists=True):
        undo_null_versions(world, bucket, *world.random.choices(world.members, k=2))


def undo_null_versions(world: World, bucket: str, writer: Site, restorer: Site) -> None:
    """Damages the null versions `overwritten`, `deleted` and `hidden` at one site, and restores them at another."""
    moment = own.record(world, bucket)
    own.put(world, writer, bucket, "overwritten", "newer")
    writer.s3.writer.delete_object(Bucket=bucket, Key="hidden")
    for key in ("overwritten", "deleted"):
        writer.s3.writer.delete_object(Bucket=bucket, Key=key, VersionId="null")
    own.await_agreement(world, bucket)
    past.restore(world, moment, restorer)


def printed_times(world: World) -> None:
    """The operator pastes the times that the history and other programs print."""
    bucket, keys = "albums", [f"folder/{number}" for number in range(5)]
    site = world.random.choice(world.members)
    with own_bucket(world, bucket):
        moments = []
        for _ in range(3):
            own.put(world, site, bucket, *keys)
            world.clock.skip_to(world.clock.now() + HOUR)
            moments.append(own.record(world, bucket))

        history = site.ask(f"bucket restore {bucket}")
        rows = re.findall(r"^(\d{4}\S+)  +(\d{4}.*?Z) ", history.text, re.MULTILINE)
        expect(rows, str(history))
        good_until = [until for after, until in rows if datetime.fromisoformat(after) < moments[0].time][-1]
        past.restore(world, moments[0], site, time=good_until)
        expect(len(rows) == len(moments), f"three uploads must be three rows, but {history}")

        in_whole_seconds = moments[1].time.astimezone(timezone(timedelta(hours=1), "CET")) - timedelta(minutes=1)
        zone = world.random.choice(("%Z", "%z"))
        past.restore(world, moments[1], site, time=in_whole_seconds.strftime(f"%Y-%m-%d %H:%M:%S {zone}"))


def _random_moment(world: World, bucket: str) -> Moment:
    moments = []
    for _ in range(3):
        checks.drain(world)
        moments.append(past.record(world, bucket))
        clients.tag(world, world.random.choice(world.members), bucket)
        clients.put(world, world.random.choice(world.members), bucket, world.random.choice(KEYS[bucket]))
        clients.work(world, world.members, EVERYTHING)
    return world.random.choice(moments)
