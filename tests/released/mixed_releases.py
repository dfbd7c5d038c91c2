"""Upgrades two sites one process at a time, and rolls them back: `mixed_releases.py PREVIOUS_BINARY BINARY`.

fra has three nodes, and ams a separate store and replicator. In every combination of releases, both sites must
replicate objects, buckets and users, and answer the commands that involve the other one. The processes restart with the
command lines of the previous release's systemd unit and manifests. Two other sites then do the same for the
read-only copies of users, two more set up buckets with each other, and two that were set up without any option are
upgraded one after the other. KEEP=1 leaves the directory of a failed run.
"""

import itertools
import os
import re
import shlex
import subprocess
import sys
import tarfile
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.path.insert(0, str(HERE.parent / "fixtures/0.3.0"))
sys.dont_write_bytecode = True

from fixture_sites import ADMIN, Clock, Site, describe, equal, free_port, until, workspace  # noqa: E402

# Larger than a shard in the commit log, and than a chunk between sites.
LARGE_BYTES = 9 << 20
TAGS = b"<Tagging><TagSet><Tag><Key>team</Key><Value>web</Value></Tag></TagSet></Tagging>"
USER_SECRET = "the-secret-of-a-copied-user"
rounds = itertools.count(1)
user_numbers = itertools.count(1)


def shipped(path: str, pattern: str) -> str:
    """Returns a part of a manifest of the previous release."""
    (archive,) = HERE.glob("promised/*.tar.xz")
    with tarfile.open(archive) as tar:
        file = tar.extractfile(f"manifests/{path}")
        assert file, f"{archive} lacks {path}"
        return str(re.findall(pattern, file.read().decode())[0])


def unit_command() -> list[str]:
    return shlex.split(shipped("systemd/isthmus@.service", r"ExecStart=(.*)").replace("$$", "$"))


def pod_command(role: str) -> list[str]:
    return ["isthmus", *shipped(f"base/{role}.yaml", r"args: \[(.*)\]").replace("/etc/isthmus/", "").split(", ")]


class SystemClock(Clock):
    def __init__(self) -> None:
        self.environment, self.wall = {}, 0


class Process(Site):
    """A process in a site's directory. Its commands use the same binary as it does."""

    def __init__(self, directory: Path, binary: Path, role: str = "") -> None:
        super().__init__(directory, binary, SystemClock())
        self.name = f"{self.name}-{role}" if role else self.name
        self.log = directory.with_name(f"{self.name}.log")
        self.command = pod_command(role) if role else unit_command()

    def spawn(self, command: list[str]) -> None:
        programs = Path(self.dir.parent, "bin", self.name)
        programs.mkdir(parents=True, exist_ok=True)
        (programs / "isthmus").unlink(missing_ok=True)
        (programs / "isthmus").symlink_to(self.binary)

        keys = {"ISTHMUS_ACCESS_KEY": ADMIN[0], "ISTHMUS_SECRET_KEY": ADMIN[1]}
        environment = self.environment | keys | {"PATH": f"{programs}:{os.defpath}"}
        directory = self.dir if self.dir.exists() else self.dir.parent
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(command, cwd=directory, env=environment, stdout=log, stderr=log)

    def create(self, *options: str) -> None:
        self.spawn(["isthmus", "serve", self.dir.name, "--listen", "127.0.0.1:0", "--address", "127.0.0.1", *options])

    def wait_for_s3(self) -> None:
        self.shows("status", "HEALTHY|DEGRADED")
        configuration = "".join(file.read_text() for file in self.dir.glob("*.yaml"))
        self.s3.port = int(re.findall(r"s3_listen: \S+:(\d+)", configuration)[0])

    def install(self, binary: Path) -> None:
        self.stop()
        self.binary = binary
        self.spawn(self.command)


