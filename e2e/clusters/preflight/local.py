"""Runs the CLI, sites and Prometheus as local processes on the loopback interface."""

import json
import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path

from harness.expect import expect, wait
from harness.kube import Json
from harness.process import run
from harness.prometheus import Prometheus
from harness.s3 import BUCKET, Bucket, Credentials

START_SECONDS = 60


@dataclass(frozen=True)
class Binary:
    path: Path
    # The sites and the home directory are here, so that no command finds the user's own sites or profiles.
    directory: Path

    def command(self, site: str) -> tuple[str, ...]:
        return ("env", "-i", f"HOME={self.directory}", f"ISTHMUS_SITE={self.directory / site}", str(self.path))


@contextmanager
def started(log: Path, pattern: str, *command: str | Path) -> Iterator[str]:
    """Runs a server, and yields what the pattern's group matches in its log."""
    with log.open("w") as file, subprocess.Popen(command, stdout=file, stderr=file) as process:

        def find() -> str:
            found = re.findall(pattern, log.read_text())
            expect(found, f"the log is:\n{log.read_text()[-3000:]}")
            return str(found[0])

        try:
            yield wait(f"{log.stem} listens", find, START_SECONDS, interval=0.1)
        finally:
            process.kill()


@dataclass(frozen=True)
class LocalSite:
    binary: Binary
    name: str
    addresses: dict[str, str]

    @property
    def directory(self) -> Path:
        return self.binary.directory / self.name

    @property
    def admin(self) -> Credentials:
        return Credentials("admin", (self.directory / "secret-key").read_text().strip())

    def isthmus(self, *arguments: str, check: bool = True) -> str:
        return run(*self.binary.command(self.name), *arguments, check=check)

    def bucket(self, credentials: Credentials, name: str = BUCKET) -> Bucket:
        # Only HTTPS uses the proxy.
        return Bucket("", None, credentials, retries=False, name=name, endpoint=f"http://{self.addresses['s3']}")


@contextmanager
def site(binary: Binary, name: str) -> Iterator[LocalSite]:
    options = ("--name", name, "--listen", "127.0.0.1:0", "--address", "127.0.0.1")
    command = (*binary.command(name), "serve", str(binary.directory / name), *options)
    with started(binary.directory / f"{name}.log", r'(.*"Listening\.".*)\n', *command) as line:
        yield LocalSite(binary, name, json.loads(json.loads(line)["fields"]["addresses"]))


class HastyPrometheus(Prometheus):
    """Evaluates subqueries every second, because their steps would otherwise take minutes."""

    def history(self, expression: str) -> list[Json]:
        return super().history(re.sub(r"\[\w+:\w+]", "[1m:1s]", expression))


@contextmanager
def prometheus(scraped: LocalSite) -> Iterator[Prometheus]:
    directory = scraped.binary.directory
    job = {
        "job_name": "isthmus",
        "scrape_interval": "1s",
        "static_configs": [{"targets": [scraped.addresses["admin"]]}],
    }
    (directory / "prometheus.json").write_text(json.dumps({"scrape_configs": [job]}))
    files = (f"--config.file={directory}/prometheus.json", f"--storage.tsdb.path={directory}/samples")
    command = ("prometheus", *files, "--web.listen-address=127.0.0.1:0")
    with started(directory / "prometheus.log", r'"Listening on".* address=(\S+)', *command) as address:
        yield HastyPrometheus(lambda: HTTPConnection(address, timeout=60))
