"""Decides what a view or a restore of any moment may show, from a record of what the active site served. Pure.

Times are Unix milliseconds on the clock of the site that served the clients. If the role moves to a site whose clock is
behind, some times occur twice, and either occurrence is right.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

# What clients read, such as the ETag and the date of each key. None, like a missing name, stands for 404.
State = Mapping[str, str | None]


class Step(NamedTuple):
    """A request or a command, which took effect at some time while it was in flight."""

    name: str
    began: int
    ended: int
    after: State
    # A job changes one key after another. Anything else changes the whole state at once.
    is_job: bool = False


@dataclass
class Timeline:
    """The steps of a bucket that was empty before the first one. No two of them are in flight together."""

    steps: list[Step] = field(default_factory=list)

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
