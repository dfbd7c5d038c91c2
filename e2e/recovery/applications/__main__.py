"""Kills a site during a backlog, and lets real programs check their data at the survivor.

They then continue there, and check again at every site once the lost one has returned. On `isthmus`, their data is
finally destroyed, and they read it through views, and after a restore of a moment in the outage.
A control then repeats the first kill with `--ordering none`, where the programs must find their data damaged.
Exits with 1 if a program fails on `isthmus`, if one passes the control, or if a trial cannot be completed.
"""

import argparse
import os
import shutil
import signal
import sys
import tempfile
import time
from contextlib import ExitStack, redirect_stdout
from pathlib import Path
from random import Random

from harness.expect import expect
from recovery import ways
from recovery.ways import JOIN, Way

from . import litestream, pgbackrest, restic, tables, trial
from .systems import NAMES, SYSTEMS, Isthmus
from .trial import Application, Outcome, Stage
from .workload import REGION, Workload

WORKLOADS: dict[str, type[Workload]] = {
    "restic-backup": restic.Backup,
    "restic-prune": restic.Prune,
    "delta-append": tables.DeltaAppend,
    "delta-compaction": tables.DeltaCompaction,
    "iceberg": tables.Iceberg,
    "icechunk": tables.Icechunk,
    "litestream": litestream.Litestream,
    "pgbackrest-full": pgbackrest.FullBackup,
    "pgbackrest-wal": pgbackrest.Wal,
}
# The other systems are measured for comparison, and may fail.
JUDGED = "isthmus"
TRIALS_PER_KILL_MAX = 10
# These must fail without commit order. Litestream and PostgreSQL can take a missing file for the end of their log.
CONTROLLED = ("restic-backup", "restic-prune", "delta-append", "delta-compaction", "iceberg", "icechunk")
# A stalled machine can make one kill miss its moment.
CONTROL_TRIALS_MAX = 3


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="e2e/recovery/applications.sh", description=__doc__)
    add = parser.add_argument
    add("binary", type=lambda text: Path(text).resolve(), help="the isthmus binary")
    add("--systems", nargs="+", choices=SYSTEMS, default=list(SYSTEMS), help="measure these (default: all)")
    add("--workloads", nargs="+", choices=WORKLOADS, default=list(WORKLOADS), help="run these (default: all)")
    add("--kills", type=int, default=10, help="kill so often during each workload's backlog (default: %(default)s)")
    add("--mib", type=float, default=1.5, help="write so much per commit, on average (default: %(default)s)")
    add("--sites", type=int, choices=(2, 3), default=2, help="run so many sites (default: %(default)s)")
    add("--way", choices=ways.BY_NAME, help="set up replication in this way (default: each seed takes the next)")
    add("--seed", type=int, default=1, help="begin with this seed for sizes, kills and ways (default: %(default)s)")
    add("--keep", action="store_true", help="also keep the directories of trials that pass")
    options = parser.parse_args()
    if options.kills < 1 or options.mib <= 0:
        parser.error("--kills and --mib must be positive")
    if options.way and options.sites > ways.BY_NAME[options.way].SITES_MAX:
        parser.error(f"the way {options.way} cannot connect {options.sites} sites")
    return options


def way_of(options: argparse.Namespace, seed: int) -> Way:
    way = ways.BY_NAME.get(options.way) or ways.in_turn(seed)
    return way if options.sites <= way.SITES_MAX else JOIN


