"""Events with a backlog on a slow line, during which every read at a peer must keep the promise of `CommitOrder`."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial

from harness.expect import Failure, expect, log, wait

from . import roles, ways
from .own import own_bucket
from .sites import Site, Violation
from .stream import BUCKET, KEYS, Stream, repeating
from .world import World

SLOW_MBIT = 4
# A round of writes has about this much data.
ROUND_BYTES = 1_000_000
UNORDERED_ROUNDS_MAX = 20


def backlog(world: World) -> None:
    """A peer is killed, a site is cut off and the writing site is killed, in any order."""
    with own_bucket(world, BUCKET):
        stream = Stream(world, world.random.choice(world.members))
        _await_state(world, "Consistent")
        with stream.reading():
            for victim in world.random.sample((stream.source, world.random.choice(stream.peers), None), 3):
                with _part_of_a_backlog(world, stream):
                    if victim:
                        victim.kill()
                        victim.start()
                    else:
                        with world.network.isolating(world.random.choice(world.sites).name):
                            stream.write()
            stream.await_delivery()
        stream.check()


def forced_failover(world: World) -> None:
    """The active site is lost during a backlog. When it returns, its late writes change nothing that clients read."""
    lost, survivor = world.random.sample(world.members, 2)
    with own_bucket(world, BUCKET), roles.group(world):
        roles.switch(lost, lost)
        stream = Stream(world, lost)
        _await_state(world, "Consistent")
        with stream.reading():
            stream.write()
            stream.await_delivery()
            with _part_of_a_backlog(world, stream), world.network.isolating(lost.name):
                stream.write()
                lost.kill()
            roles.force_as_advised(world, survivor)
        stream.check()
        survivor.s3.writer.put_object(Bucket=BUCKET, Key=world.random.choice(KEYS), Body=b"after the failover")
        listing = survivor.s3.objects(BUCKET)
        for site in world.members_without(lost):
            world.eventually("the survivors agree", partial(_expect_listing, site, listing))
        with repeating(partial(_forbid_other_listings, world, listing)):
            lost.start()
            survivor.until_succeeds("failover late-writes")
            for site in world.members:
                site.until_succeeds("rule backlog")
        for site in world.sites:
            world.eventually("all sites agree", partial(_expect_listing, site, listing))


def unordered(world: World) -> None:
    """The operator turns the order off for a while. The readers must notice, or the other events prove nothing."""
    with own_bucket(world, BUCKET):
        _set_ordering(world, "none")
        _await_state(world, "Unordered")
        stream = Stream(world, world.members[0])
        for _ in range(UNORDERED_ROUNDS_MAX):
            with stream.reading(), _part_of_a_backlog(world, stream):
                stream.await_delivery()
            if found := stream.violations():
                log(f"  as expected {found[0]}")
                break
        expect(found, "no read has noticed that replication is unordered")
        _set_ordering(world, "auto")


@contextmanager
def _part_of_a_backlog(world: World, stream: Stream) -> Iterator[None]:
    """Writes over a slow line, and runs the body once a random part of the data has crossed it."""
    network = world.network
    goal_bytes = network.carried_bytes + world.random.random() * ROUND_BYTES
    network.mbit = SLOW_MBIT
    stream.write()
    # The round may have less data than that.
    with suppress(Failure):
        wait("the data has crossed the line", lambda: network.carried_bytes >= goal_bytes, 4, 0.01)
    yield
    network.mbit = None


def _set_ordering(world: World, ordering: str) -> None:
    for site in world.members:
        for peer in world.members_without(site):
            site.do(f"replicate --all --with {peer} --ordering {ordering} --no-wait")


def _await_state(world: World, state: str) -> None:
    """The promise begins once a new bucket's first copy has ended, which the sites must report."""
    for site, peer in world.directions:
        world.eventually(f"the replica is {state}", partial(ways.has_state, site, peer, [BUCKET], state))


def _expect_listing(site: Site, listing: dict[str, str]) -> None:
    found = site.s3.objects(BUCKET)
    expect(found == listing, f"{site} has {found}, but must have {listing}")


def _forbid_other_listings(world: World, listing: dict[str, str]) -> None:
    for site in world.members:
        with suppress(Failure):
            if roles.asks_for_clients(site, "read") and (found := site.s3.objects(BUCKET)) != listing:
                raise Violation(f"{site} has served {found} after the failover, but must serve {listing}")
