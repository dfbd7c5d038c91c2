"""The events of a member on an external store and its bundled peer. The recovery test's model judges them."""

import os
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path

from harness.expect import Failure, expect, expect_refusal, hold, log, wait
from harness.paths import REPOSITORY
from harness.s3 import translated_errors
from recovery import checks, clients, contents, own, roles, undo, ways
from recovery.clients import KEYS, PHOTOS, PLACES
from recovery.model import WINDOW_DAYS, Version
from recovery.network import reserve_port
from recovery.s3 import S3, etag
from recovery.sites import Site
from recovery.stream import repeating
from recovery.world import World

from . import servers
from .azure import PROBES
from .member import Replicator
from .stores import STORE, Store

# Far less than the time between scans, so only events can meet it.
ARRIVAL_SECONDS_MAX = 60
# A client of the balancer reads each of its writes for this long.
WRITE_PAUSE_SECONDS = 0.4
# A bucket that the external store had before it was replicated. Only recorded moments say what it must hold.
LEGACY = "legacy"


def _delete_any(world: World, site: Site) -> None:
    """Ceph puts no delete marker on top of another one, so a key that is absent there is left alone."""
    bucket, key = world.random.choice(PLACES)
    if site.s3.read(bucket, key):
        clients.delete(world, site, bucket, key)


