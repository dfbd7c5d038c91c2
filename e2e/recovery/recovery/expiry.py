"""Events in which lifecycle rules and the recovery window decide what a restore must return."""

from datetime import timedelta
from typing import Any

from harness.expect import expect, log

from . import checks, clients, group, interruptions, lifecycle, own, past, sight, views
from .clients import EXPIRING, PHOTOS
from .model import WINDOW_DAYS
from .own import own_bucket
from .sites import Site
from .world import World

OBSOLETE = {"Key": "state", "Value": "obsolete"}


def undo_expiry(world: World) -> None:
    """Old objects expire at once: by new rules with an age and a date, and by a new tag that an old rule matches.

    Their delete markers are dated before the moment at which clients still saw them.
    """
    bucket, doomed = "reports", ("age/1", "age/2", "date/1", "tag/1")
    writer, site = world.random.choices(world.members, k=2)
    by_tag = _rule("tag", {"Tag": OBSOLETE}, Days=7)
    with own_bucket(world, bucket):
        _set_rules(writer, bucket, by_tag)
        own.put(world, writer, bucket, *doomed, "tag/2")
        own.await_agreement(world, bucket)
        lifecycle.pass_days(world, world.random.choice((20, WINDOW_DAYS + 20)), world.members)
        own.put(world, writer, bucket, "age/new")
        before = own.record(world, bucket)

        date = world.clock.date().replace(hour=0, minute=0, second=0, microsecond=0) - timedelta(days=10)
        by_age, by_date = _rule("age", {"Prefix": "age/"}, Days=7), _rule("date", {"Prefix": "date/"}, Date=date)
        _set_rules(writer, bucket, by_tag, by_age, by_date)
        log(f"  {writer}: tag {bucket}/tag/1 as obsolete")
        writer.s3.writer.put_object_tagging(Bucket=bucket, Key="tag/1", Tagging={"TagSet": [OBSOLETE]})  # type: ignore[list-item]
        own.await_agreement(world, bucket)
        lifecycle.pass_days(world, 1, world.members)
        after = own.record(world, bucket)
        expired = before.sights[site].objects.keys() - after.sights[site].objects.keys()
        expect(expired == set(doomed), f"these have expired: {expired}")

        _set_rules(writer, bucket, by_tag)
        own.await_agreement(world, bucket)
        for moment in (before, after, before):
            past.restore(world, moment, site)


def waiting_restore(world: World) -> None:
    """A restore waits for a peer for days. It then rolls that peer's write back, and old objects expire."""
    bucket = "journals"
    site, peer = world.random.sample(world.members, 2)
    with own_bucket(world, bucket):
        _set_rules(site, bucket, _rule("logs", {"Prefix": EXPIRING}, Days=3))
        own.put(world, site, bucket, "here", "there", f"{EXPIRING}1")
        moment = own.record(world, bucket)
        # A site answers for a moment only once its peer has said that it has sent everything until then.
        views.check(world, moment, [site])
        own.put(world, site, bucket, "here")
        with world.network.isolating(peer.name):
            own.put(world, peer, bucket, "there")
            peer.kill()
        answer = past.attempt(world, moment, site, "--timeout 1s")
        expect(answer.lines("WAITING"), f"{peer} is down, but {answer}")

        world.clock.skip_days(6)
        world.clock.elapse(lifecycle.LOOK_SECONDS)
        expect(f"{EXPIRING}1" in site.s3.objects(bucket), f"{EXPIRING} has expired at {site}, although {peer} is down")
        peer.start()
        report = interruptions.await_restore(world, site, bucket)
        lifecycle.pass_days(world, 1, world.members)
        expected = {key: content for key, content in moment.sights[site].objects.items() if EXPIRING not in key}
        sight.forbid(sight.differences(sight.objects(site.s3, bucket), expected), f"{site} is wrong", report)
        own.await_agreement(world, bucket)


def undo_from_archive(world: World) -> None:
    """An intruder erases objects and frees them. The archive has them, but also objects that expired long before."""
    if not world.archive:
        group.add_archive(world)
    site = world.members[0]
    clients.put(world, site, PHOTOS, f"{EXPIRING}1")
    clients.set_expiry(world, site, 3)
    checks.drain(world)
    # The members first hide the object, and then remove its data and its marker.
    for days in (5, WINDOW_DAYS + 3):
        lifecycle.pass_days(world, days, world.members)
    clients.put(world, site, PHOTOS, "a")
    checks.drain(world)
    moment = past.record(world, PHOTOS)

    clients.erase_key(world, site, PHOTOS, "a")
    checks.drain(world)
    for member in world.members:
        member.do(f"bucket free {PHOTOS} --yes")
        world.forget_history(member, PHOTOS)
    answer = past.attempt(world, moment, site)
    expect(answer.lines("REFUSED"), f"the history was freed, but {answer}")
    past.restore(world, moment, site, f"--from {world.archive}")


def changed_window(world: World) -> None:
    """The window is doubled, and later halved again. Each time, it covers what was deleted under the other length."""
    bucket = "backups"
    writer, site = world.random.choices(world.members, k=2)

    def kept_versions() -> int:
        return int(site.report(f"bucket free {bucket}")["versions"])

    def check_witness_is_freed() -> None:
        if (count := kept_versions()) > 1:
            world.clock.elapse(lifecycle.LOOK_SECONDS)
        expect(count <= 1, f"{site} keeps {count} versions")

    with own_bucket(world, bucket):
        # The witness leaves even the longer window, and so shows when the site has freed what is due.
        own.put(world, writer, bucket, "witness", "first", "second")
        own.purge(writer, bucket, "witness")
        own.await_agreement(world, bucket)
        world.clock.skip_days(WINDOW_DAYS - 2)
        old = own.record(world, bucket)
        own.purge(writer, bucket, "first")
        own.await_agreement(world, bucket)
        expect(kept_versions() == 2, f"{site} must keep two versions")

        _set_window(world, bucket, 2 * WINDOW_DAYS)
        lifecycle.pass_days(world, WINDOW_DAYS + 5, world.members)
        world.eventually("the witness has been freed", check_witness_is_freed)
        past.restore(world, old, site)

        recent = own.record(world, bucket)
        own.purge(writer, bucket, "second")
        own.await_agreement(world, bucket)
        _set_window(world, bucket, WINDOW_DAYS)
        answer = past.attempt(world, old, site)
        expect(answer.lines("REFUSED"), f"that time has left the window, but {answer}")
        views.check_closed(world, old, site)
        past.restore(world, recent, site)


def _rule(name: str, selection: dict[str, Any], **expiration: object) -> dict[str, Any]:
    return {"ID": name, "Status": "Enabled", "Filter": selection, "Expiration": expiration}


def _set_rules(site: Site, bucket: str, *rules: Any) -> None:
    log(f"  {site}: set the rules {', '.join(rule['ID'] for rule in rules)} of {bucket}")
    site.s3.writer.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": list(rules)})


def _set_window(world: World, bucket: str, days: int) -> None:
    world.change_window(days)
    for site in world.members:
        site.do(f"replicate --all --recovery-window {days}d")
    for site in world.members:
        checks.await_window(world, site, bucket, days)
