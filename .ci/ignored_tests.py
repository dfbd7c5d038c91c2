"""Run the ignored tests whose reason matches a pattern, and report every failure and the slowest tests.

Cargo cannot select tests by that reason. Each test runs in its own process, so that tests that compute overlap with
those of other binaries that wait.
"""

import argparse
import contextlib
import itertools
import json
import math
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
import tomllib
import zlib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

BUILD = ("cargo", "test", "--workspace", "--locked", "--no-run", "--message-format", "json-render-diagnostics")
CORES = len(os.sched_getaffinity(0))
# The tests of this binary mostly wait for processes and timers.
WAITING_BINARY = "system"
# Starved nodes hold elections and a starved browser times out, so each of these groups runs apart, with fewer jobs.
SEPARATE_GROUPS = (("cluster",), ("clients", "console"))
SEPARATE_JOBS_MAX = 3
JOBS = int(os.environ.get("RUST_TEST_THREADS", "6"))
TIMEOUT_SECONDS = 600
# With a limited time, a test may overtake only this many others, so that those at the front are the ones that run.
OVERTAKEN_MAX = 20
SLOWEST_SHOWN = 20
CAUSE_CHARACTERS_MAX = 1500
OUTPUT_LINES_MAX = 200


@dataclass(frozen=True)
class Test:
    binary: str
    name: str
    reason: str
    executable: str
    directory: Path
    package: str
    is_unit: bool

    @property
    def group(self) -> int:
        """Tests run at the same time only if this number is the same."""
        return next((at for at, group in enumerate(SEPARATE_GROUPS) if self.binary in group), len(SEPARATE_GROUPS))

    @property
    def runs_apart(self) -> bool:
        return self.group < len(SEPARATE_GROUPS)

    @property
    def computes(self) -> bool:
        return self.binary != WAITING_BINARY and not self.runs_apart

    def __str__(self) -> str:
        return f"{self.binary} {self.name}"


@dataclass(frozen=True)
class Result:
    test: Test
    passed: bool
    seconds: float
    # This includes the processes that the test has waited for.
    cpu_seconds: float
    # The start of the first panic message, because a log viewer may show only the end of the log.
    cause: str

    def __str__(self) -> str:
        return f"{'ok' if self.passed else 'FAILED':6} {self.seconds:6.1f} s {self.cpu_seconds:6.1f} s CPU  {self.test}"


def ignored_tests(build_messages: str) -> Iterator[Test]:
    for message in map(json.loads, build_messages.splitlines()):
        executable = message.get("executable")
        if not executable or not message["profile"]["test"]:
            continue
        listed = subprocess.check_output([executable, "--list", "--ignored"], text=True)
        names = re.findall(r"^(\S+): test$", listed, re.MULTILINE)
        if not names:
            continue
        # Without --ignored, this runs nothing and prints the reasons.
        printed = subprocess.check_output([executable, "--exact", *names], text=True)
        reasons = dict(re.findall(r"^test (\S+) .*?ignored, (.+)$", printed, re.MULTILINE))
        manifest, target = Path(message["manifest_path"]), message["target"]
        package = tomllib.loads(manifest.read_text())["package"]["name"]
        is_unit = target["kind"] != ["test"]
        for name in names:
            if name not in reasons:
                sys.exit(f"{name} is ignored without a reason, so it belongs to no tier")
            yield Test(target["name"], name, reasons[name], executable, manifest.parent, package, is_unit)


def with_reason(build_messages: str, pattern: str) -> list[Test]:
    return [test for test in ignored_tests(build_messages) if re.fullmatch(pattern, test.reason)]


def cpu_of_ended_children() -> float:
    times = os.times()
    return times.children_user + times.children_system


class Running:
    """A test in its own process group."""

    def __init__(self, test: Test, logs: Path) -> None:
        self.test = test
        self._log = logs / str(test)
        self._began = time.monotonic()
        command = (test.executable, "--ignored", "--nocapture", "--exact", test.name)
        with self._log.open("a") as log:
            self._process = subprocess.Popen(
                command, cwd=test.directory, stdin=subprocess.DEVNULL, stdout=log, stderr=log, process_group=0
            )

    def poll(self, timeout_seconds: float) -> Result | None:
        """Return and print the result if the test has ended or timed out."""
        seconds = time.monotonic() - self._began
        cpu_before = cpu_of_ended_children()
        code = self._process.poll()
        if code is None and seconds < timeout_seconds:
            return None
        self.kill()
        output = self._log.read_text(errors="replace")
        cause = "".join(output.partition("panicked at")[1:]).partition("stack backtrace:")[0][:CAUSE_CHARACTERS_MAX]
        passed = code == 0 and "test result: ok. 1 passed" in output
        result = Result(self.test, passed, seconds, cpu_of_ended_children() - cpu_before, cause)
        print(result, flush=True)
        if not result.passed:
            ending = "The test timed out." if code is None else f"The test exited with {code}."
            print(*output.splitlines()[-OUTPUT_LINES_MAX:], ending, sep="\n", flush=True)
        return result

    def kill(self) -> None:
        """End the test and the servers that it has left behind."""
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()


