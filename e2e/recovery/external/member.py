"""Runs the replicators of a site on an external store."""

import re
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from harness.expect import log
from recovery.network import reserve_port
from recovery.s3 import ACCESS_KEY, S3, SECRET_KEY
from recovery.sites import Site

from . import servers


class Replicator(Site):
    HAS_BUNDLED_STORE = False

    def __init__(
        self, stack: ExitStack, binary: Path, directory: Path, s3: S3, *options: str, **variables: str
    ) -> None:
        self.s3 = s3
        keys = {"AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY}
        super().__init__(stack, binary, directory, keys | variables | {"AWS_EC2_METADATA_DISABLED": "true"}, *options)

    def _create(self, *options: str) -> None:
        if options:
            self.start("--listen", "127.0.0.1:0", "--address", "127.0.0.1", *options)
            self._end()
        self.peer_port, self.health_port = (reserve_port(self._stack) for _ in range(2))
        for key, port in (("peer_listen", self.peer_port), ("admin_listen", self.health_port)):
            self._edit("replicator.yaml", f"{key}: .*", f'{key}: "127.0.0.1:{port}"')
        if options:
            self._advertise(self.peer_port, self.health_port)
        self.start()

    def _edit(self, name: str, pattern: str, replacement: str) -> None:
        file = self._directory / name
        file.write_text(re.sub(pattern, replacement, file.read_text()))

    def _advertise(self, peer_port: int, events_port: int) -> None:
        self._edit("rules/site.yaml", r"https://127.0.0.1:\d+", f"https://127.0.0.1:{peer_port}")
        self._edit("rules/site.yaml", r":\d+/events", f":{events_port}/events")

    def lose_journal(self) -> None:
        """Kills the replicator, and removes its SQLite journal."""
        self.kill()
        log(f"  {self} loses its journal")
        for file in self._directory.glob("journal.sqlite*"):
            file.unlink()

    @contextmanager
    def without_events(self) -> Iterator[None]:
        """Leaves only the scans, as for a store that has no events."""
        file = self._directory / "rules/site.yaml"
        original = file.read_text()
        self._restart_with(file, re.sub(r"events: Enabled.*\n( +(sqs|webhook): .*\n)?", "events: Disabled\n", original))
        yield
        self._restart_with(file, original)

    def _restart_with(self, file: Path, text: str) -> None:
        self.kill()
        file.write_text(text)
        self.start()

    def add_twin(self) -> "Replicator":
        """Moves to PostgreSQL, and starts a second replicator. Peers and events then reach either of the two."""
        self.kill()
        url_file = self._directory / "journal-url"
        url_file.write_text(servers.postgres(self._stack))
        self._edit("replicator.yaml", "journal: .*", f'journal: {{postgres: {{url_file: "{url_file}", tls: "off"}}}}')
        self.start()
        root = self._directory.parent
        directory = root / "twin" / self.name
        directory.mkdir(parents=True)
        (directory / "replicator.yaml").write_text((self._directory / "replicator.yaml").read_text())
        for name in ("rules", "refs"):
            (directory / name).symlink_to(self._directory / name)
        twin = Replicator(self._stack, self._binary, directory, self.s3)
        self.peer_port = servers.service(self._stack, root, [self.peer_port, twin.peer_port])
        self._advertise(self.peer_port, servers.service(self._stack, root, [self.health_port, twin.health_port]))
        return twin

    def last_election(self) -> str:
        """Returns the log line, which begins with its time."""
        return max((line for line in self._log.read_text().splitlines() if "This replicator leads" in line), default="")
