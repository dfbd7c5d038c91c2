"""Joins two hosts, either through the link emulator or directly."""

import fcntl
import json
import os
import shutil
import struct
import subprocess
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from harness.expect import expect
from harness.paths import REPOSITORY

from .host import Host, cpu_seconds

EMULATOR = REPOSITORY / "target/wan/link/release/wan-link"
THROTTLE_FILE = Path("/run/wan-throttle")
TUNSETIFF = 0x400454CA
TUNSETOFFLOAD = 0x400454D0
IFF_TUN_NO_PI_VNET_HDR = 0x5001
TUN_F_CSUM_TSO4 = 0x3


class Link(NamedTuple):
    rtt_ms: float
    mbit: float
    loss_percent: float

    def capacity_bytes(self) -> float:
        """Returns 1.6 bandwidth-delay products: 0.5 on their way in one direction, and 1.1 in the queue."""
        return max(self.mbit * max(self.rtt_ms, 2) * 200, 16 << 10)

    def __str__(self) -> str:
        return f"{self.rtt_ms:g} ms, {self.mbit:g} Mbit/s, {self.loss_percent:g}% loss"


class Counters(NamedTuple):
    """The emulator's totals from the source to the destination, and its current queue."""

    seconds: float = 0
    packets: int = 0
    wire_bytes: int = 0
    lost: int = 0
    overflowed: int = 0
    queue_ms: int = 0


def open_tun(host: Host) -> int:
    with host.entered():
        device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", b"wan", IFF_TUN_NO_PI_VNET_HDR))
    fcntl.ioctl(device, TUNSETOFFLOAD, TUN_F_CSUM_TSO4)
    host.ip("link set wan mtu 1500 txqueuelen 20000 up")
    return device


class Network:
    def __init__(self, source: Host, destination: Host, link: Link | None, congestion: str) -> None:
        self.source = source
        self.destination = destination
        self.hosts = (source, destination)
        self.link = link
        self.counters = Counters()
        self._congestion = "cubic" if congestion == "unlocked" else f"lock {congestion}"
        self._emulator: subprocess.Popen[bytes] | None = None
        source.ip(f"link add direct type veth peer name direct netns {destination.name}")
        for host in self.hosts:
            host.ip("link set direct mtu 65535 up")
        if link:
            devices = [open_tun(host) for host in self.hosts]
            settings = (link.rtt_ms, link.mbit, link.loss_percent / 100, link.capacity_bytes())
            # A real link does not slow down when the servers are busy.
            command = ["nice", "-n", "-20", str(EMULATOR), *map(str, settings)]
            self._emulator = subprocess.Popen(command, stdin=devices[0], stdout=devices[1], stderr=subprocess.PIPE)
            for device in devices:
                os.close(device)
            threading.Thread(target=self._read_counters, daemon=True).start()
        self.route(bypass=False)

    def _read_counters(self) -> None:
        assert self._emulator and self._emulator.stderr
        for line in self._emulator.stderr:
            expect(line.startswith(b"{"), f"the link emulator failed: {line.decode()}")
            self.counters = Counters(**json.loads(line))

    def route(self, bypass: bool) -> None:
        device = "wan" if self._emulator and not bypass else "direct"
        for host, other in (self.hosts, self.hosts[::-1]):
            host.ip(f"route replace {other.address} dev {device} src {host.address} congctl {self._congestion}")
            host.ip("tcp_metrics flush all")

    @contextmanager
    def throttled(self) -> Iterator[None]:
        """Limits connections to a few packets per round trip, without any loss or delay that TCP would remember."""
        THROTTLE_FILE.touch()
        try:
            yield
        finally:
            THROTTLE_FILE.unlink()

    def cpu_seconds(self) -> float:
        if not self._emulator:
            return 0
        expect(self._emulator.poll() is None, "the link emulator has exited")
        return cpu_seconds(self._emulator.pid)

    def close(self) -> None:
        if self._emulator:
            self._emulator.kill()
            self._emulator.wait()


@contextmanager
def two_hosts(link: Link | None, congestion: str, data: Path, logs: Path) -> Iterator[Network]:
    """Creates two empty hosts and the network between them. Only their logs remain afterwards."""
    shutil.rmtree(logs, ignore_errors=True)
    logs.mkdir(parents=True)
    data.mkdir(parents=True, exist_ok=True)
    with (
        TemporaryDirectory(dir=data.resolve()) as directory,
        closing(Host("source", "192.0.2.1", Path(directory), logs)) as source,
        closing(Host("destination", "192.0.2.2", Path(directory), logs)) as destination,
        closing(Network(source, destination, link, congestion)) as network,
    ):
        yield network
