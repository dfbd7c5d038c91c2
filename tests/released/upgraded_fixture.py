"""Checks that an upgrade destroys nothing: `upgraded_fixture.py OLD_BINARY NEW_BINARY`.

The sites of the fixture f421850 start on that release, and are upgraded one process at a time while clients write.
Then 400 days pass. Every version that a client could read and has not deleted must still be there, except for those
that the fixture's own history windows expire. Needs a C compiler. KEEP=1 leaves the directory of a failed run.
"""

import itertools
import os
import shutil
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

FIXTURES = Path(__file__).resolve().parents[1] / "fixtures"
CLOCK_SOURCE = FIXTURES.parents[1] / "e2e/recovery/recovery/clock.c"
sys.path.insert(0, str(FIXTURES / "0.3.0"))
sys.dont_write_bytecode = True

from fixture_sites import Clock, sha256, workspace  # noqa: E402

DAY = 86_400
# A new expiry only takes note of a bucket in its first scan, and a store distrusts a jump of more than a year.
STEPS_DAYS = (40, 360)
LOAD_PAUSE_SECONDS = 0.4
# The sites that write to these buckets did not send their permanent deletes before the upgrade.
PURGED = {"fra": ("plain", "ordered", "site-forever", "archive"), "ams": ("plain", "ordered", "site-forever")}
# These have history windows. A site scans its buckets by name, so an expiry in the second ends nearly all scans.
WITNESSES = ("history", "site-plain")
# What must not change about a version.
FIELDS = ("is_marker", "sha256", "metadata", "tags", "retention", "legal_hold")


class Place(NamedTuple):
    """One site's copy of a version."""

    site: str
    bucket: str
    key: str
    version_id: str


# Every version and delete marker that clients can read, as the fixture's `describe` returns it.
Contents = dict[Place, Any]


def load_check(binary: Path) -> dict[str, Any]:
    """Returns the definitions of the fixture's check, whose processes run the binary in `BINARY`."""
    directory = FIXTURES / "f421850"
    code = (directory / "check-fixture.sh").read_text().split("<<'PYTHON'\n")[1]
    sys.argv[1:] = [str(directory), str(binary)]
    check: dict[str, Any] = {}
    exec(code[: code.index("\nroot = ")], check)
    return check


def other(site: str) -> str:
    return "ams" if site == "fra" else "fra"


class Sites:
    """fra, and the three nodes of ams. A wrong result is recorded, and the run continues."""

    def __init__(self, check: dict[str, Any], root: Path) -> None:
        shutil.copy(CLOCK_SOURCE, root)
        self._clock = Clock(root, time.time())
        os.environ.update(self._clock.environment)
        self._check = check
        self._until, self._bad, self._say = check["until"], check["bad"], check["say"]
        self._numbers = itertools.count()
        self.processes = check["unpack"](root)
        self.by_name = {"fra": self.processes[0], "ams": self.processes[1]}

    def meet(self) -> None:
        """Starts the sites, and waits until they have exchanged their backlogs."""
        self._check["begin"](*self.processes)
        for site in self.by_name.values():
            self._check["compare"](site, "met", "before the upgrade", wait=True)

    def upgrade(self, name: str, binary: Path) -> None:
        self._check["BINARY"] = str(binary)
        for process in self.processes:
            if process.name == name:
                process.stop()
                process.start()
                self._check["succeeds"](process, "storage status")
                self._say(f"{process.dir.name} is upgraded")

    def flush(self) -> None:
        """Sends a write over every link that is not held. It has then had its chance to send what it must not."""
        self._check["write_on"](self.by_name, "met")

    def read(self) -> Contents:
        contents: Contents = {}
        for name, site in self.by_name.items():
            for bucket in self._check["names"](site):
                # A version may expire between the listing and its read.
                described = self._until(f"{name} serves {bucket}", partial(self._check["describe"], site.s3, bucket))
                contents |= {Place(name, bucket, it["key"], it["version_id"]): it for it in described["versions"]}
        return contents

    def _wrong_copies(self, places: list[Place], exist: bool) -> list[Place]:
        """Returns those that the listings lack although they must exist, or have although they must not."""
        listed = {
            Place(name, bucket, it["key"], it["version_id"])
            for name, bucket in {(place.site, place.bucket) for place in places}
            for it in self.by_name[name].s3.versions(bucket)
        }
        return [place for place in places if (place in listed) != exist]

    def expect_copies(self, places: list[Place], exist: bool, problem: str) -> None:
        for place in self._wrong_copies(places, exist):
            self._bad(f"{problem}: {place}")

    def await_copies(self, places: list[Place], exist: bool, problem: str) -> None:
        try:
            self._until(problem, lambda: not self._wrong_copies(places, exist))
        except AssertionError:
            self.expect_copies(places, exist, problem)

    def put(self, name: str, bucket: str, key: str) -> Place:
        headers, _ = self.by_name[name].s3.call("PUT", f"/{bucket}/{key}", body=os.urandom(100))
        return Place(name, bucket, key, headers["x-amz-version-id"])

    def purge(self, name: str) -> list[Place]:
        """Permanently deletes new versions at a site once they are replicated, and returns the peer's copies."""
        written = [self.put(name, bucket, f"purged/{next(self._numbers)}") for bucket in PURGED[name]]
        copies = [place._replace(site=other(name)) for place in written]
        self.await_copies(copies, True, "a new version is not replicated")
        for place in written:
            self.by_name[name].s3.call("DELETE", f"/{place.bucket}/{place.key}", {"versionId": place.version_id})
        return copies

    @contextmanager
    def load(self, written: dict[Place, str]) -> Iterator[None]:
        """Writes at both sites beside the body, and records the digest of each version for both of its copies.

        The clients repeat a request after 503 or a broken connection. Any other refusal ends the run.
        """
        stop = threading.Event()

        def work(name: str) -> None:
            s3 = self.by_name[name].s3
            flows = [flow for flow in self._check["man"]["flows"]["met"] if flow[0] == name]
            for number, (_, bucket, prefix, there, headers) in enumerate(itertools.cycle(flows)):
                key, data = f"{prefix}load/{name}-{number % 2}", os.urandom(2000)
                version_id = s3.call("PUT", f"/{bucket}/{key}", body=data, headers=headers)[0]["x-amz-version-id"]
                for place in (Place(name, bucket, key, version_id), Place(other(name), there, key, version_id)):
                    written[place] = sha256(data)
                if number % 5 == 0:
                    s3.call("DELETE", f"/{bucket}/{key}")
                if stop.wait(LOAD_PAUSE_SECONDS):
                    return

        with ThreadPoolExecutor(len(self.by_name)) as pool:
            clients = [pool.submit(work, name) for name in self.by_name]
            try:
                yield
            finally:
                stop.set()
        for client in clients:
            client.result()

    def pass_days(self, days: int) -> None:
        """Restarts the sites on a later date, and waits until they have applied all that is due by then."""
        due = [self.put(name, bucket, f"witness-{name}") for name in self.by_name for bucket in WITNESSES]
        for place in due:
            self.put(place.site, place.bucket, place.key)
        self.flush()

        for process in self.processes:
            process.kill()
        self._clock.elapse(days * DAY)
        for process in self.processes:
            process.s3.ahead = self._clock.wall
        self._check["start"](*self.processes)
        self.await_copies(due, False, "no lifecycle scan has removed a version that is due")
        self._say(f"{days} days have passed")

    def compare(self, before: Contents, when: str, may_expire: bool = False) -> Contents:
        """Checks that clients still read all that they read before, and returns what they read now."""
        now = self.read()
        for place, version in before.items():
            if place in now:
                if changed := [field for field in FIELDS if now[place].get(field) != version.get(field)]:
                    self._bad(f"{when}, a version has other {', '.join(changed)}: {place}")
            elif not (may_expire and self._is_due(place, version)):
                self._bad(f"{when}, a version is gone: {place}")
        self._say(f"{when}: {len(before)} versions compared")
        return now

    def _is_due(self, place: Place, version: Any) -> bool:
        """Whether one of the fixture's history windows expires a version."""
        # The rule of site-own keeps the old versions below keep/ for a hundred years.
        has_window = place.bucket in self._check["man"]["expiring"] and not place.key.startswith("keep/")
        # Each flush overwrites the objects of the one before.
        is_replaced = not version["is_latest"] or "after-the-upgrade" in place.key
        return has_window and (is_replaced or version["is_marker"])


