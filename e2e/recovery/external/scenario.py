"""The events of a member on an external store and its bundled peer. The recovery test's model judges them."""

import os
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path

from harness.expect import Failure, expect, expect_refusal, hold, log, wait
from harness.paths import REPOSITORY
from harness.s3 import translated_errors
from recovery import checks, clients, contents, group, own, roles, undo
from recovery.clients import KEYS, PHOTOS, PLACES
from recovery.model import Version
from recovery.s3 import S3, etag
from recovery.sites import Site
from recovery.stream import repeating
from recovery.world import World

from . import servers
from .member import Replicator

NEW_BUCKET_SECONDS_MAX = 30
# The name of the route between the replicators and their store.
STORE = "store"
# A bucket that the external store had before it was replicated. Only recorded moments say what it must hold.
LEGACY = "legacy"


def _delete_any(world: World, site: Site) -> None:
    """Ceph puts no delete marker on top of another one, so a key that is absent there is left alone."""
    bucket, key = world.random.choice(PLACES)
    if site.s3.read(bucket, key):
        clients.delete(world, site, bucket, key)


class Scenario:
    def __init__(self, stack: ExitStack, world: World, binary: Path, ceph_port: int | None, has_twin: bool) -> None:
        self.world = world
        self.is_ceph = ceph_port is not None
        s3 = S3(ceph_port) if ceph_port else servers.Minio(stack, world.directory / "minio").s3
        options = ["--store", f"http://{world.network.proxy((STORE, STORE), s3.port)}"]
        options += ["--ceph-events"] if self.is_ceph else []
        self.fra = Replicator(stack, binary, world.directory / "fra", s3, *options)
        self.ams = world.new_site("ams")
        self.fra.do(group.invite(self.ams, self.fra, ""))
        self.replicators = [self.fra, self.fra.add_twin()] if has_twin else [self.fra]
        for replicator in self.replicators:
            stack.callback(replicator.check_process)
        group.route(world.network, self.fra, self.ams)
        self.fra = self.replicators[-1]
        world.members = [self.fra, self.ams]
        for bucket in KEYS:
            clients.create_bucket(world, self.fra if bucket == PHOTOS else self.ams, bucket)
        s3.writer.create_bucket(Bucket=LEGACY)
        world.own_buckets.append(LEGACY)
        own.put(world, self.fra, LEGACY, "overwritten", "deleted", "hidden", "untouched")
        self.fra.do("replicate --all --with ams --no-wait")
        self.ams.until_succeeds("replicate --all --with fra")

    def work(self, *sites: Site) -> None:
        clients.work(self.world, list(sites), {clients.put_any: 2, _delete_any: 1})

    def new_bucket(self) -> None:
        """A client creates a bucket in the external store, and writes to it at once."""
        began = time.monotonic()
        bucket = f"new-{next(self.world.labels)}"
        clients.create_bucket(self.world, self.fra, bucket)
        self._write(self.fra.s3, bucket)
        wait("the object is at the peer", lambda: self.ams.s3.objects(bucket), NEW_BUCKET_SECONDS_MAX, 0.1)
        log(f"RESULT the first object of a new bucket was at the peer after {time.monotonic() - began:.1f} s")

    def cut(self) -> None:
        """Clients write on both sides of a cut."""
        with self.world.network.isolating("fra"):
            self.work(self.fra, self.ams)
            checks.probe(self.world, self.fra)

    def catch_up(self) -> None:
        """After an outage of its replicators, the site asks for clients only once it has the peer's writes."""
        for replicator in self.replicators:
            replicator.kill()
        self.work(self.ams)
        self._write(self.ams.s3, PHOTOS, 1_000_000)
        self.world.network.mbit = 2
        for replicator in self.replicators:
            replicator.start()
        wait("fra asks for clients", lambda: roles.asks_for_clients(self.fra), interval=0.1)
        contents.check_listings(self.world, [self.fra])
        self.world.network.mbit = None

    def lost_store(self) -> None:
        """Clients write to a store that its replicators cannot reach. The peer must not claim to have that."""

        def received_until() -> float:
            return float(self.ams.report("status")["received"]["peers"][0].get("until") or 0) / 1000

        wait("ams knows until when it has the writes of fra", received_until, interval=0.5)
        with self.world.network.isolating(STORE):
            clients.put_any(self.world, self.fra)
            written = time.time()
            hold("RECEIVED stays before the missing write", lambda: received_until() < written, 5)
            wait("the health URL fails", lambda: not roles.asks_for_clients(self.fra), interval=0.2)

    def undo_at_peer(self) -> None:
        """A client destroys objects from before the replication, and the peer restores them from its window."""
        self.fra.do("replicate --all --with ams --version-deletes --no-wait")
        self.ams.do("replicate --all --with fra --recovery-window 30d --no-wait")
        checks.await_window(self.world, self.ams, LEGACY, 30)
        undo.undo_null_versions(self.world, LEGACY, self.fra, self.ams)
        self.ams.do("replicate --all --recovery-window none")
        self.fra.do("replicate --all --with ams --no-version-deletes --no-wait")

    def taken_name(self) -> None:
        """The peer creates a bucket whose name another account of the gateway has. Only that bucket waits."""
        stranger = S3(self.fra.s3.port, "other", "a-secret-key")
        stranger.writer.create_bucket(Bucket="taken")
        self.ams.s3.writer.create_bucket(Bucket="taken")
        self.ams.s3.writer.put_object(Bucket="taken", Key="private")
        for site in self.world.members:
            self.world.eventually(f"{site} gives the reason", partial(_check_status, site, "has taken the name"))
        self.new_bucket()
        self.catch_up()
        expect(not stranger.entries("taken"), "an object has reached the other account")
        for entry in self.ams.s3.entries("taken"):
            self.ams.s3.writer.delete_object(Bucket="taken", Key=entry.key, VersionId=entry.version_id)
        self.ams.s3.writer.delete_bucket(Bucket="taken")

    def switches(self, count: int, client_count: int) -> None:
        """The role moves while clients write through HAProxy. Halfway, the leading replicator is killed."""
        self.fra.do(f"failover allow --fence {'BucketPolicy' if self.is_ceph else 'LoadBalancer'}")
        roles.switch(self.ams, self.fra)
        before = len(self._acknowledged())
        with self._balancer() as front, ExitStack() as writers:
            for number in range(client_count):
                writers.enter_context(repeating(partial(self._try_write, front, list(KEYS)[number]), 0.5))
            for number in range(count):
                if number == count // 2 and len(self.replicators) > 1:
                    self._kill_leader()
                self._switch(self.fra if number % 2 else self.ams)
        log(f"RESULT {count} switches lost none of {len(self._acknowledged()) - before} acknowledged writes")

    def forced_failover(self) -> None:
        """Each site is lost in turn while it is active, and returns as a standby."""
        roles.switch(self.ams, self.fra)
        for lost, survivor in ((self.fra, self.ams), (self.ams, self.fra)):
            lost.kill()
            roles.force_as_advised(self.world, survivor)
            self.work(survivor)
            lost.start()
            survivor.until_succeeds("failover late-writes")
            checks.settle(self.world)
            expect(not roles.asks_for_clients(lost), f"{lost} is a standby, but asks for clients")

    def _kill_leader(self) -> None:
        leader = max(self.replicators, key=Replicator.last_election)
        leader.kill()
        self.replicators.remove(leader)
        self.world.members[0] = self.fra = self.replicators[0]

    def _switch(self, target: Site) -> None:
        began = time.monotonic()
        # The command goes to the replicator that does not lead, if there is one.
        roles.switch(min(self.replicators, key=Replicator.last_election), target)
        log(f"  the switch took {time.monotonic() - began:.1f} s")
        written = self._acknowledged()
        missing = written - {(bucket, key) for bucket in KEYS for key in target.s3.objects(bucket)}
        expect(not missing, f"{target} is active, but lacks {missing}")
        if self.is_ceph and target is self.ams:
            expect_refusal(lambda: self._write(self.fra.s3, PHOTOS), "AccessDenied")
        wait("clients write again", lambda: len(self._acknowledged()) > len(written) + 5, interval=0.2)

    def _acknowledged(self) -> set[tuple[str, str]]:
        return {(bucket, key) for bucket in KEYS for key in list(self.world.model[bucket].keys) if "load/" in key}

    @translated_errors()
    def _write(self, s3: S3, bucket: str, size_bytes: int = 4096) -> None:
        key, body = f"load/{os.urandom(6).hex()}", os.urandom(size_bytes)
        s3.reader.put_object(Bucket=bucket, Key=key, Body=body)
        self.world.model[bucket].add(key, Version(key, self.world.clock.today(), key, etag(body)))

    def _try_write(self, s3: S3, bucket: str) -> None:
        with suppress(Failure):
            self._write(s3, bucket)

    @contextmanager
    def _balancer(self) -> Iterator[S3]:
        """Runs the shipped HAProxy file, with the guide's line for each replicator."""
        guide = (REPOSITORY / "docs/guides/ceph-or-aws.md").read_text()
        line = next(line for line in guide.splitlines() if line.startswith("server site1 "))
        line = line.replace("9090", "{port}").replace("site1", "fra{port}").replace("fra.example.org", "127.0.0.1")
        line = line.replace("rgw.example.org:80", f"127.0.0.1:{self.fra.s3.port}")
        lines = "\n".join(line.format(port=replicator.health_port) for replicator in self.replicators)
        shipped = (REPOSITORY / "manifests/haproxy/haproxy.cfg").read_text()
        file = self.world.directory / "haproxy.cfg"
        file.write_text(shipped.replace('server site1 "${ISTHMUS_SITE_1}"', lines))
        with ExitStack() as stack:
            port = servers.reserve_port(stack)
            addresses = (f"ISTHMUS_LISTEN=127.0.0.1:{port}", f"ISTHMUS_SITE_2=127.0.0.1:{self.ams.s3.port}")
            servers.spawn(stack, file.with_suffix(".log"), "env", *addresses, "haproxy", "-db", "-f", file)
            front = S3(port)
            wait("HAProxy leads to a site", front.buckets, interval=0.2)
            yield front


def _check_status(site: Site, text: str) -> None:
    answer = site.ask("status")
    expect(text in answer.text, str(answer))
