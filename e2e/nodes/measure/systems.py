"""Starts the compared systems. Each has eight drives with parity 4, and uses the same namespaces."""

import json
import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import boto3
from botocore.config import Config

from failures.store import BUCKETS, SECRET_KEY, Node, Store
from harness.expect import wait
from harness.paths import REPOSITORY
from harness.process import parallel

from .traffic import Traffic, sign

if TYPE_CHECKING:
    from mypy_boto3_s3 import S3Client

RESULTS = REPOSITORY / "target/nodes/results"
MINIO_SETTINGS = (
    "MINIO_ROOT_USER=test",
    f"MINIO_ROOT_PASSWORD={SECRET_KEY}",
    "MINIO_STORAGE_CLASS_STANDARD=EC:4",
    "MINIO_UPDATE=off",
    "MINIO_BROWSER=off",
    "MINIO_CI_CD=on",  # Allows drives on the root file system.
)


def sdk_client(address: str) -> "S3Client":
    session = boto3.Session("test", SECRET_KEY, region_name="us-east-1")
    return session.client("s3", endpoint_url=f"http://{address}:9000", config=Config(proxies={}))


@contextmanager
def empty_drives(store: Store, name: str) -> Iterator[Path]:
    """Configures the nodes in a new directory. Afterwards, stops them and deletes their data."""
    store.create(RESULTS / name)
    for node in store.nodes:
        node.peak_mib = 0
    try:
        yield RESULTS / name
    finally:
        store.kill()
        parallel(shutil.rmtree, list((RESULTS / name).glob("node?/*")))


def accepts(node: Node, method: str, target: str) -> bool:
    return Traffic([node], 1, iter([sign(method, target)])).run(0.2).succeeded == 1


def start_single(node: Node, binary: Path) -> list[Node]:
    node.drives = [node.data / str(slot) for slot in range(8)]
    node.wipe()
    config = json.loads(node.config.read_text())
    del config["cluster"]
    config["store"]["drives"] = list(map(str, node.drives))
    node.config.write_text(json.dumps(config))
    node.spawn(binary, "store", "--config", node.config)
    wait("the store accepts writes", partial(accepts, node, "PUT", "/plain/probe"), 60, 0.2)
    return [node]


def start_minio(nodes: list[Node], binary: Path) -> list[Node]:
    drives = [f"http://{node.address}:9000{drive}" for node in nodes for drive in node.drives]
    for node in nodes:
        node.spawn("env", *MINIO_SETTINGS, binary, "server", "--certs-dir", node.data / "certs", *drives)
    for node in nodes:
        wait(f"MinIO on {node.name} is ready", partial(accepts, node, "GET", "/"), 60, 0.5)
    client = sdk_client(nodes[0].address)
    for bucket in BUCKETS:
        client.create_bucket(Bucket=bucket)
    client.put_bucket_versioning(Bucket="versioned", VersioningConfiguration={"Status": "Enabled"})
    for node in nodes:
        wait(f"MinIO on {node.name} accepts writes", partial(accepts, node, "PUT", "/plain/probe"), 60, 0.5)
    return nodes


def cpu_seconds(node: Node) -> float:
    if not node.process:
        return float("nan")
    fields = Path(f"/proc/{node.process.pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def peak_memory(nodes: list[Node]) -> str:
    return "peak memory " + "/".join(str(node.update_peak_mib()) for node in nodes) + " MiB"
