"""The one versioned store that a client believes it is talking to. Pure, and unaware of replication.

Sites may depart from it in three documented ways:

- Without a recovery window, a permanent delete of data is withheld, so the version may remain at the other sites. It
  never exposes an object that a delete marker was hiding.
- A noncurrent version may disappear once the history window has passed.
- An archive need not apply the members' lifecycle rules, and keeps every version that it has received.

All times are day numbers, because lifecycle rules count whole days.
"""

from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

# The bucket with Object Lock. No window expires its old versions.
LEDGER = "ledger"
WINDOW_DAYS = 30
ARCHIVE_WINDOW_DAYS = 365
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
    # Whether sites may lack it, because it was permanently deleted or its lifecycle rule was lost.
    is_optional: bool = False
    # The sites that have acknowledged its permanent delete.
    purged_at: set[str] = field(default_factory=set)
    is_archived: bool = False

    def is_locked(self, today: int) -> bool:
        return self.is_held or today <= (self.retained_through or 0)


@dataclass
class History:
    """The versions of one key, oldest first."""

    versions: list[Version] = field(default_factory=list)
    # Whether a permanent delete of this key may have left the sites with different versions.
    has_withheld_delete: bool = False

    def possible(self, site: str) -> list[Version]:
        """Returns the versions that the site may hold."""
        return [version for version in self.versions if site not in version.purged_at]

    def reads(self, site: str) -> list[str | None]:
        """Returns the ETags that a GET may deliver at the site. None stands for 404."""
        allowed = []
        for version in reversed(self.possible(site)):
            allowed.append(version.etag)
            if not version.is_optional and (version.version_id or site != ARCHIVE):
                return allowed
        return [*allowed, None]

    def required(self, site: str, today: int) -> Iterator[Version]:
        """Yields the versions whose data the site must hold."""
        replaced = today
        for version in reversed(self.possible(site)):
            is_protected = today <= replaced + WINDOW_DAYS or version.is_locked(today)
            if version.etag and (
                (is_protected and not version.is_optional) or (site == ARCHIVE and version.is_archived)
            ):
                yield version
            replaced = version.day

    def overdue(self, day: int) -> Iterator[Version]:
        """Yields the versions whose data a member's lifecycle scan on that day must remove."""
        replaced = day
        for version in reversed(self.versions):
            if version.etag and day > replaced + WINDOW_DAYS and not version.is_locked(day):
                yield version
            if version.version_id and not version.is_optional:
                replaced = version.day

    def label(self, etag: str | None) -> str:
        if etag is None:
            return "404"
        return next((version.label for version in self.versions if version.etag == etag), "unknown data")

    def purge(self, version: Version, site: str) -> None:
        """Records a DELETE with a version ID."""
        if version.etag:
            version.is_optional = True
            version.purged_at.add(site)
            self.has_withheld_delete = True
        else:
            self.versions.remove(version)

    def purge_everywhere(self, version_ids: Collection[str | None], today: int) -> None:
        """Records permanent deletes under a recovery window. They bring back nothing that may have expired."""
        certain = list(self.required("", today))
        self.versions = [version for version in self.versions if version.version_id not in version_ids]
        for version in self.versions:
            version.is_optional |= bool(version.etag) and version not in certain

    def erase(self, site: str) -> None:
        """Records that all versions were deleted. The markers stay in the model: what they hid must not return."""
        self.has_withheld_delete = True
        for version in self.versions:
            if version.etag:
                self.purge(version, site)


class Expiry(NamedTuple):
    """A lifecycle rule that expires current objects."""

    prefix: str
    days: int
    set_on: int


@dataclass
class Bucket:
    keys: dict[str, History] = field(default_factory=dict)
    expiry: Expiry | None = None
    # A removed bucket may remain at other sites, like its versions.
    is_removed: bool = False

    def add(self, key: str, version: Version) -> None:
        self.keys.setdefault(key, History()).versions.append(version)

    def expire(self, today: int) -> None:
        """Adds the markers that are due. An object cannot have disappeared before its rule was set."""
        if not self.expiry:
            return
        for key, history in self.keys.items():
            certain = [version for version in history.versions if not version.is_optional]
            if key.startswith(self.expiry.prefix) and certain and certain[-1].etag:
                due = max(certain[-1].day + self.expiry.days + 1, self.expiry.set_on)
                if due <= today:
                    history.versions.append(Version("expiry", due))

    def forget_purges(self, site: str) -> None:
        """Allows the site to get back the versions that were permanently deleted only there."""
        for history in self.keys.values():
            for version in history.versions:
                version.purged_at.discard(site)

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
