"""Measures what boto3, mc and rclone see of a failover through HAProxy. Exits with 1 if a figure exceeds its limit."""

import argparse
import shutil
import signal
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from harness.expect import log, wait
from harness.process import parallel

from . import servers
from .clients import Boto, Client, Load, Program, running, wait_for_writes
from .servers import Site

SWITCH_PAUSE_SECONDS = 3
KILL_PAUSE_SECONDS = 5


class Measurement:
    def __init__(self, clients: list[Client]) -> None:
        self.has_passed = True
        self._clients = clients
        self._written: set[str] = set()

    def _check(self, what: str, value: float, limit: float = 0) -> None:
        self.has_passed &= value <= limit
        log(f"{'ok  ' if value <= limit else 'MISS'}  {what}: {round(value, 2)} (limit {limit})")

    def _record(self, scenario: str, loads: list[Load], pause: float, may_fail: bool = False) -> None:
        for load in loads:
            name = f"{scenario}, {load.client.name}, {len(load.written)} writes"
            self._written.update(load.written)
            self._check(f"{name}: longest pause in seconds", load.longest_pause(), pause)
            self._check(f"{name}: failed calls", len(load.failures), int(may_fail))
            for failure in load.failures[:3]:
                log(failure)

    def switch(self, first: Site, second: Site, rounds: int) -> None:
        with running(self._clients) as loads:
            for old, new in [(first, second), (second, first)] * rounds:
                old.isthmus("failover", "switch", new.name)
                wait_for_writes(loads)
        self._record(f"{rounds} switches there and back", loads, SWITCH_PAUSE_SECONDS)
        self._check("writes lost in the switches", len(self._written - first.s3.listing("")))
        first.isthmus("failover", "active-active")
        second.wait_for_clients()

    def kill(self, site: Site) -> None:
        """Kills the site that has the clients. Its last writes are missing until it returns, so nothing is read."""
        with running(self._clients, reads=False) as loads:
            site.server.kill()
        # The call that was in progress may fail.
        self._record(f"{site.name} is killed", loads, KILL_PAUSE_SECONDS, may_fail=True)

    def bring_back(self, site: Site, survivor: Site, how: str) -> None:
        """HAProxy leaves the clients at the survivor, so the site is also listed as soon as its health URL passes."""
        with running(self._clients) as loads:
            expected = survivor.s3.listing("")
            started = time.monotonic()
            site.server.start()
            site.wait_for_clients()
            log(f"{site.name} asks for clients after {time.monotonic() - started:.1f} s.")
            missing = expected - site.s3.listing("")
            self._check(f"{site.name} returns {how}: keys missing of {len(expected)}", len(missing))
        self._record(f"{site.name} returns {how}", loads, SWITCH_PAUSE_SECONDS)
        wait("both sites have every write", lambda: self._written <= site.s3.listing("") & survivor.s3.listing(""))


def main() -> int:
    parser = argparse.ArgumentParser(prog="run.sh", description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("--switches", type=int, default=10, help="switches there and back (default: 10)")
    parser.add_argument("--backlog", type=int, default=5000, help="objects written during the outage (default: 5000)")
    parser.add_argument("--round-trip-ms", type=int, default=100, help="delay between the sites (default: 100)")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    root = Path(tempfile.mkdtemp(prefix="isthmus-failover-"))
    log(f"The logs are in {root}, which is kept after a failure.")
    with ExitStack() as stack:
        fra, ams, front = servers.start(stack, options.binary.resolve(), root, options.round_trip_ms / 1000)
        measurement = Measurement([Boto(front), Program("mc", front, root), Program("rclone", front, root)])
        measurement.switch(fra, ams, options.switches)
        measurement.kill(fra)
        parallel(ams.s3.put, (f"backlog/{number}" for number in range(options.backlog)))
        measurement.bring_back(fra, ams, "behind")
        ams.server.kill()
        ams.erase()
        # Calls may fail until the balancer has noticed the kill, which is not what the next step measures.
        wait("the clients have moved to fra", lambda: Boto(front).listing("backlog/0"))
        measurement.bring_back(ams, fra, "empty")
    if measurement.has_passed:
        shutil.rmtree(root)
    return int(not measurement.has_passed)


sys.exit(main())
