"""Builds the isthmus binaries and images, and names the images of the test workloads."""

import hashlib
import json
import os
import shutil
from dataclasses import dataclass
from pathlib import Path

from .expect import log
from .paths import REPOSITORY, STATE
from .process import run

# The upgrade scenario starts from this commit, which is the previous release.
# bin/release-check reads this line too.
PREVIOUS_RELEASE = "f4218507"
BUILDS = STATE / "builds"
BUILD_SECONDS = 3600
STOCK_IMAGES = {
    "python": "python:3.13-slim",
    "postgres": "postgres:17",
    "prometheus": "prom/prometheus:v2.53.3",
    "minio": "minio/minio:RELEASE.2025-01-20T14-49-07Z",
}


@dataclass(frozen=True)
class Image:
    name: str
    # Nodes pull an image that has no archive.
    archive: Path | None


def workload_image(name: str) -> Image:
    if os.environ["ISTHMUS_E2E_ENGINE"] == "docker":
        return Image(STOCK_IMAGES[name], None)
    return Image(f"localhost/{name}:e2e", STATE / f"images/{name}.tar")


class Build:
    """A binary and its image. The name is `current` or `previous`."""

    def __init__(self, name: str) -> None:
        self._directory = BUILDS / name
        self.binary = self._directory / "isthmus"

    @property
    def image(self) -> Image:
        return Image((self._directory / "image-name").read_text(), self._directory / "image.tar")

    def update(self, binary: Path) -> None:
        """Packs the binary into an image that is tagged with its digest, so that nodes never run a stale build."""
        with binary.open("rb") as file:
            name = f"localhost/isthmus:{hashlib.file_digest(file, 'sha256').hexdigest()[:12]}"
        log(f"The image of {binary} is {name}.")
        marker = self._directory / "image-name"
        if marker.exists() and marker.read_text() == name:
            return
        shutil.rmtree(self._directory, ignore_errors=True)
        self._directory.mkdir(parents=True)
        run("strip", "-o", self.binary, binary)
        run("env", "GZIP_LEVEL=1", REPOSITORY / "bin/image", self.binary, self._directory / "image.tar", name)
        marker.write_text(name)


def compile_binary(source: Path, *options: str | Path) -> Path:
    log(f"Building isthmus in {source}.")
    build = ("cargo", "build", "--locked", "--bin", "isthmus", "--message-format", "json-render-diagnostics")
    output = run(*build, "--manifest-path", source / "Cargo.toml", *options, timeout=BUILD_SECONDS)
    messages = map(json.loads, output.splitlines())
    return next(Path(message["executable"]) for message in messages if message.get("executable"))


def compile_previous_release() -> Path:
    source = BUILDS / PREVIOUS_RELEASE
    source.mkdir(parents=True, exist_ok=True)
    run("git", "-C", REPOSITORY, "archive", "--output", source / "source.tar", PREVIOUS_RELEASE)
    run("tar", "-C", source, "-xf", source / "source.tar")
    return compile_binary(source, "--target-dir", source / "target")