def next_test(pending: list[Test], running: list[Test]) -> Test | None:
    """Choose a test to start. Those that compute leave half of the cores to the others, which have deadlines."""
    cores = CORES if all(test.computes for test in pending + running) else max(1, CORES // 2)
    has_core = sum(test.computes for test in running) < cores
    candidates = [test for test in pending if has_core or not test.computes]
    return max(candidates, key=lambda test: test.computes, default=None)


def run(tests: list[Test], jobs: int, timeout_seconds: float, deadline: float) -> list[Result]:
    """Start tests until the deadline, and wait for those that have started."""
    pending = list(tests)
    window = None if deadline == math.inf else OVERTAKEN_MAX + 1
    running: list[Running] = []
    results = []
    with tempfile.TemporaryDirectory() as logs:
        try:
            while pending or running:
                while len(running) < jobs and (test := next_test(pending[:window], [each.test for each in running])):
                    pending.remove(test)
                    running.append(Running(test, Path(logs)))
                time.sleep(0.1)
                if time.monotonic() >= deadline:
                    pending.clear()
                for each in list(running):
                    if result := each.poll(timeout_seconds):
                        running.remove(each)
                        results.append(result)
        finally:
            for each in running:
                each.kill()
    return results


def run_groups(
    tests: list[Test], jobs: int = JOBS, timeout_seconds: float = TIMEOUT_SECONDS, seconds: float = math.inf
) -> list[Result]:
    """Start the tests in about this order, for so many seconds. Neighbours of the same group run at the same time."""
    deadline = time.monotonic() + seconds
    results = []
    for _, neighbours in itertools.groupby(tests, key=lambda test: test.group):
        if time.monotonic() >= deadline:
            break
        members = list(neighbours)
        group_jobs = min(jobs, SEPARATE_JOBS_MAX) if members[0].runs_apart else jobs
        results += run(members, group_jobs, timeout_seconds, deadline)
    return results


def summarize(results: list[Result]) -> str:
    slowest = sorted(results, key=lambda result: -result.seconds)[:SLOWEST_SHOWN]
    failed = [f"{result}\n{result.cause}" for result in results if not result.passed]
    counts = f"{len(results) - len(failed)} passed, {len(failed)} failed"
    return "".join(f"{line}\n" for line in ("The slowest tests:", *slowest, "", counts, *failed))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("reason", help="Select tests whose whole reason matches this regular expression.")
    add("name", nargs="?", default="", help="Of those, select the ones whose binary or name contains a match of this.")
    add("--test", help="Build only this test binary.")
    add("--allow-none", action="store_true", help="Succeed if no test matches.")
    add("--jobs", type=int, default=JOBS, help="Run this many tests at once.")
    add("--timeout", type=float, default=TIMEOUT_SECONDS, help="Fail a test after this many seconds.")
    options = parser.parse_args()
    if options.jobs < 1:
        parser.error("--jobs must be at least 1")
    signal.signal(signal.SIGTERM, signal.default_int_handler)

    build = [*BUILD, "--test", options.test] if options.test else BUILD
    tests = with_reason(subprocess.check_output(build, text=True), options.reason)
    tests = [test for test in tests if re.search(options.name, str(test))]
    if not tests:
        print("No ignored test matches.")
        return 0 if options.allow_none else 1
    print(f"Running {len(tests)} tests.", flush=True)
    # A fixed shuffle keeps the heavy tests of one module from running at the same time.
    tests.sort(key=lambda test: (test.group, zlib.crc32(test.name.encode())))
    results = run_groups(tests, options.jobs, options.timeout)
    print(f"\n{summarize(results)}", end="")
    return 0 if all(result.passed for result in results) else 1


if __name__ == "__main__":
    sys.exit(main())