def main(check: dict[str, Any], sites: Sites, binary: Path) -> None:
    sites.meet()
    earlier = sites.purge("fra") + sites.purge("ams")
    before = sites.read()
    # These include the permanent deletes that the fixture has made, months ago.
    one_sided = [it for it in before if it.bucket in PURGED["fra"] and it._replace(site=other(it.site)) not in before]
    assert set(earlier) < set(one_sided), "the old release has replicated permanent deletes"

    written: dict[Place, str] = {}
    with sites.load(written):
        sites.upgrade("fra", binary)
        later = sites.purge("fra")
        earlier += sites.purge("ams")
        sites.flush()
        sites.expect_copies(later, True, "a site that cannot undo a permanent delete was sent one")
        sites.upgrade("ams", binary)
        later += sites.purge("fra") + sites.purge("ams")
    sites.await_copies(later, False, "a permanent delete from after the upgrade has not arrived")

    # Not even a repair may spread or undo an earlier delete.
    for name, site in sites.by_name.items():
        for bucket in PURGED[name]:
            site.run(f"rule verify {bucket} --repair")
        if (code := site.run("rule verify plain").returncode) != 1:
            check["bad"](f"clients read different objects in plain, but `rule verify` at {name} exits with {code}")
    sites.flush()
    sites.await_copies(list(written), True, "an acknowledged write has not arrived")
    upgraded = sites.compare(before, "after the upgrade")
    for place, digest in written.items():
        if upgraded.get(place, {}).get("sha256") != digest:
            check["bad"](f"an acknowledged write is lost: {place}")
    check["say"](f"{len(written) // 2} writes were acknowledged during the upgrade")

    for days in STEPS_DAYS:
        sites.pass_days(days)
    sites.flush()
    sites.compare(upgraded, f"after {sum(STEPS_DAYS)} days", may_expire=True)
    sites.expect_copies(earlier, True, "a permanent delete from before the upgrade was sent")
    deleted = [place._replace(site=other(place.site)) for place in (*one_sided, *earlier, *later)]
    sites.expect_copies(deleted, False, "a permanently deleted version is back")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    old_binary, new_binary = (Path(argument).resolve() for argument in sys.argv[1:])
    definitions = load_check(old_binary)
    with workspace() as directory:
        try:
            main(definitions, Sites(definitions, directory), new_binary)
            assert not definitions["wrong"], f"{len(definitions['wrong'])} results are wrong, in {directory}"
        finally:
            for started in definitions["started"]:
                started.kill()
    definitions["say"]("WHOLE")
