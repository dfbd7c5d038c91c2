"""The ways in which an operator sets up replication. None passes an option, and all must give the same guarantees."""

import itertools
import re
from abc import ABC, abstractmethod
from contextlib import suppress
from functools import partial
from typing import Any

from harness.expect import expect, wait

from .network import Network
from .sites import Site


class Way(ABC):
    """Makes sites replicate in both directions."""

    NAME: str
    # Whether a bucket appears and disappears at all sites, and returns to one that has lost its drives.
    SHARES_BUCKETS = False
    # Whether it needs PutBucketVersioning, after which old versions never expire by themselves.
    ASKS_FOR_VERSIONS = False
    # Three sites would need relays, which a single bucket gets only by an option.
    SITES_MAX = 2

    def connect(self, network: Network, sites: list[Site]) -> None:
        """Makes all sites peers of each other, through the network's proxies."""
        expect(len(sites) <= self.SITES_MAX, f"the way {self} connects at most {self.SITES_MAX} sites")
        for inviter, site in itertools.combinations(sites, 2):
            site.do(invite(inviter, site))
            route(network, inviter, site)

    def add_bucket(self, sites: list[Site], bucket: str, has_lock: bool = False) -> None:
        """Creates a bucket at the first site, unless it exists, and has it replicated."""
        self._create(sites[0], bucket, has_lock)
        self._replicate(sites, bucket, has_lock)

    def rule(self, bucket: str, peer: Site) -> str:
        """Returns the name of the rule that sends a bucket to a peer."""
        return f"{bucket}-to-{peer}"

    def __str__(self) -> str:
        return self.NAME

    def _create(self, site: Site, bucket: str, has_lock: bool) -> None:
        client = site.s3.writer
        with suppress(client.exceptions.BucketAlreadyOwnedByYou):
            client.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=has_lock)
        if self.ASKS_FOR_VERSIONS:
            client.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})

    @abstractmethod
    def _replicate(self, sites: list[Site], bucket: str, has_lock: bool) -> None: ...


class WholeSite(Way):
    SHARES_BUCKETS = True
    SITES_MAX = 3

    def rule(self, bucket: str, peer: Site) -> str:
        return f"site:{bucket}:{peer}"

    def _replicate(self, sites: list[Site], bucket: str, has_lock: bool) -> None:
        """Every bucket follows by itself."""


class Join(WholeSite):
    """`peer join --all`, as in the README. Only this way shares settings and accounts, and lets further sites join."""

    NAME = "join"

    def connect(self, network: Network, sites: list[Site]) -> None:
        for site in sites[1:]:
            site.do(invite(sites[0], site, "--all"))
        for pair in itertools.combinations(sites, 2):
            route(network, *pair)


class SiteResource(WholeSite):
    """A SiteReplication that names nothing but the peers."""

    NAME = "site-resource"

    def connect(self, network: Network, sites: list[Site]) -> None:
        super().connect(network, sites)
        for site in sites:
            site.add_resource("SiteReplication", "sites", peers=[{"name": it.name} for it in sites if it is not site])


class BucketCommand(Way):
    """`replicate BUCKET --with`."""

    NAME = "bucket"

    def _replicate(self, sites: list[Site], bucket: str, has_lock: bool) -> None:
        site, peer = sites
        site.do(f"replicate {bucket} --with {peer} --no-wait")


class Rules(Way):
    """A ReplicationRule and a grant at each site, with only the fields that name the bucket and the peer."""

    NAME = "rules"
    ASKS_FOR_VERSIONS = True

    def _replicate(self, sites: list[Site], bucket: str, has_lock: bool) -> None:
        self._create(sites[1], bucket, has_lock)
        for site, peer in itertools.permutations(sites):
            site.add_grant(peer, bucket)
        for site, peer in itertools.permutations(sites):
            destinations = [{"peer": peer.name}]
            site.add_resource("ReplicationRule", self.rule(bucket, peer), bucket=bucket, destinations=destinations)


class S3Call(Way):
    """PutBucketReplication at each site, as for two-way replication on AWS."""

    NAME = "s3"
    ASKS_FOR_VERSIONS = True

    def rule(self, bucket: str, peer: Site) -> str:
        return f"{bucket}-to-{peer}-s3"

    def _replicate(self, sites: list[Site], bucket: str, has_lock: bool) -> None:
        site, peer = sites
        self._put_replication(site, bucket, peer)
        # The first call has created the peer's bucket. The first site's own takes writes only by its consent.
        site.do(f"replicate {bucket} --from {peer} --no-wait")
        self._put_replication(peer, bucket, site)

    def _put_replication(self, site: Site, bucket: str, peer: Site) -> None:
        """The rule is the manual's, because S3 leaves out delete markers and existing objects by default."""
        rule: Any = {
            "Status": "Enabled",
            "Filter": {"Prefix": ""},
            "DeleteMarkerReplication": {"Status": "Enabled"},
            "ExistingObjectReplication": {"Status": "Enabled"},
            "Destination": {"Bucket": f"arn:aws:s3:::{peer}/{bucket}"},
        }
        site.s3.writer.put_bucket_replication(Bucket=bucket, ReplicationConfiguration={"Role": "", "Rules": [rule]})


JOIN = Join()
# The seeds of each test take these in turn, so their order decides which way meets which events.
ALL: tuple[Way, ...] = (S3Call(), BucketCommand(), Rules(), SiteResource(), JOIN)
BY_NAME = {way.NAME: way for way in ALL}


def in_turn(number: int) -> Way:
    return ALL[number % len(ALL)]


def invite(inviter: Site, site: Site, options: str = "") -> str:
    """Returns the command that the invitation prints for the other site."""
    answer = inviter.do(f"peer invite {site} {options}")
    commands: list[str] = re.findall(r"^isthmus (peer join .*)", answer.text, re.MULTILINE)
    expect(commands, f"the invitation has no command: {answer}")
    return commands[0]


def route(network: Network, one: Site, other: Site) -> None:
    """Leads both directions through proxies, once the sites have been introduced to each other."""
    for site, peer in ((one, other), (other, one)):
        address = network.proxy((site.name, peer.name), peer.peer_port)
        site.until_succeeds(f"peer set {peer} --address {address}")


def has_state(site: Site, peer: Site, buckets: list[str], state: str) -> bool:
    """Fails unless a site reports this about the order of its replicas at a peer."""
    links = site.report("status").get("consistency", [])
    for bucket in buckets:
        found = [link["state"] for link in links if (link["bucket"], link["peer"]) == (bucket, peer.name)]
        expect(found == [state], f"{site} reports {found} for {bucket} at {peer}")
    return True


def await_order(sites: list[Site], buckets: list[str]) -> None:
    """Waits until the first copy of new buckets has ended in every direction, and the promise of their order begins."""
    for site, peer in itertools.permutations(sites, 2):
        wait("the replicas are consistent", partial(has_state, site, peer, buckets, "Consistent"), interval=0.5)
