"""Appends to one Delta table at every site. Each commit is a create-only PUT of the log's next file."""

import os
import time
from typing import Any

import pyarrow
from deltalake import DeltaTable, QueryBuilder, write_deltalake

from harness.expect import Failure
from recovery.sites import Site

from .clients import APPLICATIONS, SHORT_TIMEOUT_SECONDS
from .truth import Grant

LOCATION = f"s3://{APPLICATIONS}/table"
SCHEMA = pyarrow.schema([("name", pyarrow.string())])
COMMIT_PERIOD_SECONDS = 5


class Table:
    def __init__(self) -> None:
        # The row of each commit, and its grant if it was acknowledged.
        self.commits: dict[str, Grant | None] = {}

    def create(self, site: Site) -> bool:
        try:
            DeltaTable.create(LOCATION, SCHEMA, mode="ignore", storage_options=_options(site))
        except Exception as error:
            raise Failure(f"the table cannot be created at {site}: {error}") from error
        return True

    def commit(self, site: Site) -> bool:
        """Returns whether the commit was acknowledged. Like a new job, it knows only what this site shows."""
        row = f"{site}-{time.strftime('%H:%M:%S')}-{os.urandom(4).hex()}"
        self.commits[row] = None
        asked = time.time()
        try:
            write_deltalake(_open(site), pyarrow.table({"name": [row]}, schema=SCHEMA), mode="append")
        except Exception:
            # The library's errors have no common class.
            return False
        self.commits[row] = Grant(site.name, asked, time.time())
        return True

    def rows(self, site: Site) -> list[str]:
        try:
            found = pyarrow.table(QueryBuilder().register("rows", _open(site)).execute("SELECT * FROM rows"))
        except Exception as error:
            raise Failure(f"the table cannot be read at {site}: {error}") from error
        return sorted(row["name"] for row in found.to_pylist())


def _open(site: Site) -> Any:
    return DeltaTable(LOCATION, storage_options=_options(site))


def _options(site: Site) -> dict[str, str]:
    """A repeated PUT could get 412 for its own commit, and the library would then commit the row again."""
    keys = {"access_key_id": site.s3.access_key, "secret_access_key": site.s3.secret_key}
    endpoint = {"endpoint_url": site.s3.url, "region": "us-east-1", "allow_http": "true"}
    return keys | endpoint | {"max_retries": "0", "timeout": f"{SHORT_TIMEOUT_SECONDS}s"}
