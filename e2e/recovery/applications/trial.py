"""Runs one trial, in which all workloads share one kill."""

import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from enum import Enum
from random import Random
from typing import NamedTuple

from harness.expect import Failure, expect, log, wait
from harness.process import parallel
from recovery.s3 import S3

from .systems import LOST, SURVIVOR, Isthmus, System
from .workload import Workload

# The first commit is replicated in full, the next ones form the backlog, and the last one is made at the survivor.
FIRST, BACKLOG, LAST = 0, (1, 2), 3
# The line is slower while the programs write, so that they build up a backlog on a slow machine too.
WRITING_MBIT_PER_WORKLOAD = 0.25
DRAINING_MBIT_PER_WORKLOAD = 8
# A nearby peer gets everything over one connection, whose buffers take a whole data file at once. Its commit file then
# arrives after it even without commit order. To a distant peer, small objects have a connection of their own.
DELAY_SECONDS = 0.005
# How long the line stays slow after the last commit, so that its small files can overtake its data.
OVERTAKING_SECONDS = 5
# How long the survivor gets to store what had crossed the line before the kill.
ARRIVAL_SECONDS = 1


class Stage(Enum):
    BACKLOG = "before the kill"
    KILL = "after the kill"
    RETURN = "after the return"
    VIEW = "in a view"
    RESTORE = "after a restore"


@dataclass
class Outcome:
    # Whether the survivor lacked some changes of the backlog, and whether it had some.
    was_behind: bool = False
    had_advanced: bool = False
    errors: dict[Stage, str] = field(default_factory=dict)


class Outage(NamedTuple):
    """What a program read at the survivor before the lost site returned."""

    time: str
    numbers: list[int]
    # The version that the program chose for each of some times.
    versions: dict[datetime, int | None]
    view: S3


class Application:
    """Drives one workload, and judges what it reads."""

    def __init__(self, workload: Workload, system: System, random: Random, size_bytes: int) -> None:
        self.bucket = workload.bucket
        self.outcome = Outcome()
        self._workload = workload
        self._s3 = system.s3
        self._data = [random.randbytes(int(size_bytes * random.uniform(0.25, 1.75))) for _ in range(LAST + 1)]
        # A commit that a survivor has served must not disappear again.
        self._required = {FIRST}
        self._outage: Outage | None = None

    def begin(self) -> None:
        self._workload.create(self._s3[LOST])
        self._workload.commit(self._s3[LOST], FIRST, self._data[FIRST])
        self._first_committed = datetime.now(UTC)
        self._before_backlog = self._s3[LOST].objects(self.bucket)

    def write_backlog(self) -> None:
        with self._judging(Stage.BACKLOG, LOST):
            for number in BACKLOG:
                self._workload.commit(self._s3[LOST], number, self._data[number])
        self._after_backlog = self._s3[LOST].objects(self.bucket)

    def check_survivors(self) -> None:
        for name in self._s3.keys() - {LOST}:
            with self._judging(Stage.KILL, name):
                numbers = self._read(self._s3[name], {FIRST})
                expect(numbers == list(range(len(numbers))), f"the commits {numbers} have a gap")
                self._required.update(numbers)
        listing = self._s3[SURVIVOR].objects(self.bucket)
        self.outcome.was_behind = listing != self._after_backlog
        self.outcome.had_advanced = listing != self._before_backlog

    def continue_at_survivor(self) -> None:
        with self._judging(Stage.RETURN, SURVIVOR):
            self._workload.move(self._s3[SURVIVOR])
            self._workload.commit(self._s3[SURVIVOR], LAST, self._data[LAST])

    def record_outage(self, system: Isthmus) -> None:
        """Notes what the program reads at the survivor while the first site is lost, and opens a view of that."""
        if Stage.RETURN in self.outcome.errors:
            return
        now = datetime.now(UTC)
        with self._judging(Stage.VIEW, SURVIVOR):
            site, text = self._s3[SURVIVOR], now.isoformat(timespec="milliseconds")
            versions = {date: self._workload.version_at(site, date) for date in (self._first_committed, now)}
            first, last = versions.values()
            expect(first is None or first != last, f"time travel does not tell the commits apart: {versions}")
            view = system.view(SURVIVOR, self.bucket, text)
            self._outage = Outage(text, self._read(site, self._required | {LAST}), versions, view)
            self._expect_outage(self._outage, view)

    def check_views_of_outage(self, system: Isthmus) -> None:
        """The late writes have arrived. They must change neither the earlier view, nor a new one at their own site."""
        if outage := self._outage:
            with self._judging(Stage.VIEW, SURVIVOR):
                self._expect_outage(outage, outage.view)
            with self._judging(Stage.VIEW, LOST):
                self._expect_outage(outage, system.view(LOST, self.bucket, outage.time))

    def restore_outage(self, system: Isthmus) -> None:
        """Restores at the site that was lost then."""
        if outage := self._outage:
            with self._judging(Stage.RESTORE, LOST):
                system.restore(LOST, self.bucket, outage.time)
            for name, site in self._s3.items():
                if Stage.RESTORE not in self.outcome.errors:
                    with self._judging(Stage.RESTORE, name):
                        self._expect_outage(outage, site)

    def check_everywhere(self) -> None:
        for name, site in self._s3.items():
            if Stage.RETURN not in self.outcome.errors:
                with self._judging(Stage.RETURN, name):
                    self._read(site, self._required | {LAST})

    def destroy(self, system: Isthmus) -> None:
        """Deletes every version by its ID, and then the bucket if the sites share that."""
        self._last_intact = datetime.now(UTC).isoformat(timespec="milliseconds")
        # No delete may have the same millisecond.
        time.sleep(0.01)
        site = self._s3[SURVIVOR]
        entries = site.entries(self.bucket)
        site.writer.delete_objects(
            Bucket=self.bucket, Delete={"Objects": [{"Key": it.key, "VersionId": it.version_id} for it in entries]}
        )
        if system.way.SHARES_BUCKETS:
            site.writer.delete_bucket(Bucket=self.bucket)

    def check_view(self, system: Isthmus) -> None:
        """Reads at the standby, which has only received the deletes."""
        wait(f"{LOST} has lost {self.bucket} too", lambda: not self._s3[LOST].objects(self.bucket), interval=0.2)
        if Stage.RETURN not in self.outcome.errors:
            with self._judging(Stage.VIEW, LOST):
                self._read(system.view(LOST, self.bucket, self._last_intact), self._required | {LAST})

    def _expect_outage(self, outage: Outage, site: S3) -> None:
        wait(f"{self.bucket} can be listed", lambda: site.objects(self.bucket), interval=0.5)
        numbers = self._read(site, set(outage.numbers))
        expect(numbers == outage.numbers, f"found the commits {numbers}, but clients read {outage.numbers} then")
        for date, version in outage.versions.items():
            found = self._workload.version_at(site, date)
            expect(found == version, f"time travel to {date} gives version {found}, but gave {version}")

    def _read(self, site: S3, required: set[int]) -> list[int]:
        """A reader may fail beside a prune at any store, so an error counts only if the bucket has not changed."""
        before = site.objects(self.bucket)
        try:
            commits = sorted(self._workload.read(site))
        except Exception:
            if site.objects(self.bucket) == before:
                raise
            log(f"{self.bucket} changed during a read that failed, and is read again")
            return self._read(site, required)
        numbers = [number for number, _ in commits]
        expect(len(set(numbers)) == len(numbers), f"the commits {numbers} have a duplicate")
        expect(required.issubset(numbers), f"expected the commits {sorted(required)}, but found {numbers}")
        for number, data in commits:
            expect(data == self._data[number], f"commit {number} has the wrong data")
        return numbers

    @contextmanager
    def _judging(self, stage: Stage, site: str) -> Iterator[None]:
        """Records any exception, because each library has its own types."""
        try:
            yield
        except Exception as error:
            log(f"{self.bucket} failed {stage.value} at {site}: {error}")
            self.outcome.errors[stage] = f"{site}: {error}"