def run_trial(
    options: argparse.Namespace, name: str, buckets: list[str], seed: int, is_control: bool = False
) -> dict[str, Outcome]:
    began = time.monotonic()
    random = Random(seed)
    share = random.random()
    directory = Path(tempfile.mkdtemp(prefix="isthmus-applications-"))
    # PostgreSQL may run as another user.
    directory.chmod(0o711)
    way = way_of(options, seed)
    print(f"{name}, seed {seed}{'' if name == 'minio' else f', way {way}'}, in {directory}")
    with (directory / "history.log").open("w", buffering=1) as output, redirect_stdout(output), ExitStack() as stack:
        system = SYSTEMS[name](stack, options.binary, directory, buckets, way)
        system.network.delay_seconds = trial.DELAY_SECONDS
        system.start(NAMES[: options.sites])
        workloads = [WORKLOADS[bucket](stack, bucket, directory) for bucket in buckets]
        applications = [Application(workload, system, random, int(options.mib * 2**20)) for workload in workloads]
        trial.lose_site(system, applications, share)
        if name == JUDGED:
            assert isinstance(system, Isthmus)
            trial.fail_over(system, applications)
            trial.record_outage(system, applications)
            trial.bring_back(system, applications)
            trial.return_to_the_past(system, applications)
        elif not is_control:
            trial.fail_over(system, applications)
            trial.bring_back(system, applications)
    outcomes = {application.bucket: application.outcome for application in applications}
    behind = sum(outcome.was_behind for outcome in outcomes.values())
    print(f"  {behind} of {len(buckets)} workloads had a backlog; {time.monotonic() - began:.0f} s")
    for bucket, outcome in outcomes.items():
        for stage, error in outcome.errors.items():
            verdict = "failed as it must" if is_control else "FAILED"
            print(f"  {bucket} {verdict} {stage.value}: {error if name == JUDGED else ' '.join(error.split())[-150:]}")
    if not options.keep and not (name == JUDGED and any(outcome.errors for outcome in outcomes.values())):
        shutil.rmtree(directory)
    return outcomes


def measure(options: argparse.Namespace, name: str) -> dict[str, list[Outcome]]:
    """Repeats trials until each workload has its kills. One that passes without a backlog proves nothing."""
    counted: dict[str, list[Outcome]] = {bucket: [] for bucket in options.workloads}
    trials = 0
    while buckets := [bucket for bucket in counted if len(counted[bucket]) < options.kills]:
        expect(trials < TRIALS_PER_KILL_MAX * options.kills, f"{buckets} rarely have a backlog: raise --mib")
        for bucket, outcome in run_trial(options, name, buckets, options.seed + trials).items():
            if outcome.was_behind or outcome.errors:
                counted[bucket].append(outcome)
        trials += 1
    return counted


def run_control(options: argparse.Namespace) -> bool:
    """Returns whether the programs notice that commit order is off. Otherwise their passing with it proves nothing."""
    blind = [bucket for bucket in options.workloads if bucket in CONTROLLED] or ["delta-append"]
    for _ in range(CONTROL_TRIALS_MAX):
        outcomes = run_trial(options, "unordered", blind, options.seed, is_control=True)
        blind = [bucket for bucket in blind if Stage.KILL not in outcomes[bucket].errors]
        if not blind:
            print("The control has passed: without commit order, the programs find their data damaged.")
            return True
    print(f"The control has FAILED: {', '.join(blind)} did not notice that commit order was off.")
    return False


def print_table(name: str, rows: dict[str, list[Outcome]]) -> None:
    stages = [stage for stage in Stage if stage not in (Stage.VIEW, Stage.RESTORE) or name == JUDGED]
    columns = [name, "Kills", "With a part of the backlog", *(f"Failed {stage.value}" for stage in stages)]
    print(f"\n| {' | '.join(columns)} |")
    print("|---" * len(columns) + "|")
    for title, outcomes in rows.items():
        failed = (sum(stage in outcome.errors for outcome in outcomes) for stage in stages)
        partial = sum(outcome.was_behind and outcome.had_advanced for outcome in outcomes)
        print(f"| {title}", len(outcomes), partial, *failed, sep=" | ", end=" |\n")
    print()


def main() -> int:
    options = parse_options()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    os.environ.update(AWS_REGION=REGION)
    has_failed = False
    for name in options.systems:
        counted = measure(options, name)
        everything = [outcome for outcomes in counted.values() for outcome in outcomes]
        print_table(name, counted | {"all": everything})
        has_failed |= name == JUDGED and any(outcome.errors for outcome in everything)
    if JUDGED in options.systems:
        has_failed |= not run_control(options)
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
