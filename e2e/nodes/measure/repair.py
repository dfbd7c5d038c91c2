"""The cases of `links` in which no client moves data: a rebuild and a scrub pass."""

import os
import random
import re
import shutil
import signal
import time
from contextlib import closing
from http.client import HTTPConnection
from typing import TYPE_CHECKING

from failures.store import BINARY, Node
from harness.expect import expect, log, wait
from harness.paths import REPOSITORY
from harness.process import parallel, run

if TYPE_CHECKING:
    from .links import Links

MIB = 1 << 20
TIMEOUT_SECONDS = 600
# The most bytes that a scrub pass may bring into the primary, for each byte of objects.
SCRUB_RATIO_MAX = 0.02
# A new primary begins its first scrub pass after ten seconds.
FIRST_PASS_SECONDS = 12
DAY_SECONDS = 86_400


def fill(links: "Links") -> None:
    """Stores the file in parts, and a quarter as much in objects of 1 MiB, whose shards are inside their records."""
    links.s3.upload_file(str(links.file), "plain", "healed")

    def put(number: int) -> None:
        links.s3.put_object(Bucket="plain", Key=f"healed-{number}", Body=random.randbytes(MIB))

    parallel(put, range(links.size_bytes // MIB // 4), 4)
    until_healed(links.primary)


def metrics(primary: Node, *names: str) -> list[float]:
    """Returns all values of these metrics of the store."""
    with closing(HTTPConnection(primary.address, 9090, timeout=10)) as connection:
        connection.request("GET", "/metrics")
        text = connection.getresponse().read().decode()
    return [float(value) for value in re.findall(rf"(?m)^isthmus_store_(?:{'|'.join(names)})\b\S* (\S+)", text)]


def until_healed(primary: Node) -> None:
    def has_full_redundancy() -> bool:
        values = metrics(primary, "tolerated_drive_failures", "parity_drives")
        return len(values) == 2 and values[0] == values[1]

    wait("every drive has every write", has_full_redundancy, TIMEOUT_SECONDS)


def rebuild(links: "Links") -> None:
    fill(links)
    primary_log = links.primary.data.with_suffix(".log")

    def finished() -> int:
        return primary_log.read_text().count("Drive rebuild finished")

    before = finished()
    with links.counted("rebuild"):
        links.entry.stop(signal.SIGTERM)
        shutil.rmtree(links.entry.drives[0])
        links.entry.drives[0].mkdir()
        links.entry.start()
        # Asking the primary would add to its traffic.
        wait("the drive is rebuilt", lambda: finished() > before, TIMEOUT_SECONDS, 0.2)
    until_healed(links.primary)
    links.verify("plain", "healed")


def scrubbed_drives(primary: Node) -> int:
    return sum(seconds > 0 for seconds in metrics(primary, "drive_scrubbed_timestamp_seconds"))


def scrub(links: "Links") -> None:
    """Moves the nodes' date forward, so that the pass is late and runs at full speed. No client can sign afterwards."""
    fill(links)
    buckets = [bucket["Name"] for bucket in links.s3.list_buckets()["Buckets"]]
    pages = (page for name in buckets for page in links.s3.get_paginator("list_objects_v2").paginate(Bucket=name))
    stored_bytes = sum(listed["Size"] for page in pages for listed in page.get("Contents", []))

    library, offsets = links.file.with_name("clock.so"), links.file.with_name("clock.offsets")
    run("cc", "-O1", "-shared", "-fPIC", "-o", library, REPOSITORY / "e2e/recovery/recovery/clock.c", "-ldl")
    offsets.write_bytes(bytes(16))
    for node in links.store.nodes:
        node.stop(signal.SIGTERM)
    for node in links.store.nodes:
        node.spawn(
            "env",
            f"LD_PRELOAD={library}",
            f"CLOCK_OFFSETS={offsets}",
            BINARY,
            "serve",
            "--only",
            "store",
            "--config",
            node.config,
        )
    links.primary, links.entry, *links.others = links.store.restore()
    until_healed(links.primary)
    time.sleep(FIRST_PASS_SECONDS)

    # A pass that read nothing would cost nothing, so it has to find this.
    shard = max(links.entry.drives[0].glob("data/*/*.shard"), key=os.path.getmtime)
    intact = shard.read_bytes()
    shard.write_bytes(intact[:-1] + bytes([intact[-1] ^ 1]))

    # The count includes the first page of the next pass, which begins at once.
    drives = sum(len(node.drives) for node in links.store.nodes)
    with links.counted("scrub", is_judged=False) as moved:
        with offsets.open("r+b") as file:
            file.write((31 * DAY_SECONDS).to_bytes(8, "little"))
        wait("every drive is scrubbed", lambda: scrubbed_drives(links.primary) == drives, TIMEOUT_SECONDS)
    expect(shard.read_bytes() == intact, f"the pass has not repaired {shard}")

    ratio = moved[links.primary].received_bytes / stored_bytes
    log(f"{'':16} {ratio:.4f} bytes into the primary for each of {stored_bytes / MIB:.0f} MiB of objects")
    expect(ratio <= SCRUB_RATIO_MAX, f"a scrub pass brought over {SCRUB_RATIO_MAX} bytes per byte into the primary")
