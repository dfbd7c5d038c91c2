"""Measures the time from the acknowledgement of a small write until the destination lists it."""

import math
import time
from concurrent.futures import ThreadPoolExecutor

from .network import Network
from .objects import KIB, Objects, noise

WRITE_INTERVAL_SECONDS = 0.05
POLL_SECONDS = 0.025
# The last writes get this long to arrive.
GRACE_SECONDS = 5


class Lag:
    def __init__(self, network: Network) -> None:
        self.objects = Objects("live", noise(), 4 * KIB)
        self._network = network
        self._written_at: list[float] = []
        self._arrived_at: dict[int, float] = {}
        self._stopped_at = math.inf
        self._pool = ThreadPoolExecutor(2)
        self._writer = self._pool.submit(self._write)
        self._watcher = self._pool.submit(self._watch)

    def _write(self) -> None:
        while (started := time.monotonic()) < self._stopped_at:
            self.objects.put(self._network.source, len(self._written_at))
            self._written_at.append(time.monotonic())
            time.sleep(max(0, started + WRITE_INTERVAL_SECONDS - time.monotonic()))

    def _watch(self) -> None:
        while time.monotonic() < self._stopped_at + GRACE_SECONDS:
            self.objects.poll(self._network.destination)
            self._arrived_at |= dict.fromkeys(self.objects.arrived - self._arrived_at.keys(), time.monotonic())
            if self._writer.done() and len(self._arrived_at) == len(self._written_at):
                return
            time.sleep(POLL_SECONDS)

    def close(self) -> None:
        self._stopped_at = time.monotonic()
        self._pool.shutdown()
        self._writer.result()
        self._watcher.result()

    def __str__(self) -> str:
        lags = sorted(self._arrived_at.get(number, math.inf) - at for number, at in enumerate(self._written_at))
        p50, p99, longest = (lags[math.ceil(quantile * len(lags)) - 1] for quantile in (0.5, 0.99, 1))
        return (
            f"lag p50 {p50:.2f} s, p99 {p99:.2f} s, max {longest:.2f} s; "
            f"{lags.count(math.inf)} of {len(lags)} writes did not arrive"
        )
