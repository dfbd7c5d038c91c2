"""Sets up the compared systems with their default settings. Each copies a bucket from the source to the destination."""

import json
import os
import re
import shutil
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from failures.store import SECRET_KEY
from harness.expect import Failure, expect, wait
from harness.process import run

from .client import BUCKET, metric, request
from .host import Host
from .network import Network
from .objects import Objects

VERSIONING = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
TAGS = b"<Tagging><TagSet><Tag><Key>owner</Key><Value>ann</Value></Tag></TagSet></Tagging>"
# The harness has a /run of its own.
DISK = Path("/run/disk")


def set_environment() -> None:
    """Replaces the user's credentials and proxies with the settings of the benchmark."""
    for name in list(os.environ):
        if name.startswith(("AWS_", "ISTHMUS_SITE", "ISTHMUS_PROFILES_FILE")) or name.lower().endswith("_proxy"):
            del os.environ[name]
    os.environ.update(
        dict.fromkeys(["ISTHMUS_ACCESS_KEY", "MINIO_ROOT_USER", "AWS_ACCESS_KEY_ID"], "test")
        | dict.fromkeys(["ISTHMUS_SECRET_KEY", "MINIO_ROOT_PASSWORD", "AWS_SECRET_ACCESS_KEY"], SECRET_KEY),
        AWS_REGION="us-east-1",
        AWS_EC2_METADATA_DISABLED="true",
        MINIO_UPDATE="off",
        MINIO_BROWSER="off",
        MINIO_CI_CD="on",
        MC_CONFIG_DIR="/run/mc",
    )


def wait_for_s3(host: Host) -> None:
    wait(f"the {host.name} serves S3", partial(request, host, "GET", "/"), 60, 0.1)


def create_bucket(host: Host) -> None:
    request(host, "PUT", f"/{BUCKET}")
    request(host, "PUT", f"/{BUCKET}?versioning=", [VERSIONING])


def accepts(host: Host, path: str) -> bool:
    """Writes an object that holds its path. Returns False if the site's role forbids that."""
    try:
        request(host, "PUT", path, [path.encode()])
    except Failure as error:
        expect("nothing was written" in str(error), str(error))
        return False
    return True


def is_forbidden(run_rclone: Callable[[], str]) -> bool:
    try:
        run_rclone()
    except Failure as error:
        return "StatusCode: 403" in str(error)
    return False


def rclone_remote(host: Host) -> str:
    return f":s3,provider=Other,env_auth=true,endpoint='{host.endpoint}':{BUCKET}"


def start_minio(host: Host) -> None:
    host.spawn("minio", "server", "--certs-dir", "/run/certs", host.data)
    wait_for_s3(host)


def start_minio_sites(network: Network) -> None:
    """Starts MinIO on both hosts, with site replication and a bucket."""
    for host in network.hosts:
        start_minio(host)
        os.environ[f"MC_HOST_{host.name}"] = host.endpoint.replace("//", f"//test:{SECRET_KEY}@")
    network.source.run("mc", "admin", "replicate", "add", "source", "destination")
    request(network.source, "PUT", f"/{BUCKET}")
    wait("the bucket is replicated", partial(request, network.source, "GET", f"/{BUCKET}?replication="), 60, 0.2)


def write_resources(file: Path, specs: Mapping[str, object]) -> None:
    """Writes one resource of each kind, named after the file."""
    common = {"apiVersion": "replication.isthmus.dev/v1alpha1", "metadata": {"name": file.stem}}
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text("\n---\n".join(json.dumps({**common, "kind": kind, "spec": spec}) for kind, spec in specs.items()))


def add_rule(host: Host, external: Host, direction: dict[str, object]) -> None:
    """Adds a rule that replicates to or from the S3 endpoint of another host, as the Peer `external`."""
    secret = host.data / "refs/secrets/external"
    secret.mkdir()
    (secret / "accessKeyId").write_text("test")
    (secret / "secretAccessKey").write_text(SECRET_KEY)
    specs = {
        "Peer": {"type": "S3", "s3": {"endpoint": external.endpoint, "credentialsSecretRef": {"name": "external"}}},
        "ReplicationRule": {"siteRef": {"name": host.name}, "bucket": BUCKET, **direction},
    }
    write_resources(host.data / "rules/external.yaml", specs)


