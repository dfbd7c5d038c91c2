"""Lists the scenarios. Command-line options replace their fields."""

import math
from dataclasses import dataclass

from .network import Link
from .objects import KIB, MIB

CLEAN = Link(100, 500, 0)
REGIONAL = Link(30, 500, 0.01)
LOSSY = Link(100, 500, 0.1)
# The backlog of logs lasts even if they shrink by this factor.
COMPRESSION_MAX = 8
ORDERINGS = ("unordered", "isthmus")


@dataclass(frozen=True)
class Scenario:
    description: str
    systems: tuple[str, ...] = ("isthmus",)
    # None joins the hosts directly.
    links: tuple[Link | None, ...] = (LOSSY,)
    size: int = 4 * MIB
    part_size: int | None = None
    count: int | None = None
    # How many clients write the backlog at once. The default is four more than the number of cores.
    writers: int | None = None
    # The time limit, which includes the warm-up.
    seconds: float = 35
    # Before this time, a hundred parallel objects are still on their way, and cubic is above its lasting rate.
    warm_up: float = 15
    has_logs: bool = False
    measures_lag: bool = False
    watches_peers: bool = False

    def backlog(self, link: Link | None) -> int:
        """Returns the number of objects, by default a quarter more than the link can carry in the time."""
        if self.count is not None:
            return self.count
        carried = (link or CLEAN).mbit * 1e6 / 8 * self.seconds * (COMPRESSION_MAX if self.has_logs else 1)
        return max(math.ceil(1.25 * carried / self.size), min(100, 400 * MIB // self.size))


SCENARIOS = {
    "backlog": Scenario("A backlog of 4 MiB objects", ("isthmus", "minio", "rclone"), (CLEAN, REGIONAL, LOSSY)),
    "large": Scenario("One object of 2 GiB", links=(CLEAN, REGIONAL, LOSSY), size=2048 * MIB, count=1, seconds=60),
    "small": Scenario("A backlog of 4 KiB objects", links=(None, LOSSY), size=4 * KIB, count=30_000, warm_up=2),
    "lag": Scenario(
        "Small writes beside a backfill",
        ("backfill",),
        (CLEAN, Link(100, 10, 0)),
        measures_lag=True,
        watches_peers=True,
    ),
    "order": Scenario("4 MiB objects, without and with CommitOrder", ORDERINGS),
    "order-1": Scenario("4 KiB objects from one client", ORDERINGS, size=4 * KIB, count=30_000, writers=1, warm_up=2),
    "order-64": Scenario("4 KiB objects from 64 clients", ORDERINGS, size=4 * KIB, count=30_000, writers=64, warm_up=2),
    "order-lag": Scenario("Small writes on an idle link", ORDERINGS, count=0, seconds=60, measures_lag=True),
    "logs": Scenario("JSON logs of 256 KiB", ("isthmus", "minio"), (Link(100, 50, 0),), 256 * KIB, has_logs=True),
    "bad": Scenario("Objects of 64 KiB on a bad link", links=(Link(600, 2, 2),), size=64 * KIB, watches_peers=True),
    "loopback": Scenario("4 MiB objects without the link", links=(None,), count=500, warm_up=1),
    "resync": Scenario("A site that has lost its drives", ("resync", "resync-own", "rclone")),
    "site": Scenario(
        "Site replication, planned switches and a team's keys",
        ("whole-site", "new-disk", "team"),
        (Link(100, 50, 1), Link(600, 2, 2)),
        size=16 * KIB,
        count=50,
        seconds=120,
        warm_up=0,
    ),
    "migration": Scenario("Copying a bucket from MinIO", ("migration", "import", "rclone-pull")),
    "target": Scenario("An external S3 target", ("target", "rclone")),
}
