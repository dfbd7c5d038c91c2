"""Replicates an SQLite database with Litestream."""

import json
import sqlite3
from contextlib import closing
from pathlib import Path

from harness.process import run
from recovery.s3 import S3

from .workload import REGION, Commits, Workload


class Litestream(Workload):
    """A small transaction follows each large one."""

    def create(self, site: S3) -> None:
        self._open(self._new_directory() / "db")
        self._connection.executescript("CREATE TABLE commits (number, data); CREATE TABLE notes (number)")

    def commit(self, site: S3, number: int, data: bytes) -> None:
        self._connection.execute("INSERT INTO commits VALUES (?, ?)", (number, data))
        run("litestream", "replicate", "-once", "-config", self._configure(site, self._file))
        self._connection.execute("INSERT INTO notes VALUES (?)", (number,))
        run("litestream", "replicate", "-once", "-config", self._configure(site, self._file))

    def read(self, site: S3) -> Commits:
        with closing(sqlite3.connect(self._restore(site))) as connection:
            return connection.execute("SELECT number, data FROM commits").fetchall()

    def move(self, site: S3) -> None:
        self._open(self._restore(site))

    def _open(self, file: Path) -> None:
        """The log must outlast each run of Litestream, which would otherwise upload the whole database again."""
        self._file = file
        self._connection = sqlite3.connect(file, isolation_level=None, check_same_thread=False)
        self._stack.callback(self._connection.close)
        self._connection.executescript("PRAGMA journal_mode = WAL; PRAGMA wal_autocheckpoint = 0")

    def _restore(self, site: S3) -> Path:
        file = self._new_directory() / "db"
        run("litestream", "restore", "-config", self._configure(site, file), file)
        return file

    def _configure(self, site: S3, file: Path) -> Path:
        replica = {"type": "s3", "bucket": self.bucket, "path": "db", "endpoint": site.url, "region": REGION}
        replica |= {"access-key-id": site.access_key, "secret-access-key": site.secret_key}
        configuration = file.with_suffix(".yml")
        configuration.write_text(json.dumps({"dbs": [{"path": str(file), "replica": replica}]}))
        return configuration
