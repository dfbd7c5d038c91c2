"""Run the slow tests that a change selects, then others in rotation, and report which ones were left out.

The rotation is a queue that is kept between runs. A test that passes goes to its end, so successive runs cover every
test. A test that fails, or that was selected and did not start in time, counts as selected until it passes.
"""

import argparse
import hashlib
import json
import math
import signal
import subprocess
import sys
import textwrap
import time
import zlib
from collections import Counter
from collections.abc import Collection
from dataclasses import asdict, dataclass, field
from pathlib import Path

import ignored_tests
from ignored_tests import Result, Test

# A large change may exceed the run's time, but only by this much.
SELECTED_SECONDS_MAX = 15 * 60
# A run that has compiled everything has less time left, because CI must end within 90 minutes.
SELECTED_SECONDS_MIN = 5 * 60
SELECTED_UNTIL_SECOND = 70 * 60
# The rotation advances however long the other steps took. It gets more time if it is all that checks the change.
ROTATION_SECONDS_MIN = 60
ROTATION_ALONE_SECONDS_MIN = 5 * 60
# The last tests to start need about this long to end.
ENDING_SECONDS = 90
# No test starts after this time, so that a run without any cache still ends within the 90 minutes.
LAST_START_SECOND = 82 * 60


@dataclass
class State:
    """What one run leaves for the next, as names of tests."""

    queue: list[str] = field(default_factory=list)
    overdue: list[str] = field(default_factory=list)

    @classmethod
    def load(cls, file: Path) -> "State":
        try:
            return cls(**json.loads(file.read_text()))
        except (FileNotFoundError, TypeError, ValueError):
            return cls()

    def save(self, file: Path) -> None:
        file.parent.mkdir(parents=True, exist_ok=True)
        partial = file.with_suffix(".partial")
        partial.write_text(json.dumps(asdict(self), indent=1))
        partial.replace(file)


def is_selected(test: Test, selection: str) -> bool:
    """Whether a name from the table in bin/check includes a test."""
    kind, _, rest = selection.partition(":")
    if kind == "unit":
        return test.package == rest if rest else test.is_unit
    if rest:
        return test.binary == kind and test.name.startswith(f"{rest}::")
    if kind == "engine":
        return test.binary == kind and not test.name.startswith("simulator::")
    return test.binary == kind or test.package == f"storage-{kind}"


def changed_paths(base: str) -> list[str] | None:
    """Return the files that differ from a revision, including new ones, or None if Git does not know the revision."""
    verify = ("git", "rev-parse", "--quiet", "--verify", "--end-of-options", f"{base}^{{commit}}")
    commit = subprocess.run(verify, stdout=subprocess.PIPE, text=True).stdout.strip()
    if not commit:
        return None
    listed = subprocess.check_output(("git", "diff", "--name-only", "--no-renames", "-z", commit, "--"), text=True)
    listed += subprocess.check_output(("git", "ls-files", "--others", "--exclude-standard", "-z"), text=True)
    return listed.split("\0")[:-1]


def selections_of(paths: list[str]) -> list[str]:
    return subprocess.check_output(("bin/check", "--plan", *paths), text=True).split() if paths else []


def by_group(tests: list[Test]) -> list[Test]:
    """Bring the tests that can run at the same time together, beginning with the group of the first."""
    groups = list(dict.fromkeys(test.group for test in tests))
    return sorted(tests, key=lambda test: groups.index(test.group))


def in_turn(tests: list[Test], queue: list[str], commit: str) -> list[Test]:
    """Order the tests as in the queue. Those that it lacks come first, in an order that the commit decides."""
    places = {name: place for place, name in enumerate(queue)}
    known = sorted((test for test in tests if str(test) in places), key=lambda test: places[str(test)])
    new = [test for test in tests if str(test) not in places]
    new.sort(key=lambda test: hashlib.sha256(f"{commit} {test}".encode()).digest())
    return by_group(new) + known


def next_state(tests: list[Test], selected: Collection[Test], results: list[Result]) -> State:
    passed = {result.test for result in results if result.passed}
    failed = {result.test for result in results if not result.passed}
    waiting = [test for test in tests if test not in passed]
    done = by_group([test for test in tests if test in passed])
    overdue = [test for test in waiting if test in selected or test in failed]
    return State([str(test) for test in waiting + done], [str(test) for test in overdue])


def selected_seconds(elapsed_seconds: float) -> float:
    """Return for how long selected tests may start."""
    return max(SELECTED_SECONDS_MIN, min(SELECTED_SECONDS_MAX, SELECTED_UNTIL_SECOND - elapsed_seconds))