class System(ABC):
    # Whether objects that are written during the copy are replicated, and can be found by a listing.
    has_lag = True

    def __init__(self, network: Network, binary: Path, objects: Objects) -> None:
        self.network = network
        self.source, self.destination = network.hosts
        self.binary = binary
        self.objects = objects
        # The sites that report whether the other host is up.
        self.replicators: tuple[Host, ...] = ()

    @abstractmethod
    def prepare(self, count: int) -> None:
        """Starts the servers, and writes a backlog of so many objects."""

    @abstractmethod
    def start(self) -> None:
        """Starts the copy."""

    def arrived(self) -> int:
        return self.objects.poll(self.destination)

    def verify(self) -> int:
        """Reads the copies once the source is gone, and so cannot answer in the destination's place."""
        self.source.kill()
        return self.objects.verify(self.destination)

    def start_site(self, host: Host, *options: str | Path) -> None:
        host.spawn(self.binary, "serve", host.data, "--name", host.name, "--address", host.address, *options)
        wait_for_s3(host)

    def command(self, host: Host, *arguments: str) -> str:
        return host.run(self.binary, *arguments, "--site", host.data)


class Peers(System):
    def join(self) -> None:
        self.replicators = self.network.hosts
        for host in self.network.hosts:
            self.start_site(host)
        create_bucket(self.source)
        invitation = wait(
            "the source invites", partial(self.command, self.source, "peer", "invite", "destination"), 30, 0.2
        )
        self.command(self.destination, "peer", "join", re.findall(r"isthmus1-\S+", invitation)[0])

    def replicate(self, *options: str) -> None:
        self.command(self.source, "replicate", BUCKET, "--with", "destination", *options)


class Resumed(Peers):
    """A suspended link between two sites is resumed."""

    def prepare(self, count: int) -> None:
        self.join()
        self.replicate()
        self.command(self.source, "peer", "suspend", "destination")
        self.objects.write(self.source, count)

    def start(self) -> None:
        self.command(self.source, "peer", "resume", "destination")


class Unordered(Resumed):
    """The bucket has given up its order."""

    def replicate(self, *options: str) -> None:
        super().replicate("--ordering", "none", *options)


class Isthmus(Resumed):
    """The bucket has commit order, as by default."""

    def replicate(self, *options: str) -> None:
        super().replicate(*options)
        wait("the first copy has ended", self.is_consistent, 60, 0.2)

    def is_consistent(self) -> bool:
        links = json.loads(self.command(self.source, "status", "-o", "json")).get("consistency", [])
        return [link["state"] for link in links] == ["Consistent"]

    def arrived(self) -> int:
        """A listing is no snapshot, so a gap counts only if the next listing has it too."""
        seen = max(self.objects.arrived, default=-1)
        count = super().arrived()
        if self.objects.writers == 1:
            expect(self.objects.arrived.issuperset(range(seen)), f"object {seen} has overtaken an earlier one")
        return count


class Backfill(Peers):
    """A new rule replicates the existing objects to another site."""

    def prepare(self, count: int) -> None:
        self.join()
        self.objects.write(self.source, count)

    def start(self) -> None:
        self.replicate("--no-wait")


class Resync(Peers):
    """A wiped site gets back what its peer wrote."""

    def writer_and_reader(self) -> tuple[Host, Host]:
        return self.source, self.destination

    def prepare(self, count: int) -> None:
        writer, reader = self.writer_and_reader()
        self.network.route(bypass=True)
        self.join()
        self.replicate()
        self.objects.write(writer, count)
        wait("both sites have the objects", lambda: self.objects.poll(reader) == count, interval=0.5)
        wait("the link is idle", lambda: metric(writer, "link_backlog_versions") == [0], interval=0.5)
        self.destination.kill()
        shutil.rmtree(self.destination.data / "drives")
        self.objects.forget_arrivals()
        self.network.route(bypass=False)

    def start(self) -> None:
        self.destination.spawn(self.binary, "serve", self.destination.data, "--new-store")
        wait_for_s3(self.destination)
        create_bucket(self.destination)


class ResyncOwn(Resync):
    """A wiped site gets back what it wrote itself."""

    def writer_and_reader(self) -> tuple[Host, Host]:
        return self.destination, self.source


