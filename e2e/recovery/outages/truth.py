"""Decides whether the answers to a mirror, to the holders of a lock and to the writers of a table were true. Pure.

An answer may be stale, but never older than the last state that every site has had. Without that floor, the empty
bucket of the beginning would excuse every 404.
"""

import itertools
import math
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from .promise import Loss

# The ETag of each current object of a folder.
State = Mapping[str, str]


def false_listing(listed: State, states: Sequence[State]) -> str:
    """Returns what is wrong with a listing, or nothing. `states` are those that it may show, oldest first."""
    if listed in states:
        return ""

    # This is what `rclone sync` would remove from an up-to-date mirror.
    lasting = [key for key in states[0] if all(key in state for state in states)]
    if lost := [key for key in lasting if key not in listed]:
        return f"a mirror loses {len(lost)} of {len(lasting)} files, such as {lost[0]}"

    differing = sorted({key for key, _ in listed.items() ^ states[-1].items()})
    return f"the folder has never had that state, which differs from the newest in {', '.join(differing)}"


def false_read(key: str, etag: str | None, states: Sequence[State]) -> str:
    """The same for a GET, whose ETag is None after a 404."""
    possible = {state.get(key) for state in states}
    if etag in possible:
        return ""
    if etag is None:
        return f"{key} exists, but gets 404"
    return f"{key} has an outdated or foreign content" if any(possible) else f"{key} is deleted, but can be read"


class Grant(NamedTuple):
    """A conditional write that has succeeded, with its times in Unix seconds."""

    site: str
    asked: float
    answered: float

    def is_given_up(self, losses: Iterable[Loss]) -> bool:
        """Whether an operator has accepted its loss. A mere crash gives up nothing."""
        return any(not loss.is_crash and loss.since <= self.answered and self.asked <= loss.until for loss in losses)


@dataclass
class Hold:
    key: str
    grant: Grant
    # When the holder began to release the lock.
    released: float = math.inf


def double_holds(holds: Iterable[Hold], losses: Collection[Loss]) -> Iterator[str]:
    """Yields each lock that had two holders at once."""
    valid = sorted((hold for hold in holds if not hold.grant.is_given_up(losses)), key=lambda hold: hold.key)
    for key, of_key in itertools.groupby(valid, key=lambda hold: hold.key):
        for first, second in itertools.pairwise(sorted(of_key, key=lambda hold: hold.grant.answered)):
            if second.grant.answered < first.released:
                yield f"{key} was granted at {second.grant.site} while a client at {first.grant.site} held it"


def false_rows(rows: Sequence[str], commits: Mapping[str, Grant | None], losses: Collection[Loss]) -> Iterator[str]:
    """Compares a table with the commits, each of which has added one row. Those without an answer have no grant."""
    for row, count in Counter(rows).items():
        if row not in commits:
            yield f"no client has committed {row}"
        elif count > 1:
            yield f"{row} is there {count} times"
    for row, grant in commits.items():
        if grant and row not in rows and not grant.is_given_up(losses):
            yield f"{row} was acknowledged, but is missing"
