"""Decides whether a site has kept the clients' writes. Pure.

Every acknowledged write is readable, was overwritten or deleted by a client, is listed as late, or lay on destroyed
drives within the loss that was reported. No write that was acknowledged after a failover is undone.
"""

import math
import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

# A bucket and a key.
Place = tuple[str, str]


class Write(NamedTuple):
    """A request of the only client that changes its key."""

    # The ETag of what it stores, or None for a delete.
    etag: str | None
    # When the client got its answer or gave up, in Unix seconds.
    ended: float
    # None unless it was acknowledged. It may then have taken effect at any time, or never.
    version_id: str | None

    def __str__(self) -> str:
        at = time.strftime("%H:%M:%S", time.localtime(self.ended))
        return f"the {'write' if self.etag else 'delete'} {self.version_id}, acknowledged at {at}"


@dataclass
class Loss:
    """A time in which a site acknowledged writes that the others may lack, in Unix seconds."""

    site: str
    # What the product has reported.
    since: float
    # From when the site could or should have acknowledged nothing more.
    until: float = math.inf
    is_destroyed: bool = False
    # Whether the site has only crashed, and no operator has given up anything.
    is_crash: bool = False

    def covers(self, write: Write) -> bool:
        return self.since <= write.ended <= self.until


def replaced_by_unanswered(history: Sequence[Write], etag: str | None) -> list[str]:
    """Returns the acknowledged versions before the last request for this content that got no answer."""
    unanswered = [at for at, write in enumerate(history) if write.etag == etag and not write.version_id]
    return [write.version_id for write in history[: max(unanswered, default=0)] if write.version_id]


def violations(
    writes: Mapping[Place, Sequence[Write]],
    found: Mapping[Place, str],
    late: Mapping[str, str],
    losses: Collection[Loss],
) -> Iterator[str]:
    """`found` has the ETag of each object that clients read, and `late` the site of each listed version."""
    for place, history in writes.items():
        if cause := _violation(history, found.get(place), late, losses):
            yield f"{'/'.join(place)}: {cause}"


def _violation(history: Sequence[Write], etag: str | None, late: Mapping[str, str], losses: Collection[Loss]) -> str:
    if any(write.etag == etag and not write.version_id for write in history):
        return ""
    if etag and all(write.etag != etag for write in history):
        return f"no client has written {etag}"

    # These are the acknowledged writes after the one that clients read.
    hidden: list[Write] = []
    for write in history:
        if write.version_id:
            hidden = [] if write.etag == etag else [*hidden, write]
    for write in hidden:
        if not any(loss.covers(write) for loss in losses):
            return f"{write}, is undone, although no reported loss covers it"
    if not hidden:
        return ""

    # A client has replaced all but the last one.
    last = hidden[-1]
    listed_site = late.get(last.version_id or "")
    if any(loss.covers(last) and (loss.is_destroyed or loss.site == listed_site) for loss in losses):
        return ""
    return f"{last}, is neither readable nor listed as late"
