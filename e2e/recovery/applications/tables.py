"""Appends to Delta and Iceberg tables, and commits arrays to Icechunk."""

from datetime import datetime
from typing import Any

import icechunk
import numpy
import pyarrow
import zarr
from deltalake import DeltaTable, QueryBuilder, write_deltalake
from pyiceberg.catalog.memory import InMemoryCatalog

from recovery.s3 import S3

from .workload import REGION, Commits, Workload

SCHEMA = pyarrow.schema([("number", pyarrow.int64()), ("data", pyarrow.binary())])


def _row(number: int, data: bytes) -> Any:
    return pyarrow.table({"number": [number], "data": [data]}, schema=SCHEMA)


def _commits(rows: Any) -> Commits:
    return [(row["number"], row["data"]) for row in pyarrow.table(rows).to_pylist()]


class DeltaAppend(Workload):
    def create(self, site: S3) -> None:
        DeltaTable.create(f"s3://{self.bucket}/table", SCHEMA, storage_options=self._options(site))

    def commit(self, site: S3, number: int, data: bytes) -> None:
        write_deltalake(self._open(site), _row(number, data), mode="append")

    def read(self, site: S3) -> Commits:
        return _commits(QueryBuilder().register("commits", self._open(site)).execute("SELECT * FROM commits"))

    def version_at(self, site: S3, time: datetime) -> int | None:
        table = self._open(site)
        table.load_as_version(time)
        return int(table.version())

    def _open(self, site: S3) -> Any:
        return DeltaTable(f"s3://{self.bucket}/table", storage_options=self._options(site))

    def _options(self, site: S3) -> dict[str, str]:
        keys = {"access_key_id": site.access_key, "secret_access_key": site.secret_key}
        return keys | {"endpoint_url": site.url, "allow_http": "true", "conditional_put": "etag"}


class DeltaCompaction(DeltaAppend):
    def commit(self, site: S3, number: int, data: bytes) -> None:
        super().commit(site, number, data)
        table = self._open(site)
        table.optimize.compact()
        table.vacuum(retention_hours=0, enforce_retention_duration=False, dry_run=False)


class Iceberg(Workload):
    """The catalog is lost with the site, so the table is always registered from its newest metadata file."""

    def create(self, site: S3) -> None:
        self._catalog(site).create_table("trial.commits", SCHEMA)

    def commit(self, site: S3, number: int, data: bytes) -> None:
        self._open(site).append(_row(number, data))

    def read(self, site: S3) -> Commits:
        return _commits(self._open(site).scan().to_arrow())

    def _open(self, site: S3) -> Any:
        newest = max(key for key in site.objects(self.bucket) if key.endswith(".metadata.json"))
        return self._catalog(site).register_table("trial.commits", f"s3://{self.bucket}/{newest}")

    def _catalog(self, site: S3) -> Any:
        keys = {"s3.access-key-id": site.access_key, "s3.secret-access-key": site.secret_key}
        endpoint = {"s3.endpoint": site.url, "s3.region": REGION, "s3.resolve-region": "false"}
        catalog = InMemoryCatalog("trial", warehouse=f"s3://{self.bucket}", **keys, **endpoint)
        catalog.create_namespace("trial")
        return catalog


class Icechunk(Workload):
    def create(self, site: S3) -> None:
        icechunk.Repository.create(self._storage(site))

    def commit(self, site: S3, number: int, data: bytes) -> None:
        session = icechunk.Repository.open(self._storage(site)).writable_session("main")
        zarr.create_array(session.store, name=str(number), data=numpy.frombuffer(data, "uint8"))
        session.commit(f"Add array {number}")

    def read(self, site: S3) -> Commits:
        session = icechunk.Repository.open(self._storage(site)).readonly_session("main")
        return [(int(name), array[:].tobytes()) for name, array in zarr.open_group(session.store, mode="r").arrays()]

    def _storage(self, site: S3) -> Any:
        return icechunk.s3_storage(
            bucket=self.bucket,
            prefix="repository",
            endpoint_url=site.url,
            region=REGION,
            access_key_id=site.access_key,
            secret_access_key=site.secret_key,
            allow_http=True,
            force_path_style=True,
        )
