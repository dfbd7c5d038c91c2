"""Runs the CLI, sites and Prometheus as local processes on the loopback interface."""

import json
import os
import re
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path

import yaml

from harness.expect import expect, wait
from harness.kube import Json
from harness.process import run
from harness.prometheus import Prometheus
from harness.s3 import BUCKET, Bucket, Credentials

START_SECONDS = 120


@dataclass(frozen=True)
class Binary:
    path: Path
    # The sites and the home directory are here, so that no command finds the user's own sites or profiles.
    directory: Path

    def command(self, site: str) -> tuple[str, ...]:
        home = (f"HOME={self.directory}", f"TMPDIR={self.directory}")
        return ("env", "-i", "-C", str(self.directory), *home, f"ISTHMUS_SITE={self.directory / site}", str(self.path))


@contextmanager
def started(log: Path, pattern: str, *command: str | Path) -> Iterator[str]:
    """Runs a server in its own process group, and yields what the pattern's group matches in its log."""
    with log.open("w") as file, subprocess.Popen(command, stdout=file, stderr=file, start_new_session=True) as process:

        def find() -> str:
            found = re.findall(pattern, log.read_text())
            expect(found, f"the log is:\n{log.read_text()[-3000:]}")
            return str(found[0])

        try:
            yield wait(f"{log.stem} listens", find, START_SECONDS, interval=0.1)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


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


@contextmanager
def nodes(binary: Binary) -> Iterator[list[str]]:
    """Runs the demo's store on three nodes, and yields their admin addresses."""
    command = (*binary.command("demo"), "demo", "--nodes", "3", "--keep")
    with started(binary.directory / "demo.log", r"stop the nodes and remove (.+)\n", *command) as root:
        yield [yaml.safe_load(file.read_text())["admin_listen"] for file in sorted(Path(root).glob("node*/store.yaml"))]


class HastyPrometheus(Prometheus):
    """Evaluates subqueries every second, because their steps would otherwise take minutes."""

    def history(self, expression: str) -> list[Json]:
        return super().history(re.sub(r"\[\w+:\w+]", "[1m:1s]", expression))


@contextmanager
def prometheus(directory: Path, targets: list[str]) -> Iterator[Prometheus]:
    job = {
        "job_name": "isthmus",
        "scrape_interval": "1s",
        "static_configs": [{"targets": targets}],
    }
    (directory / "prometheus.json").write_text(json.dumps({"scrape_configs": [job]}))
    files = (f"--config.file={directory}/prometheus.json", f"--storage.tsdb.path={directory}/samples")
    command = ("prometheus", *files, "--web.listen-address=127.0.0.1:0")
    with started(directory / "prometheus.log", r'"Listening on".* address=(\S+)', *command) as address:
        yield HastyPrometheus(lambda: HTTPConnection(address, timeout=60))
