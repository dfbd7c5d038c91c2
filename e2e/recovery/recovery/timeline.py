"""Decides what a view or a restore of any moment may show, from a record of what the active site served. Pure.

Times are Unix milliseconds on the test's own clock. The caller names a moment to each site by that site's clock.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

# What clients read, such as the ETag and the date of each key. None, like a missing name, stands for 404.
State = Mapping[str, str | None]
# A site knows another one's clock only by measuring it. It tolerates 250 ms beyond the round trip.
CLOCK_ERROR_MILLIS = 300


class Step(NamedTuple):
    """A request or a command, which took effect at some time while it was in flight."""

    name: str
    began: int
    ended: int
    after: State
    # A job changes one key after another. Anything else changes the whole state at once.
    is_job: bool = False
    site: str = ""


@dataclass
class Timeline:
    """The steps of a bucket that was empty before the first one. No two of them are in flight together."""

    steps: list[Step] = field(default_factory=list)

    def known_at(self, site: str) -> "Timeline":
        """Returns the steps as exactly as a site can time them."""

        def blurred(step: Step) -> Step:
            return step._replace(began=step.began - CLOCK_ERROR_MILLIS, ended=step.ended + CLOCK_ERROR_MILLIS)

        return Timeline([step if step.site == site else blurred(step) for step in self.steps])

    def allows(self, time: int, answers: State) -> bool:
        """Whether all these answers can be true of the moment. They need not cover every key."""
        return any(
            all(any(state.get(name) == answer for state in states) for name, answer in answers.items())
            for _, states in self._choices(time)
        )

    def describe(self, time: int) -> list[str]:
        return [f"{name}: {' or '.join(map(str, states))}" for name, states in self._choices(time)]

    def _choices(self, time: int) -> Iterator[tuple[str, tuple[State, ...]]]:
        """Yields each possibility, with the states from which its keys may come."""
        before: State = {}
        if not self.steps or time <= self.steps[0].ended:
            yield "at the start", (before,)
        for number, step in enumerate(self.steps, 1):
            is_over = number < len(self.steps) and self.steps[number].ended < time
            if step.began <= time and not is_over:
                yield f"after {step.name}", (step.after,)
            if step.is_job and step.began <= time <= step.ended:
                yield f"during {step.name}", (before, step.after)
            before = step.after


@dataclass
class Testimony:
    """All that one site has answered about one moment."""

    time: int
    answers: dict[str, str | None] = field(default_factory=dict)

    def add(self, timeline: Timeline, answers: State) -> list[str]:
        """Returns what is wrong with further answers. Even where the timeline leaves a choice, none may change."""
        changed = [
            f"{name} is {answer}, but was {self.answers[name]} in an earlier answer"
            for name, answer in answers.items()
            if self.answers.get(name, answer) != answer
        ]
        self.answers.update(answers)
        if changed or timeline.allows(self.time, self.answers):
            return changed
        shown = {name: answer for name, answer in self.answers.items() if answer}
        return [f"it shows {shown}", *(f"clients read {choice}" for choice in timeline.describe(self.time))]
