"""Adds a recovery window to an existing set-up, and checks for 60 days that it takes nothing that it has not announced.

`adding_windows.py BINARY SEED [RELEASE]` uses the stored data of a release, or else builds set-ups of every kind.
A copy of the sites gets no window, and shows what would have expired anyway.
"""

import random
import re
import shutil
import subprocess
import sys
import time
from collections import Counter, defaultdict
from contextlib import suppress
from pathlib import Path
from urllib.parse import quote

FIXTURES = Path(__file__).resolve().parents[1] / "fixtures"
CLOCK_SOURCE = FIXTURES.parents[1] / "e2e/recovery/recovery/clock.c"
sys.path.insert(0, str(FIXTURES / "0.3.0"))

import fixture_sites  # noqa: E402
from fixture_sites import ADMIN, Clock, Site, free_port, sha256, until, workspace  # noqa: E402

BINARY, SEED, RELEASE = Path(sys.argv[1]).resolve(), int(sys.argv[2]), sys.argv[3:]
DAY = 86_400
# Longer than the delay of a first lifecycle scan.
SCAN_SECONDS = 600
CANARY = "zz-canary"
NEW_SITE = ("--listen", "127.0.0.1:0", "--address", "127.0.0.1", "--drives")
# The digest of each version, by its bucket, key and ID.
Contents = dict[tuple[str, str, str], str]
choose = random.Random(SEED)


def listed(site: Site) -> set[tuple[str, str, str]]:
    """Lists the versions that have data."""
    found = set()
    for bucket in (str(name.text) for name in site.s3.xml("GET", "/").iter("Name")):
        marker = ""
        while True:
            page = site.s3.xml("GET", f"/{bucket}?versions{marker}")
            found |= {(bucket, str(it.findtext("Key")), str(it.findtext("VersionId"))) for it in page.iter("Version")}
            if page.findtext("IsTruncated") != "true":
                break
            key, version = quote(str(page.findtext("NextKeyMarker")), safe=""), page.findtext("NextVersionIdMarker")
            marker = f"&key-marker={key}&version-id-marker={version}"
    return found


def readable(site: Site) -> Contents:
    """Reads every version, except those that need their client's encryption key, or whose delete has just arrived."""
    contents = {}
    for bucket, key, version in until(f"a listing at {site.name}", lambda: listed(site)):
        try:
            contents[bucket, key, version] = sha256(site.s3.call("GET", f"/{bucket}/{quote(key)}?versionId={version}"))
        except AssertionError as error:
            assert re.search(": 40[04] ", str(error)), error
    return contents


def write(site: Site, bucket: str, count: int) -> None:
    for _ in range(count):
        target = f"/{bucket}/key-{choose.randrange(3)}"
        if choose.random() < 0.15:
            site.s3.call("DELETE", target)
        else:
            site.s3.call("PUT", target, choose.randbytes(choose.randrange(1, 3000)))


def migrate(source: Site, site: Site) -> None:
    site.environment |= {"AWS_ACCESS_KEY_ID": ADMIN[0], "AWS_SECRET_ACCESS_KEY": ADMIN[1], "AWS_REGION": "us-east-1"}
    site.run(f"migrate start --from http://127.0.0.1:{source.s3.port} --no-accounts")
    site.succeeds("migrate cutover")
    source.stop()


