"""Events in which clients destroy objects, and the operator returns the bucket to an earlier moment."""

import re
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

    def contents(rows: dict[sight.Name, sight.Row]) -> set[object]:
        return {(name.key, row.content) for name, row in rows.items()}

    with own_bucket(world, bucket):
        own.put(world, writer, bucket, *3 * keys)
        moment = own.record(world, bucket)
        own.purge(writer, bucket, *keys, keeps_current=True)
        own.await_agreement(world, bucket)

        answer = past.restore(world, moment, site)
        expect("4 noncurrent versions" in answer.text, f"four versions are still missing, but {answer}")
        answer = past.restore(world, moment, site, "--versions")
        for member in world.members:
            missing = contents(moment.sights[member].versions) - contents(sight.versions(member.s3, bucket))
            sight.forbid(list(map(str, missing)), f"{member} lacks these versions", answer)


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
