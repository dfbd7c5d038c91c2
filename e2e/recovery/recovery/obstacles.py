"""Events in which something gets in the way of a restore: a full store, a wrong clock, or another restore."""

import itertools
import os

from harness.expect import expect, log
from harness.s3 import RequestFailed, translated_errors

from . import checks, group, lifecycle, own, past, views
from .interruptions import await_restore
from .own import own_bucket
from .sites import Site, SmallSite
from .world import World

# The reserve of a small drive, and room for a few objects.
ROOM_BYTES = (64 + 24) << 20
LARGE_BYTES = 2 << 20
# A store follows a peer's clock if that is at most a minute ahead. S3 refuses clients beyond 15 minutes.
FOLLOWED_SECONDS, WRONG_SECONDS = 30, 600


def full_store(world: World) -> None:
    """Ransomware replaces objects until a store is full. The operator restores there, and frees only its versions."""
    bucket, keys = "scans", ("1", "2", "3")
    site = world.new_site_of(SmallSite, next(world.names))
    with group.guest(world, site), own_bucket(world, bucket):
        checks.drain(world)
        for key in keys:
            site.s3.writer.put_object(Bucket=bucket, Key=key, Body=os.urandom(LARGE_BYTES))
        moment = own.record(world, bucket)
        with site.full(except_bytes=ROOM_BYTES):
            log(f"  {site}: replace the objects of {bucket} until it is full")
            for key in itertools.takewhile(lambda key: _accepts(site, bucket, key), itertools.cycle(keys)):
                own.purge(site, bucket, key, keeps_current=True)
            own.await_agreement(world, bucket)
            answer = past.restore(world, moment, site)
            expect("3 reverted" in answer.text, f"every object was replaced, but {answer}")

            site.do(f"bucket free {bucket} --written-after {moment} --yes")
            # Freed data stays for a while, for its readers.
            world.clock.elapse(lifecycle.LOOK_SECONDS)
            world.eventually(f"{site} has room", lambda: expect(_accepts(site, bucket, keys[0]), "it is full"))
            past.restore(world, moment, site)


def shifted_clock(world: World) -> None:
    """One site's clock is a little ahead."""
    _restore_with_shift(world, "timed", FOLLOWED_SECONDS)


def wrong_clock(world: World) -> None:
    """One site's clock is so far ahead that its peers distrust it."""
    _restore_with_shift(world, "mistimed", WRONG_SECONDS)


def rival_restores(world: World) -> None:
    """While one restore waits for a suspended rule, its peer restores another moment. At most one may succeed."""
    bucket, keys = "drafts", ("a", "b", "c")
    sites = world.random.sample(world.members, 2)
    with own_bucket(world, bucket):
        moments = []
        for _ in sites:
            own.put(world, sites[0], bucket, *keys)
            moments.append(own.record(world, bucket))
        own.put(world, sites[0], bucket, *keys)
        own.await_agreement(world, bucket)

        rule = world.way.rule(bucket, sites[1])
        sites[0].do(f"rule suspend {rule}")
        for site, moment in zip(sites, moments, strict=True):
            answer = past.attempt(world, moment, site, "--timeout 0s")
            expect(answer.lines("WAITING"), f"{rule} is suspended, but {answer}")
        sites[0].do(f"rule resume {rule}")

        reports = [await_restore(world, site, bucket) for site in sites]
        own.await_agreement(world, bucket)
        for site, moment, report in zip(sites, moments, reports, strict=True):
            if report["state"] == "restored":
                past.check_objects(world, moment, site, f"The restore at {site} has reported {report}")


def _restore_with_shift(world: World, bucket: str, seconds: int) -> None:
    """Each site in turn serves the clients, who note a moment on its clock directly between good and bad writes.

    While the clocks differ, a restore may wait, or skip what it takes for later writes, but must say so.
    """
    ahead, behind = world.random.sample(world.members, 2)
    with own_bucket(world, bucket), own_bucket(world, unrelated := f"{bucket}-unrelated"):
        for site in (behind, ahead):
            with world.clock.running_ahead(ahead.name, seconds):
                # A store begins to follow a faster clock when it gets a write from there.
                own.put(world, ahead, unrelated, "clock")
                own.await_agreement(world, unrelated)
                own.put(world, site, bucket, "a", "b")
                own.put(world, behind, bucket, "c", "d")
                # A site knows its peer's clock only to a fraction of a second.
                world.clock.pause()
                moment = own.record(world, bucket)

                for writer, overwritten, purged in ((site, "a", "c"), (ahead, "d", "b")):
                    own.put(world, writer, bucket, overwritten)
                    own.purge(writer, bucket, purged)
                own.await_agreement(world, bucket)
                past.attempt(world, moment, site, "--timeout 0s")

            report = await_restore(world, site, bucket)
            if report["state"] == "restored":
                past.check_objects(world, moment, site, report)
                views.check(world, moment, world.sites)
            else:
                past.restore(world, moment, site)


def _accepts(site: Site, bucket: str, key: str) -> bool:
    """Writes a large object, unless the store is full."""
    try:
        with translated_errors():
            site.s3.writer.put_object(Bucket=bucket, Key=key, Body=os.urandom(LARGE_BYTES))
    except RequestFailed as error:
        expect("StorageFull" in str(error), str(error))
        return False
    return True
