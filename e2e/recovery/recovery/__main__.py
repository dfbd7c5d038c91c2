"""Runs seeded client actions and operator events against real sites, and compares the sites with a model."""

import argparse
import multiprocessing
import os
import shutil
import signal
import sys
import tempfile
import time
import traceback
from contextlib import ExitStack, redirect_stdout
from functools import partial
from pathlib import Path

from harness.expect import TIMEOUT_SECONDS, Failure

from . import plan
from .sites import Violation
from .world import World


def seed_range(text: str) -> range:
    first, _, last = text.partition("-")
    seeds = range(int(first), int(last or first) + 1)
    if not seeds:
        raise argparse.ArgumentTypeError(f"the range {text} is empty")
    return seeds


def run_seed(options: argparse.Namespace, seed: int) -> tuple[int, bool, str]:
    """Returns the seed, whether it passed, and its report. Each seed needs a process of its own, for its clock."""
    # The pool ends its processes with SIGTERM, and the sites must end with them.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    began = time.monotonic()
    directory = Path(tempfile.mkdtemp(prefix=f"isthmus-recovery-{seed}-"))
    history = directory / "history.log"
    try:
        with history.open("w", buffering=1) as output, redirect_stdout(output), ExitStack() as stack:
            world = World(stack, options.binary, directory, seed, options.timeout, checks_views=not options.no_views)
            events = plan.run(world, seed, options.events)
    except Exception as error:
        cause = str(error) if isinstance(error, Failure | Violation) else traceback.format_exc()
        events_option = f" --events {' '.join(options.events)}" if options.events else ""
        views_option = " --no-views" if options.no_views else ""
        lines = [
            f"\nHistory of seed {seed}:\n{history.read_text()}",
            f"seed {seed} FAILED: {cause}",
            f"The sites, their logs and the output of every command are in {directory}.",
            f"Replay: e2e/recovery/run.sh {options.binary} {seed}{views_option}{events_option}\n",
        ]
        return seed, False, "\n".join(lines)
    finally:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
    cost = f"{time.monotonic() - began:.0f} s ({sum(os.times()[:4]):.0f} s of CPU)"
    report = f"seed {seed} passed in {cost}: {', '.join(events)}"
    if options.keep:
        return seed, True, f"{report}; see {directory}"
    shutil.rmtree(directory)
    return seed, True, report


def main() -> int:
    parser = argparse.ArgumentParser(prog="e2e/recovery/run.sh", description=__doc__)
    parser.add_argument("binary", type=lambda text: Path(text).resolve(), help="the isthmus binary")
    parser.add_argument("seeds", type=seed_range, nargs="+", help="seeds such as 7, or ranges such as 1-50")
    parser.add_argument("--jobs", type=int, default=4, help="run this many seeds at once (default: %(default)s)")
    parser.add_argument(
        "--timeout",
        type=float,
        default=TIMEOUT_SECONDS,
        help="wait this many seconds for a fact (default: %(default)s)",
    )
    parser.add_argument(
        "--events", nargs="+", choices=plan.BY_NAME, default=[], metavar="EVENT", help="replace the seeds' events"
    )
    parser.add_argument("--no-views", action="store_true", help="test a release that lacks `key add --at`")
    parser.add_argument("--keep", action="store_true", help="also keep the directories of seeds that pass")
    options = parser.parse_args()
    if not os.access(options.binary, os.X_OK):
        parser.error(f"{options.binary} is not an executable file")
    seeds = [seed for given in options.seeds for seed in given]
    failed = {}
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with multiprocessing.get_context("fork").Pool(options.jobs, maxtasksperchild=1) as pool:
        for seed, has_passed, report in pool.imap_unordered(partial(run_seed, options), seeds):
            print(report)
            if not has_passed:
                failed[seed] = report[report.index(f"seed {seed} FAILED") :]
        # An idle process can miss the pool's SIGTERM, and the pool would then wait for it forever.
        pool.close()
        pool.join()
    # The causes are repeated, because CI's summary shows only the end of the output.
    print(*failed.values(), sep="\n")
    print(f"{len(seeds) - len(failed)} of {len(seeds)} seeds passed.")
    if failed:
        print("Failed seeds:", *sorted(failed))
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