def rotation_seconds(remaining_seconds: float, is_base_known: bool) -> float:
    """Return for how long other tests may start."""
    least = ROTATION_SECONDS_MIN if is_base_known else ROTATION_ALONE_SECONDS_MIN
    return max(least, remaining_seconds - ENDING_SECONDS)


def limited(seconds: float, elapsed_seconds: float) -> float:
    """Shorten the time for which tests may start, if it would pass the last start of the run."""
    return max(0, min(seconds, LAST_START_SECOND - elapsed_seconds))


def by_module(tests: list[Test]) -> str:
    counts = Counter(":".join([test.binary, *test.name.split("::")[:-1][:1]]) for test in tests)
    text = ", ".join(f"{module}={count}" for module, count in sorted(counts.items()))
    return textwrap.fill(text, width=120, initial_indent="  ", subsequent_indent="  ")


def coverage(tests: list[Test], selected: Collection[Test], results: list[Result]) -> list[str]:
    """Describe what ran and what did not."""
    started = {result.test for result in results}
    missed = [test for test in tests if test not in started and test in selected]
    others = [test for test in tests if test not in started and test not in selected]
    lines = [f"Ran {len(started)} of {len(tests)} slow tests, with {len(selected) - len(missed)} selected ones."]
    if missed:
        lines += [f"LEFT OUT for lack of time: {len(missed)} slow tests that were selected:", by_module(missed)]
    if others:
        lines += [f"LEFT OUT: {len(others)} slow tests that were not selected:", by_module(others)]
    return lines


def shard(text: str) -> tuple[int, int]:
    number, count = map(int, text.split("/"))
    if not 1 <= number <= count:
        raise ValueError(text)
    return number, count


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--build", type=Path, required=True, help="Read Cargo's JSON messages from this file.")
    add("--state", type=Path, required=True, help="Keep the rotation in this file.")
    add("--results", type=Path, required=True, help="Write the reports to this directory.")
    add("--base", default="", help="Select tests by the files that differ from this revision.")
    add("--minutes", type=int, required=True, help="Fill the whole run up to this time.")
    add("--elapsed", type=int, default=0, help="Count this many seconds for the earlier steps.")
    add("--shard", type=shard, default=(1, 1), metavar="K/N", help="Run only one of N parts of the tests.")
    add("--all", action="store_true", help="Select every test, and take as long as they need.")
    return parser.parse_args()


def main() -> int:
    options = parse_options()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    began = time.monotonic() - options.elapsed
    commit = subprocess.check_output(("git", "rev-parse", "HEAD"), text=True).strip()
    state = State.load(options.state)
    tests = ignored_tests.with_reason(options.build.read_text(), "slow|needs .*")
    tests = in_turn(tests, state.queue, commit)

    paths = changed_paths(options.base)
    selections = selections_of(paths or [])
    selected = {test for test in tests if options.all or any(is_selected(test, each) for each in selections)}
    if options.all:
        notes = ["Selected every slow test."]
    elif paths is None:
        notes = [f"The base of the change is unknown ({options.base or 'none is recorded'}), so it selected no tests."]
    else:
        notes = [f"Files changed since {options.base}: {len(paths)}. Slow tests that they select: {len(selected)}."]
    if overdue := {test for test in tests if str(test) in state.overdue} - selected:
        notes.append(f"Also selected, because they failed or were not reached in an earlier run: {len(overdue)}.")
        selected |= overdue

    number, count = options.shard
    own = [test for test in tests if zlib.crc32(str(test).encode()) % count == number - 1]
    if count > 1:
        notes.append(f"LEFT OUT: {len(tests) - len(own)} slow tests outside the shard {number}/{count}.")
    if not own:
        sys.exit(f"{options.build} has no slow tests for this run: run the step `build` first")
    first = by_group([test for test in own if test in selected])
    others = [test for test in own if test not in selected]

    print(*notes, sep="\n", flush=True)
    seconds = math.inf if options.all else limited(selected_seconds(options.elapsed), options.elapsed)
    results = ignored_tests.run_groups(first, seconds=seconds)
    elapsed = time.monotonic() - began
    seconds = limited(rotation_seconds(60 * options.minutes - elapsed, paths is not None), elapsed)
    results += ignored_tests.run_groups(others, seconds=seconds)

    next_state(tests, selected, results).save(options.state)
    started = {result.test for result in results}
    (options.results / "left-out").write_text("".join(f"{test}\n" for test in tests if test not in started))
    notes += coverage(own, first, results)
    (options.results / "slow.coverage").write_text("".join(f"{line}\n" for line in notes))
    (options.results / "summary").write_text(ignored_tests.summarize(results))
    return 0 if all(result.passed for result in results) else 1


if __name__ == "__main__":
    sys.exit(main())
