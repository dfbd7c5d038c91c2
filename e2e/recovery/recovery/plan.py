"""Turns a seed into a run: the first sites and objects, and then events with client actions between them."""

import itertools

from harness.expect import expect, log
from harness.s3 import translated_errors

from . import (
    checks,
    clients,
    erasure,
    events,
    expiry,
    group,
    obstacles,
    order,
    outage,
    past,
    roles,
    settings,
    undo,
    ways,
)
from .clients import DOCUMENTS, EVERYTHING, KEYS, PLACES
from .events import Event
from .ways import JOIN, Way
from .world import World

EVENTS_PER_SEED = 3
WEIGHTS: dict[Event, int] = {
    events.cut: 3,
    events.kill: 2,
    events.long_outage: 1,
    events.long_absence: 1,
    events.wipe: 2,
    events.wipe_and_write: 1,
    events.wipe_and_write_unattended: 1,
    events.snapshot: 2,
    events.old_snapshot: 2,
    events.lost_member: 2,
    events.archive_restore: 1,
    events.archive_reversed: 1,
    events.archive_after_wipe: 1,
    events.recreated_bucket: 3,
    events.months: 1,
    events.expiry: 2,
    events.mistaken_expiry: 1,
    undo.undo_writes: 5,
    undo.undo_removal: 4,
    undo.purged_history: 1,
    undo.interrupted_versions: 1,
    erasure.interrupted_erasure: 1,
    undo.unversioned_bucket: 1,
    undo.printed_times: 1,
    expiry.undo_expiry: 2,
    expiry.waiting_restore: 1,
    expiry.undo_from_archive: 1,
    expiry.changed_window: 1,
    settings.changed_settings: 1,
    settings.removed_notifications: 1,
    obstacles.shifted_clock: 1,
    obstacles.wrong_clock: 1,
    obstacles.rival_restores: 1,
    order.backlog: 5,
    order.forced_failover: 4,
    outage.lost_site_ahead: 2,
    outage.lost_site_behind: 2,
    roles.planned_switches: 1,
    roles.frozen_site: 1,
}
# The other events need shared settings, a further site, or a bucket that returns by itself. They run only with JOIN.
FOR_EVERY_WAY: set[Event] = {
    events.cut,
    events.kill,
    events.long_outage,
    events.snapshot,
    events.old_snapshot,
    events.months,
    undo.undo_writes,
    undo.purged_history,
    undo.interrupted_versions,
    undo.printed_times,
    obstacles.shifted_clock,
    obstacles.wrong_clock,
    obstacles.rival_restores,
    order.backlog,
    order.forced_failover,
    outage.lost_site_ahead,
    outage.lost_site_behind,
    roles.planned_switches,
    roles.frozen_site,
}
# The order, late writes, permanent deletes with their restore, and expiry, which every way must give alike.
GUARANTEES: list[Event] = [order.forced_failover, undo.undo_writes, events.months]
# These events are fixed, so that a change of the weights cannot take a regression test away. CI runs all but 9 and 11.
FIXED: dict[int, list[Event]] = {
    1: [events.archive_reversed, events.cut],
    2: [events.wipe_and_write_unattended, events.archive_restore],
    3: [events.mistaken_expiry, events.kill],
    4: [events.old_snapshot, events.recreated_bucket],
    5: [undo.undo_writes, undo.undo_removal, undo.purged_history, settings.changed_settings],
    6: GUARANTEES,
    7: [order.unordered, order.backlog, obstacles.rival_restores, obstacles.shifted_clock],
    8: GUARANTEES,
    9: [order.forced_failover, events.new_member, order.backlog, order.forced_failover],
    10: GUARANTEES,
    11: [roles.planned_switches, roles.frozen_site, roles.full_site],
    12: GUARANTEES,
    13: [expiry.undo_expiry, expiry.undo_from_archive],
    14: [outage.lost_site_behind],
    15: [expiry.changed_window, expiry.waiting_restore],
    17: [obstacles.full_store, settings.removed_notifications],
    19: [undo.unversioned_bucket, undo.printed_times, obstacles.wrong_clock],
    27: [outage.lost_site_ahead],
    29: [undo.interrupted_versions, erasure.interrupted_erasure],
}
BY_NAME = {event.__name__: event for event in itertools.chain(WEIGHTS, *FIXED.values())}


def way_of(seed: int, named: list[str]) -> Way:
    """The even seeds take the ways other than JOIN in turn, unless their events need that one."""
    given = [BY_NAME[name] for name in named] or FIXED.get(seed, [])
    if seed % 2 == 1 or not FOR_EVERY_WAY.issuperset(given):
        return JOIN
    others = [way for way in ways.ALL if way is not JOIN]
    return others[seed // 2 % len(others)]


def _choose(world: World, seed: int, named: list[str]) -> list[Event]:
    """Returns the named events, or else those of the seed that the way allows."""
    possible = set(BY_NAME.values()) if world.way is JOIN else FOR_EVERY_WAY
    if named:
        expect(possible.issuperset(BY_NAME[name] for name in named), f"some of these events need the way {JOIN}")
        return [BY_NAME[name] for name in named]
    if seed in FIXED and possible.issuperset(FIXED[seed]):
        return FIXED[seed]
    weights = {event: weight for event, weight in WEIGHTS.items() if event in possible}
    return world.random.choices(list(weights), list(weights.values()), k=EVENTS_PER_SEED)


@translated_errors()
def run(world: World, seed: int, named: list[str]) -> list[str]:
    """Runs a seed, and returns the names of its way and its events."""
    chosen = _choose(world, seed, named)
    try:
        _set_up(world)
        if seed not in FIXED:
            _vary(world)
        for event in chosen:
            checks.drain(world)
            past.record(world, world.random.choice(list(world.model)))
            log(f"Event {event.__name__}")
            event(world)
            checks.audit(world, [world.random.choice(world.directions)])
            log("Clients")
            clients.work(world, world.members, EVERYTHING)
        log("Final checks")
        undo.look_back(world)
        checks.audit(world, world.directions)
    finally:
        # A panic explains a failure better than its effects do.
        world.check_processes()
    return [f"way {world.way}", *(event.__name__ for event in chosen)]


def _set_up(world: World) -> None:
    log(f"Set-up by the way {world.way}")
    first = world.new_site(next(world.names), "--bucket", DOCUMENTS)
    world.members.append(first)
    if world.way is JOIN:
        # Unlike the way itself, this checks the verdict.
        events.new_member(world)
    else:
        world.members.append(world.new_site(next(world.names)))
        world.way.connect(world.network, world.members)
    for bucket in KEYS:
        clients.create_bucket(world, first if bucket == DOCUMENTS else world.random.choice(world.members), bucket)
    if world.way is JOIN:
        # With a setting, the bucket differs from the one that the site's configuration creates on empty drives.
        first.s3.writer.put_bucket_tagging(Bucket=DOCUMENTS, Tagging={"TagSet": [{"Key": "team", "Value": "media"}]})
    ways.await_order(world.members, list(KEYS))
    checks.settle(world)
    for bucket, key in PLACES:
        clients.put(world, world.random.choice(world.members), bucket, key)


def _vary(world: World) -> None:
    if world.way is JOIN and world.chance(0.25):
        events.new_member(world)
    if world.way is JOIN and world.chance(0.3):
        group.add_archive(world)
    clients.work(world, world.members, EVERYTHING)