class WholeSite(Backfill):
    """Two sites begin to share everything. Afterwards they switch their roles while a client writes."""

    SWITCHES = 4

    def start(self) -> None:
        for host, peer in (self.network.hosts, self.network.hosts[::-1]):
            self.command(host, "replicate", "--all", "--with", peer.name, "--no-wait")
        wait("the bucket is shared", partial(request, self.destination, "GET", f"/{BUCKET}?versioning="), 60, 0.1)

    def verify(self) -> int:
        old, new = self.network.hosts
        for host in (old, new):
            self.command(host, "failover", "allow")
        for number in range(self.SWITCHES):
            self.switch(old, new, f"team-{number}")
            old, new = new, old
        return super().verify()

    def switch(self, old: Host, new: Host, team: str) -> None:
        """Checks that the new active site has a user, a bucket, a setting and every write from just before."""
        self.command(old, "user", "add", team)
        request(old, "PUT", f"/{team}")
        request(old, "PUT", f"/{team}?tagging=", [TAGS])
        written: list[str] = []
        started = time.monotonic()
        with ThreadPoolExecutor(1) as pool:
            switching = pool.submit(self.command, old, "failover", "switch", new.name)
            while not switching.done() and accepts(old, path := f"/{team}/{len(written)}"):
                written.append(path)
                time.sleep(0.05)
            switching.result()
        print(f"  switched to the {new.name} in {time.monotonic() - started:.1f} s, beside {len(written)} writes")
        expect(all(request(new, "GET", path) == path for path in written), "an object has the wrong content")
        expect("<Key>owner</Key>" in request(new, "GET", f"/{team}?tagging="), "the bucket lacks its tags")
        self.command(new, "user", "show", team)
        expect(accepts(new, f"/{team}/new") and not accepts(old, f"/{team}/old"), "the roles have not changed")


class NewDisk(WholeSite):
    """A member gets everything back on a blank disk, without any command. Afterwards the sites switch their roles."""

    def start_site(self, host: Host, *options: str | Path) -> None:
        if host is self.destination:
            self.mount_blank_disk()
            options += ("--drives", DISK)
        super().start_site(host, *options)

    def mount_blank_disk(self) -> None:
        DISK.mkdir(exist_ok=True)
        image = self.destination.data.with_suffix(".img")
        run("mkfs.ext4", "-q", "-E", "nodiscard,lazy_journal_init=1", image, "16G")
        run("mount", "-o", "loop,noinit_itable", image, DISK)
        image.unlink()

    def prepare(self, count: int) -> None:
        self.network.route(bypass=True)
        super().prepare(count)
        super().start()
        wait("both sites have the objects", lambda: self.arrived() == count, interval=0.5)
        self.destination.kill()
        run("umount", DISK)
        try:
            refusal = self.destination.run("timeout", "20", self.binary, "serve", self.destination.data)
        except Failure as error:
            refusal = str(error)
        expect("--new-store" in refusal, f"the site did not refuse to start without its disk: {refusal}")
        self.mount_blank_disk()
        self.objects.forget_arrivals()
        self.network.route(bypass=False)

    def start(self) -> None:
        self.destination.spawn(self.binary, "serve", self.destination.data)
        wait("the bucket is back", partial(request, self.destination, "GET", f"/{BUCKET}?versioning="), 60, 0.1)

    def verify(self) -> int:
        wait("the resync has ended", partial(self.command, self.destination, "status"))
        verified = super().verify()
        self.destination.kill()
        run("umount", DISK)
        return verified


class Team(Backfill):
    """A team is given the bucket, and its class replicates it. Afterwards each site issues and revokes a key."""

    def start(self) -> None:
        for host, peer in (self.network.hosts, self.network.hosts[::-1]):
            spec = {"siteRef": {"name": host.name}, "namespaces": [BUCKET], "peers": [{"name": peer.name}]}
            sharing = {"sharedNamespaces": True, "bucketNamePrefix": "{namespace}"}
            write_resources(host.data / "rules/shared.yaml", {"BucketClass": {**spec, **sharing}})
        assign = ("bucket", "assign", BUCKET, "--class", "shared", "--namespace", BUCKET)
        wait("the class is active", partial(self.command, self.source, *assign), 30, 0.2)
        wait("the bucket is shared", partial(request, self.destination, "GET", f"/{BUCKET}?versioning="), 60, 0.1)

    def verify(self) -> int:
        self.issue_and_revoke(self.source, self.destination)
        self.issue_and_revoke(self.destination, self.source)
        return super().verify()

    def issue_and_revoke(self, host: Host, peer: Host) -> None:
        manifest = host.data / f"rules/teams/{BUCKET}/app.yaml"
        secret = host.data / f"refs/teams/{BUCKET}/app.env"
        access = {"buckets": [{"name": "app", "access": "Read"}], "secretName": "app"}
        write_resources(manifest, {"Bucket": {"className": "shared", "bucketName": BUCKET}, "BucketAccess": access})
        wait("the key is issued", secret.exists, 30, 0.1)
        key = re.findall(r"^AWS_(?:ACCESS_KEY_ID|SECRET_ACCESS_KEY)=.*", secret.read_text(), re.MULTILINE)
        listing = partial(peer.run, "env", *key, "rclone", "lsf", "--config", "", rclone_remote(peer))
        started = time.monotonic()
        wait("the key works at the peer", listing, 60, 0.1)
        issued = time.monotonic()
        manifest.unlink()
        wait("the peer refuses the key", partial(is_forbidden, listing), 60, 0.1)
        ended = time.monotonic()
        print(f"  a key reached the {peer.name} in {issued - started:.1f} s, and ended there in {ended - issued:.1f} s")


