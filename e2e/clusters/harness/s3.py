"""Sends S3 requests to a site's Service through the proxy pod."""

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from .checker import Listed, Version
from .expect import Failure

BUCKET = "photos"
ENDPOINT = "https://isthmus-s3.isthmus.svc:9000"
# Clients are thread-safe, but creating them is not.
CREATION_LOCK = threading.Lock()


class Credentials(NamedTuple):
    access_key: str
    secret_key: str
    session_token: str | None = None


class RequestFailed(Failure):
    def __init__(self, message: str, status: int | None) -> None:
        """The status is None if no complete response arrived."""
        super().__init__(message)
        self.status = status


@contextmanager
def translated_errors() -> Iterator[None]:
    try:
        yield
    except ClientError as error:
        raise RequestFailed(str(error), error.response["ResponseMetadata"]["HTTPStatusCode"]) from error
    except BotoCoreError as error:
        raise RequestFailed(str(error), None) from error


def version(key: str, version_id: str) -> Version:
    """MinIO writes the same version ID with hyphens."""
    return Version(key, version_id.replace("-", ""))


class Bucket:
    def __init__(
        self,
        proxy: str,
        ca_file: Path | None,
        credentials: Credentials,
        retries: bool,
        name: str = BUCKET,
        endpoint: str = ENDPOINT,
    ) -> None:
        """With `retries`, requests are retried as boto3 does by default. Otherwise each is sent once."""
        self._name = name
        config = Config(
            proxies={"https": f"http://{proxy}"},
            retries=None if retries else {"total_max_attempts": 1},
            connect_timeout=5,
            read_timeout=20,
            s3={"addressing_style": "path"},
        )
        with CREATION_LOCK:
            self._client = boto3.client(
                "s3",
                endpoint_url=endpoint,
                region_name="us-east-1",
                verify=str(ca_file) if ca_file else None,
                aws_access_key_id=credentials.access_key,
                aws_secret_access_key=credentials.secret_key,
                aws_session_token=credentials.session_token,
                config=config,
            )

    @translated_errors()
    def create_versioned(self) -> None:
        self._client.create_bucket(Bucket=self._name)
        self._client.put_bucket_versioning(Bucket=self._name, VersioningConfiguration={"Status": "Enabled"})

    @translated_errors()
    def put(self, key: str, content: bytes) -> Version:
        return version(key, self._client.put_object(Bucket=self._name, Key=key, Body=content)["VersionId"])

    @translated_errors()
    def put_if_absent(self, key: str, content: bytes) -> None:
        self._client.put_object(Bucket=self._name, Key=key, Body=content, IfNoneMatch="*")

    @translated_errors()
    def delete(self, key: str) -> Version | None:
        """Returns the new delete marker. MinIO creates none for a key that does not exist."""
        version_id = self._client.delete_object(Bucket=self._name, Key=key).get("VersionId")
        return version(key, version_id) if version_id else None

    @translated_errors()
    def purge(self, key: str) -> None:
        """Deletes the current version of a key permanently."""
        version_id = self._client.head_object(Bucket=self._name, Key=key)["VersionId"]
        self._client.delete_object(Bucket=self._name, Key=key, VersionId=version_id)

    @translated_errors()
    def get(self, key: str, version_id: str | None = None) -> bytes:
        if version_id is None:
            return self._client.get_object(Bucket=self._name, Key=key)["Body"].read()
        return self._client.get_object(Bucket=self._name, Key=key, VersionId=version_id)["Body"].read()

    def get_status(self, key: str) -> int | None:
        try:
            self.get(key)
        except RequestFailed as error:
            return error.status
        return 200

    def put_status(self, key: str) -> int | None:
        """Returns the status of a write that is expected to be refused."""
        try:
            self.put(key, b"refused")
        except RequestFailed as error:
            return error.status
        return 200

    @translated_errors()
    def versions(self) -> dict[Version, Listed]:
        listing = {}
        for page in self._client.get_paginator("list_object_versions").paginate(Bucket=self._name):
            for entry in page.get("Versions", []):
                listing[version(entry["Key"], entry["VersionId"])] = Listed(entry["ETag"], entry["IsLatest"])
            for marker in page.get("DeleteMarkers", []):
                listing[version(marker["Key"], marker["VersionId"])] = Listed(None, marker["IsLatest"])
        return listing
