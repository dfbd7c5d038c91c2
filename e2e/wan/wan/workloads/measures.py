"""Uploads a workload's files, and yields the lines of its result."""

import time
from collections.abc import Iterator

from harness.expect import wait

from ..network import Link, Network
from ..objects import KIB, MIB, Objects
from .copiers import Copier, Isthmus, Sites
from .data import File

DEFAULT_LINK = Link(40, 100, 0)
POLL_SECONDS = 0.05
# The emulator reports its counters ten times per second.
COUNTERS_SECONDS = 0.25
LIMIT_BYTES_PER_SECOND = 2 * MIB
# A backup is produced at this share of the link's rate.
BACKUP_SHARE = 0.7
SMALL_BYTES = 4 * KIB
SMALL_WRITERS = 16


def link_bytes_per_second(network: Network) -> float:
    return (network.link or DEFAULT_LINK).mbit * 1e6 / 8


def timeout_seconds(network: Network, size: int) -> float:
    return 120 + 3 * size / min(link_bytes_per_second(network), LIMIT_BYTES_PER_SECOND)


class Cost:
    """Counts the link's traffic and the servers' CPU time from its creation."""

    def __init__(self, network: Network) -> None:
        self._network = network
        self._wire_bytes = self._current_wire_bytes()
        self._cpu_seconds = [host.cpu_seconds() for host in network.hosts]

    def _current_wire_bytes(self) -> int:
        time.sleep(COUNTERS_SECONDS)
        return self._network.counters.wire_bytes

    def on_link(self, size: int) -> str:
        if not self._network.link:
            return f"{size / MIB:.1f} MiB written; no link counters"
        return f"link per byte {(self._current_wire_bytes() - self._wire_bytes) / size:.3f} of {size / MIB:.1f} MiB"

    def at_servers(self, amount: float, unit: str) -> str:
        hosts = self._network.hosts
        used = [(host.cpu_seconds() - before) / amount for host, before in zip(hosts, self._cpu_seconds, strict=True)]
        return (
            f"CPU {sum(used):.2f} s per {unit}: source {used[0]:.2f}, destination {used[1]:.2f}; "
            f"peak memory: source {hosts[0].peak_mib()} MiB, destination {hosts[1].peak_mib()} MiB"
        )


def deliver(copier: Copier, files: list[File], pause_seconds: float = 0) -> float:
    """Writes the files, and returns the seconds until all have arrived."""
    started = time.monotonic()
    for file in files:
        copier.put(file)
        time.sleep(pause_seconds)
    timeout = timeout_seconds(copier.network, sum(file.size for file in files))
    wait("the files have arrived", lambda: not copier.missing(), timeout, 2 * POLL_SECONDS)
    return time.monotonic() - started


def all_files(copier: Copier, files: list[File], pause_seconds: float = 0) -> Iterator[str]:
    size = sum(file.size for file in files)
    cost = Cost(copier.network)
    seconds = deliver(copier, files, pause_seconds)
    yield f"{cost.on_link(size)}, in {seconds:.1f} s"
    if isinstance(copier, Sites):
        yield cost.at_servers(size / (1024 * MIB), "GiB")


def later_files(copier: Copier, files: list[File], pause_seconds: float = 0) -> Iterator[str]:
    """Measures what the other files cost once the destination has the first."""
    deliver(copier, files[:1])
    yield from all_files(copier, files[1:], pause_seconds)


def encrypted(copier: Copier, files: list[File]) -> Iterator[str]:
    assert isinstance(copier, Sites)
    copier.encrypt()
    yield from all_files(copier, files)


def limited(copier: Copier, files: list[File]) -> Iterator[str]:
    assert isinstance(copier, Isthmus)
    copier.limit(LIMIT_BYTES_PER_SECOND)
    size = sum(file.size for file in files)
    cost = Cost(copier.network)
    seconds = deliver(copier, files)
    yield f"data per limit {size / seconds / LIMIT_BYTES_PER_SECOND:.2f}; {cost.on_link(size)}, in {seconds:.1f} s"


def streamed(copier: Copier, files: list[File], is_multipart: bool = True) -> Iterator[str]:
    """Measures the lag of a backup and of the WAL file after it, each from the response to its upload."""
    assert isinstance(copier, Sites)
    backup, wal = files
    cost = Cost(copier.network)
    put = copier.put_in_parts if is_multipart else copier.put_whole
    put(backup, BACKUP_SHARE * link_bytes_per_second(copier.network))
    written_at = {backup: time.monotonic()}
    copier.put(wal)
    written_at[wal] = time.monotonic()

    lags: dict[File, float] = {}

    def have_arrived() -> bool:
        for file in written_at.keys() - copier.missing():
            lags.setdefault(file, time.monotonic() - written_at[file])
        return lags.keys() == written_at.keys()

    wait("the files have arrived", have_arrived, timeout_seconds(copier.network, backup.size), POLL_SECONDS)
    size = backup.size + wal.size
    yield f"backup lag {lags[backup]:.2f} s, WAL lag {lags[wal]:.2f} s; {cost.on_link(size)}"
    yield cost.at_servers(size / (1024 * MIB), "GiB")


def small_objects(copier: Copier, files: list[File]) -> Iterator[str]:
    """Verifies the objects itself, because the copier does not know them."""
    count = files[0].size // SMALL_BYTES
    objects = Objects("small", files[0].path.read_bytes(), SMALL_BYTES, writers=SMALL_WRITERS)
    cost = Cost(copier.network)
    started = time.monotonic()
    objects.write(copier.source, count)
    written = time.monotonic() - started
    timeout = timeout_seconds(copier.network, files[0].size)
    wait("the objects have arrived", lambda: objects.poll(copier.destination) == count, timeout, POLL_SECONDS)
    arrived = time.monotonic() - started
    servers = cost.at_servers(count / 1000, "1,000 objects")
    yield f"{count / arrived:.0f} objects/s replicated, {count / written:.0f} written; {cost.on_link(files[0].size)}"
    yield servers

    copier.source.kill()
    yield f"verified the contents of {objects.verify(copier.destination)} objects"
