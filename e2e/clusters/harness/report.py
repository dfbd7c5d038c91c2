"""Collects the results and timings of a run."""

import os
import time

from .expect import log
from .paths import STATE


class Report:
    def __init__(self, enforce_goals: bool) -> None:
        self.directory = STATE / "results" / time.strftime("%Y%m%d-%H%M%S")
        self.directory.mkdir(parents=True)
        self.summary = self.directory / "summary.txt"
        self.failed = False
        # A failure has ended the scenarios of the previous clusters.
        self.stopped = False
        self._enforce_goals = enforce_goals

    def add(self, verdict: str, text: str) -> None:
        line = f"{verdict:8}{text}"
        log(line)
        with self.summary.open("a") as file:
            print(line, file=file)

    def result(self, name: str, seconds: float, passed: bool) -> None:
        self.failed |= not passed
        self.add("PASS" if passed else "FAIL", f"{name} ({seconds:.0f} s)")

    def measure(self, name: str, seconds: float, goal_seconds: float) -> None:
        met = seconds < goal_seconds
        self.failed |= self._enforce_goals and not met
        host = f"load {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores"
        self.add("MET" if met else "MISSED", f"{name}: {seconds:.2f} s (goal: under {goal_seconds} s; {host})")
