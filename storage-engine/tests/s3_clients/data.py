"""What data teams do with a store: tables by pyarrow, s3fs and DuckDB, artifacts by MLflow.

Called by `tests/s3_clients.rs` with ENDPOINT (plain HTTP), ACCESS_KEY and SECRET_KEY.
"""

import os
import pathlib
import sys
import tempfile
from typing import Any

ENDPOINT, KEY, SECRET = (os.environ[name] for name in ("ENDPOINT", "ACCESS_KEY", "SECRET_KEY"))
os.environ.update(AWS_ACCESS_KEY_ID=KEY, AWS_SECRET_ACCESS_KEY=SECRET, AWS_ENDPOINT_URL=ENDPOINT)
os.environ["MLFLOW_S3_ENDPOINT_URL"] = ENDPOINT
os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
for told in ("AWS_REGION", "AWS_DEFAULT_REGION", "AWS_PROFILE"):
    os.environ.pop(told, None)


def table() -> Any:
    import pyarrow

    return pyarrow.table({"id": range(100_000), "name": [f"row {n} ü" for n in range(100_000)]})


def pyarrow_() -> None:
    """A partitioned dataset, read back with a filter: many small files, ranges and a listing."""
    import pyarrow.compute as pc
    import pyarrow.dataset as ds
    from pyarrow import fs

    scheme, address = ENDPOINT.split("://")
    store = fs.S3FileSystem(
        endpoint_override=address,
        scheme=scheme,
        access_key=KEY,
        secret_key=SECRET,
        allow_bucket_creation=True,
        allow_bucket_deletion=True,
    )
    store.create_dir("by-pyarrow")
    parts = table().append_column("day", pc.bit_wise_and(table()["id"], 7))
    ds.write_dataset(parts, "by-pyarrow/events", format="parquet", partitioning=["day"], filesystem=store)
    found = ds.dataset("by-pyarrow/events", partitioning=["day"], filesystem=store)
    assert found.count_rows() == 100_000
    assert found.to_table(filter=ds.field("day") == 3, columns=["id"])["id"].to_pylist()[:2] == [3, 11]
    store.delete_dir("by-pyarrow")


def s3fs_() -> None:
    """Files as on a disk: written in parts, appended to, read from the middle, moved, found by pattern."""
    import s3fs

    store = s3fs.S3FileSystem(key=KEY, secret=SECRET, endpoint_url=ENDPOINT)
    store.mkdir("by-s3fs")
    body = os.urandom(12 << 20)
    with store.open("by-s3fs/a/large", "wb", block_size=5 << 20) as file:
        file.write(body)
    with store.open("by-s3fs/a/large", "ab") as file:
        file.write(b"end")
    with store.open("by-s3fs/a/large") as file:
        file.seek(-4, os.SEEK_END)
        assert file.read() == body[-1:] + b"end"
    store.mv("by-s3fs/a/large", "by-s3fs/b/moved")
    assert store.glob("by-s3fs/*/m*") == ["by-s3fs/b/moved"] and not store.exists("by-s3fs/a/large")
    store.rm("by-s3fs", recursive=True)


def duckdb_() -> None:
    """SQL over Parquet in the store, written and read by DuckDB itself."""
    import duckdb

    # The extension of conda-forge is not signed by the makers of DuckDB.
    sql = duckdb.connect(config={"allow_unsigned_extensions": True})
    extensions = pathlib.Path(sys.prefix, "duckdb/extensions")
    if extensions.exists():
        sql.execute(f"SET extension_directory = '{extensions}'")
    sql.execute("LOAD httpfs")
    scheme, address = ENDPOINT.split("://")
    sql.execute(
        f"CREATE SECRET (TYPE s3, KEY_ID '{KEY}', SECRET '{SECRET}', ENDPOINT '{address}', URL_STYLE 'path', "
        f"USE_SSL {scheme == 'https'})"
    )
    import boto3

    boto3.client("s3", region_name="us-east-1").create_bucket(Bucket="by-duckdb")
    sql.execute(
        "COPY (SELECT range AS id, range % 4 AS part FROM range(100000)) TO 's3://by-duckdb/t' "
        "(FORMAT parquet, PARTITION_BY part)"
    )
    assert sql.sql("SELECT sum(id) FROM 's3://by-duckdb/t/*/*.parquet' WHERE id < 10").fetchone() == (45,)


def mlflow_() -> None:
    """Artifacts of a run: a folder up, listed, down again, deleted."""
    import boto3
    from mlflow.store.artifact.artifact_repository_registry import get_artifact_repository

    boto3.client("s3", region_name="us-east-1").create_bucket(Bucket="by-mlflow")
    run = get_artifact_repository("s3://by-mlflow/1/0a1b/artifacts")
    with tempfile.TemporaryDirectory() as folder:
        model = pathlib.Path(folder, "model")
        model.mkdir()
        (model / "MLmodel").write_text("flavors: {}\n")
        (model / "weights.bin").write_bytes(os.urandom(9 << 20))
        run.log_artifacts(str(model), "model")
        assert [(f.path, f.file_size) for f in run.list_artifacts("model")][1] == ("model/weights.bin", 9 << 20)
        back = pathlib.Path(run.download_artifacts("model", folder + "/"))
        assert (back / "weights.bin").read_bytes() == (model / "weights.bin").read_bytes()
    run.delete_artifacts("model")
    assert run.list_artifacts("model") == []


for tool, use in {"pyarrow": pyarrow_, "s3fs": s3fs_, "duckdb": duckdb_, "mlflow": mlflow_}.items():
    use()
    print(f"ok: {tool}", flush=True)