class Minio(System):
    """MinIO's site replication works through its queue."""

    def prepare(self, count: int) -> None:
        start_minio_sites(self.network)
        with self.network.throttled():
            # MinIO hashes keys to its workers, so some would run out of work early in a backlog of the usual length.
            self.objects.write(self.source, 2 * count if count > 1 else 1)
            self.objects.write(self.source, self.arrived())
            self.arrived()

    def start(self) -> None:
        """MinIO cannot be suspended, so `prepare` has slowed it down and replaced the objects that arrived early."""


class Target(System):
    """A rule replicates to an external S3 target, which is a site used as plain S3."""

    def start_servers(self) -> None:
        self.start_site(self.source)
        self.start_site(self.destination)

    def prepare(self, count: int) -> None:
        self.start_servers()
        for host in self.network.hosts:
            create_bucket(host)
        self.objects.write(self.source, count)

    def start(self) -> None:
        self.replicators = (self.source,)
        add_rule(self.source, self.destination, {"destinations": [{"peer": "external"}]})


class MinioTarget(Target):
    """A rule replicates to MinIO as an external S3 target."""

    def start_servers(self) -> None:
        self.start_site(self.source)
        start_minio(self.destination)


class Import(Target):
    """A rule imports a bucket from MinIO."""

    def start_servers(self) -> None:
        start_minio(self.source)
        self.start_site(self.destination)

    def start(self) -> None:
        add_rule(self.destination, self.source, {"source": {"peer": "external"}})


class Migration(System):
    """`isthmus migrate` moves a bucket from MinIO."""

    has_lag = False

    def prepare(self, count: int) -> None:
        start_minio(self.source)
        self.start_site(self.destination)
        create_bucket(self.source)
        self.objects.write(self.source, count)

    def start(self) -> None:
        self.command(self.destination, "migrate", "start", "--from", self.source.endpoint, "--no-wait")

    def arrived(self) -> int:
        """Uses the site's own count, because MinIO answers its listings until the cutover."""
        return int(sum(metric(self.destination, "link_bytes_total"))) // self.objects.size

    def verify(self) -> int:
        self.network.route(bypass=True)
        self.command(self.destination, "migrate", "start", "--from", self.source.endpoint)
        self.command(self.destination, "migrate", "cutover")
        self.objects.arrived.update(range(self.objects.written))
        return super().verify()


def start_rclone(host: Host, network: Network) -> None:
    host.spawn("rclone", "sync", "--config", "", "--transfers", "64", *map(rclone_remote, network.hosts))


class Rclone(Target):
    """rclone uploads from one site to another, with 64 transfers."""

    has_lag = False

    def start(self) -> None:
        start_rclone(self.source, self.network)


class RclonePull(Import):
    """rclone downloads from MinIO to a site, with 64 transfers."""

    has_lag = False

    def start(self) -> None:
        start_rclone(self.destination, self.network)


OURS: dict[str, type[System]] = {
    "isthmus": Isthmus,
    "unordered": Unordered,
    "backfill": Backfill,
    "resync": Resync,
    "resync-own": ResyncOwn,
    "whole-site": WholeSite,
    "new-disk": NewDisk,
    "team": Team,
    "target": Target,
    "target-minio": MinioTarget,
    "import": Import,
    "migration": Migration,
}
SYSTEMS: dict[str, type[System]] = {**OURS, "minio": Minio, "rclone": Rclone, "rclone-pull": RclonePull}
