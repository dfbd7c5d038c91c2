"""Measures sites on MinIO: the cost of idle buckets, and the speed of a backlog beside rclone."""

import os
import time
from contextlib import ExitStack
from pathlib import Path

from harness.expect import expect, log, wait
from harness.process import parallel, run
from recovery import ways
from recovery.s3 import ACCESS_KEY, S3, SECRET_KEY
from recovery.sites import Site

from .member import Replicator
from .servers import Minio


def cpu_seconds(*pids: int) -> float:
    fields = [Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in pids]
    return sum(int(row[11]) + int(row[12]) for row in fields) / os.sysconf("SC_CLK_TCK")


def _on_minio(stack: ExitStack, binary: Path, directory: Path) -> tuple[Replicator, Minio]:
    minio = Minio(stack, directory.with_name(f"minio-{directory.name}"))
    return Replicator(stack, binary, directory, minio.s3, "--store", minio.s3.url), minio


def idle(stack: ExitStack, binary: Path, directory: Path, buckets: int, seconds: int) -> None:
    """Shares empty buckets with a bundled site, and prints their cost for three periods, as the polls slow down."""
    fra, minio = _on_minio(stack, binary, directory / "fra")
    ams = Site(stack, binary, directory / "ams", {})
    parallel(lambda number: fra.s3.writer.create_bucket(Bucket=f"idle-{number}"), range(buckets), 8)
    fra.do(ways.invite(ams, fra))
    fra.do("replicate --all --with ams --no-wait")
    ams.do("replicate --all --with fra --no-wait")
    wait("the peer has every bucket", lambda: len(ams.s3.buckets()) == buckets, 900, 2)
    fra.until_succeeds("status", 900)
    log(f"The buckets are shared. The replicator is process {fra.pid}.")
    for _ in range(3):
        requests, cpu = minio.requests(), cpu_seconds(fra.pid)
        time.sleep(seconds)
        share, requests = (cpu_seconds(fra.pid) - cpu) / seconds, minio.requests() - requests
        log(f"RESULT {share:.1%} of a core, {requests.total() / seconds:.1f} requests/s; in all {dict(requests)}")
    for source, target in ((fra, ams), (ams, fra)):
        _time_write(source, target, f"idle-{buckets - 1}")


def _time_write(source: Site, target: Site, bucket: str) -> None:
    began = time.monotonic()
    source.s3.writer.put_object(Bucket=bucket, Key=source.name)
    wait("an idle link wakes", lambda: target.s3.read(bucket, source.name), 60, 0.1)
    log(f"RESULT a write at {source} was at {target} after {time.monotonic() - began:.1f} s")


def backlog(stack: ExitStack, binary: Path, directory: Path, objects: int, size_bytes: int, rounds: int) -> None:
    """Copies each of several buckets once with each program. Both start without knowing the bucket."""
    (fra, source), (ams, target) = (_on_minio(stack, binary, directory / name) for name in ("fra", "ams"))
    fra.do(ways.invite(ams, fra))

    def with_isthmus(bucket: str) -> str:
        fra.until_succeeds(f"replicate {bucket} --to ams")
        return bucket

    def with_rclone(bucket: str) -> str:
        ends = (remote(source.s3, bucket), remote(target.s3, versioned(target.s3, f"{bucket}-rclone")))
        run("rclone", "--config=", "copy", "--transfers=64", "--metadata", *ends)
        return f"{bucket}-rclone"

    def clocks() -> tuple[float, float, float]:
        own = cpu_seconds(fra.pid, ams.pid) + sum(os.times()[2:4])
        return time.monotonic(), own, cpu_seconds(source.pid, target.pid)

    files = directory / "files"
    files.mkdir()
    for number in range(objects):
        (files / f"{number:07}").write_bytes(os.urandom(size_bytes))
    for number in range(rounds):
        bucket = versioned(source.s3, f"round-{number}")
        run("rclone", "--config=", "copy", "--transfers=16", "--s3-no-head", files, remote(source.s3, bucket))
        for copy in (with_rclone, with_isthmus) if number % 2 else (with_isthmus, with_rclone):
            before, copied, after = clocks(), copy(bucket), clocks()
            expect(_etags(target.s3, copied) == _etags(source.s3, bucket), f"{copied} is incomplete")
            took, own, stores = (end - start for start, end in zip(before, after, strict=True))
            log(f"RESULT {copy.__name__}: {objects / took:.0f} objects/s; CPU {own:.1f} s, and {stores:.1f} s at MinIO")


def versioned(s3: S3, bucket: str) -> str:
    s3.writer.create_bucket(Bucket=bucket)
    s3.writer.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    return bucket


def remote(s3: S3, bucket: str) -> str:
    return f":s3,provider=Minio,endpoint='{s3.url}',access_key_id={ACCESS_KEY},secret_access_key={SECRET_KEY}:{bucket}"


def _etags(s3: S3, bucket: str) -> dict[str, str]:
    pages = s3.reader.get_paginator("list_objects_v2").paginate(Bucket=bucket)
    return {row["Key"]: row["ETag"] for page in pages for row in page.get("Contents", [])}