def lose_site(system: System, applications: list[Application], share: float) -> None:
    """Kills the first site during a backlog, and lets the programs read at the survivors.

    The kill comes while a commit has overtaken its data. If none does, it comes once this share of the backlog's
    remaining bytes has crossed the line.
    """
    network = system.network

    def due_bytes() -> int:
        pages = (system.s3[LOST].reader.list_object_versions(Bucket=each.bucket) for each in applications)
        return (len(system.s3) - 1) * sum(row["Size"] for page in pages for row in page["Versions"])

    _each(applications, Application.begin)
    system.converge()
    overhead_bytes = network.carried_bytes - due_bytes()
    network.mbit = WRITING_MBIT_PER_WORKLOAD * len(applications)
    _each(applications, Application.write_backlog)

    with suppress(Failure):
        wait("all commits overtake", lambda: len(system.overtaken()) == len(applications), OVERTAKING_SECONDS, 0.5)
    if overtaken := system.overtaken():
        log(f"The kill comes now, because the last commit has overtaken its data in {', '.join(overtaken)}")
    else:
        remaining_bytes = due_bytes() + overhead_bytes - network.carried_bytes
        log(f"The kill comes after {share:.0%} of {remaining_bytes / 2**20:.1f} MiB")
        network.mbit = DRAINING_MBIT_PER_WORKLOAD * len(applications)
        _carry(system, network.carried_bytes + share * remaining_bytes)

    # The cut discards what the kernel has buffered.
    with network.isolating(LOST):
        system.kill()
        time.sleep(ARRIVAL_SECONDS)
    network.mbit, network.delay_seconds = None, 0
    _each(applications, Application.check_survivors)


def fail_over(system: System, applications: list[Application]) -> None:
    """Lets the programs continue at the survivor."""
    log("Step force")
    system.force()
    _each(applications, Application.continue_at_survivor)


def bring_back(system: System, applications: list[Application]) -> None:
    """Lets the programs read at every site once the lost one has returned."""
    system.bring_back()
    _each(applications, Application.check_everywhere)


def record_outage(system: Isthmus, applications: list[Application]) -> None:
    log("Step record_outage")
    parallel(lambda application: application.record_outage(system), applications)


def return_to_the_past(system: Isthmus, applications: list[Application]) -> None:
    """Gives up the late writes and destroys the data. The programs then read views, and a restore of the outage."""
    log("Step return_to_the_past")
    system.dismiss_late_writes()
    parallel(lambda application: application.check_views_of_outage(system), applications)
    parallel(lambda application: application.destroy(system), applications)
    parallel(lambda application: application.check_view(system), applications)
    system.fail_back()
    parallel(lambda application: application.restore_outage(system), applications)


def _each(applications: list[Application], step: Callable[[Application], None]) -> None:
    log(f"Step {step.__name__}")
    with ThreadPoolExecutor(len(applications)) as pool:
        list(pool.map(step, applications))


def _carry(system: System, total_bytes: float) -> None:
    """Waits until the line has carried so much. With compression, the backlog can end before that."""

    def is_time() -> bool:
        for _ in range(200):
            if system.network.carried_bytes >= total_bytes:
                return True
            time.sleep(0.01)
        return not system.behind(SURVIVOR)

    wait("the moment of the kill has come", is_time, interval=0)
