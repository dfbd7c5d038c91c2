"""Backs up a running PostgreSQL server with pgBackRest, and reads a backup by starting a server on it."""

import itertools
import os
import re
import shutil
import ssl
from contextlib import closing
from pathlib import Path

from harness.expect import expect, wait
from harness.process import run
from recovery.network import Network
from recovery.s3 import S3

from .workload import REGION, Commits, Workload

# PostgreSQL refuses to run as root.
AS_OWNER = ("setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups") if os.getuid() == 0 else ()
POLL_SECONDS = 0.2


class Database:
    """One server, whose repository is at one site."""

    def __init__(self, directory: Path, bucket: str, site: S3, tls_address: str) -> None:
        self._directory = directory
        self._programs = max(Path("/usr/lib/postgresql").glob("*/bin"))
        self._pgbackrest = ("pgbackrest", f"--config={directory}/pgbackrest.conf", "--stanza=db")
        if AS_OWNER:
            shutil.chown(directory, "postgres")
        settings = {
            "repo1-type": "s3",
            "repo1-path": "/pg",
            "repo1-s3-bucket": bucket,
            "repo1-s3-endpoint": tls_address,
            "repo1-s3-region": REGION,
            "repo1-s3-uri-style": "path",
            "repo1-s3-key": site.access_key,
            "repo1-s3-key-secret": site.secret_key,
            "repo1-storage-verify-tls": "n",
            "repo1-retention-full": 1,
            "repo1-bundle": "y",
            "compress-type": "zst",
            "start-fast": "y",
            # A missing file is otherwise requested again after 15 seconds.
            "job-retry": 0,
            "log-level-file": "off",
            "lock-path": directory,
            "spool-path": directory,
        }
        lines = ["[global]", *(f"{key}={value}" for key, value in settings.items())]
        lines += ["[db]", f"pg1-path={directory}/data", f"pg1-socket-path={directory}", "pg1-user=postgres"]
        (directory / "pgbackrest.conf").write_text("\n".join(lines))

    def create(self) -> None:
        self._run(self._programs / "initdb", "data", "-U", "postgres", "--no-sync", "--wal-segsize=4")
        self.pgbackrest("stanza-create", "--no-online")
        self._start(archives=True)
        # The templates would be two thirds of each backup.
        self.sql("UPDATE pg_database SET datistemplate = false; DROP DATABASE template0; DROP DATABASE template1")

    def restore(self, archives: bool) -> None:
        self.pgbackrest("restore")
        self._start(archives)

    def pgbackrest(self, *arguments: str) -> None:
        self._run(*self._pgbackrest, *arguments)

    def sql(self, text: str) -> str:
        options = ("-XqAt", "-v", "ON_ERROR_STOP=1", "-U", "postgres", "-h", self._directory)
        return run(self._programs / "psql", *options, stdin=text)

    def archive(self) -> None:
        """Ends the current WAL segment, and waits until the repository has it."""
        self.sql("SELECT pg_switch_wal()")
        statuses = self._directory / "data/pg_wal/archive_status"
        wait("the WAL is archived", lambda: not any(statuses.glob("*.ready")), 120, POLL_SECONDS)

    def close(self) -> None:
        if (self._directory / "data/postmaster.pid").exists():
            self._run(self._programs / "pg_ctl", "stop", "-D", "data", "-m", "immediate")

    def _start(self, archives: bool) -> None:
        options = f"-k {self._directory} -h '' -F -B 16MB -c autovacuum=off -c archive_mode={archives}"
        options += f" -c archive_command='{' '.join(self._pgbackrest)} archive-push %p'"
        self._run(self._programs / "pg_ctl", "start", "-D", "data", "-l", "log", "-t", "240", "-o", options)
        wait("the recovery has ended", lambda: self.sql("SELECT pg_is_in_recovery()") == "f\n", 120, POLL_SECONDS)

    def _run(self, *command: str | Path) -> None:
        run(*AS_OWNER, "env", "-C", self._directory, "PATH=/usr/bin", *command)


class Postgres(Workload):
    def create(self, site: S3) -> None:
        # pgBackRest speaks only HTTPS, so it reaches each site through a proxy.
        self._proxies = Network()
        pem = self._new_directory() / "tls.pem"
        run("openssl", "req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=s3", "-keyout", pem, "-out", pem)
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self._tls.load_cert_chain(pem)
        self._primary = self._stack.enter_context(self._database(site))
        self._primary.create()
        self._primary.sql("CREATE TABLE commits (number int, data bytea); CREATE TABLE notes (number int)")

    def commit(self, site: S3, number: int, data: bytes) -> None:
        self._primary.sql(f"INSERT INTO commits VALUES ({number}, '\\x{data.hex()}')")

    def read(self, site: S3) -> Commits:
        with self._database(site) as database:
            database.restore(archives=False)
            rows = [line.split("|\\x") for line in database.sql("TABLE commits").splitlines()]
        return [(int(number), bytes.fromhex(data)) for number, data in rows]

    def move(self, site: S3) -> None:
        self._primary.close()
        self._primary = self._stack.enter_context(self._database(site))
        self._primary.restore(archives=True)

    def _database(self, site: S3) -> closing[Database]:
        address = self._proxies.proxy((self.bucket, site.url), site.port, self._tls)
        return closing(Database(self._new_directory(), self.bucket, site, address))


class FullBackup(Postgres):
    """Each backup expires the previous one."""

    def commit(self, site: S3, number: int, data: bytes) -> None:
        super().commit(site, number, data)
        self._primary.pgbackrest("backup", "--type=full")


class Wal(Postgres):
    """A nearly empty segment follows each large one."""

    def create(self, site: S3) -> None:
        super().create(site)
        self._primary.pgbackrest("backup", "--type=full")

    def commit(self, site: S3, number: int, data: bytes) -> None:
        super().commit(site, number, data)
        self._primary.archive()
        self._primary.sql(f"INSERT INTO notes VALUES ({number})")
        self._primary.archive()

    def read(self, site: S3) -> Commits:
        """PostgreSQL takes a gap for the end of the log, so the listing is checked too."""
        names = re.findall(r"/([0-9A-F]{8})([0-9A-F]{16})-", " ".join(sorted(site.objects(self.bucket))))
        for (timeline, segment), (next_timeline, next_segment) in itertools.pairwise(names):
            has_gap = timeline == next_timeline and int(next_segment, 16) > int(segment, 16) + 1
            expect(not has_gap, f"the archive has a gap after the segment {timeline}{segment}")
        return super().read(site)
