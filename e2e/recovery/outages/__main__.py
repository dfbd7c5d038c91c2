"""Loses sites while clients write, mirror, lock and commit, and an operator pastes what the sites print."""

import argparse
import sys
from contextlib import ExitStack
from pathlib import Path
from random import Random

from harness.expect import expect, log
from harness.s3 import translated_errors
from recovery import seeds, ways
from recovery.ways import JOIN, Way

from . import all_active, checks, continuity, events, identity, incomplete
from .deployment import Deployment
from .events import Event
from .operator import Operator

PROGRAM = "e2e/recovery/outages.sh"
# These need a failover group with one active site.
WITH_GROUP: list[Event] = [
    events.killed_twice,
    events.killed,
    events.frozen,
    events.cut,
    events.wiped,
    events.killed_without_order,
    events.cut_one_way,
    events.restored,
    events.killed_with_new_bucket,
    identity.copied,
    events.all_killed,
    events.wiped_early,
    events.restored_early,
    events.restarted_alone,
    continuity.uploads_across_switch,
    continuity.late_events,
    continuity.uploads_after_force,
]
# These need sites without one.
WITHOUT_GROUP: list[Event] = [
    all_active.moved_by_balancer,
    incomplete.replaced_without_member,
    incomplete.resynced,
    all_active.lost_decider,
    incomplete.wiped_alone,
    incomplete.replaced,
    identity.copied_and_changed,
    incomplete.restored_from_cloud,
    identity.joined_unrelated,
]
# A seed begins with the fault at its number, so that consecutive seeds have them all. Their count is not a multiple of
# three, so each also meets three sites.
FAULTS = WITH_GROUP + WITHOUT_GROUP
# These only follow another fault, whose late writes must outlast them.
MINOR_WITH_GROUP: list[Event] = [events.wiped_standby, events.frozen_briefly, events.unconfirmed_standby]
MINOR_WITHOUT_GROUP: list[Event] = [all_active.contested, events.frozen_briefly]
# These wait for long or start further sites, so only a minor fault follows them, and they never come second.
LONG: set[Event] = {
    events.restarted_alone,
    continuity.late_events,
    all_active.lost_decider,
    incomplete.wiped_alone,
    incomplete.replaced_without_member,
    incomplete.restored_from_cloud,
    identity.joined_unrelated,
}
# In these, a bucket must appear or return by itself, which needs site replication.
WITH_SHARED_BUCKETS: set[Event] = {
    events.killed_with_new_bucket,
    events.killed_without_order,
    events.wiped,
    events.wiped_early,
    events.wiped_standby,
    incomplete.resynced,
    incomplete.wiped_alone,
}
# In these, a site joins the others, or needs their accounts.
WITH_JOIN: set[Event] = {
    incomplete.replaced,
    incomplete.replaced_without_member,
    continuity.uploads_across_switch,
    continuity.uploads_after_force,
}
DECISIONS: list[Event] = [events.review, events.fail_back]
BY_NAME = {event.__name__: event for event in FAULTS + MINOR_WITH_GROUP + MINOR_WITHOUT_GROUP + DECISIONS}


def allows(way: Way, event: Event) -> bool:
    if event in WITH_JOIN:
        return way is JOIN
    return way.SHARES_BUCKETS or event not in WITH_SHARED_BUCKETS


def count_sites(seed: int, first: list[Event]) -> int:
    return 3 if seed % 3 == 0 or incomplete.replaced_without_member in first else 2


def way_of(seed: int, first: list[Event]) -> Way:
    """The seeds take the ways in turn, unless their sites or their first events need another."""
    way = ways.in_turn(seed)
    fits = count_sites(seed, first) <= way.SITES_MAX and all(allows(way, event) for event in first)
    return way if fits else JOIN


def needs_group(chosen: list[Event]) -> bool:
    only_with = {*WITH_GROUP, *MINOR_WITH_GROUP, events.fail_back}.difference(MINOR_WITHOUT_GROUP)
    only_without = {*WITHOUT_GROUP, *MINOR_WITHOUT_GROUP}.difference(MINOR_WITH_GROUP)
    has_group = only_without.isdisjoint(chosen)
    expect(has_group or only_with.isdisjoint(chosen), "some of these events need a failover group, and others none")
    return has_group


def plan(first: Event, random: Random, way: Way) -> list[Event]:
    """Returns two faults, each followed by some of the operator's decisions."""
    has_group = needs_group([first])
    major, minor = (WITH_GROUP, MINOR_WITH_GROUP) if has_group else (WITHOUT_GROUP, MINOR_WITHOUT_GROUP)
    decisions = DECISIONS if has_group else [events.review]
    possible = [fault for fault in major + minor if allows(way, fault) and fault not in LONG]

    if not allows(way, first):
        first = random.choice(possible)
    second = random.choice([fault for fault in possible if fault in minor or first not in LONG])
    chosen = []
    for fault in (first, second):
        chosen += [fault, *random.sample(decisions, min(random.choice((0, 1, 1, 2)), len(decisions)))]
    return chosen


@translated_errors()
def run_seed(options: argparse.Namespace, seed: int, directory: Path, stack: ExitStack) -> list[str]:
    random = Random(seed)
    named = [BY_NAME[name] for name in options.events]
    first = named or [FAULTS[seed % len(FAULTS)]]
    way = ways.BY_NAME.get(options.way) or way_of(seed, first)
    expect(all(allows(way, event) for event in named), f"some of these events need another way than {way}")
    chosen = named or plan(first[0], random, way)
    count = min(count_sites(seed, first), way.SITES_MAX)
    deployment = Deployment(stack, options.binary, directory, random, count, way, needs_group(chosen))
    operator = Operator(deployment, options.timeout)
    try:
        with deployment.readers.running(), deployment.writers.running():
            for event in chosen:
                log(f"Event {event.__name__}")
                event(deployment, operator)
                if event not in DECISIONS:
                    operator.restore_service()
                    operator.settle()
                    checks.change_library(deployment, operator)
                checks.await_delivery(deployment, operator)

        log("Final checks")
        checks.await_conditional_writes(deployment, operator)
        locks = checks.check_locks(deployment)
        rows = checks.check_table(deployment, operator)
        late = checks.check_promise(deployment, operator)
        checks.check_views(deployment, operator)
        if late:
            checks.await_reminders(deployment, operator)
            events.review(deployment, operator)
            expect(checks.check_promise(deployment, operator) == 0, "the printed commands have left late writes")
            checks.check_table(deployment, operator)
            checks.check_views(deployment, operator)
    finally:
        # A panic explains a failure better than its effects do.
        for site in deployment.sites:
            site.check_process()

    acknowledged = sum(bool(it.version_id) for writes in deployment.clients.writes().values() for it in writes)
    pasted = " ".join(f"{verb}={count}" for verb, count in sorted(operator.pasted.items()))
    counts = [f"{deployment.count_answers()} true answers", f"{locks} locks", f"{rows} rows"]
    summary = [f"{acknowledged} acknowledged", *counts, f"{late} late at the end", f"pasted {pasted or 'nothing'}"]
    return [f"{len(deployment.sites)} sites", f"way {way}", *(event.__name__ for event in chosen), *summary]


if __name__ == "__main__":
    sys.exit(seeds.run_all(run_seed, seeds.parser(PROGRAM, __doc__, BY_NAME).parse_args(), PROGRAM))
