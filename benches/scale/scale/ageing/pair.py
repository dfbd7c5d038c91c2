"""Two sites with the README's set-up on a shifted clock, and the objects that a client expects at both."""

import re
import time
from functools import partial
from typing import Any

from harness.expect import expect

from .client import content
from .store import BUCKET, Store, Stores

WINDOW_DAYS = 30
# Lifecycle looks for due scans every minute, and tombstone collection raises its floor every ten minutes.
TIMER_SECONDS = 601
# Moving the timers makes the connections between the sites time out.
RECONNECT_SECONDS = 0.5
# A tombstone waits for two floors, and the packs that it replaces for two more.
FLOORS = 4
# A version takes one scan and its marker another. A scan may also have to wait for the peer.
SCANS_MAX = 10
# The beginnings of the names of the workers that remove versions and tombstones, and free their space.
WORKERS = ("lifecycle", "tombstones", "cleanup", "gc/")


def generation(number: int, count: int) -> dict[str, str]:
    """Returns the keys and labels of a generation. Names are hashed, ordered by time, or the same in each one."""
    labels = {}
    for index in range(count):
        label = f"{number:04}/{index:016}"
        if index % 10 == 0:
            labels[f"state/{index:020}"] = label
        elif index % 2:
            labels[f"logs/{label}"] = label
        else:
            labels[f"chunks/{content(label, 16).hex()}"] = label
    return labels


def workers(site: Store) -> list[Any]:
    found = [it for it in site.workers() if it["name"].startswith(WORKERS)]
    expect(found, f"{site.name} reports none of the workers {WORKERS}")
    return found


def has_worked_since(site: Store, moment: float) -> bool:
    for worker in workers(site):
        is_done = worker["busy_millis"] is None and (worker["last_pass_at"] or 0) >= moment * 1000
        expect(is_done, f"a worker has not finished: {worker}")
    return True


def is_healthy(site: Store) -> bool:
    """Allows for an overdue verification, which has had no time to run during a skipped month."""
    verdict = site.cli("status", check=False)
    problems = re.findall(r"^PROBLEM +(.*)", verdict, re.MULTILINE)
    overdue = r"the verification pass of rule \S+ to \S+ is overdue"
    is_only_overdue = bool(problems) and all(re.fullmatch(overdue, problem) for problem in problems)
    expect(verdict.startswith("HEALTHY") or is_only_overdue, verdict)
    return True


class Pair:
    def __init__(self, stores: Stores, name: str, count: int, size: int) -> None:
        self.size = size
        self.count = count
        self._clock = stores.clock()
        first = stores.create(f"{name}-a", BUCKET, clock=self._clock)
        second = stores.create(f"{name}-b", clock=self._clock)
        self.sites = (first, second)
        sharing = f"--all --recovery-window {WINDOW_DAYS}d"
        token = re.findall(r"isthmus1-\S+", first.cli(f"peer invite {second.name} {sharing}"))[0]
        second.cli(f"peer join {token} {sharing}")
        # These objects outlive all generations, so compaction has to carry them along.
        self._kept = {f"kept/{index}": f"kept/{index}" for index in range(100)}
        self.live = self._kept | generation(0, count)
        self._generation = 0
        first.s3.put(BUCKET, self.live, size)
        self.await_replication()

    def replace(self) -> None:
        """Writes the next generation and deletes the previous one. The sites take turns."""
        self._generation += 1
        site = self.sites[self._generation % 2]
        labels = generation(self._generation, self.count)
        previous, self.live = self.live, self._kept | labels
        site.s3.put(BUCKET, labels, self.size)
        site.s3.delete(BUCKET, [key for key in previous if key not in self.live])
        self.await_replication()

    def await_replication(self) -> None:
        for site in self.sites:
            site.until("lists the live objects", partial(self._check_keys, site), 0.2 + self.count / 20_000)

    def _check_keys(self, site: Store) -> bool:
        listed = list(site.s3.keys(BUCKET))
        missing, extra = sorted(self.live.keys() - listed), sorted(listed - self.live.keys())
        expect(not missing, f"{site.name} lacks {len(missing)} objects, such as {missing[:3]}")
        expect(not extra, f"{site.name} lists {len(extra)} deleted objects, such as {extra[:3]}")
        expect(listed == sorted(self.live), f"{site.name} lists keys twice or out of order")
        return True

    def _fire_timers(self) -> None:
        # A worker rests in proportion to the time of its last step, so the timers should not move during one.
        self.sites[0].until("and its peer are idle", lambda: all(has_worked_since(site, 0) for site in self.sites))
        moment = self._clock.now() + TIMER_SECONDS
        self._clock.elapse(TIMER_SECONDS)
        time.sleep(RECONNECT_SECONDS)
        for site in self.sites:
            site.until("has finished its background work", partial(has_worked_since, site, moment))

    def pass_window(self) -> None:
        """Lets days pass until no old version or delete marker is listed, and then lets the tombstones be collected."""
        self._clock.skip_days(WINDOW_DAYS + 1)
        for _ in range(SCANS_MAX):
            self._clock.skip_days(1)
            self._fire_timers()
            left = max(len(list(site.s3.keys(BUCKET, versions=True))) for site in self.sites) - len(self.live)
            if left <= 0:
                break
        expect(left <= 0, f"{left} old versions and delete markers remain {SCANS_MAX} days after the recovery window")
        for _ in range(FLOORS):
            self._fire_timers()
        for site in self.sites:
            self._check_keys(site)
            site.until("is healthy", partial(is_healthy, site))

    def check_everything(self) -> None:
        """Restarts and verifies the sites, either of which could bring an object back, and reads each one alone."""
        for site in self.sites:
            site.restart()
        for site, peer in self.sites, self.sites[::-1]:
            site.until("is healthy", partial(is_healthy, site))
            site.cli(f"rule verify site:{BUCKET}:{peer.name}")
        for site, peer in self.sites, self.sites[::-1]:
            peer.stop()
            self._check_keys(site)
            site.s3.check(BUCKET, self.live, self.size)
            for number in range(self._generation):
                site.s3.each("GET", BUCKET, generation(number, self.count // 10).keys() - self.live.keys(), 404)
            peer.start()
            peer.until("is healthy", partial(is_healthy, peer))