class Scenario:
    def __init__(self, stack: ExitStack, world: World, binary: Path, store: Store, has_twin: bool) -> None:
        self.stack = stack
        self.world = world
        self.store = store
        # What must also become true after each event.
        self.invariants: dict[str, Callable[[], None]] = {}
        # The active site, once the two are a failover group.
        self._active: Site | None = None
        # The objects for which a client of the balancer got 404 just after writing them.
        self._denied_writes: set[str] = set()
        s3 = store.s3
        self.fra = Replicator(stack, binary, world.directory / "fra", s3, *store.options, **store.environment)
        self.ams = world.new_site("ams")
        self.fra.do(ways.invite(self.ams, self.fra))
        self.replicators = [self.fra, self.fra.add_twin()] if has_twin else [self.fra]
        for replicator in self.replicators:
            stack.callback(replicator.check_process)
        ways.route(world.network, self.fra, self.ams)
        self.fra = self.replicators[-1]
        world.members = [self.fra, self.ams]
        for bucket in KEYS:
            clients.create_bucket(world, self.fra if bucket == PHOTOS else self.ams, bucket)
        s3.writer.create_bucket(Bucket=LEGACY)
        world.own_buckets.append(LEGACY)
        own.put(world, self.fra, LEGACY, "overwritten", "deleted", "hidden", "untouched")
        store.subscribe(PHOTOS, LEGACY)
        self.fra.do("replicate --all --with ams --no-wait")
        self.ams.until_succeeds("replicate --all --with fra")
        # Only `created_bucket` relies on the replicator to subscribe the buckets that it creates.
        store.subscribe(*KEYS)
        store.await_settings()

    def settle(self) -> None:
        checks.settle(self.world)
        for description, check in self.invariants.items():
            self.world.eventually(description, check)

    def work(self, *sites: Site) -> None:
        """Runs a few random writes and deletes, each at one of the sites."""
        actions: list[clients.Action] = [clients.put_any, clients.put_any, _delete_any]
        last = None
        for action in self.world.random.choices(actions, k=self.world.random.randint(4, 8)):
            site = self.world.random.choice(sites)
            if site is not last:
                time.sleep(self.store.TIME_RESOLUTION_SECONDS)
            action(self.world, last := site)

    def add_buckets(self, *buckets: str) -> None:
        """Creates buckets in the external store that the model does not know, and waits until they are shared."""
        for bucket in buckets:
            self.store.s3.writer.create_bucket(Bucket=bucket)
        self.store.subscribe(*buckets)
        self.world.own_buckets += buckets
        wait("the peer has the buckets", lambda: set(buckets) <= set(self.ams.s3.buckets()), interval=0.5)
        self.store.await_settings()

    def check_same(self, bucket: str) -> None:
        """Checks that both sites list the same objects, apart from the replicator's probes."""
        here, there = (site.s3.objects(bucket) for site in (self.fra, self.ams))
        here = {key: tag for key, tag in here.items() if not key.startswith(PROBES)}
        expect(here == there, f"{bucket} has {here} at fra, but {there} at ams")

    def new_bucket(self) -> None:
        """A client creates a bucket in the external store, and writes to it at once."""
        began = time.monotonic()
        bucket = f"new-{next(self.world.labels)}"
        clients.create_bucket(self.world, self.fra, bucket)
        self.store.subscribe(bucket)
        self.write(self.fra.s3, bucket)
        wait("the object is at the peer", lambda: self.ams.s3.objects(bucket), ARRIVAL_SECONDS_MAX, 0.1)
        log(f"RESULT the first object of a new bucket was at the peer after {time.monotonic() - began:.1f} s")

    def kills(self) -> None:
        """Each site is killed while it receives and sends, and clients overwrite and delete during its absence."""
        for victim in (self.fra, self.ams, self.fra):
            # The external store takes writes without its replicator.
            open_sites = [self.fra] if victim is self.ams else [self.fra, self.ams]
            with ExitStack() as writers:
                for site in open_sites:
                    writers.enter_context(repeating(partial(self.write, site.s3, PHOTOS), 0.1))
                time.sleep(self.world.random.uniform(0.5, 1.5))
                victim.kill()
            if victim is self.fra:
                self._remove_probes()
            self.work(*open_sites)
            victim.start()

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
        self.write(self.ams.s3, PHOTOS, 1_000_000)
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
        checks.await_window(self.world, self.ams, LEGACY, WINDOW_DAYS)
        undo.undo_null_versions(self.world, LEGACY, self.fra, self.ams)

    def lost_journal(self) -> None:
        """The replicator loses its journal. A verification must be enough for a switch to work again."""
        self.activate(self.ams)
        self.work(self.ams)
        checks.drain(self.world)
        self.fra.lose_journal()
        self.work(self.ams)
        self.fra.start()
        for bucket in self.fra.s3.buckets():
            self.fra.until_succeeds(f"rule verify site:{bucket}:ams")
        for link in self.fra.report("status")["links"]:
            if not link["rule"].startswith("site:"):
                self.fra.until_succeeds(f"rule verify {link['rule']}")
        checks.settle(self.world)
        self.switch(self.fra)
        self.work(self.fra)

    def created_bucket(self) -> None:
        """The replicator creates a bucket for its peer. Clients write to it after a switch, and then move back."""
        self.activate(self.ams)
        bucket = f"created-{next(self.world.labels)}"
        clients.create_bucket(self.world, self.ams, bucket)
        self.write(self.ams.s3, bucket)
        checks.settle(self.world)
        self.switch(self.fra)
        self.store.await_settings()
        key = self.write(self.fra.s3, bucket)
        wait("the write is at the peer", lambda: key in self.ams.s3.objects(bucket), ARRIVAL_SECONDS_MAX, 0.2)
        self.switch(self.ams)

    def no_events(self) -> None:
        """The site has only its scans, and a switch must not wait for the next one."""
        self.activate(self.fra)
        with self.fra.without_events():
            checks.settle(self.world)
            time.sleep(3)
            self.work(self.fra)
            self.switch(self.ams)
            contents.check_listings(self.world, [self.ams])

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
        self.activate(self.fra)
        before = len(self._acknowledged())
        with self._balancer() as front, ExitStack() as writers:
            for number in range(client_count):
                writers.enter_context(repeating(partial(self._try_write, front, list(KEYS)[number]), 0.1))
            for number in range(count):
                if number == count // 2 and len(self.replicators) > 1:
                    self._kill_leader()
                self._switch_under_load(self.fra if number % 2 else self.ams)
        log(f"RESULT {count} switches lost none of {len(self._acknowledged()) - before} acknowledged writes")

    def forced_failover(self) -> None:
        """Each site is lost in turn while it is active, and returns as a standby."""
        self.activate(self.fra)
        for lost, survivor in ((self.fra, self.ams), (self.ams, self.fra)):
            lost.kill()
            roles.force_as_advised(self.world, survivor)
            self.work(survivor)
            lost.start()
            survivor.until_succeeds("failover late-writes")
            checks.settle(self.world)
            expect(not roles.asks_for_clients(lost), f"{lost} is a standby, but asks for clients")

    def activate(self, site: Site) -> None:
        """Makes a site the active one of a failover group."""
        if not self._active:
            self.fra.do(f"failover allow --fence {self.store.FENCE}")
        if site is not self._active:
            roles.switch(self.ams, site)
            self._active = site
            checks.settle(self.world)

    def switch(self, target: Site) -> None:
        """Moves the role at the first attempt, with default options. The replicator that does not lead is asked."""
        began = time.monotonic()
        answer = min(self.replicators, key=Replicator.last_election).do(f"failover switch {target}")
        expect(answer.code == 0, str(answer))
        self._active = target
        log(f"  the switch took {time.monotonic() - began:.1f} s")

    def _remove_probes(self) -> None:
        """The guide says that a probe which a crash has left behind can be deleted."""
        for entry in self.fra.s3.entries(PHOTOS):
            if entry.key.startswith(PROBES):
                self.fra.s3.writer.delete_object(Bucket=PHOTOS, Key=entry.key, VersionId=entry.version_id)

    def _kill_leader(self) -> None:
        leader = max(self.replicators, key=Replicator.last_election)
        leader.kill()
        self.replicators.remove(leader)
        self.world.members[0] = self.fra = self.replicators[0]

    def _switch_under_load(self, target: Site) -> None:
        for site in self.world.members:
            site.until_succeeds("status")
        self.switch(target)
        written = self._acknowledged()
        missing = written - {(bucket, key) for bucket in KEYS for key in target.s3.objects(bucket)}
        expect(not missing, f"{target} is active, but lacks {missing}")
        if self.store.FENCE == "BucketPolicy" and target is self.ams:
            expect_refusal(lambda: self.write(self.fra.s3, PHOTOS), "AccessDenied")
        wait("clients write again", lambda: len(self._acknowledged()) > len(written) + 5, interval=0.2)
        expect(not self._denied_writes, f"clients got 404 for their own writes: {self._denied_writes}")

    def _acknowledged(self) -> set[tuple[str, str]]:
        return {(bucket, key) for bucket in KEYS for key in list(self.world.model[bucket].keys) if "load/" in key}

    @translated_errors()
    def write(self, s3: S3, bucket: str, size_bytes: int = 4096) -> str:
        """Writes a new key, and returns it."""
        key, body = f"load/{os.urandom(6).hex()}", os.urandom(size_bytes)
        s3.reader.put_object(Bucket=bucket, Key=key, Body=body)
        self.world.model[bucket].add(key, Version(key, self.world.clock.today(), key, etag(body)))
        return key

    def _try_write(self, s3: S3, bucket: str) -> None:
        """A request may fail during a switch, but a client must not be told that its own write does not exist."""
        with suppress(Failure):
            key = self.write(s3, bucket)
            deadline = time.monotonic() + WRITE_PAUSE_SECONDS
            while time.monotonic() < deadline:
                if not s3.read(bucket, key):
                    self._denied_writes.add(f"{bucket}/{key}")
                time.sleep(WRITE_PAUSE_SECONDS / 4)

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
            port = reserve_port(stack)
            addresses = (f"ISTHMUS_LISTEN=127.0.0.1:{port}", f"ISTHMUS_SITE_2=127.0.0.1:{self.ams.s3.port}")
            servers.spawn(stack, file.with_suffix(".log"), "env", *addresses, "haproxy", "-db", "-f", file)
            front = S3(port)
            wait("HAProxy leads to a site", front.buckets, interval=0.2)
            yield front


def _check_status(site: Site, text: str) -> None:
    answer = site.ask("status")
    expect(text in answer.text, str(answer))
