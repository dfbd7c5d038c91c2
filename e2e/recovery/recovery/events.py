"""What happens to operators. An event begins with settled sites, and ends with all sites running and connected.

Data is destroyed only after it has been replicated, so no acknowledged write may be lost.
"""

from collections.abc import Callable
from contextlib import suppress

from harness.expect import Failure, expect, wait

from . import checks, clients, group, late, lifecycle
from .clients import DOCUMENTS, EVERYTHING, SCRATCH, WRITES
from .model import WINDOW_DAYS
from .sites import Site
from .world import World

Event = Callable[[World], None]
# Each is longer than the recovery window.
MONTHS_DAYS = (WINDOW_DAYS + 3, 45, 60)
# A resync ends ten seconds after its last transfer.
UNATTENDED_SECONDS = 30


def cut(world: World) -> None:
    """A site is cut off, and clients write on both sides."""
    site = world.random.choice(world.sites)
    with world.network.isolating(site.name):
        clients.work(world, world.members, WRITES)
        checks.probe(world, site)
        checks.await_alarm(world, site)
        if world.chance(0.3):
            site.kill()
            site.start()
    checks.probe(world, site)
    late.accept_deletes(world, site)


def kill(world: World) -> None:
    """A site is killed straight after some writes, and clients continue at the others."""
    site = world.random.choice(world.sites)
    clients.work(world, world.members, WRITES)
    site.kill()
    clients.work(world, world.members_without(site), WRITES)
    site.start()
    checks.probe(world, site)
    late.accept_deletes(world, site)


def long_outage(world: World) -> None:
    """A member is down for longer than the recovery window. The others expire nothing until it is back."""
    site = world.random.choice(world.members)
    site.kill()
    clients.work(world, world.members_without(site), EVERYTHING)
    world.clock.skip_days(world.random.choice(MONTHS_DAYS) - 2)
    for bucket in world.model.values():
        bucket.expire(world.clock.today())
    site.start()
    checks.probe(world, site)
    lifecycle.pass_days(world, 2, world.members)


def long_absence(world: World) -> None:
    """A member leaves the group, and joins again after the recovery window."""
    if len(world.members) < 3:
        new_member(world)
        checks.settle(world)
    site = world.random.choice(world.members[1:])
    site.do("replicate --all --stop")
    group.remove(world, site)
    for member in world.members:
        group.remove_peer(site, member)
    site.kill()
    _delete_and_forget(world)
    site.start()
    group.join(world, site)


def wipe(world: World) -> None:
    """A member restarts on empty drives."""
    site = world.random.choice(world.members)
    _wipe(world, site)
    checks.probe(world, site)


def wipe_and_write(world: World) -> None:
    """A member restarts on empty drives, and a client writes there before any peer is reached."""
    site = world.members[0]
    clients.put(world, site, DOCUMENTS, "p")
    checks.settle(world)
    with world.network.isolating(site.name):
        _wipe(world, site)
        clients.create_bucket(world, site, DOCUMENTS)
        clients.put(world, site, DOCUMENTS, "q")


def wipe_and_write_unattended(world: World) -> None:
    """The same, but the operator arrives only after the site has finished its resync."""
    wipe_and_write(world)
    site = world.members[0]
    world.eventually(f"{site} has reached a peer", lambda: expect(site.s3.has_bucket(SCRATCH), "a bucket is missing"))
    # The resync may also wait for the operator.
    with suppress(Failure):
        wait("the resync has ended", lambda: not site.report("status").get("refill"), UNATTENDED_SECONDS)


def snapshot(world: World) -> None:
    """A member is restored from a recent snapshot, and may take writes before it reaches a peer."""
    site = world.random.choice(world.members)
    copy = site.snapshot()
    clients.work(world, world.members, EVERYTHING)
    checks.drain(world)
    with world.network.isolating(site.name):
        site.restore(copy)
        world.forget_history(site)
        if world.chance(0.5):
            clients.work(world, [site], WRITES)
    checks.probe(world, site)
    # The manual allows a restore to go unnoticed if it loses only a few seconds, so the operator has to ask.
    checks.repair(world, site)


def old_snapshot(world: World) -> None:
    """A member is restored from a snapshot that is older than the recovery window."""
    site = world.random.choice(world.members)
    copy = site.snapshot()
    _delete_and_forget(world)
    site.restore(copy)
    world.forget_history(site)