def build(root: Path, clock: Clock) -> list[str]:
    """Writes months of history under rules, history windows, a quota and a migration. Returns the sites' names."""
    fra, ams, old = (Site(root / name, BINARY, clock) for name in ("fra", "ams", "old"))
    for site in (fra, ams, old):
        site.start(*NEW_SITE, f"{site.name}/drive")
    ams.run(f"peer join {re.findall(r'isthmus1-[^ ]+', fra.run('peer invite ams'))[0]}")

    old.run("bucket add migrated")
    buckets = ["plain", "one-way", "rule-history", "site-history", "local"]
    for bucket in buckets:
        fra.run(f"bucket add {bucket}")
    fra.run("bucket add scratch --no-versioning")
    fra.run("bucket quota scratch --size 1MiB")
    fra.run("replicate plain --with ams")
    fra.run("replicate one-way --to ams")
    fra.run(f"replicate rule-history --with ams --history-window {choose.choice([7, 45, 120])}d")
    shared = f"replicate --all --include site-* --history-window {choose.choice([7, 45, 120])}d --no-wait"
    # With it, the site's window covers only those buckets, and the others get theirs by name.
    if SEED % 2 == 0:
        fra.run(f"{shared} --with ams")
        ams.run(f"{shared} --with fra")

    for days in (choose.randrange(40, 200), choose.randrange(1, 40), 0):
        write(old, "migrated", 5)
        for bucket in [*buckets, "scratch"]:
            write(fra, bucket, 5)
        # Without a window, such a delete stays at this site.
        for bucket in ("plain", "one-way"):
            _, key, version = choose.choice(sorted(it for it in listed(fra) if it[0] == bucket))
            fra.succeeds("rule backlog")
            fra.s3.call("DELETE", f"/{bucket}/{key}?versionId={version}")
        fra.succeeds("rule backlog")
        clock.elapse(days * DAY)

    migrate(old, fra)
    assert len([it for it in listed(fra) if it[0] == "migrated"]) > 3, "the migration has brought no old versions"
    fra.stop()
    ams.stop()
    return ["fra", "ams"]


def unpack(root: Path) -> list[str]:
    """Unpacks a release's data, and returns the names of its sites that run in one process."""
    subprocess.run(["tar", "-xf", next((FIXTURES / RELEASE[0]).glob("*.tar.*")), "-C", root], check=True)
    for inner in root.glob("*.tar.xz"):
        subprocess.run(["tar", "-xf", inner, "-C", root], check=True)
    return [name for name in ("fra", "ams") if (root / name).exists()]


def confirm(site: Site) -> None:
    for group in set(re.findall(r"group ([\w-]+):", site.run("failover status", check=False))):
        site.run(f"failover confirm --group {group}", check=False)


def resume(sites: list[Site]) -> None:
    """Does what sites wait for that were stopped while they were active, or while a link was held."""
    for site in sites:
        confirm(site)
        for link in site.report("status")["links"]:
            if link["suspended"]:
                site.run(f"rule resume {link['rule']}", check=False)
    for site in sites:
        listed(site)


def start_copy(source: Path, names: list[str], target: Path, clock: Clock) -> list[Site]:
    """Starts a copy of the sites on ports of its own."""
    target.mkdir()
    subprocess.run(["cp", "-a", *(source / name for name in names), target], check=True)
    ports: dict[str, int] = defaultdict(free_port)
    for file in target.rglob("*.yaml"):
        file.write_text(re.sub(r"(?<=127\.0\.0\.1:)\d+", lambda old: str(ports[old[0]]), file.read_text()))

    sites = [Site(target / name, BINARY, clock) for name in names]
    for site in sites:
        user = re.findall(r'access_key: "?(\w+)', (site.dir / "site.yaml").read_text())[0]
        site.s3.key = fixture_sites.ADMIN = (user, (site.dir / "secret-key").read_text().strip())
        site.start()
    until("the sites to take clients", lambda: resume(sites))

    # A site whose peer has several nodes runs without it, and must accept writes.
    if names == ["ams"] and sites[0].run("failover status", check=False).startswith("STANDBY"):
        sites[0].succeeds("failover force --lost fra")
    return sites