def create_sites(nodes: list[Process], ams: Process) -> None:
    first = nodes[0]
    addresses = ",".join(f"127.0.0.1:{free_port()}" for _ in nodes)
    first.create("--name", "fra", "--node", first.name, "--nodes", addresses)
    until("the first node's directory", (first.dir / "store.yaml").exists)
    token = subprocess.check_output([first.binary, "serve", first.dir, "--print-token"], text=True).strip()
    for node in nodes[1:]:
        node.create("--token", token, "--node", node.name)
    ams.create()
    for process in (*nodes, ams):
        process.wait_for_s3()

    invitation = first.succeeds("peer invite ams --all --recovery-window 30d")
    ams.run(f"peer join {re.findall(r'isthmus1-[^ ]+', invitation)[0]} --all --recovery-window 30d")
    first.succeeds("failover allow")
    ams.succeeds("failover allow")


def separate(site: Process) -> tuple[Process, Process]:
    """Stops a site, and starts its store and its replicator as two processes."""
    site.stop()
    domain, api = "ams.isthmus.internal", f"127.0.0.1:{free_port()}"
    certificates = ["tools", "certs", "refs/secrets", "--trust-domain", domain, "--site", "ams=127.0.0.1"]
    subprocess.run([site.binary, *certificates], cwd=site.dir, check=True, stdout=subprocess.DEVNULL)
    resource = site.dir / "rules/site.yaml"
    text = resource.read_text().replace("127.0.0.1:9001", api)
    resource.write_text(text.replace("apiTlsSecretRef: {name: own-tls}", "apiTlsSecretRef: {name: ams}"))

    of_store, key, of_replicator = (site.dir / "site.yaml").read_text().partition("rules_dir:")
    (site.dir / "site.yaml").unlink()
    (site.dir / "replicator.yaml").write_text(key + of_replicator)
    (site.dir / "store.yaml").write_text(
        f'{of_store}origin: ams\nadmin_listen: "127.0.0.1:0"\napi:\n  listen: "{api}"\n'
        f'  tls_dir: refs/secrets/ams/store\n  clients: ["spiffe://{domain}/site/ams/replicator"]\n'
    )

    store, replicator = (Process(site.dir, site.binary, role) for role in ("store", "replicator"))
    for process in (store, replicator):
        process.install(site.binary)
    replicator.s3 = site.s3
    return store, replicator


def write(site: Process, name: str) -> None:
    """Creates a bucket and a user, with each kind of change that a link sends."""
    site.succeeds(f"bucket add {name}")
    site.succeeds(f"user add {name} --policy readonly")
    for method, target, body in [
        ("PUT", "small", b"first"),
        ("PUT", "small", b"second"),
        ("PUT", "small?tagging", TAGS),
        ("PUT", "large", os.urandom(LARGE_BYTES)),
        ("PUT", "deleted", b"deleted"),
        ("DELETE", "deleted", b""),
    ]:
        until(f"{method} {name}/{target}", lambda: site.s3.call(method, f"/{name}/{target}", body))  # noqa: B023


def exchange(active: Process, standby: Process, standby_name: str) -> None:
    """Writes at the active site, and makes the other one active once it has everything."""
    name = f"round-{next(rounds)}"
    write(active, name)
    oldest = describe(active.s3, name)[-1]
    active.s3.call("DELETE", f"/{name}/{oldest['Key']}?versionId={oldest['VersionId']}")

    until(f"{name} at {standby_name}", lambda: equal(describe(standby.s3, name), describe(active.s3, name)))
    standby.succeeds(f"user show {name}")
    active.succeeds(f"rule verify site:{name}:{standby_name} --content")
    active.succeeds(f"peer verify {standby_name}")
    active.succeeds(f"object locate {name}/large")
    standby.succeeds(f"object who-deleted {name}/deleted")
    active.succeeds(f"failover switch {standby_name}")


