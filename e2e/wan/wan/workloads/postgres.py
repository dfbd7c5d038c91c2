"""Takes real backups of a local PostgreSQL database, before and after a day of changes."""

import pwd
import shutil
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from harness.expect import Failure, wait
from harness.process import run

from .data import Data, File

# PostgreSQL refuses to run as root.
USER = "nobody"
DAYS = ("20270107", "20270108")
# Vacuum runs only between the days, so that the seed decides where rows are stored.
SETTINGS = ("listen_addresses=", "fsync=off", "autovacuum=off", "synchronize_seqscans=off", "timezone=UTC")

SCHEMA = """
CREATE FUNCTION pick(VARIADIC words text[]) RETURNS text
    RETURN words[1 + floor(random() * cardinality(words))];
CREATE TABLE customers (
    id serial PRIMARY KEY,
    token uuid DEFAULT md5(random()::text)::uuid,
    email text DEFAULT left(md5(random()::text), 10) || pick('@example.com', '@example.org', '@example.net'),
    city text DEFAULT pick('Amsterdam', 'Berlin', 'Lisbon', 'Madrid', 'Paris', 'Prague', 'Vienna', 'Warsaw'),
    seen_at timestamptz
);
CREATE TABLE orders (
    id serial PRIMARY KEY,
    customer integer,
    status text,
    total numeric(8, 2) DEFAULT random() * 500,
    payment uuid DEFAULT md5(random()::text)::uuid,
    items jsonb DEFAULT jsonb_build_object('sku', floor(random() * 5000), 'size', pick('S', 'M', 'L', 'XL')),
    placed_at timestamptz
);
CREATE INDEX ON orders (customer);
CREATE TABLE events (
    id serial PRIMARY KEY,
    customer integer,
    kind text DEFAULT pick('page_view', 'page_view', 'page_view', 'search', 'add_to_cart', 'sign_in'),
    path text DEFAULT pick('/products/', '/categories/', '/reviews/') || floor(random() * 5000),
    client inet DEFAULT '10.0.0.0'::inet + floor(random() * 1e6)::integer,
    created_at timestamptz
);
CREATE TABLE sessions (id uuid PRIMARY KEY DEFAULT md5(random()::text)::uuid, customer integer);
"""

# This adds the rows of the `:days` before `:today`.
GROWTH = """
INSERT INTO customers (seen_at)
    SELECT :'today'::timestamptz - random() * :days * interval '1 day' FROM generate_series(1, :rows * :days);
SELECT max(id) AS customers FROM customers \\gset
INSERT INTO orders (customer, status, placed_at)
    SELECT ceil(random() * :customers), CASE WHEN n > 4 * :rows * (:days - 3) THEN 'paid' ELSE 'delivered' END,
        :'today'::timestamptz + ((n + random()) / (4 * :rows) - :days) * interval '1 day'
    FROM generate_series(1, 4 * :rows * :days) n;
INSERT INTO events (customer, created_at)
    SELECT ceil(random() * :customers),
        :'today'::timestamptz + ((n + random()) / (8 * :rows) - :days) * interval '1 day'
    FROM generate_series(1, 8 * :rows * :days) n;
INSERT INTO sessions (customer) SELECT ceil(random() * :customers) FROM generate_series(1, 3 * :rows);
VACUUM ANALYZE;
"""

# Customers sign in, recent orders are delivered, a few are refunded, and the oldest events and all sessions end.
CHANGES = """
UPDATE customers SET seen_at = :'today'::timestamptz - random() * interval '1 day' WHERE random() < 0.05;
UPDATE orders SET status = 'delivered' WHERE status = 'paid' AND random() < 0.4;
UPDATE orders SET status = 'refunded' WHERE random() < 0.002;
DELETE FROM events WHERE id <= 8 * :rows;
DELETE FROM sessions;
VACUUM;
"""
HISTORY_DAYS = 50
CUSTOMERS_PER_DAY = 1000


def programs() -> Path:
    """Finds PostgreSQL's programs on the path, or where Debian installs them."""
    if initdb := shutil.which("initdb"):
        return Path(initdb).resolve().parent
    if installed := sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb")):
        return installed[-1].parent
    raise Failure("cannot find initdb; install PostgreSQL")


class Database:
    def __init__(self, directory: Path) -> None:
        self.directory = directory

    def run(self, program: str, *arguments: str | Path, stdin: str = "") -> str:
        address = ("--host", self.directory, "--port", "5432", "--username", "postgres")
        return run(programs() / program, *address, *arguments, stdin=stdin, timeout=3600)

    def execute(self, script: str, data: Data, today: str, days: int) -> None:
        variables = {"ON_ERROR_STOP": 1, "today": today, "days": days, "rows": data.scaled(CUSTOMERS_PER_DAY)}
        options = [f"--set={name}={value}" for name, value in variables.items()]
        self.run("psql", "--no-psqlrc", *options, "postgres", stdin=f"SELECT setseed({data.choose.random()});{script}")


@contextmanager
def new_database() -> Iterator[Database]:
    """Runs an empty database that listens only on a socket in its own directory."""
    account = pwd.getpwnam(USER)
    as_user = ("setpriv", f"--reuid={account.pw_uid}", f"--regid={account.pw_gid}", "--clear-groups", "env", "-C", "/")
    # The directory of the drives may be closed to other users.
    with TemporaryDirectory() as name:
        shutil.chown(name, account.pw_uid)
        database = Database(Path(name))
        files = database.directory / "data"
        initial = ("--auth=trust", "--username=postgres", "--data-checksums", "--no-locale", "--no-sync")
        run(*as_user, programs() / "initdb", *initial, "--encoding=UTF8", files)
        settings = [f"--{setting}" for setting in SETTINGS]
        command = [*as_user, str(programs() / "postgres"), "-D", str(files), "-k", name, "-p", "5432", *settings]
        with subprocess.Popen(command, stderr=subprocess.DEVNULL) as server:
            try:
                wait("PostgreSQL accepts connections", partial(database.run, "pg_isready"), 60, 0.2)
                yield database
            finally:
                server.send_signal(signal.SIGQUIT)


def dump(database: Database, day: str) -> File:
    file = File(f"dumps/shop_{day}_020000.sql", database.directory / f"{day}.sql")
    database.run("pg_dump", "--file", file.path, "postgres")
    return file


def base_backup(database: Database, day: str) -> File:
    """Leaves out the WAL, as tools that archive it separately do. A mostly empty segment would flatter compression."""
    directory = database.directory / day
    database.run("pg_basebackup", "--format=tar", "--wal-method=none", "--checkpoint=fast", "--pgdata", directory)
    return File(f"base/{day}T020000/data.tar", directory / "base.tar")


def two_days(data: Data, take: Callable[[Database, str], File]) -> list[File]:
    files = []
    with new_database() as database:
        for day, script, days in zip(DAYS, (SCHEMA, CHANGES), (HISTORY_DAYS, 1), strict=True):
            database.execute(script + GROWTH, data, day, days)
            backup = take(database, day)
            files.append(data.write(backup.key, backup.chunks()))
    return files
