"""Asks the binary and the source code about the names that no generated page has."""

import os
import re
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import cached_property
from http.client import HTTPConnection
from pathlib import Path

from . import ROOT

TIMEOUT_SECONDS = 60
SOURCES = ("src", "storage-engine", "macros", "manifests", "bin")
# How clap refuses a command, an option or a value that it does not know.
UNKNOWN = re.compile(r"unrecognized subcommand|unexpected argument")
# The developer's sites and keys must not reach the binary.
ENVIRONMENT = {"PATH": os.defpath, "ISTHMUS_PROFILES_FILE": "/nonexistent/profiles.yaml"}


class Product:
    def __init__(self, binary: Path) -> None:
        self.binary = binary.resolve()

    def lacks(self, names: set[str]) -> set[str]:
        routes = {name for name in names if name.startswith("route ")}
        return self._lacks_routes(routes) | {name for name in names - routes if not self._has(name)}

    def _has(self, name: str) -> bool:
        match name.split():
            case ["command", "isthmus", *words] if "takes" not in words and "<" not in name:
                return self._parses(words)
            case ["exit", "code", number]:
                return number in re.findall(r"^ +(\d+)  ", self._help([]).stdout, re.M) or self._exits_with(number)
            case ["variable", variable]:
                # Rust has the name as a whole string, and scripts expand it. A mention in a message does not count.
                return bool(re.search(rf'"{variable}"|\$\{{?{variable}\b', self._source))
            case _:
                return False

    def _help(self, words: list[str]) -> subprocess.CompletedProcess[str]:
        command = [str(self.binary), *words, "--help"]
        return subprocess.run(command, env=ENVIRONMENT, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)

    def _parses(self, words: list[str]) -> bool:
        # With a value of its own, an option cannot take `--help` for one, so the command never runs.
        ended = self._help([f"{word}=1" if word.startswith("--") else word for word in words])
        return ended.returncode in (0, 64) and not UNKNOWN.search(ended.stderr)

    def _exits_with(self, number: str) -> bool:
        """Find a code that `--help` leaves out, because it only imitates a signal."""
        constants = re.findall(rf"const (\w+): i32 = {number};", self._source)
        return any(f"exit({constant})" in self._source for constant in constants)

    @cached_property
    def _source(self) -> str:
        files = (path for top in SOURCES for path in (ROOT / top).rglob("*") if path.is_file() and path.suffix != ".md")
        product = (path for path in files if not re.search(r"(^|/)tests?\b", str(path.relative_to(ROOT))))
        return "\n".join(path.read_text(errors="replace") for path in product)

    def _lacks_routes(self, routes: set[str]) -> set[str]:
        """A route exists if the S3 port or the admin port answers it differently from a misspelled one."""
        if not routes:
            return set()
        with self._site() as ports:
            paths = {route: route.removeprefix("route ") for route in routes}
            return {route for route, path in paths.items() if answers(ports, path) == answers(ports, f"{path}-x")}

    @contextmanager
    def _site(self) -> Iterator[list[int]]:
        """Run a new site, and provide its S3 port and its admin port."""
        with tempfile.TemporaryDirectory() as name, (log := Path(name, "log")).open("w") as output:
            command = [str(self.binary), "serve", "fra", "--listen", "127.0.0.1:0", "--address", "127.0.0.1"]
            with subprocess.Popen(command, cwd=name, env=ENVIRONMENT, stdout=output, stderr=output) as site:
                try:
                    deadline = time.monotonic() + TIMEOUT_SECONDS
                    while " is up. " not in log.read_text():
                        if site.poll() is not None or time.monotonic() > deadline:
                            raise RuntimeError(f"{self.binary} has not started a site:\n{log.read_text()}")
                        time.sleep(0.1)
                    configuration = Path(name, "fra/site.yaml").read_text()
                    yield [int(port) for port in re.findall(r"(?:s3|admin)_listen: \S+:(\d+)", configuration)]
                finally:
                    site.kill()


def answers(ports: list[int], path: str) -> list[tuple[int, list[bytes]]]:
    """Return the status and any S3 error code with which each port answers a GET without credentials."""
    found = []
    for port in ports:
        with closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT_SECONDS)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            found.append((response.status, re.findall(rb"<Code>(\w+)", response.read())))
    return found