def main(previous: Path, current: Path, root: Path) -> None:
    nodes = [Process(root / f"node{number}", previous) for number in (1, 2, 3)]
    ams = Process(root / "ams", previous)
    create_sites(nodes, ams)

    def check(what: str, primary: Process) -> None:
        """Both sites are written to. At fra, the requests arrive at a node that must forward them."""
        began = time.monotonic()
        primary.succeeds(f"storage move-primary {primary.name}")
        fra = nodes[nodes.index(primary) - 1]
        for site in (fra, ams):
            site.shows("status", "^HEALTHY")
        fra.succeeds("failover switch fra")
        exchange(fra, ams, "ams")
        exchange(ams, fra, "fra")
        print(f"passed in {time.monotonic() - began:.0f} s: {what}", flush=True)

    def install_on(machines: list[Process], binary: Path) -> None:
        for machine in machines:
            machine.install(binary)
            machine.shows("status", "^HEALTHY")

    install_on([ams], current)
    check("a new site, started by the previous unit, with a previous peer", nodes[0])

    install_on([ams], previous)
    install_on(nodes[:1], current)
    check("a new primary among previous nodes, with a previous peer", nodes[0])
    check("a previous primary behind a new node", nodes[1])

    install_on(nodes[1:], current)
    store, ams = separate(ams)
    store.install(current)
    check("a new store with a previous replicator", nodes[2])

    store.install(previous)
    ams.install(current)
    check("a previous store with a new replicator", nodes[2])

    install_on([ams, *nodes], previous)
    check("the previous release, on what the new one has written", nodes[0])
    until("equal sites", lambda: equal(ams.contents(), nodes[0].contents()))


def add_user(site: Process) -> str:
    name = f"user-{next(user_numbers)}"
    secret = site.dir.parent / "secret"
    secret.write_text(USER_SECRET)
    site.succeeds(f"user add {name} --policy readwrite --access-key {name} --secret-key-file {secret}")
    return name


def until_answered(site: Process, user: str, status: int) -> None:
    client = site.client((user, USER_SECRET))
    until(f"status {status} for {user} at {site.name}", lambda: client.call("GET", "/", status=status))


def check_revocations(giver: Process, taker: Process) -> None:
    """Checks that new users arrive, that the taker cannot change them, and that each kind of revocation follows."""
    users = {command: add_user(giver) for command in ("user disable", "user remove", "key disable")}
    for user in users.values():
        until_answered(taker, user, 200)

    for command, user in users.items():
        taker.run(f"{command} {user}", check=False)
        for site in (taker, giver):
            site.client((user, USER_SECRET)).call("GET", "/")

    for command, user in users.items():
        giver.succeeds(f"{command} {user}")
    for user in users.values():
        until_answered(taker, user, 403)


def check_copied_users(previous: Path, current: Path, root: Path) -> None:
    """Each site gives its users to the other. They have no SiteReplication, whose accounts would replace the copies."""
    fra, ams = Process(root / "fra", previous), Process(root / "ams", previous)
    for site in (fra, ams):
        site.create()
        site.wait_for_s3()
    invitation = fra.succeeds("peer invite ams")
    ams.run(f"peer join {re.findall(r'isthmus1-[^ ]+', invitation)[0]}")
    fra.succeeds("peer allow ams give-users take-users")
    ams.succeeds("peer allow fra give-users take-users")

    kept, revoked = add_user(fra), add_user(fra)
    for user in (kept, revoked):
        until_answered(ams, user, 200)
    store, ams = separate(ams)

    # The stored copies must work from the first request after an upgrade, although the giver is down.
    ams.stop()
    store.stop()
    fra.succeeds(f"user remove {revoked}")
    fra.stop()
    for process in (store, ams):
        process.install(current)
    until("the store of ams", lambda: ams.s3.call("GET", "/"))
    ams.client((kept, USER_SECRET)).call("GET", "/")
    fra.install(previous)
    until_answered(ams, revoked, 403)
    print("passed: stored copies of users, and a revocation from before the upgrade", flush=True)

    for what, binaries in [
        ("a new site with a previous peer", (previous, current, current)),
        ("a new store with a previous replicator", (current, current, previous)),
        ("a previous store with a new replicator", (current, previous, current)),
    ]:
        for process, binary in zip((fra, store, ams), binaries, strict=True):
            if process.binary != binary:
                process.install(binary)
        check_revocations(fra, ams)
        check_revocations(ams, fra)
        print(f"passed: copied users, for {what}", flush=True)

    until_answered(ams, kept, 200)
    ams.succeeds("peer deny fra take-users")
    until_answered(ams, kept, 403)
    until_answered(fra, kept, 200)
    print("passed: the copies go with takeUsers", flush=True)


