"""The one versioned store that a client believes it is talking to. Pure, and unaware of replication.

Sites may depart from it in two documented ways:

- A noncurrent version may disappear once the recovery window has passed, unless somebody has asked for versioning.
- An archive need not apply the members' lifecycle rules, and keeps every version that no client has deleted.

All times are day numbers, because lifecycle rules count whole days.
"""

from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

# The bucket with Object Lock.
LEDGER = "ledger"
# The default length of a recovery window.
WINDOW_DAYS = 30
ARCHIVE = "vault"


@dataclass(eq=False)
class Version:
    # The name in the history. Unlike the ID, it is the same in every replay.
    label: str
    day: int
    # None for a marker that an archive lacks, such as that of a lifecycle rule.
    version_id: str | None = None
    # None for a delete marker.
    etag: str | None = None
    # The last day of a retention in compliance mode.
    retained_through: int | None = None
    is_held: bool = False
    # Whether sites may lack it, because it may have expired or its lifecycle rule was lost.
    is_optional: bool = False
    # Whether it has come back from an archive. Nothing expires there, so it may stay at the members too.
    may_stay: bool = False
    is_archived: bool = False
    # The day on which a restore has made it current again, which begins a new expiry period.
    restored_on: int = 0

    def is_locked(self, today: int) -> bool:
        return self.is_held or today <= (self.retained_through or 0)


@dataclass
class History:
    """The versions of one key, oldest first."""

    versions: list[Version] = field(default_factory=list)
    # Whether somebody has asked for versioning, so that no version expires by itself.
    keeps_versions: bool = False

    def reads(self, site: str) -> list[str | None]:
        """Returns the ETags that a GET may deliver at the site. None stands for 404."""
        allowed = []
        for version in reversed(self.versions):
            allowed.append(version.etag)
            if not version.is_optional and (version.version_id or site != ARCHIVE):
                return allowed
        return [*allowed, None]

    def required(self, site: str, today: int) -> Iterator[Version]:
        """Yields the versions whose data the site must hold."""
        replaced = today
        for version in reversed(self.versions):
            is_protected = self.keeps_versions or today <= replaced + WINDOW_DAYS or version.is_locked(today)
            if version.etag and (
                (is_protected and not version.is_optional) or (site == ARCHIVE and version.is_archived)
            ):
                yield version
            replaced = version.day

    def overdue(self, day: int) -> Iterator[Version]:
        """Yields the versions whose data a member's lifecycle scan on that day must remove."""
        replaced = day
        for version in reversed(self.versions):
            may_stay = self.keeps_versions or version.may_stay or version.is_locked(day)
            if version.etag and day > replaced + WINDOW_DAYS and not may_stay:
                yield version
            if version.version_id and not version.is_optional:
                replaced = version.day

    def label(self, etag: str | None) -> str:
        if etag is None:
            return "404"
        return next((version.label for version in self.versions if version.etag == etag), "unknown data")

    def purge(self, version_ids: Collection[str | None], today: int) -> None:
        """Records permanent deletes, which take effect at every site. They bring back nothing that may have expired."""
        certain = list(self.required("", today))
        self.versions = [version for version in self.versions if version.version_id not in version_ids]
        for version in self.versions:
            version.is_optional |= bool(version.etag) and version not in certain

    def reveal(self, version_id: str, today: int) -> None:
        """Records that a restore has made a version current under its own ID, and has removed the markers above it."""
        for position, version in enumerate(self.versions):
            if version.version_id == version_id:
                version.is_optional, version.restored_on = False, today
                self.versions[position:] = [*(it for it in self.versions[position + 1 :] if it.etag), version]
                return


class Expiry(NamedTuple):
    """A lifecycle rule that expires current objects."""

    prefix: str
    days: int
    set_on: int


@dataclass
class Bucket:
    keys: dict[str, History] = field(default_factory=dict)
    expiry: Expiry | None = None
    # Whether somebody has asked for versioning.
    keeps_versions: bool = False

    def add(self, key: str, version: Version) -> None:
        self.keys.setdefault(key, History(keeps_versions=self.keeps_versions)).versions.append(version)

    def expire(self, today: int) -> None:
        """Adds the markers that are due. An object cannot have disappeared before its rule was set."""
        if not self.expiry:
            return
        for key, history in self.keys.items():
            certain = [version for version in history.versions if not version.is_optional]
            if key.startswith(self.expiry.prefix) and certain and certain[-1].etag:
                age_from = max(certain[-1].day, certain[-1].restored_on)
                due = max(age_from + self.expiry.days + 1, self.expiry.set_on)
                if due <= today:
                    history.versions.append(Version("expiry", due))

    def mark_archived(self, today: int) -> None:
        """Records that the archive has caught up."""
        for history in self.keys.values():
            for version in history.required(ARCHIVE, today):
                version.is_archived = True

    def fall_back_to_archive(self) -> None:
        """Records that only the archive is left, which has neither the lifecycle rule nor its effects."""
        self.expiry = None
        for history in self.keys.values():
            for version in history.versions:
                version.is_optional |= version.version_id is None
                version.may_stay = True
