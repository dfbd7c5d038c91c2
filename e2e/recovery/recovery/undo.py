"""Returns a bucket to a random earlier moment, and expects the listing that a client recorded then."""

from functools import partial

from harness.expect import expect

from . import checks, clients, events
from .clients import EVERYTHING, KEYS, PHOTOS, SCRATCH
from .model import Bucket, Version
from .sites import Site
from .world import World


def undo_writes(world: World) -> None:
    """Clients overwrite, delete and erase objects, and the operator undoes that."""
    # An expiry rule changes the listing at times that the test does not choose.
    bucket = SCRATCH if world.model[PHOTOS].expiry else PHOTOS
    _restore(world, bucket, *_random_moment(world, bucket))


def undo_removal(world: World) -> None:
    """A client also removes the bucket, and may use its name again."""
    moment = _random_moment(world, SCRATCH)
    if world.chance(0.5):
        events.recreated_bucket(world)
    else:
        clients.remove_bucket(world, world.random.choice(world.members), SCRATCH)
    _restore(world, SCRATCH, *moment)


def _random_moment(world: World, bucket: str) -> tuple[str, dict[str, str]]:
    moments = []
    for _ in range(3):
        checks.drain(world)
        listing = world.members[0].s3.objects(bucket)
        moments.append((world.clock.date().isoformat(timespec="milliseconds"), listing))
        # No later write may have the same millisecond.
        world.clock.skip_to(world.clock.now())
        clients.put(world, world.random.choice(world.members), bucket, world.random.choice(KEYS[bucket]))
        clients.work(world, world.members, EVERYTHING)
    return world.random.choice(moments)


def _restore(world: World, bucket: str, time: str, listing: dict[str, str]) -> None:
    def check(site: Site) -> None:
        found = site.s3.objects(bucket)
        expect(found == listing, f"{bucket} has {found} at {site}, but had {listing}")

    checks.drain(world)
    site = world.random.choice(world.members)
    before = site.s3.entries(bucket)
    answer = site.do(f"bucket restore {bucket} --to {time} --yes{'' if listing else ' --force'}")
    expect(answer.code == 0, str(answer))
    for member in world.members:
        world.eventually("the bucket is as it was", partial(check, member))
    model = world.model.setdefault(bucket, Bucket())
    for entry in sorted(set(site.s3.entries(bucket)).difference(before)):
        model.add(entry.key, Version(next(world.labels), world.clock.today(), entry.version_id, listing.get(entry.key)))
