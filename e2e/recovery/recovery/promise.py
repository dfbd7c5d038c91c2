"""Judges a peer's reads by the promise of `CommitOrder`. Pure.

If X was acknowledged before Y began, a client that has seen Y at the peer also sees X, or a later write of X's key.
A listing is no snapshot, so what a request has seen binds only the requests after it.
"""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass


@dataclass
class Write:
    description: str
    # The ETag of the key's current object afterwards, or None if it has none.
    etag: str | None
    began: float
    # A write without an answer may take effect at any time.
    acknowledged: float = math.inf


# What one GET or listing has said about each key that it covers.
Read = Mapping[str, str | None]
NOTHING = Write("the empty bucket", None, -math.inf, -math.inf)


def violations(writes: Mapping[str, Sequence[Write]], reads: Iterable[Read]) -> Iterator[str]:
    """Takes the successive writes of each key, and the successive reads of one client."""
    newest = NOTHING
    for number, read in enumerate(reads):
        seen = [newest]
        for key, etag in read.items():
            history = [NOTHING, *writes.get(key, ())]
            due = max(at for at, write in enumerate(history) if write is newest or write.acknowledged < newest.began)
            # Several writes can leave the same state, and the read proves only the earliest of them.
            if match := next((write for write in history[due:] if write.etag == etag), None):
                seen.append(match)
            else:
                yield f"read {number} of {key} lacks `{history[due].description}`, after seeing `{newest.description}`"
        newest = max(seen, key=lambda write: write.began)
