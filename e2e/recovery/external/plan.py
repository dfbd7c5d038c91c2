"""Chooses the events of a run, and their order."""

import argparse
from collections.abc import Callable
from functools import partial

from . import aws, offsite, settings
from .scenario import Scenario
from .stores import Aws, Ceph, Minio, Store

Event = Callable[..., None]

# Each event, with the kind of store that it needs. Those of the first stage need that both sites take writes.
BOTH_ACTIVE: dict[Event, type[Store]] = {
    Scenario.new_bucket: Store,
    Scenario.taken_name: Ceph,
    Scenario.cut: Store,
    Scenario.kills: Store,
    Scenario.catch_up: Store,
    Scenario.lost_store: Store,
    settings.corrected_settings: Store,
    settings.local_settings: Aws,
    settings.removed_buckets: Store,
    aws.silent_bucket: Aws,
    aws.archived_objects: Aws,
    aws.locked_objects: Aws,
}
WITH_ROLES: dict[Event, type[Store]] = {
    Scenario.created_bucket: Store,
    Scenario.no_events: Store,
    Scenario.lost_journal: Store,
    aws.lost_events: Aws,
}
STAGES: list[dict[Event, type[Store]]] = [
    {Scenario.undo_at_peer: Minio},
    {offsite.offsite_copy: Store},
    BOTH_ACTIVE,
    WITH_ROLES,
    # A forced failover needs the site to have only one replicator, and the switches kill the other.
    {Scenario.switches: Store},
    {Scenario.forced_failover: Store},
]
EVENTS = [event.__name__ for stage in STAGES for event in stage]

SHORT = ("undo_at_peer", "taken_name", "cut", "catch_up", "lost_store", "switches")
# The seeds from 1 on take turns in CI.
SHORT_ON_AWS = (
    ("corrected_settings", "kills"),
    ("created_bucket",),
    ("local_settings",),
    ("archived_objects", "lost_journal"),
    ("silent_bucket", "new_bucket"),
    ("no_events",),
    ("lost_events",),
    ("locked_objects", "removed_buckets"),
    ("offsite_copy", "switches"),
)
# These change the journal or the configuration of only one replicator.
WITHOUT_TWIN = ("no_events", "lost_journal")


def events(scenario: Scenario, options: argparse.Namespace) -> list[tuple[str, Event]]:
    short = SHORT_ON_AWS[(options.seed - 1) % len(SHORT_ON_AWS)] if options.aws else SHORT
    names = set(options.only or (short if options.short else EVENTS))
    if options.postgres:
        names.difference_update(WITHOUT_TWIN)

    chosen = []
    for stage in STAGES:
        possible = [event for event, kind in stage.items() if isinstance(scenario.store, kind)]
        scenario.world.random.shuffle(possible)
        chosen += [event for event in possible if event.__name__ in names]

    switches = partial(Scenario.switches, count=options.switches, client_count=1 if options.short else 3)
    return [(event.__name__, switches if event is Scenario.switches else event) for event in chosen]
