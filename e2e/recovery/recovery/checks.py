"""Waits until the sites have recovered, with no help but the remedies that they print."""

from functools import partial

from harness.expect import Failure, expect

from . import contents, remedies, verdicts
from .sites import REFUSED, Answer, Site
from .ways import JOIN
from .world import World


def settle(world: World) -> None:
    """Waits until every site is healthy and holds what the model says."""

    def check() -> None:
        answers = [_follow_status(world, site) for site in world.sites]
        try:
            contents.check_listings(world, world.sites)
        except Failure as error:
            raise Failure("\n".join([str(error), *(answer.text.splitlines()[0] for answer in answers)])) from error
        for answer in answers:
            expect(answer.code == 0, str(answer))

    world.eventually("the sites have recovered", check)
    if world.archive:
        for bucket in world.model.values():
            bucket.mark_archived(world.clock.today())


def drain(world: World) -> None:
    """Settles, and also waits for the changes that no listing shows, such as locks. A site may then be destroyed."""

    def check(site: Site) -> None:
        answer = site.ask("rule backlog")
        expect(answer.code == 0, str(answer))

    settle(world)
    # The first member passes the others' changes on to the archive.
    for site in reversed(world.members):
        world.eventually(f"{site} has sent everything", partial(check, site))


def probe(world: World, site: Site) -> None:
    """Asks for verdicts on a site that may not have caught up."""
    pair = world.random.choice([pair for pair in world.directions if site in pair])
    for question in verdicts.questions(world, *pair):
        verdicts.ask(world, question)


def repair(world: World, site: Site) -> None:
    """Verifies a site in every direction, and follows the remedies until the verdicts are good."""
    for pair in world.directions:
        if site in pair:
            for question in verdicts.questions(world, *pair):
                world.eventually("the remedies have worked", partial(_check_verdict, world, question))


def await_alarm(world: World, site: Site) -> None:
    """Waits until a site that cannot reach a peer stops calling itself healthy."""

    def check() -> None:
        answer = site.ask("status")
        expect(answer.code != 0, str(answer))

    world.eventually(f"{site} is degraded", check)


def await_window(world: World, site: Site, bucket: str, days: int) -> None:
    def check() -> None:
        answer = site.ask(f"bucket show {bucket}")
        expect(f"{days} days" in answer.text, str(answer))

    world.eventually(f"{site} keeps {bucket} for {days} days", check)


def audit(world: World, directions: list[tuple[Site, Site]]) -> None:
    """Checks every byte at every site, and every verdict in these directions."""
    settle(world)
    for site in world.sites:
        world.eventually(f"{site} serves all data", partial(contents.check_data, world, site))
    for site, peer in directions:
        questions = list(verdicts.questions(world, site, peer))
        # At other sites, this command would change the set-up instead of repeating it.
        if world.way is JOIN:
            option = "--to" if peer is world.archive else "--with"
            questions.append(verdicts.Question(site, peer, list(world.model), f"replicate --all {option} {peer}"))
        for question in questions:
            world.eventually("the verdict matches the contents", partial(_check_verdict, world, question))
    # Neither a comparison nor a repair may bring back or remove anything.
    world.eventually("the contents are still right", partial(contents.check_listings, world, world.sites))


def _follow_status(world: World, site: Site) -> Answer:
    answer = site.ask("status")
    if answer.code != 0:
        _follow(world, answer)
    return answer


def _check_verdict(world: World, question: verdicts.Question) -> None:
    answer = verdicts.ask(world, question)
    if answer.code != 0:
        _follow(world, answer)
    verdicts.check_final(world, question, answer)


def _follow(world: World, answer: Answer) -> None:
    """Runs the remedy in an answer.

    A remedy may be refused if its cause has just gone. Otherwise the site keeps printing it, and the wait fails.
    """
    result = remedies.follow(answer, world.sites)
    if result and result.code == REFUSED:
        raise Failure(f"a printed remedy was refused: {result}\n{answer}")
