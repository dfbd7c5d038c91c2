"""Defines what a trial needs from a program."""

import tempfile
from abc import ABC, abstractmethod
from contextlib import ExitStack
from datetime import datetime
from pathlib import Path

from recovery.s3 import S3

REGION = "us-east-1"
# The number and the data of each commit that a program has found.
Commits = list[tuple[int, bytes]]


class Workload(ABC):
    """A program that adds numbered commits to its own bucket."""

    def __init__(self, stack: ExitStack, bucket: str, directory: Path) -> None:
        self.bucket = bucket
        self._stack = stack
        self._directory = directory

    @abstractmethod
    def create(self, site: S3) -> None:
        """Sets up an empty repository or table."""

    @abstractmethod
    def commit(self, site: S3, number: int, data: bytes) -> None:
        """Returns once the site has acknowledged all writes of the commit."""

    @abstractmethod
    def read(self, site: S3) -> Commits:
        """Restores the newest state, without any cache, and without writing to the site."""

    def version_at(self, site: S3, time: datetime) -> int | None:
        """Returns the version that the program chooses for a time, or None if it does not choose by objects' dates."""
        return None

    def move(self, site: S3) -> None:  # noqa: B027
        """Does what the program needs after its own crash, to continue at this site. Most need nothing."""

    def _new_directory(self) -> Path:
        return Path(tempfile.mkdtemp(prefix=f"{self.bucket}-", dir=self._directory))
