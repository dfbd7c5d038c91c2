"""Runs the seeds of a black-box test in parallel, each in a process and a directory of its own."""

import argparse
import multiprocessing
import os
import shutil
import signal
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Collection
from contextlib import ExitStack, redirect_stdout
from functools import partial
from pathlib import Path

from harness.expect import TIMEOUT_SECONDS, Failure

from . import ways
from .sites import Violation

# Runs one seed in a directory, and returns the words that describe it. The stack ends its processes.
Run = Callable[[argparse.Namespace, int, Path, ExitStack], list[str]]


def seed_range(text: str) -> range:
    first, _, last = text.partition("-")
    seeds = range(int(first), int(last or first) + 1)
    if not seeds:
        raise argparse.ArgumentTypeError(f"the range {text} is empty")
    return seeds


def parser(program: str, description: str | None, events: Collection[str]) -> argparse.ArgumentParser:
    """Returns the options that all such tests have."""
    parser = argparse.ArgumentParser(prog=program, description=description)
    parser.add_argument("binary", type=_executable, help="the isthmus binary")
    parser.add_argument("seeds", type=seed_range, nargs="+", help="seeds such as 7, or ranges such as 1-50")
    parser.add_argument("--jobs", type=int, default=4, help="run this many seeds at once (default: %(default)s)")
    parser.add_argument(
        "--timeout",
        type=float,
        default=TIMEOUT_SECONDS,
        help="wait this many seconds for a fact (default: %(default)s)",
    )
    parser.add_argument(
        "--events", nargs="+", choices=events, default=[], metavar="EVENT", help="replace the seeds' events"
    )
    parser.add_argument("--way", choices=ways.BY_NAME, help="set up replication in this way (default: the seed's)")
    parser.add_argument("--keep", action="store_true", help="also keep the directories of seeds that pass")
    return parser


def run_all(run: Run, options: argparse.Namespace, program: str, replay_options: str = "") -> int:
    """Prints the result of each seed, and returns the exit code."""
    seeds = [seed for given in options.seeds for seed in given]
    events_option = f" --events {' '.join(options.events)}" if options.events else ""
    way_option = f" --way {options.way}" if options.way else ""
    replay = f"{program} {options.binary} SEED{replay_options}{way_option}{events_option}"
    failed = {}
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with multiprocessing.get_context("fork").Pool(options.jobs, maxtasksperchild=1) as pool:
        for seed, has_passed, report in pool.imap_unordered(partial(_run_seed, run, options, replay), seeds):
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


def _executable(text: str) -> Path:
    if not os.access(text, os.X_OK):
        raise argparse.ArgumentTypeError(f"{text} is not an executable file")
    return Path(text).resolve()


def _run_seed(run: Run, options: argparse.Namespace, replay: str, seed: int) -> tuple[int, bool, str]:
    """Returns the seed, whether it passed, and its report."""
    # The pool ends its processes with SIGTERM, and the sites must end with them.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    began = time.monotonic()
    directory = Path(tempfile.mkdtemp(prefix=f"isthmus-recovery-{seed}-"))
    history = directory / "history.log"
    try:
        with history.open("w", buffering=1) as output, redirect_stdout(output), ExitStack() as stack:
            words = run(options, seed, directory, stack)
    except Exception as error:
        cause = str(error) if isinstance(error, Failure | Violation) else traceback.format_exc()
        lines = [
            f"\nHistory of seed {seed}:\n{history.read_text()}",
            f"seed {seed} FAILED: {cause}",
            f"The sites, their logs and the output of every command are in {directory}.",
            f"Replay: {replay.replace(' SEED', f' {seed}')}\n",
        ]
        return seed, False, "\n".join(lines)
    finally:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
    cost = f"{time.monotonic() - began:.0f} s ({sum(os.times()[:4]):.0f} s of CPU)"
    report = f"seed {seed} passed in {cost}: {', '.join(words)}"
    if options.keep:
        return seed, True, f"{report}; see {directory}"
    shutil.rmtree(directory)
    return seed, True, report
