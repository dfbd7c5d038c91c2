"""Backs up a growing directory with restic."""

import base64
import json
import os
from pathlib import Path

from harness.process import run
from recovery.s3 import S3

from .workload import Commits, Workload

# The two files of an empty repository. Unlike the key that `restic init` makes, this one has scrypt parameters that do
# not cost every command half a second.
EMPTY_REPOSITORY = Path(__file__).with_name("empty-restic.json")
PASSWORD = "test"
# restic spreads files over its open packs at random, and each pack should get one of these.
TEMPORARY_FILES = 8


class Backup(Workload):
    """The files outlive the site, so the next backup relies on whatever the survivor's index says about them."""

    def create(self, site: S3) -> None:
        self._files = self._new_directory()
        for key, content in json.loads(EMPTY_REPOSITORY.read_text()).items():
            site.writer.put_object(Bucket=self.bucket, Key=key, Body=base64.b64decode(content))

    def commit(self, site: S3, number: int, data: bytes) -> None:
        (self._files / f"{number}.data").write_bytes(data)
        self._restic(site, "backup", self._files)

    def read(self, site: S3) -> Commits:
        target = self._new_directory()
        self._restic(site, "check", "--no-lock", "--read-data")
        self._restic(site, "restore", "--no-lock", f"latest:{self._files}", "--target", target)
        return [(int(file.stem), file.read_bytes()) for file in target.glob("*.data")]

    def move(self, site: S3) -> None:
        self._restic(site, "unlock", "--remove-all")

    def _restic(self, site: S3, *arguments: str | Path) -> None:
        repository = f"s3:{site.url}/{self.bucket}"
        keys = (f"AWS_ACCESS_KEY_ID={site.access_key}", f"AWS_SECRET_ACCESS_KEY={site.secret_key}")
        run("env", *keys, f"RESTIC_PASSWORD={PASSWORD}", "restic", "-q", "--no-cache", "-r", repository, *arguments)


class Prune(Backup):
    """Each prune rewrites the packs of the previous backup, and deletes the old ones."""

    def commit(self, site: S3, number: int, data: bytes) -> None:
        for name in range(TEMPORARY_FILES):
            (self._files / f"{name}.tmp").write_bytes(os.urandom(100))
        super().commit(site, number, data)
        self._restic(site, "forget", "--keep-last", "1", "--prune", "--max-unused", "0")
