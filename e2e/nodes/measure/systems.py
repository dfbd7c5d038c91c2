"""Starts the compared systems. Each has the same drives, half of them for parity, and uses the same namespaces."""

import json
import os
import shutil
import ssl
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
from harness.process import parallel, run

from .traffic import Traffic, sign

if TYPE_CHECKING:
    from mypy_boto3_s3 import S3Client

RESULTS = REPOSITORY / "target/nodes/results"
CERTIFICATES = RESULTS / "https"
MINIO_SETTINGS = (
    "MINIO_ROOT_USER=test",
    f"MINIO_ROOT_PASSWORD={SECRET_KEY}",
    "MINIO_UPDATE=off",
    "MINIO_BROWSER=off",
    "MINIO_CI_CD=on",  # Allows drives on the root file system.
)


def use_https(nodes: list[Node]) -> None:
    """Makes all systems serve HTTPS. MinIO then also encrypts the traffic between its nodes, as isthmus always does."""
    (CERTIFICATES / "CAs").mkdir(parents=True, exist_ok=True)
    key, certificate = CERTIFICATES / "tls.key", CERTIFICATES / "tls.crt"
    names = ",".join(f"IP:{node.address}" for node in nodes)
    request = f"req -x509 -noenc -newkey rsa:2048 -subj /CN=test -addext subjectAltName={names}"
    run("openssl", *request.split(), "-keyout", key, "-out", certificate)
    for source, name in ((key, "private.key"), (certificate, "public.crt"), (certificate, "CAs/public.crt")):
        shutil.copy(source, CERTIFICATES / name)
    Traffic.tls = ssl.create_default_context(cafile=certificate)


def url(address: str) -> str:
    return f"{'https' if Traffic.tls else 'http'}://{address}:9000"


def sdk_client(address: str) -> "S3Client":
    session = boto3.Session("test", SECRET_KEY, region_name="us-east-1")
    verify = str(CERTIFICATES / "tls.crt") if Traffic.tls else None
    return session.client("s3", endpoint_url=url(address), verify=verify, config=Config(proxies={}))


@contextmanager
def empty_drives(store: Store, name: str) -> Iterator[Path]:
    """Configures the nodes in a new directory. Afterwards, stops them and deletes their data."""
    store.create(RESULTS / name)
    for node in store.nodes:
        node.peak_mib = 0
        if Traffic.tls:
            config = json.loads(node.config.read_text())
            config["store"]["s3_tls_dir"] = str(CERTIFICATES)
            node.config.write_text(json.dumps(config))
    try:
        yield RESULTS / name
    finally:
        store.kill()
        parallel(shutil.rmtree, list((RESULTS / name).glob("node?/*")))


def accepts(node: Node, method: str, target: str) -> bool:
    return Traffic([node], 1, iter([sign(method, target)])).run(0.2).succeeded == 1


def start_single(node: Node, drives: int, binary: Path) -> list[Node]:
    node.drives = [node.data / str(slot) for slot in range(drives)]
    node.wipe()
    config = json.loads(node.config.read_text())
    del config["cluster"]
    config["store"]["drives"] = list(map(str, node.drives))
    node.config.write_text(json.dumps(config))
    node.spawn(binary, "serve", "--only", "store", "--config", node.config)
    wait("the store accepts writes", partial(accepts, node, "PUT", "/plain/probe"), 60, 0.2)
    return [node]


def start_minio(nodes: list[Node], binary: Path) -> list[Node]:
    drives = [f"{url(node.address)}{drive}" for node in nodes for drive in node.drives]
    parity = f"MINIO_STORAGE_CLASS_STANDARD=EC:{len(drives) // 2}"
    for node in nodes:
        certificates = CERTIFICATES if Traffic.tls else node.data / "certs"
        node.spawn("env", *MINIO_SETTINGS, parity, binary, "server", "--certs-dir", certificates, *drives)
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
