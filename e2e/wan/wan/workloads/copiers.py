"""Sets up the compared systems. Each takes files at the source, and brings them to the destination."""

import base64
import filecmp
import os
import re
import time
from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path

from harness.expect import expect, wait

from ..client import BUCKET, Stream, put_parts, request, respond
from ..host import Host
from ..network import Network
from ..objects import KIB, MIB
from ..systems import create_bucket, start_minio_sites, wait_for_s3
from .data import File

# The AWS CLI uploads a larger file in parts of this size.
PART_BYTES = 8 * MIB
# New sites exchange their settings and compare their buckets meanwhile.
SETTLE_SECONDS = 3
ENCRYPTION = (
    b'<ServerSideEncryptionConfiguration xmlns="http://s3.amazonaws.com/doc/2006-03-01/"><Rule>'
    b"<ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault>"
    b"</Rule></ServerSideEncryptionConfiguration>"
)


def paced(chunks: Iterable[bytes], bytes_per_second: float | None) -> Iterator[bytes]:
    """Yields each chunk when a program that produces data at this rate would have finished it."""
    due = time.monotonic()
    for chunk in chunks:
        if bytes_per_second:
            due += len(chunk) / bytes_per_second
            time.sleep(max(0, due - time.monotonic()))
        yield chunk


class Copier(ABC):
    def __init__(self, network: Network, binary: Path) -> None:
        self.network = network
        self.source, self.destination = network.hosts
        self.binary = binary

    @abstractmethod
    def start(self) -> None:
        """Starts the servers."""

    @abstractmethod
    def put(self, file: File) -> None:
        """Writes a file at the source."""

    @abstractmethod
    def missing(self) -> list[File]:
        """Returns the files that have been written, and are not at the destination yet."""

    @abstractmethod
    def verify(self) -> int:
        """Compares the destination with what was written, and returns the number of files."""


class Sites(Copier):
    """Two S3 servers that replicate a versioned bucket."""

    def __init__(self, network: Network, binary: Path) -> None:
        super().__init__(network, binary)
        self._versions: dict[str, File] = {}
        self._is_encrypted = False

    def wait_for_bucket(self) -> None:
        wait("the bucket is shared", partial(request, self.destination, "GET", f"/{BUCKET}?versioning="), 60, 0.1)
        time.sleep(SETTLE_SECONDS)

    def encrypt(self) -> None:
        request(self.source, "PUT", f"/{BUCKET}?encryption=", [ENCRYPTION])
        self._is_encrypted = True
        time.sleep(SETTLE_SECONDS)

    def put(self, file: File) -> None:
        if file.size > PART_BYTES:
            self.put_in_parts(file)
        else:
            self.put_whole(file)

    def put_in_parts(self, file: File, bytes_per_second: float | None = None) -> None:
        parts = ([part] for part in paced(file.chunks(PART_BYTES), bytes_per_second))
        self._note(put_parts(self.source, f"/{BUCKET}/{file.key}", parts), file)

    def put_whole(self, file: File, bytes_per_second: float | None = None) -> None:
        body = Stream(file.size, paced(file.chunks(256 * KIB), bytes_per_second))
        with respond(self.source, "PUT", f"/{BUCKET}/{file.key}", body) as response:
            self._note(response.headers.get("x-amz-version-id", "null"), file)

    def _note(self, version: str, file: File) -> None:
        expect(version not in self._versions, f"{file.key} got no version ID of its own")
        self._versions[version] = file

    def missing(self) -> list[File]:
        """Uses a listing, because a HEAD could be proxied to the other site."""
        listed = re.findall("<VersionId>(.*?)<", request(self.destination, "GET", f"/{BUCKET}?versions="))
        return [file for version, file in self._versions.items() if version not in listed]

    def verify(self) -> int:
        """Reads the copies once the source is gone, and so cannot answer in the destination's place."""
        self.source.kill()
        for version, file in self._versions.items():
            with respond(self.destination, "GET", f"/{BUCKET}/{file.key}?versionId={version}") as response:
                is_equal = all(response.read(len(chunk)) == chunk for chunk in file.chunks()) and not response.read()
                is_encrypted = "x-amz-server-side-encryption" in response.headers
            expect(is_equal, f"{file.key} has the wrong content at the destination")
            expect(is_encrypted == self._is_encrypted, f"{file.key} has the wrong encryption at the destination")
        return len(self._versions)


class Isthmus(Sites):
    """Two sites share all buckets, in commit order."""

    def command(self, host: Host, *arguments: str) -> str:
        return host.run(self.binary, *arguments, "--site", host.data)

    def start(self) -> None:
        for host in self.network.hosts:
            host.spawn(self.binary, "serve", host.data, "--name", host.name, "--address", host.address, "--encryption")
            wait_for_s3(host)
            wait(f"the {host.name} takes commands", partial(self.command, host, "status"), 30, 0.2)
        invitation = self.command(self.source, "peer", "invite", "destination", "--all", "--recovery-window", "30d")
        self.command(self.destination, "peer", "join", re.findall(r"isthmus1-\S+", invitation)[0], "--all")
        create_bucket(self.source)
        self.wait_for_bucket()

    def limit(self, bytes_per_second: int) -> None:
        self.command(self.source, "peer", "set", "destination", "--bandwidth-limit", str(bytes_per_second))
        time.sleep(SETTLE_SECONDS)


class Minio(Sites):
    """MinIO's site replication."""

    def start(self) -> None:
        os.environ["MINIO_KMS_SECRET_KEY"] = f"bench:{base64.b64encode(os.urandom(32)).decode()}"
        start_minio_sites(self.network)
        self.wait_for_bucket()


class Rsync(Copier):
    """`rsync -z` replaces the previous file, so it always has the right basis."""

    OPTIONS: tuple[str, ...] = ("--compress", "--ignore-times")

    def start(self) -> None:
        self._copied = 0
        directory = self.destination.data
        directory.mkdir()
        configuration = directory.with_suffix(".conf")
        configuration.write_text(f"reverse lookup = no\n[{BUCKET}]\npath = {directory}\nread only = no\nuid = 0\n")
        self.destination.spawn("rsync", "--daemon", "--no-detach", f"--config={configuration}")
        wait("rsync listens", partial(self.destination.run, "rsync", "rsync://127.0.0.1"), 30, 0.1)

    def put(self, file: File) -> None:
        self.source.run("rsync", *self.OPTIONS, file.path, f"rsync://{self.destination.address}/{BUCKET}/copy")
        filecmp.clear_cache()
        is_equal = filecmp.cmp(file.path, self.destination.data / "copy", shallow=False)
        expect(is_equal, f"{file.key} has the wrong content at the destination")
        self._copied += 1

    def missing(self) -> list[File]:
        return []

    def verify(self) -> int:
        """`put` has compared each copy, before the next one replaced it."""
        return self._copied


class Compression(Rsync):
    """`rsync -z --whole-file` shows what compression alone saves."""

    OPTIONS = (*Rsync.OPTIONS, "--whole-file")


COPIERS: dict[str, type[Copier]] = {"isthmus": Isthmus, "minio": Minio, "rsync": Rsync, "compression": Compression}
