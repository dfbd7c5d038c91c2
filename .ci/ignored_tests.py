"""Run the ignored tests whose reason matches a pattern, and report every failure and the slowest tests.

Cargo cannot select tests by that reason. Each test runs in its own process, so that tests that compute overlap with
those of other binaries that wait.
"""

import argparse
import contextlib
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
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

    @property
    def computes(self) -> bool:
        return self.binary != WAITING_BINARY and not any(self.binary in group for group in SEPARATE_GROUPS)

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
        for name in names:
            if name not in reasons:
                sys.exit(f"{name} is ignored without a reason, so it belongs to no tier")
            directory = Path(message["manifest_path"]).parent
            yield Test(message["target"]["name"], name, reasons[name], executable, directory)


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


def run(tests: list[Test], jobs: int, timeout_seconds: float) -> list[Result]:
    # A fixed shuffle keeps the heavy tests of one module from running at the same time.
    pending = sorted(tests, key=lambda test: zlib.crc32(test.name.encode()))
    running: list[Running] = []
    results = []
    with tempfile.TemporaryDirectory() as logs:
        try:
            while pending or running:
                while len(running) < jobs and (test := next_test(pending, [each.test for each in running])):
                    pending.remove(test)
                    running.append(Running(test, Path(logs)))
                time.sleep(0.1)
                for each in list(running):
                    if result := each.poll(timeout_seconds):
                        running.remove(each)
                        results.append(result)
        finally:
            for each in running:
                each.kill()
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
    add("--build", type=Path, help="Read Cargo's JSON messages from this file instead of building.")
    add("--test", help="Build only this test binary.")
    add("--allow-none", action="store_true", help="Succeed if no test matches.")
    add("--summary", type=Path, help="Write the summary to this file instead of printing it.")
    add("--jobs", type=int, default=os.environ.get("RUST_TEST_THREADS", "6"), help="Run this many tests at once.")
    add("--timeout", type=float, default=600, help="Fail a test after this many seconds.")
    options = parser.parse_args()
    if options.jobs < 1:
        parser.error("--jobs must be at least 1")
    signal.signal(signal.SIGTERM, signal.default_int_handler)

    build = [*BUILD, "--test", options.test] if options.test else BUILD
    messages = options.build.read_text() if options.build else subprocess.check_output(build, text=True)
    tests = [test for test in ignored_tests(messages) if re.fullmatch(options.reason, test.reason)]
    tests = [test for test in tests if re.search(options.name, str(test))]
    if not tests:
        print("No ignored test matches.")
        return 0 if options.allow_none else 1
    print(f"Running {len(tests)} tests.", flush=True)
    results = []
    for group in SEPARATE_GROUPS:
        members = [test for test in tests if test.binary in group]
        results += run(members, min(options.jobs, SEPARATE_JOBS_MAX), options.timeout)
        tests = [test for test in tests if test not in members]
    results += run(tests, options.jobs, options.timeout)
    if options.summary:
        options.summary.write_text(summarize(results))
    else:
        print(f"\n{summarize(results)}", end="")
    return 0 if all(result.passed for result in results) else 1


if __name__ == "__main__":
    sys.exit(main())
