"""Turns a seed into a run: the first sites and objects, and then events with client actions between them."""

import itertools

from harness.expect import log
from harness.s3 import translated_errors

from . import checks, clients, events, expiry, group, obstacles, order, past, roles, settings, undo
from .clients import EVERYTHING, KEYS, PHOTOS, PLACES
from .events import Event
from .world import World

# An event takes at most 90 days, so a run ends within the archive's history window.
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
}
WITH_RECOVERY_WINDOW: dict[Event, int] = {
    undo.undo_writes: 5,
    undo.undo_removal: 4,
    undo.purged_history: 1,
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
    roles.planned_switches: 1,
    roles.frozen_site: 1,
}
# These events are fixed, so that a change of the weights cannot take a regression test away. CI runs all but 9 and 11.
FIXED: dict[int, list[Event]] = {
    1: [events.archive_reversed, events.cut],
    2: [events.wipe_and_write_unattended, events.archive_restore],
    3: [events.mistaken_expiry, events.kill],
    4: [events.old_snapshot, events.recreated_bucket],
    5: [undo.undo_writes, undo.undo_removal, undo.purged_history, settings.changed_settings],
    7: [order.unordered, order.backlog, obstacles.rival_restores, obstacles.shifted_clock],
    9: [order.forced_failover, events.new_member, order.backlog, order.forced_failover],
    11: [roles.planned_switches, roles.frozen_site, roles.full_site],
    13: [expiry.undo_expiry, expiry.undo_from_archive],
    15: [expiry.changed_window, expiry.waiting_restore],
    17: [obstacles.full_store, settings.removed_notifications],
    19: [undo.unversioned_bucket, undo.printed_times, obstacles.wrong_clock],
}
BY_NAME = {event.__name__: event for event in itertools.chain(WEIGHTS, WITH_RECOVERY_WINDOW, *FIXED.values())}


@translated_errors()
def run(world: World, seed: int, named: list[str]) -> list[str]:
    """Runs the named events, or else those of the seed. Returns their names."""
    weights = WEIGHTS | WITH_RECOVERY_WINDOW if world.has_recovery_window else WEIGHTS
    chosen = FIXED.get(seed) or world.random.choices(list(weights), list(weights.values()), k=EVENTS_PER_SEED)
    chosen = [BY_NAME[name] for name in named] or chosen
    try:
        _set_up(world)
        if seed not in FIXED:
            _vary(world)
        for event in chosen:
            checks.drain(world)
            if world.has_recovery_window:
                past.record(world, world.random.choice(list(world.model)))
            log(f"Event {event.__name__}")
            event(world)
            checks.audit(world, [world.random.choice(world.directions)])
            log("Clients")
            clients.work(world, world.members, EVERYTHING)
        log("Final checks")
        if world.has_recovery_window:
            undo.look_back(world)
        checks.audit(world, world.directions)
    finally:
        # A panic explains a failure better than its effects do.
        world.check_processes()
    return [event.__name__ for event in chosen]


def _set_up(world: World) -> None:
    log("Set-up")
    first = world.new_site(next(world.names), "--bucket", PHOTOS)
    world.members.append(first)
    events.new_member(world)
    for bucket in KEYS:
        clients.create_bucket(world, first if bucket == PHOTOS else world.random.choice(world.members), bucket)
    # With a setting, the bucket differs from the one that the site's configuration creates on empty drives.
    first.s3.writer.put_bucket_tagging(Bucket=PHOTOS, Tagging={"TagSet": [{"Key": "team", "Value": "media"}]})
    checks.settle(world)
    for bucket, key in PLACES:
        clients.put(world, world.random.choice(world.members), bucket, key)


def _vary(world: World) -> None:
    if world.chance(0.25):
        events.new_member(world)
    if world.chance(0.3):
        group.add_archive(world)
    clients.work(world, world.members, EVERYTHING)
