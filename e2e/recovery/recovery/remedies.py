"""Finds the commands that the product tells an operator to run, and runs them as they were printed."""

import re
from collections.abc import Collection, Iterator
from typing import NamedTuple

from harness.expect import log

from .sites import Answer, Site

# A command ends with its quotation, its clause or its sentence.
COMMAND = re.compile(r"isthmus ((?:(?!\.\s|\.$)[^`,;()])+)")
# Messages also name commands that only show something, and templates such as `isthmus replicate BUCKET`.
CHANGES = re.compile(r"bucket resolve|peer (remove|restore)|replicate -|rule (resume|retry|verify .*--repair)")
PLACEHOLDER = re.compile(r"\b[A-Z]{3,}\b")


class Remedy(NamedTuple):
    site: str
    command: str


def commands(answer: Answer, sites: Collection[str]) -> Iterator[Remedy]:
    """Yields each command with the site that the words next to it name, or else with the site that printed it."""
    names = "|".join(sites)
    at_site = rf"\b[Aa]t ({names})\b"
    for line in re.sub(r":\n+", ": ", answer.text).splitlines():
        subject = [site for site in re.findall(rf"\b({names})\b", line) if site != answer.site][:1]
        for clause in re.split(r"[;.] ", line):
            # The hint at a recovery window is an offer, and no remedy.
            if clause.startswith("to change that"):
                continue
            for match in COMMAND.finditer(clause):
                command = re.split(f"{at_site}|  #", match[1])[0].strip()
                there = subject if "run there" in clause else []
                before = re.findall(rf"{at_site}[,:]", clause[: match.start()])
                after = re.findall(rf"^`? {at_site}", clause[match.start(1) + len(command) :])
                if not PLACEHOLDER.search(command):
                    yield Remedy([answer.site, *there, *before, *after][-1], command)


def printed(answer: Answer, sites: Collection[str]) -> Iterator[Remedy]:
    """Yields the commands that change something, except those that would give up a site which still exists."""
    needless = {f"peer remove {site}" for site in sites} if "permanently lost" in answer.text else set()
    for remedy in commands(answer, sites):
        if CHANGES.match(remedy.command) and remedy.command.split(" --site ")[0] not in needless:
            yield remedy


def follow(answer: Answer, sites: list[Site]) -> Answer | None:
    """Runs the first remedy in an answer, if there is one. It can make the others obsolete."""
    by_name = {site.name: site for site in sites}
    remedy = next(printed(answer, by_name), None)
    if remedy is None:
        return None
    log(f"  {remedy.site}$ isthmus {remedy.command}   # printed by `{answer.command}` at {answer.site}")
    return by_name[remedy.site].ask(remedy.command)
