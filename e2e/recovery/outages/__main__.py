"""Loses sites while clients write through HAProxy, and an operator pastes what the sites print."""

import argparse
import sys
from contextlib import ExitStack
from pathlib import Path
from random import Random

from harness.expect import expect, log
from harness.s3 import translated_errors
from recovery import seeds, ways
from recovery.ways import JOIN, Way

from . import checks, events
from .deployment import Deployment
from .events import Event
from .operator import Operator

PROGRAM = "e2e/recovery/outages.sh"
# A seed begins with the fault at its number, so that consecutive seeds have them all. Their count is not a multiple of
# three, so each also meets three sites.
FAULTS: list[Event] = [
    events.killed_twice,
    events.killed,
    events.frozen,
    events.cut,
    events.wiped,
    events.killed_without_order,
    events.cut_one_way,
    events.restored,
    events.killed_with_new_bucket,
    events.copied,
    events.all_killed,
    events.wiped_early,
    events.restored_early,
]
# These only follow another fault, whose late writes must outlast them.
MINOR_FAULTS: list[Event] = [events.wiped_standby, events.frozen_briefly, events.unconfirmed_standby]
# In these, a bucket must appear or return by itself, which needs site replication.
WITH_SHARED_BUCKETS: set[Event] = {
    events.killed_with_new_bucket,
    events.killed_without_order,
    events.wiped,
    events.wiped_early,
    events.wiped_standby,
}
DECISIONS: list[Event] = [events.review, events.fail_back]
BY_NAME = {event.__name__: event for event in FAULTS + MINOR_FAULTS + DECISIONS}


def allows(way: Way, event: Event) -> bool:
    return way.SHARES_BUCKETS or event not in WITH_SHARED_BUCKETS


def count_sites(seed: int) -> int:
    return 3 if seed % 3 == 0 else 2


def way_of(seed: int, named: list[Event]) -> Way:
    """The seeds take the ways in turn, unless their sites or their first events need site replication."""
    way = ways.in_turn(seed)
    fits = count_sites(seed) <= way.SITES_MAX and all(allows(way, it) for it in named or [FAULTS[seed % len(FAULTS)]])
    return way if fits else JOIN


def plan(seed: int, random: Random, way: Way) -> list[Event]:
    """Returns two faults, each followed by some of the operator's decisions."""
    possible = [fault for fault in FAULTS + MINOR_FAULTS if allows(way, fault)]
    first = FAULTS[seed % len(FAULTS)]
    chosen = []
    for fault in (first if first in possible else random.choice(possible), random.choice(possible)):
        chosen += [fault, *random.sample(DECISIONS, random.choice((0, 1, 1, 2)))]
    return chosen


@translated_errors()
def run_seed(options: argparse.Namespace, seed: int, directory: Path, stack: ExitStack) -> list[str]:
    random = Random(seed)
    named = [BY_NAME[name] for name in options.events]
    way = ways.BY_NAME.get(options.way) or way_of(seed, named)
    expect(all(allows(way, event) for event in named), "some of these events need site replication")
    chosen = named or plan(seed, random, way)
    deployment = Deployment(stack, options.binary, directory, random, min(count_sites(seed), way.SITES_MAX), way)
    operator = Operator(deployment, options.timeout)
    try:
        with deployment.clients.writing():
            for event in chosen:
                log(f"Event {event.__name__}")
                event(deployment, operator)
                if event not in DECISIONS:
                    operator.restore_service()
                    operator.settle()
                checks.await_delivery(deployment, operator)

        log("Final checks")
        late = checks.check_promise(deployment, operator)
        if late:
            checks.await_reminders(deployment, operator)
            events.review(deployment, operator)
            expect(checks.check_promise(deployment, operator) == 0, "the printed commands have left late writes")
    finally:
        # A panic explains a failure better than its effects do.
        for site in deployment.sites:
            site.check_process()

    acknowledged = sum(bool(it.version_id) for writes in deployment.clients.writes().values() for it in writes)
    pasted = " ".join(f"{verb}={count}" for verb, count in sorted(operator.pasted.items()))
    summary = [f"{acknowledged} acknowledged", f"{late} late at the end", f"pasted {pasted or 'nothing'}"]
    return [f"{len(deployment.sites)} sites", f"way {way}", *(event.__name__ for event in chosen), *summary]


if __name__ == "__main__":
    sys.exit(seeds.run_all(run_seed, seeds.parser(PROGRAM, __doc__, BY_NAME).parse_args(), PROGRAM))
