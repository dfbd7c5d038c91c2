"""Loses sites while clients write through HAProxy, and an operator pastes what the sites print."""

import argparse
import sys
from contextlib import ExitStack
from pathlib import Path
from random import Random

from harness.expect import expect, log
from harness.s3 import translated_errors
from recovery import seeds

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
DECISIONS: list[Event] = [events.review, events.fail_back]
BY_NAME = {event.__name__: event for event in FAULTS + MINOR_FAULTS + DECISIONS}


def plan(seed: int, random: Random) -> list[Event]:
    """Returns two faults, each followed by some of the operator's decisions."""
    chosen = []
    for fault in (FAULTS[seed % len(FAULTS)], random.choice(FAULTS + MINOR_FAULTS)):
        chosen += [fault, *random.sample(DECISIONS, random.choice((0, 1, 1, 2)))]
    return chosen


@translated_errors()
def run_seed(options: argparse.Namespace, seed: int, directory: Path, stack: ExitStack) -> list[str]:
    random = Random(seed)
    chosen = [BY_NAME[name] for name in options.events] or plan(seed, random)
    deployment = Deployment(stack, options.binary, directory, random, 3 if seed % 3 == 0 else 2)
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
    return [f"{len(deployment.sites)} sites", *(event.__name__ for event in chosen), *summary]


if __name__ == "__main__":
    sys.exit(seeds.run_all(run_seed, seeds.parser(PROGRAM, __doc__, BY_NAME).parse_args(), PROGRAM))