def new_member(world: World) -> None:
    group.join(world, world.new_site(next(world.names)))


def lost_member(world: World) -> None:
    """A member's machine is lost, and another one joins under its name or a new one."""
    site = world.random.choice(world.members)
    site.destroy()
    group.remove(world, site)
    clients.work(world, world.members, WRITES)
    group.join(world, world.new_site(_successor(world, site)))


def archive_restore(world: World) -> None:
    """All members are lost. A new site sets the archive up again, and restores from it."""
    archive, lost = _lose_all_but_source(world)
    site = _replace_source(world, archive, _successor(world, lost))
    group.feed_archive(world)
    answer = group.run_checked(world, site, archive, f"peer restore {archive}")
    expect(answer.code == 0 and answer.lines("RESTORED"), str(answer))
    _regroup(world)


def archive_reversed(world: World) -> None:
    """All members are lost. The archive replicates to a new site that has the name of its source."""
    archive, lost = _lose_all_but_source(world)
    site = _replace_source(world, archive, lost.name)
    archive.do(f"replicate --all --to {site} --no-wait")
    group.run_checked(world, site, archive, f"replicate --all --from {archive}")
    checks.settle(world)
    site.do(f"replicate --all --stop --with {archive}")
    group.feed_archive(world)
    _regroup(world)


def archive_after_wipe(world: World) -> None:
    """The only remaining member loses its drives, and must say how to restore from its archive."""
    others = world.members[1:]
    _, site = _lose_all_but_source(world)
    for other in others:
        group.remove_peer(site, other)
    _wipe(world, site)
    _regroup(world)


def recreated_bucket(world: World) -> None:
    """A client removes a bucket with its contents, and creates it again, at once or after the operator has acted."""
    site = world.random.choice(world.members)
    clients.remove_bucket(world, site, SCRATCH)
    if world.chance(0.3):
        checks.settle(world)
    clients.create_bucket(world, site, SCRATCH)
    clients.put(world, site, SCRATCH, "s")


def months(world: World) -> None:
    lifecycle.pass_days(world, world.random.choice(MONTHS_DAYS), world.members)
    lifecycle.await_expiry(world)


def expiry(world: World) -> None:
    """A client sets an expiry rule, which stays."""
    clients.set_expiry(world, world.random.choice(world.members), world.random.choice((3, 20)))
    lifecycle.pass_days(world, world.random.choice((2, 10, 25)), world.members)


def mistaken_expiry(world: World) -> None:
    """A client sets an expiry rule for objects that are far older than it allows, and removes it two days later."""
    lifecycle.pass_days(world, max(MONTHS_DAYS), world.members)
    clients.set_expiry(world, world.random.choice(world.members), 7)
    lifecycle.pass_days(world, 2, world.members)
    clients.remove_expiry(world, world.random.choice(world.members))
    lifecycle.pass_days(world, world.random.choice((2, WINDOW_DAYS - 3)), world.members)


def _wipe(world: World, site: Site) -> None:
    site.wipe(loses_journal=world.chance(0.5))
    world.forget_history(site)


def _successor(world: World, lost: Site) -> str:
    return lost.name if world.chance(0.5) else next(world.names)


def _delete_and_forget(world: World) -> None:
    """Deletes objects, and lets the recovery window remove their versions and markers."""
    clients.work(world, world.members, EVERYTHING)
    for bucket, key in world.random.sample(clients.PLACES, 3):
        clients.delete(world, world.random.choice(world.members), bucket, key)
    checks.drain(world)
    months(world)


def _lose_all_but_source(world: World) -> tuple[Site, Site]:
    """Returns the archive and its source, whose data the caller must destroy."""
    if not world.archive:
        group.add_archive(world)
        checks.drain(world)
    assert world.archive
    while len(world.members) > 1:
        world.members.pop().destroy()
    for bucket in world.model.values():
        bucket.fall_back_to_archive()
    return world.archive, world.members[0]


def _replace_source(world: World, archive: Site, name: str) -> Site:
    lost = world.members.pop()
    lost.destroy()
    group.remove_peer(archive, lost)
    site = world.new_site(name)
    world.members.append(site)
    group.make_peers(world, archive, site)
    return site


def _regroup(world: World) -> None:
    checks.settle(world)
    new_member(world)
