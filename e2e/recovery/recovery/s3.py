"""Reads what a site holds, as an S3 client."""

import hashlib
from contextlib import suppress
from typing import NamedTuple

import boto3
from botocore.config import Config

from harness.expect import Failure, expect
from harness.s3 import translated_errors

ACCESS_KEY = "admin"
SECRET_KEY = "the-secret-key-of-all-sites"
# A recovering site may answer 503 for a while. With boto3's backoff, these attempts take about a minute.
WRITE_ATTEMPTS = 10


def etag(body: bytes) -> str:
    return f'"{hashlib.md5(body).hexdigest()}"'


class Entry(NamedTuple):
    """A row of ListObjectVersions."""

    key: str
    version_id: str
    is_marker: bool
    etag: str


class S3:
    def __init__(self, port: int, access_key: str = ACCESS_KEY, secret_key: str = SECRET_KEY) -> None:
        self.port = port
        self.access_key, self.secret_key = access_key, secret_key
        self.url = f"http://127.0.0.1:{port}"
        # The checks repeat their reads themselves.
        self.reader, self.writer = (
            boto3.client(
                "s3",
                "us-east-1",
                endpoint_url=self.url,
                aws_access_key_id=access_key,
                aws_secret_access_key=secret_key,
                config=Config(retries={"mode": "standard", "total_max_attempts": attempts}, proxies={}),
            )
            for attempts in (1, WRITE_ATTEMPTS)
        )

    @translated_errors()
    def buckets(self) -> list[str]:
        return [bucket["Name"] for bucket in self.reader.list_buckets()["Buckets"]]

    def has_bucket(self, bucket: str) -> bool:
        """Unlike a listing, this gets an answer from a site that may be incomplete."""
        with suppress(Failure), translated_errors():
            self.reader.head_bucket(Bucket=bucket)
            return True
        return False

    @translated_errors()
    def objects(self, bucket: str) -> dict[str, str]:
        """Returns the ETag of each current object. A missing bucket has none."""
        try:
            page = self.reader.list_objects_v2(Bucket=bucket)
        except self.reader.exceptions.NoSuchBucket:
            return {}
        expect(not page["IsTruncated"], f"the objects of {bucket} do not fit on one page")
        return {row["Key"]: row["ETag"] for row in page.get("Contents", [])}

    @translated_errors()
    def entries(self, bucket: str) -> list[Entry]:
        """Returns the versions and delete markers, the latest date first. A missing bucket has none."""
        try:
            page = self.reader.list_object_versions(Bucket=bucket)
        except self.reader.exceptions.NoSuchBucket:
            return []
        expect(not page["IsTruncated"], f"the versions of {bucket} do not fit on one page")
        dated = [
            (row["LastModified"], Entry(row["Key"], row["VersionId"], "ETag" not in row, str(row.get("ETag"))))
            for rows in (page.get("DeleteMarkers", []), page.get("Versions", []))
            for row in rows
        ]
        return [entry for _, entry in sorted(dated, reverse=True)]

    @translated_errors()
    def newest_ids(self, bucket: str, is_current: bool) -> dict[str, str]:
        """Returns the version IDs of the current objects, or else of those that only delete markers hide."""
        try:
            page = self.reader.list_object_versions(Bucket=bucket)
        except self.reader.exceptions.NoSuchBucket:
            return {}
        expect(not page["IsTruncated"], f"the versions of {bucket} do not fit on one page")
        newest = {row["Key"]: row for row in reversed(page.get("Versions", []))}
        return {key: row["VersionId"] for key, row in newest.items() if row["IsLatest"] == is_current}

    @translated_errors()
    def read(self, bucket: str, key: str) -> str | None:
        """Returns the ETag of the bytes that a GET delivers, or None for 404."""
        try:
            return etag(self.reader.get_object(Bucket=bucket, Key=key)["Body"].read())
        except (self.reader.exceptions.NoSuchKey, self.reader.exceptions.NoSuchBucket):
            return None
