"""Adds and removes sites with the commands of the README and the manual."""

from collections.abc import Iterator
from contextlib import contextmanager

from harness.expect import expect

from . import checks, verdicts
from .model import ARCHIVE
from .sites import Answer, Site
from .ways import invite, route
from .world import World


def join(world: World, site: Site) -> None:
    """Makes a site a member, by an invitation from any other."""
    inviter = world.random.choice(world.members)
    run_checked(world, site, inviter, invite(inviter, site, "--all"))
    for member in world.members:
        route(world.network, member, site)
    world.members.append(site)


@contextmanager
def guest(world: World, site: Site) -> Iterator[None]:
    """Makes a site a member for the time of the body, and then destroys it."""
    join(world, site)
    yield
    checks.drain(world)
    site.destroy()
    remove(world, site)


def make_peers(world: World, inviter: Site, site: Site) -> None:
    """Connects two sites, without any replication."""
    site.do(invite(inviter, site))
    route(world.network, inviter, site)


def add_archive(world: World) -> None:
    world.archive = world.new_site(ARCHIVE)
    make_peers(world, world.members[0], world.archive)
    feed_archive(world)


def feed_archive(world: World) -> None:
    assert world.archive
    source = world.members[0]
    source.do(f"replicate --all --to {world.archive} --no-wait")
    run_checked(world, world.archive, source, f"replicate --all --from {source}")


def remove(world: World, site: Site) -> None:
    """Removes a member at the others. If it fed the archive, the next member takes that over."""
    was_source = site is world.members[0]
    world.members.remove(site)
    for member in world.members:
        remove_peer(member, site)
    if world.archive and was_source:
        remove_peer(world.archive, site)
        make_peers(world, world.members[0], world.archive)
        feed_archive(world)


def remove_peer(site: Site, peer: Site) -> None:
    """The command may be refused, if the removal at another member has already spread."""
    site.announce(f"peer remove {peer}")
    answer = site.ask(f"peer remove {peer}")
    expect(answer.code in (0, 1) or not _has_peer(site, peer), str(answer))


def run_checked(world: World, site: Site, peer: Site, command: str) -> Answer:
    """Runs a command that ends with a verdict on the two sites."""
    site.announce(command)
    answer = verdicts.ask(world, verdicts.Question(site, peer, list(world.model), command))
    expect(answer.code in (0, 1), str(answer))
    return answer


def _has_peer(site: Site, peer: Site) -> bool:
    return any(line.split()[:1] == [peer.name] for line in site.ask("peer list").text.splitlines())
