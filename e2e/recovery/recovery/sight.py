"""Reads everything that a client can see of a bucket. Restores and views are later compared with such a record."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any, NamedTuple, TypeVar

from botocore.exceptions import ClientError

from harness.s3 import translated_errors

from .s3 import S3, etag
from .sites import Site, Violation

K = TypeVar("K")
# Small pages, so that every listing needs several.
PAGING = {"PaginationConfig": {"PageSize": 4}}
RANGE = "bytes=3-11"
# A replica in an external store has metadata with this prefix.
REPLICA_MARK = "isthmus-source-"
# The operation that reads each setting, by the word with which a restore names it.
SETTINGS = {
    "cors": "get_bucket_cors",
    "lifecycle": "get_bucket_lifecycle_configuration",
    "notification": "get_bucket_notification_configuration",
    "policy": "get_bucket_policy",
    "public": "get_public_access_block",
    "retention": "get_object_lock_configuration",
    "tag": "get_bucket_tagging",
}


class Content(NamedTuple):
    """What a GET returns, apart from the version ID and the date."""

    digest: str
    metadata: tuple[tuple[str, str], ...]
    tags: tuple[tuple[str, str], ...]


class Name(NamedTuple):
    key: str
    version_id: str


class Row(NamedTuple):
    """A row of ListObjectVersions, and what a GET of that version returns."""

    date: datetime
    is_latest: bool
    # None for a delete marker.
    content: Content | None


@dataclass
class Sight:
    objects: dict[str, Content]
    versions: dict[Name, Row]
    # The rows of ListObjectsV2, the listing with a delimiter, and the answers to HEAD and to a GET of a range.
    details: dict[str, object]

    def current(self) -> dict[Name, Row]:
        return {name: row for name, row in self.versions.items() if row.is_latest and row.content}


@dataclass(eq=False)
class Moment:
    """What clients saw of one bucket, at each site."""

    bucket: str
    time: datetime
    sights: dict[Site, Sight]
    settings: dict[Site, dict[str, object]]
    # How far each site's clock was ahead of `time`.
    seconds_ahead: dict[Site, int]
    # The sites that have lost or freed their history since.
    lost_at: set[Site] = field(default_factory=set)
    # The clients whose keys were made for this moment.
    views: dict[Site, S3] = field(default_factory=dict)

    def seen_at(self, site: Site) -> Sight:
        """Returns what the site showed, or what the first member did if the site is newer than the moment."""
        return self.sights.get(site) or next(iter(self.sights.values()))

    def text_at(self, site: Site) -> str:
        """Returns what the site's clock showed."""
        return (self.time + timedelta(seconds=self.seconds_ahead.get(site, 0))).isoformat(timespec="milliseconds")

    def __str__(self) -> str:
        return self.time.isoformat(timespec="milliseconds")


@translated_errors()
def look(s3: S3, bucket: str) -> Sight:
    rows = list(_listed(s3, "list_objects_v2", "Contents", Bucket=bucket))
    folders = _listed(s3, "list_objects_v2", "CommonPrefixes", Bucket=bucket, Delimiter="/")
    details: dict[str, object] = {"the listing": rows, "the folders": list(folders)}
    for key in (row["Key"] for row in rows):
        head = s3.reader.head_object(Bucket=bucket, Key=key)
        details[f"HEAD {key}"] = (head.get("VersionId"), head["ETag"], head["ContentLength"], head["LastModified"])
        details[f"a range of {key}"] = s3.reader.get_object(Bucket=bucket, Key=key, Range=RANGE)["Body"].read()
    return Sight(objects(s3, bucket), versions(s3, bucket), details)


@translated_errors()
def objects(s3: S3, bucket: str) -> dict[str, Content]:
    rows = _listed(s3, "list_objects_v2", "Contents", Bucket=bucket)
    return {row["Key"]: _get(s3, Bucket=bucket, Key=row["Key"]) for row in rows}


@translated_errors()
def dates(s3: S3, bucket: str) -> dict[str, datetime]:
    """Returns the date of each object in a listing. HEAD must give the same one, in whole seconds."""
    found = {row["Key"]: row["LastModified"] for row in _listed(s3, "list_objects_v2", "Contents", Bucket=bucket)}
    heads = {key: s3.reader.head_object(Bucket=bucket, Key=key)["LastModified"] for key in found}
    listed = {key: date.replace(microsecond=0) for key, date in found.items()}
    forbid(differences(heads, listed), f"HEAD differs from the listing of {bucket}")
    return found


@translated_errors()
def versions(s3: S3, bucket: str) -> dict[Name, Row]:
    found = {}
    for row in _listed(s3, "list_object_versions", "Versions", "DeleteMarkers", Bucket=bucket):
        name = Name(row["Key"], row["VersionId"])
        content = _get(s3, Bucket=bucket, Key=name.key, VersionId=name.version_id) if "ETag" in row else None
        found[name] = Row(row["LastModified"], row["IsLatest"], content)
    return found


@translated_errors()
def settings(s3: S3, bucket: str) -> dict[str, object]:
    """Leaves out those that are not set."""
    found: dict[str, object] = {}
    for name, operation in SETTINGS.items():
        try:
            answer = getattr(s3.reader, operation)(Bucket=bucket)
        except ClientError as error:
            if error.response["ResponseMetadata"]["HTTPStatusCode"] != 404:
                raise
            continue
        del answer["ResponseMetadata"]
        if answer:
            found[name] = answer
    return found


def differences(found: Mapping[K, object], expected: Mapping[K, object]) -> list[str]:
    return [
        f"{name} is {found.get(name, 'absent')}, but was {expected.get(name, 'absent')}"
        for name in sorted({*found, *expected}, key=str)
        if found.get(name) != expected.get(name)
    ]


def forbid(found: list[str], what: str, answer: object = "") -> None:
    if found:
        raise Violation("\n  ".join([f"{what}:", *found]) + f"\n{answer}")


def _listed(s3: S3, operation: str, *elements: str, **request: str) -> Iterator[Any]:
    paginator = s3.reader.get_paginator(operation)  # type: ignore[call-overload]
    for page in paginator.paginate(**request, **PAGING):
        for element in elements:
            yield from page.get(element, [])


def _get(s3: S3, **request: Any) -> Content:
    answer = s3.reader.get_object(**request)
    digest = etag(answer["Body"].read())
    tags = s3.reader.get_object_tagging(**request)["TagSet"] if answer.get("TagCount") else []
    metadata = [item for item in answer["Metadata"].items() if not item[0].startswith(REPLICA_MARK)]
    return Content(digest, tuple(sorted(metadata)), tuple(sorted((tag["Key"], tag["Value"]) for tag in tags)))