def check_set_up(previous: Path, current: Path, root: Path) -> None:
    """Each site sets up a bucket with the other: a new one, and one that both have, which takes a command at each."""
    fra, ams = Process(root / "fra", previous), Process(root / "ams", current)
    for site in (fra, ams):
        site.create()
        site.wait_for_s3()
    invitation = fra.succeeds("peer invite ams")
    ams.run(f"peer join {re.findall(r'isthmus1-[^ ]+', invitation)[0]}")

    cases = itertools.product([(fra, ams), (ams, fra)], ["", "--recovery-window 30d"], [False, True])
    for number, ((first, second), options, is_at_both) in enumerate(cases):
        bucket = f"set-up-{number}"
        first.succeeds(f"bucket add {bucket}")
        if is_at_both:
            second.succeeds(f"bucket add {bucket}")
            first.run(f"replicate {bucket} --with {second.name} {options}", check=False)
            second.run(f"replicate {bucket} --with {first.name} {options}")
        else:
            first.run(f"replicate {bucket} --with {second.name} {options}")

        for writer, reader in ((first, second), (second, first)):
            target = f"/{bucket}/{writer.name}"
            writer.s3.call("PUT", target, b"hello")
            until(f"{target} at {reader.name}", lambda: reader.s3.call("GET", target))  # noqa: B023
    print("passed: setting up buckets with a previous peer, in both roles", flush=True)


def purge(site: Process, peer: Process, bucket: str) -> str:
    """Writes a new bucket, and permanently deletes an object once the peer has it. Returns the version's target."""
    write(site, bucket)
    until(f"{bucket} at {peer.name}", lambda: equal(describe(peer.s3, bucket), describe(site.s3, bucket)))
    (version,) = (it for it in describe(site.s3, bucket) if it["Key"] == "large")
    target = f"/{bucket}/large?versionId={version['VersionId']}"
    site.s3.call("DELETE", target)
    return target


def check_withheld(site: Process, peer: Process, target: str) -> None:
    """Checks that a later write reaches the peer, and that neither the link nor a repair sends the permanent delete."""
    bucket, data = target.split("/")[1], os.urandom(100)
    site.s3.call("PUT", f"/{bucket}/later", data)
    until(f"a later write at {peer.name}", lambda: equal(peer.s3.call("GET", f"/{bucket}/later"), data))
    site.run(f"rule verify site:{bucket}:{peer.name} --repair", check=False)
    peer.s3.call("HEAD", target)


def check_without_options(previous: Path, current: Path, root: Path) -> None:
    """The previous release keeps nothing that is deleted at such sites, so permanent deletes wait for its upgrade."""
    fra, ams = Process(root / "fra", previous), Process(root / "ams", previous)
    for site in (fra, ams):
        site.create()
        site.wait_for_s3()
    invitation = fra.succeeds("peer invite ams --all")
    ams.run(f"peer join {re.findall(r'isthmus1-[^ ]+', invitation)[0]} --all")
    before_upgrade = purge(fra, ams, "before-upgrade")

    fra.install(current)
    fra.wait_for_s3()
    waiting, of_previous = purge(fra, ams, "waiting"), purge(ams, fra, "of-previous")
    check_withheld(fra, ams, waiting)
    check_withheld(ams, fra, of_previous)
    print("passed: a previous peer without a window gets all but permanent deletes", flush=True)

    ams.install(current)
    ams.wait_for_s3()
    after_upgrade = purge(ams, fra, "after-upgrade")
    until("the permanent delete that has waited", lambda: ams.s3.call("HEAD", waiting, status=404))
    until("a new permanent delete", lambda: fra.s3.call("HEAD", after_upgrade, status=404))
    check_withheld(fra, ams, before_upgrade)
    check_withheld(ams, fra, of_previous)
    print("passed: each site sends the permanent deletes from after its own upgrade", flush=True)


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    for scenario in (main, check_copied_users, check_set_up, check_without_options):
        with workspace() as directory:
            scenario(Path(sys.argv[1]).resolve(), Path(sys.argv[2]).resolve(), directory)
