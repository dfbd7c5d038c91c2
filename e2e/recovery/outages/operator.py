"""An operator who knows which sites are lost, and otherwise only pastes what the product prints."""

import re
import time
from collections import Counter
from collections.abc import Callable, Collection
from functools import partial
from random import Random
from typing import Any

from harness.expect import Failure, expect, log, wait
from recovery.remedies import Remedy, commands
from recovery.sites import REFUSED, Answer, Site, Violation

from .clients import APPLICATIONS
from .deployment import Deployment
from .promise import Loss

POLL_SECONDS = 2
# The state can change between a message and the paste, so only a command that keeps being refused is a fault.
REFUSALS_MAX = 3
# A standby needs a few seconds to notice that the active site has stopped serving.
FALSE_CALMS_MAX = 4
# The other commands in a status only show something, or give up data.
REPAIRS = re.compile(r"failover (force|switch|confirm|allow|take-over)|rule (resume|retry)|bucket resolve")
REVIEWS = re.compile(r"failover late-writes .*--(accept|dismiss) (\S+)")
UNDOS = re.compile(r"failover late-writes .*--undo|bucket restore")


class Operator:
    def __init__(self, deployment: Deployment, timeout_seconds: float) -> None:
        # The late writes that were listed when the operator dismissed them.
        self.dismissed: list[Any] = []
        self.pasted: Counter[str] = Counter()
        self._deployment = deployment
        self._sites = {site.name: site for site in deployment.sites}
        self.timeout_seconds = timeout_seconds
        # It is used as often as the timing demands, so the events must not share it.
        self._random = Random(deployment.random.random())
        self._known_outages: set[tuple[str, int]] = set()
        # What `force` has advised besides. It is pasted once the clients have written, as a person's would be.
        self._follow_ups: list[Remedy] = []
        self._refusals: Counter[Remedy] = Counter()
        self._false_calms: Counter[str] = Counter()

    def restore_service(self, lost: Collection[Site] = ()) -> None:
        """Follows `failover status` until a client can write. The operator has given up on the `lost` sites."""
        began = time.time()
        self.tend("a client can write", lambda: self._deployment.clients.expect_served_since(began + 1), lost)

    def tend(self, goal: str, check: Callable[[], object], lost: Collection[Site] = ()) -> None:
        """Follows `failover status`, or `status` if there is no group, until the check raises no Failure."""

        def attempt() -> bool:
            try:
                check()
            except Failure as error:
                answer = self._look(lost)
                raise Failure(f"{error}; last, {answer}") from error
            return True

        self._refusals.clear()
        self._false_calms.clear()
        self.wait(goal, attempt)

    def follow(self, site: Site) -> None:
        """Reads `failover status` once. A single refusal is a fault, so the state must be steady."""
        answer = site.ask("failover status")
        for remedy in commands(answer, self._sites):
            if self._applies(remedy, answer, lost=()):
                self._paste_strictly(remedy)

    def settle(self) -> None:
        """Follows `status` until every site is healthy."""

        def is_healthy(site: Site) -> bool:
            answer = site.ask("status")
            if answer.code != 0:
                self._repair(answer, lost=())
            expect(answer.code == 0, str(answer))
            return True

        self._refusals.clear()
        for site in self._deployment.sites:
            self.wait(f"{site} is healthy", partial(is_healthy, site))

    def wait(self, goal: str, probe: Callable[[], object], interval: float = POLL_SECONDS) -> None:
        """A false answer that a client gets meanwhile ends the wait, because it explains more than a timeout."""

        def attempt() -> object:
            self._deployment.check_clients()
            return probe()

        wait(goal, attempt, self.timeout_seconds, interval)

    def finish_failover(self) -> None:
        while self._follow_ups:
            self._paste_strictly(self._follow_ups.pop())

    def review(self, site: Site) -> None:
        """Pastes what the list of late writes advises, until it advises nothing more."""
        done: set[Remedy] = set()
        while True:
            answer = site.ask("failover late-writes")
            advised = [it for it in commands(answer, self._sites) if REVIEWS.match(it.command) and it not in done]
            if not advised:
                return
            remedy = min(advised, key=lambda it: "--dismiss" in it.command)
            # The manual warns against accepting the files of a table that has changed since.
            command = remedy.command.replace(f"--accept {APPLICATIONS}", f"--dismiss {APPLICATIONS} --yes")
            done.add(remedy)
            remedy = remedy._replace(command=command)
            if target := re.search(r"--dismiss (\S+)", remedy.command):
                self.dismissed += [it for it in late_writes(site) if it["bucket"] == target[1]]
            self._paste_strictly(remedy)
            # A standby's list follows the decision a moment later.
            site = self._sites[remedy.site]

    def _look(self, lost: Collection[Site]) -> Answer:
        """Reads the status at one site, compares it with what a client gets, and acts on it."""
        site = self._random.choice([site for site in self._deployment.awake() if site not in lost])
        answer = site.ask("failover status" if self._deployment.has_group else "status")
        is_false_calm = answer.code == 0 and not self._deployment.writable()
        self._false_calms[site.name] = self._false_calms[site.name] + 1 if is_false_calm else 0
        if self._false_calms[site.name] >= FALSE_CALMS_MAX:
            raise Violation(f"no site takes writes, but {answer}")
        self._repair(answer, lost)
        return answer

    def _repair(self, answer: Answer, lost: Collection[Site]) -> None:
        """Pastes the first command whose condition holds. It can make the others obsolete."""
        applicable = (it for it in commands(answer, self._sites) if self._applies(it, answer, lost))
        remedy = next(applicable, None)
        if remedy is None:
            return

        began = time.time()
        result = self._paste(remedy)
        self._refusals[remedy] = self._refusals[remedy] + 1 if _is_refusal(result) else 0
        if self._refusals[remedy] >= REFUSALS_MAX:
            raise Violation(f"{answer.site} keeps printing a command that is refused: {result}")
        if self._deployment.has_group and remedy.command.startswith("failover force") and not _is_refusal(result):
            self._note_losses(self._sites[remedy.site], began)
            self._follow_ups += [it for it in commands(result, self._sites) if UNDOS.match(it.command)]

    def _applies(self, remedy: Remedy, answer: Answer, lost: Collection[Site]) -> bool:
        if not REPAIRS.match(remedy.command) or not self._sites[remedy.site].is_awake:
            return False
        if remedy.command.startswith("failover force"):
            return set(re.findall(r"--lost (\w+)", remedy.command)) <= {site.name for site in lost}
        if remedy.command.startswith("failover take-over"):
            return remedy.command.split()[2] in {site.name for site in lost}
        if remedy.command.startswith("failover confirm"):
            return bool(lost) and "no failover was forced" in answer.text.lower()
        return "if it has no failover group" not in answer.text

    def _note_losses(self, site: Site, forced_at: float) -> None:
        """A site that is only cut off cannot know of the failover, so its loss has no end yet."""
        for outage in group_report(site)["outages"]:
            lost = self._sites[outage["site"]]
            if (lost.name, outage["forced_at"]) not in self._known_outages and not outage["returned_at"]:
                self._known_outages.add((lost.name, outage["forced_at"]))
                loss = Loss(lost.name, (outage["missing_since"] or 0) / 1000)
                if not lost.is_awake:
                    loss.until = forced_at
                self._deployment.losses.append(loss)

    def _paste_strictly(self, remedy: Remedy) -> None:
        result = self._paste(remedy)
        # The restore that earlier releases print ends with WAITING, and exits with 1.
        may_wait = remedy.command.startswith("bucket restore") and not _is_refusal(result)
        if result.code != 0 and not may_wait:
            raise Violation(f"a printed command has failed: {result}")

    def _paste(self, remedy: Remedy) -> Answer:
        log(f"  {remedy.site}$ isthmus {remedy.command}   # pasted")
        result = self._sites[remedy.site].ask(remedy.command)
        log("    " + result.text.partition("\n")[0])
        verb = re.search(r"--(accept|dismiss|undo)", remedy.command)
        self.pasted[verb[1] if verb else remedy.command.split()[1]] += 1
        return result


def _is_refusal(answer: Answer) -> bool:
    return answer.code == REFUSED or bool(answer.lines("REFUSED"))


def group_report(site: Site) -> Any:
    return site.report("failover status")[0]


def late_writes(site: Site) -> list[Any]:
    """Returns the rows of the list. A site that refuses the command lists nothing."""
    answer = site.ask("failover late-writes -o json")
    return [] if answer.code == REFUSED else list(answer.data()["writes"])
