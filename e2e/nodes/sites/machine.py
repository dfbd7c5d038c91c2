"""A machine with its own network namespace and disk, whose power can be cut."""

import fcntl
import os
import signal
import struct
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

import boto3
from botocore.config import Config

from failures.store import BINARY, SECRET_KEY, Node
from harness.expect import expect
from harness.process import run
from harness.s3 import translated_errors

DISK_BYTES = 8 << 30
EXT4_IOC_SHUTDOWN = 0x8004587D
EXT4_GOING_FLAGS_NOLOGFLUSH = 2


class Machine(Node):
    def __init__(self, number: int) -> None:
        super().__init__(number)
        self.binary = BINARY
        config = Config(retries={"total_max_attempts": 1}, connect_timeout=2, read_timeout=20, proxies={})
        self.client = boto3.client(
            "s3",
            "us-east-1",
            endpoint_url=f"http://{self.address}:9000",
            aws_access_key_id="test",
            aws_secret_access_key=SECRET_KEY,
            config=config.merge(Config(signature_version="s3v4")),
        )

    def insert_disk(self, directory: Path) -> None:
        """Mounts an empty file system, which holds both the configuration and the drives."""
        self.data = directory / self.name
        self.home = self.data / "site"
        self.image = self.data.with_suffix(".img")
        self.data.mkdir(exist_ok=True)
        with self.image.open("xb") as image:
            image.truncate(DISK_BYTES)
        run("mkfs.ext4", "-q", "-E", "nodiscard,lazy_journal_init=1", self.image)
        self._mount()

    def _mount(self) -> None:
        run("mount", "-o", "loop,noinit_itable", self.image, self.data)

    def discard_disk(self) -> None:
        self.stop()
        run("umount", self.data)
        self.image.unlink()

    def start(self, *options: str | Path) -> None:
        run("ip", "link", "set", self.name, "master", "br0")
        keys = ("ISTHMUS_ACCESS_KEY=test", f"ISTHMUS_SECRET_KEY={SECRET_KEY}")
        self.spawn("env", *keys, self.binary, "serve", self.home, "--listen", f"{self.address}:9000", *options)

    def cut_power(self) -> bool:
        """Stops without a last packet, and drops what was not synced. Returns whether a file was lost that way."""
        self.send(signal.SIGSTOP)
        run("ip", "link", "set", self.name, "nomaster")
        device = run("findmnt", "--noheadings", "--output=SOURCE", "--mountpoint", self.data).strip()
        backing = run("losetup", "--noheadings", "--output=BACK-FILE", device).strip()
        expect(self.image.samefile(backing), f"{self.data} is not the test's own disk")
        canary, content = self.data / os.urandom(8).hex(), b"not synced"
        with canary.open("wb", buffering=0) as file:
            file.write(content)
            fcntl.ioctl(file, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_GOING_FLAGS_NOLOGFLUSH))
        self.stop()
        run("umount", self.data)
        self._mount()
        return not canary.exists() or canary.read_bytes() != content

    def shape(self, rate: str = "", loss_percent: int = 0) -> None:
        """Limits the link in both directions. Without arguments, it is good again."""
        self.limit_link(rate)
        # A sender would notice a packet that its own filter drops, so the bridge drops them.
        table = f"table bridge {self.name}"
        drops = "".join(f"{end} {self.name} numgen random mod 100 < {loss_percent} drop;" for end in ("iif", "oif"))
        chain = f"{table} {{ chain loss {{ type filter hook forward priority 0; {drops} }}; }}" if loss_percent else ""
        run("nft", "-f", "-", stdin=f"add {table}; delete {table}; {chain}\n")

    def isthmus(self, *arguments: str, check: bool = True) -> str:
        return run("env", "--chdir", self.home, self.binary, *arguments, check=check, timeout=150)

    def is_ready(self) -> bool:
        try:
            with closing(HTTPConnection(self.address, 9000, timeout=2)) as connection:
                connection.request("GET", "/minio/health/ready")
                return connection.getresponse().status == 200
        except OSError:
            return False

    def create_versioned(self, bucket: str) -> bool:
        with translated_errors():
            self.client.create_bucket(Bucket=bucket)
            return bool(self.client.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"}))

    def put(self, bucket: str, key: str, body: bytes) -> bool:
        with translated_errors():
            return bool(self.client.put_object(Bucket=bucket, Key=key, Body=body))

    def get(self, bucket: str, key: str) -> bytes:
        with translated_errors():
            return self.client.get_object(Bucket=bucket, Key=key)["Body"].read()
