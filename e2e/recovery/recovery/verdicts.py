"""Compares the verdicts of the CLI with what a client reads at the two sites."""

import re
from collections.abc import Iterator
from typing import NamedTuple

from harness.expect import Failure, expect

from .model import History
from .sites import Answer, Site, Violation
from .ways import JOIN
from .world import World

# Each of these promises that a client reads the same at both sites.
SAME = ("EQUAL", "REPAIRED", "REPLICATED", "READY")


class Difference(NamedTuple):
    description: str
    # Whether the model allows what both sites serve.
    is_allowed: bool


class Question(NamedTuple):
    """A command that gives a verdict on some buckets of two sites."""

    site: Site
    peer: Site
    buckets: list[str]
    command: str
    # Whether it exits with 1 for any version that the peer lacks, even one that has expired there.
    counts_versions: bool = False


def questions(world: World, site: Site, peer: Site) -> Iterator[Question]:
    """Yields the questions that change nothing."""
    for bucket in world.model:
        yield Question(site, peer, [bucket], f"rule verify {world.way.rule(bucket, peer)}")
    if peer is not world.archive:
        yield Question(site, peer, list(world.model), f"failover plan {peer}", counts_versions=True)


def differences(world: World, question: Question) -> set[Difference]:
    site, peer = question.site, question.peer
    found = set()
    for bucket in question.buckets:
        here, there = site.s3.objects(bucket), peer.s3.objects(bucket)
        for key in here.keys() | there.keys():
            history = world.model[bucket].keys.get(key, History())
            ours, theirs = here.get(key), there.get(key)
            if ours != theirs:
                description = f"{bucket}/{key} is {history.label(ours)} at {site} and {history.label(theirs)} at {peer}"
                found.add(
                    Difference(description, ours in history.reads(site.name) and theirs in history.reads(peer.name))
                )
    return found


def ask(world: World, question: Question) -> Answer:
    """Runs the command, and fails if its verdict is too good. This is valid at any time, also during a fault.

    Replication continues meanwhile, so only a difference that exists both before and after the command counts.
    """
    before = _visible_differences(world, question)
    answer = question.site.ask(question.command)
    lasting = before and before & _visible_differences(world, question)
    unexplained = {difference for difference in lasting if not difference.is_allowed}
    for verdicts, evidence in ((SAME, lasting), (("ARCHIVED", "RESTORED"), unexplained)):
        for verdict in verdicts:
            if evidence and answer.lines(verdict):
                raise Violation(f"the verdict {verdict} is wrong:{_listed(evidence)}\n{answer}")
    return answer


def check_final(world: World, question: Question, answer: Answer) -> None:
    """Checks the verdict on two sites that have caught up. It must count the objects that clients read differently."""
    if found := differences(world, question):
        is_archived = question.peer is world.archive and all(difference.is_allowed for difference in found)
        verdict, code = verdict_on_differences(question.command, is_archived)
        counted = re.search(r"(\d+) objects? differ", "\n".join(answer.lines(verdict)))
        is_right = answer.code == code and counted and int(counted[1]) == len(found)
        expected = f"{verdict}, the exit code {code}, and the number of these objects"
        expect(is_right, f"expected {expected}:{_listed(found)}\n{answer}")
        return

    codes = (0, 1) if question.counts_versions and _lacks_versions(question) else (0,)
    # `failover plan` says READY only if the sites share their accounts, which an external store cannot.
    shares_accounts = world.way is JOIN and not world.has_external_store
    good = SAME if shares_accounts else (*SAME, "NOTHING")
    expect(answer.code in codes and any(map(answer.lines, good)), f"clients read the same, but {answer}")


def verdict_on_differences(command: str, is_archived: bool) -> tuple[str, int]:
    """Returns the verdict and the exit code. `is_archived` means that an archive only keeps what has expired."""
    words = command.split()
    is_setup = words[0] == "replicate"
    if not is_archived:
        return "PARTIAL" if is_setup else "DIFFERENT", 1
    return "SENT" if is_setup else "ARCHIVED", 1 if "--strict" in words else 0


def _lacks_versions(question: Question) -> bool:
    def held(site: Site) -> set[str]:
        return {entry.version_id for bucket in question.buckets for entry in site.s3.entries(bucket)}

    return not held(question.site) <= held(question.peer)


def _visible_differences(world: World, question: Question) -> set[Difference]:
    """A site that refuses listings, as a recovering one may, gives no evidence against a verdict."""
    try:
        return differences(world, question)
    except Failure:
        return set()


def _listed(found: set[Difference]) -> str:
    return "".join(f"\n  {difference.description}" for difference in sorted(found))
