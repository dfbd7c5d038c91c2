"""Holds the state of one run, which actions, events and checks share."""

import itertools
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from random import Random
from typing import TypeVar
from unittest.mock import patch

from harness.expect import wait

from .clock import DAY, Clock
from .model import WINDOW_DAYS, Bucket
from .network import Network
from .sight import Moment
from .sites import Site
from .ways import JOIN, Way

S = TypeVar("S", bound=Site)
POLL_SECONDS = 1


class World:
    def __init__(
        self,
        stack: ExitStack,
        binary: Path,
        directory: Path,
        seed: int,
        timeout_seconds: float,
        has_external_store: bool = False,
        checks_views: bool = True,
        way: Way = JOIN,
    ) -> None:
        # No choice may depend on timing or on what a site answers, or the seed could not be replayed.
        self.random = Random(seed)
        # The points at which restores are interrupted. They must not shift the choices of the events.
        self.interruptions = Random(f"{seed} interruptions")
        self.way = way
        self.window_days = WINDOW_DAYS
        # Such a store has its own clock and its own version IDs.
        self.has_external_store = has_external_store
        self.checks_views = checks_views
        self.clock = Clock(directory, is_real=has_external_store)
        # A site refuses a signature whose date is far from its own.
        stack.enter_context(patch("botocore.auth.get_current_datetime", self.clock.date))
        self.network = Network()
        self.model: dict[str, Bucket] = {}
        # The buckets that events have added for a while, and that the model does not know.
        self.own_buckets: list[str] = []
        self.moments: list[Moment] = []
        # The sites that take clients. The archive receives from the first one.
        self.members: list[Site] = []
        self.archive: Site | None = None
        self.labels = (f"v{number}" for number in itertools.count(1))
        self.names = itertools.chain(("fra", "ams", "waw", "nyc"), (f"site{number}" for number in itertools.count(5)))
        self._stack = stack
        self._binary = binary
        self.directory = directory
        self._timeout_seconds = timeout_seconds
        self._started: list[Site] = []

    @property
    def sites(self) -> list[Site]:
        return [*self.members, self.archive] if self.archive else list(self.members)

    @property
    def bundled_members(self) -> list[Site]:
        return [member for member in self.members if member.HAS_BUNDLED_STORE]

    @property
    def directions(self) -> list[tuple[Site, Site]]:
        """The senders and receivers between which the operator has asked for replication."""
        mesh = list(itertools.permutations(self.members, 2))
        return [*mesh, (self.members[0], self.archive)] if self.archive else mesh

    def members_without(self, site: Site) -> list[Site]:
        return [member for member in self.members if member is not site]

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def new_site(self, name: str, *options: str) -> Site:
        return self.new_site_of(Site, name, *options)

    def new_site_of(self, kind: type[S], name: str, *options: str) -> S:
        site = kind(self._stack, self._binary, self.directory / name, self.clock.environment_of(name), *options)
        self._started.append(site)
        return site

    def covers(self, site: Site, moment: Moment) -> bool:
        """Whether the site has promised to keep this moment."""
        is_recent = self.clock.now() - moment.time.timestamp() < self.window_days * DAY
        return is_recent and site in moment.sights and site not in moment.lost_at

    def change_window(self, days: int) -> None:
        """A longer window does not bring back the moments that have left the shorter one."""
        for moment in self.moments:
            moment.lost_at.update([site for site in moment.sights if not self.covers(site, moment)])
        self.window_days = days

    def forget_history(self, site: Site, bucket: str | None = None) -> None:
        """Allows the site to refuse the moments so far, of one bucket or of all."""
        for moment in self.moments:
            if bucket in (None, moment.bucket):
                moment.lost_at.add(site)

    def check_processes(self) -> None:
        for site in self._started:
            site.check_process()

    def eventually(self, description: str, check: Callable[[], object]) -> None:
        """Repeats a check until it raises no Failure."""

        def passes() -> bool:
            self.check_processes()
            check()
            return True

        wait(description, passes, self._timeout_seconds, POLL_SECONDS)
