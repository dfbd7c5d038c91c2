"""Checks that after more than 37 days only the old versions that nobody has asked for have expired.

`requested_versions.py BINARY [OPTION...]` passes the options to the invitation of two sites that share all buckets.
"""

import re
import shutil
import sys
import time
from pathlib import Path

FIXTURES = Path(__file__).resolve().parents[1] / "fixtures"
CLOCK_SOURCE = FIXTURES.parents[1] / "e2e/recovery/recovery/clock.c"
sys.path.insert(0, str(FIXTURES / "0.3.0"))

from fixture_sites import Clock, Site, equal, until, workspace  # noqa: E402

BINARY, OPTIONS = Path(sys.argv[1]).resolve(), " ".join(sys.argv[2:])
DAY = 86_400
# A site's first pass over a bucket only schedules the next one, for midnight.
STEP_SECONDS = DAY // 4
ENABLED = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
# A client asks for the versions of `state`, and the administrator of one site for those of `documents`. The sites scan
# their buckets in this order, so the last one shows that they have passed the others.
BUCKETS = ("documents", "state", "uploads")


def contents(site: Site, bucket: str) -> list[bytes]:
    """Reads all versions of a bucket, the newest first."""
    versions = site.s3.xml("GET", f"/{bucket}?versions").iter("Version")
    return [site.s3.call("GET", f"/{bucket}/file?versionId={it.findtext('VersionId')}") for it in versions]


def main(root: Path) -> None:
    shutil.copy(CLOCK_SOURCE, root)
    clock = Clock(root, time.time())
    sites = fra, ams = [Site(root / name, BINARY, clock) for name in ("fra", "ams")]
    for site in sites:
        site.start("--listen", "127.0.0.1:0", "--address", "127.0.0.1", "--drives", f"{site.name}/drive")
    token = re.findall(r"isthmus1-\S+", fra.run(f"peer invite ams --all {OPTIONS}"))[0]
    ams.run(f"peer join {token} --all")

    for bucket in BUCKETS:
        fra.s3.call("PUT", f"/{bucket}")
        for body in (b"1", b"2"):
            fra.s3.call("PUT", f"/{bucket}/file", body)
    until("the replicas", lambda: equal([contents(ams, it) for it in BUCKETS], [[b"2", b"1"]] * 3))
    ams.s3.call("PUT", "/state?versioning", ENABLED)
    fra.run("replicate documents --history-window forever")

    def reported() -> list[str | None]:
        return [site.s3.xml("GET", f"/{it}?versioning").findtext("Status") for site in sites for it in BUCKETS]

    def has_scanned() -> None:
        clock.elapse(STEP_SECONDS)
        time.sleep(1)
        equal([contents(site, "uploads") for site in sites], [[b"2"]] * 2)

    until("both sites to report what was asked for", lambda: equal(reported(), ["Enabled", "Enabled", None] * 2))
    clock.elapse(37 * DAY)
    until("the expiry of what nobody has asked for", has_scanned)
    for site in sites:
        equal([contents(site, it) for it in BUCKETS], [[b"2", b"1"], [b"2", b"1"], [b"2"]])
    ams.shows("status", r"HISTORY .*state.*isthmus bucket expire")


with workspace() as directory:
    main(directory)
