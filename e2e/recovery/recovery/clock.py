"""Moves the clock that the sites, the CLI and the S3 client of a run share."""

import mmap
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path

from harness.expect import log
from harness.process import run

HOUR = 3600
DAY = 24 * HOUR
# How many real seconds pass for each one that `hurry` adds.
HURRIED_SECOND = 0.1
# The fields of `struct offsets` in clock.c.
WALL, MONOTONIC = range(2)


class Clock:
    def __init__(self, directory: Path, is_real: bool = False) -> None:
        self._directory = directory
        self._is_real = is_real
        self._library = directory / "clock.so"
        run("cc", "-O1", "-shared", "-fPIC", "-o", self._library, Path(__file__).with_suffix(".c"), "-ldl")
        self._offsets = self._map("clock")
        # Each site has a copy of the offsets, so that its date can differ.
        self._of_sites: dict[str, memoryview] = {}
        self.environment = self._environment("clock")
        if not is_real:
            self.skip_days(1)

    def environment_of(self, site: str) -> dict[str, str]:
        if site not in self._of_sites:
            self._of_sites[site] = self._map(site)
            self._of_sites[site][:] = self._offsets
        return self._environment(site)

    @contextmanager
    def running_ahead(self, site: str, seconds: int) -> Iterator[None]:
        """Shifts one site's date for the time of the body. The others then catch up with it."""
        log(f"  the clock of {site} is {seconds} s ahead")
        self._of_sites[site][WALL] += seconds
        yield
        log("  the clocks agree again")
        self._move(WALL, seconds, except_at=site)

    def now(self) -> float:
        return time.time() + self._offsets[WALL]

    def seconds_ahead(self, site: str) -> int:
        return self._of_sites.get(site, self._offsets)[WALL] - self._offsets[WALL]

    def date(self) -> datetime:
        return datetime.fromtimestamp(self.now(), UTC)

    def today(self) -> int:
        """Returns the number of days since 1970."""
        return int(self.now() // DAY)

    def skip_to(self, moment: float) -> None:
        """Sets the date forward, without firing any timer."""
        self._move(WALL, max(0, int(moment - self.now()) + 1))

    def pause(self) -> None:
        """Lets a second pass."""
        if self._is_real:
            time.sleep(1)
        else:
            self._move(WALL, 1)

    def hurry(self, seconds: int) -> None:
        """Moves the date in steps, because a member of a failover group takes a jump of 5 s for a pause."""
        for _ in range(seconds):
            self.pause()
            time.sleep(HURRIED_SECOND)

    def skip_days(self, days: int) -> None:
        """Ends at 01:00 UTC, so that midnight never passes by itself, and a seed's days do not depend on its speed."""
        self.skip_to((self.today() + days) * DAY + HOUR)

    def elapse(self, seconds: int) -> None:
        """Moves the date and the timers forward, as if all machines had been paused."""
        self._move(WALL, seconds)
        self._move(MONOTONIC, seconds)

    def _move(self, field: int, seconds: int, except_at: str = "") -> None:
        self._offsets[field] += seconds
        for site, offsets in self._of_sites.items():
            if site != except_at:
                offsets[field] += seconds

    def _map(self, name: str) -> memoryview:
        path = self._directory / f"{name}.offsets"
        path.write_bytes(bytes(16))
        with path.open("r+b") as file:
            return memoryview(mmap.mmap(file.fileno(), 0)).cast("q")

    def _environment(self, name: str) -> dict[str, str]:
        return {"LD_PRELOAD": str(self._library), "CLOCK_OFFSETS": str(self._directory / f"{name}.offsets")}