def add_windows(site: Site) -> str:
    """Gives the site a window, and some buckets windows of their own. Returns the output."""
    window = f"--recovery-window {choose.choice([7, 30, 45])}d"
    output = site.run(f"replicate --all {window}")
    own = ["--recovery-window 1d", "--recovery-window 90d", "--recovery-window none", "--history-window forever"]
    protected = [it["bucket"] for it in site.report("status")["recoverable"]["buckets"] if it["days"]]
    for bucket in sorted({bucket for bucket, _, _ in listed(site)}):
        if bucket not in protected:
            output += site.run(f"replicate {bucket} {window}")
        if choose.random() < 0.3:
            option = choose.choice(own)
            # A replicated bucket refuses `none`.
            output += site.run(f"replicate {bucket} {option}", check=not option.endswith("none"))
    print(f"At {site.name}:\n{output}")
    return output


def count_canaries(site: Site) -> Counter[str]:
    return Counter(key for bucket, key, _ in listed(site) if bucket == CANARY)


def plant_canaries(sites: list[Site]) -> None:
    """Overwrites an object under a window. Its expiry shows that a site has scanned its buckets after 45 days."""
    for site in sites:
        site.run(f"replicate {CANARY} --recovery-window 45d")
    for site in sites:
        # A standby gets the canary of the active site.
        with suppress(AssertionError):
            site.run(f"bucket add {CANARY} --no-versioning", check=False)
            for _ in range(2):
                site.s3.call("PUT", f"/{CANARY}/{site.name}", b"canary")
    until("the canaries", lambda: all(2 in count_canaries(site).values() for site in sites))
    # A release's data can have a history window of a hundred years.
    for site in sites if RELEASE else []:
        site.run(f"replicate {CANARY} --history-window 45d")


def announced(output: str, bucket: str) -> int:
    """Returns how many old versions of a bucket the last command that counted them has said will go."""
    lines = re.findall(rf"(?m)^\w+  {re.escape(bucket)}: .*\d+ old version.*", output)
    return sum(map(int, re.findall(r"(\d+) old versions? \(\S+\) will (?:be deleted|expire)", "".join(lines[-1:]))))


def check(site: Site, outputs: list[str], lost: set[tuple[str, str, str]]) -> None:
    """`lost` are the versions that only the site with the window has lost. A peer can set a bucket's window too."""
    for bucket in {bucket for bucket, _, _ in lost}:
        versions = {it for it in lost if it[0] == bucket}
        most = max(announced(it, bucket) for it in outputs)
        assert len(versions) <= most, f"{site.name} has lost {sorted(versions)}"


def main(root: Path) -> None:
    shutil.copy(CLOCK_SOURCE, root)
    clock = Clock(root, time.time())
    (root / "source").mkdir()
    names = unpack(root / "source") if RELEASE else build(root / "source", clock)
    sites, controls = (start_copy(root / "source", names, root / name, clock) for name in ("window", "control"))

    before = [readable(site) for site in sites]
    assert all(before), "a site has nothing to lose"
    outputs = [add_windows(site) for site in sites]
    plant_canaries(sites)

    def has_scanned() -> bool:
        clock.elapse(SCAN_SECONDS)
        time.sleep(1)
        # Each step of the clock counts as a pause, after which no member confirms the role of a site that runs alone.
        for site in sites + controls if len(names) == 1 else []:
            confirm(site)
        return all(set(count_canaries(site).values()) == {1} for site in sites)

    def has_kept_all() -> None:
        has_scanned()
        for site, control, had in zip(sites, controls, before, strict=True):
            has, anyway = listed(site), had.keys() - listed(control)
            check(site, outputs, had.keys() - has - anyway)

    for days in (0, 10, 25, 25):
        clock.elapse(days * DAY)
        time.sleep(1)
        until("the sites to keep what they have not announced", has_kept_all)
    until("the windows to expire what was overwritten under them", has_scanned)
    until("the sites to keep what they have not announced", has_kept_all)
    for site, had in zip(sites, before, strict=True):
        has = readable(site)
        assert all(had[version] == has[version] for version in had.keys() & has.keys()), f"{site.name} has other data"
        print(f"{site.name} still has {len(had.keys() & has.keys())} of {len(had)} versions")


with workspace() as directory:
    main(directory)
