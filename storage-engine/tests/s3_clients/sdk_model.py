"""Sends everything in botocore's models of S3 and STS. What the store lacks must be refused, and must change nothing.

`tests/s3_clients.rs` sets ENDPOINT, ACCESS_KEY, SECRET_KEY and REFERENCE_PAGE. The store must be empty, and have the S3
domain `s3.test`. With UPDATE_DOCS, the page's tables of refusals are rewritten instead of compared.
"""

import os
import re
import unittest
import urllib.parse
import urllib.request
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import boto3
from botocore import xform_name
from botocore.config import Config
from botocore.exceptions import ClientError

ENDPOINT = os.environ["ENDPOINT"]
PAGE = Path(os.environ["REFERENCE_PAGE"])
DOMAIN = "s3.test"
KEY = "report"
# A request that is taken for another one can delete `empty`, create `absent`, or destroy the object in `data`.
BUCKETS = ["absent", "data", "empty", "locked"]
# The ID of the multipart upload in each bucket.
UPLOADS: dict[str, str] = {}
# Former names, which the model keeps for the same requests.
ALIASES = {
    "GetBucketLifecycle": "GetBucketLifecycleConfiguration",
    "GetBucketNotification": "GetBucketNotificationConfiguration",
    "PutBucketLifecycle": "PutBucketLifecycleConfiguration",
    "PutBucketNotification": "PutBucketNotificationConfiguration",
}
# The SDK signs these for other services than S3.
OF_OTHER_SERVICES = {"ListDirectoryBuckets", "WriteGetObjectResponse"}
# The headers of the model that need not be refused. Add one only if the store enforces it, or may ignore it.
ACCEPTED_HEADERS = re.compile(
    r"""cache-control | content-(disposition|encoding|language|length|md5|type) | expires | range
    | if-(match|modified-since|none-match|unmodified-since)
    | x-amz-(
        acl | grant-(full-control|read|read-acp|write|write-acp) | object-ownership | (source-)?expected-bucket-owner
        | bucket-object-lock-(enabled|token) | bypass-governance-retention
        | object-lock-(legal-hold|mode|retain-until-date)
        | checksum-(algorithm|crc32|crc32c|crc64nvme|mode|sha1|sha256|type) | sdk-checksum-algorithm | mp-object-size
        | copy-source(-range|-if-(match|modified-since|none-match|unmodified-since))?
        | if-match-(last-modified-time|size)
        | server-side-encryption(-aws-kms-key-id)?
        | (copy-source-)?server-side-encryption-customer-(algorithm|key|key-md5)
        | meta- | metadata-directive | storage-class | tagging | tagging-directive
        | max-parts | object-attributes | optional-object-attributes | part-number-marker
        | bucket-namespace | confirm-remove-self-bucket-access | object-annotation-directive | request-payer
        | skip-destination-validation | transition-default-minimum-object-size
    )""",
    re.VERBOSE,
)
STS_OPERATIONS = {"AssumeRole", "AssumeRoleWithWebIdentity", "GetCallerIdentity"}
# The parameters of STS that need not be refused.
STS_PARAMETERS = {"DurationSeconds", "ExternalId", "Policy", "RoleArn", "RoleSessionName", "Tags", "TransitiveTagKeys"}


@dataclass
class Change:
    """What is changed in a request after the SDK has built it, and before it is signed."""

    query: str = ""
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes | None = None
    is_virtual_hosted: bool = False


@dataclass
class Reply:
    status: int
    code: str
    message: str
    fields: dict[str, Any]


class Client:
    """A client of the SDK that returns errors, and can send what the SDK does not know yet."""

    def __init__(self, service: Any) -> None:
        config = Config(
            signature_version="s3v4" if service == "s3" else "v4",
            s3={"addressing_style": "path"},
            retries={"total_max_attempts": 1},
            parameter_validation=False,
            inject_host_prefix=False,
            request_checksum_calculation="when_required",
        )
        self.sdk: Any = boto3.client(
            service,
            endpoint_url=ENDPOINT,
            region_name="us-east-1",
            aws_access_key_id=os.environ["ACCESS_KEY"],
            aws_secret_access_key=os.environ["SECRET_KEY"],
            config=config,
        )
        self.change = Change()
        self.sdk.meta.events.register("before-sign", self.apply_change)
        model = self.sdk.meta.service_model
        self.operations: dict[str, Any] = {name: model.operation_model(name) for name in sorted(model.operation_names)}

    def apply_change(self, request: Any, **_: Any) -> None:
        assert request.url.startswith(ENDPOINT), f"the SDK would send this request elsewhere: {request.url}"
        url = urllib.parse.urlsplit(request.url)
        url = url._replace(query="&".join(filter(None, [url.query, self.change.query])))
        bucket, _slash, key = url.path.removeprefix("/").partition("/")
        if self.change.is_virtual_hosted and bucket in BUCKETS:
            url = url._replace(path=f"/{key}")
            request.headers["Host"] = f"{bucket}.{DOMAIN}"
        request.url, request.auth_path = url.geturl(), None

        if self.change.body is not None:
            request.data = self.change.body
            for name in list(request.headers):
                if "checksum" in name.lower() or name.lower() == "content-md5":
                    del request.headers[name]
        for name, value in self.change.headers.items():
            del request.headers[name]
            request.headers[name] = value

    def send(self, operation: str, change: Change | None = None, **arguments: Any) -> Reply:
        self.change = change or Change()
        try:
            fields = getattr(self.sdk, xform_name(operation))(**arguments)
        except ClientError as error:
            fields = dict(error.response)
        finally:
            self.change = Change()
        metadata, failure = fields.pop("ResponseMetadata"), fields.pop("Error", {})
        if "Body" in fields:
            fields["Body"] = fields["Body"].read()
        # The response to HEAD has its message in a header.
        message = metadata["HTTPHeaders"].get("x-minio-error-desc") or failure.get("Message", "")
        return Reply(metadata["HTTPStatusCode"], failure.get("Code", ""), message, fields)

    def must(self, operation: str, change: Change | None = None, **arguments: Any) -> dict[str, Any]:
        reply = self.send(operation, change, **arguments)
        assert reply.status < 300, f"{operation} {change}: {reply}"
        return reply.fields


S3 = Client("s3")
STS = Client("sts")
SUPPORTED = set(re.findall(r"^\| (\w+) \|", PAGE.read_text().split("## Supported operations")[1], re.MULTILINE))
SUPPORTED &= set(S3.operations)


def members(shape: Any) -> dict[str, Any]:
    return dict(shape.members) if shape else {}


def example(shape: Any) -> Any:
    """Returns a value of a shape, with only the members that are required."""
    match shape.type_name:
        case "structure":
            return {name: example(shape.members[name]) for name in shape.required_members}
        case "list":
            return [example(shape.member)]
        case "string":
            return shape.enum[0] if shape.enum else "example"
        case kind:
            simple = {"blob": b"example", "boolean": True, "map": {}, "timestamp": datetime(2099, 1, 1, tzinfo=UTC)}
            return simple.get(kind, 1)


def arguments_of(operation: str, bucket: str) -> dict[str, Any]:
    """Returns the arguments of a request that is aimed at the bucket, its object and its multipart upload."""
    shape = S3.operations[operation].input_shape
    arguments: dict[str, Any] = example(shape) if shape else {}
    targets = {"Bucket": bucket, "Key": KEY, "CopySource": "data/other", "RenameSource": "data/other"}
    targets["UploadId"] = UPLOADS.get(bucket, "none")
    return arguments | {name: value for name, value in targets.items() if name in arguments}


def fill(bucket: str) -> None:
    S3.must("CreateBucket", Bucket=bucket, ObjectLockEnabledForBucket=bucket == "locked")
    S3.must("PutBucketTagging", Bucket=bucket, Tagging={"TagSet": [{"Key": "team", "Value": "a"}]})
    if bucket != "empty":
        for key in [KEY, "other"]:
            S3.must("PutObject", Bucket=bucket, Key=key, Body=f"the {key}".encode(), Tagging="kept=yes")
        UPLOADS[bucket] = S3.must("CreateMultipartUpload", Bucket=bucket, Key=KEY)["UploadId"]
        S3.must("UploadPart", Bucket=bucket, Key=KEY, UploadId=UPLOADS[bucket], PartNumber=1, Body=b"part")


def setUpModule() -> None:
    for bucket in ["data", "empty", "locked"]:
        fill(bucket)
    rule = {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 1}}
    lock = {"ObjectLockEnabled": "Enabled", "Rule": rule}
    S3.must("PutObjectLockConfiguration", Bucket="locked", ObjectLockConfiguration=lock)


def state() -> dict[str, Any]:
    """Returns the list of buckets, and the result of every supported read on the buckets, objects and uploads."""
    found: dict[str, Any] = {"buckets": [bucket["Name"] for bucket in S3.must("ListBuckets")["Buckets"]]}
    for operation in sorted(SUPPORTED - {"ListBuckets"}):
        if S3.operations[operation].http["method"] == "GET":
            for bucket in ["data", "empty", "locked"]:
                reply = S3.send(operation, **arguments_of(operation, bucket))
                found[f"{operation} {bucket}"] = (reply.code, reply.fields)
    return found


def check_page(title: str, columns: list[str], rows: list[list[str]]) -> None:
    """Compares the table below a heading of the reference with the rows, or rewrites it."""
    lines = ["| " + " | ".join(row) + " |" for row in [columns, *rows]]
    lines.insert(1, "|---" * len(columns) + "|")
    page = PAGE.read_text()
    table = re.compile(rf"(^### {title}\n\n)(\|.*\n)+", re.MULTILINE)
    assert table.search(page), f"{PAGE} has no table below the heading {title}"
    expected = table.sub(lambda found: found[1] + "\n".join(lines) + "\n", page)
    if "UPDATE_DOCS" in os.environ:
        PAGE.write_text(expected)
    else:
        assert page == expected, f"{PAGE} is outdated; run this test with UPDATE_DOCS=1. It found:\n" + "\n".join(lines)


def request_line(operation: str) -> str:
    model = S3.operations[operation]
    # The client has taken the bucket out of the model's path.
    bucket = "/BUCKET" if "Bucket" in members(model.input_shape) else ""
    path = model.http["requestUri"].removeprefix("/{Bucket}").replace("{Key+}", "KEY")
    return f"{model.http['method']} {bucket}{path}"


def code_list(names: set[str]) -> str:
    return ", ".join(f"`{name}`" for name in sorted(names))


def element_paths(shape: Any, path: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], bool]]:
    """Yields the path of each XML element below a shape, and whether that element has children."""
    for name, member in members(shape).items():
        if member.serialization.get("xmlAttribute"):
            continue
        here = (*path, member.serialization.get("name", name))
        if member.type_name == "list":
            if not member.serialization.get("flattened"):
                yield here, True
                here = (*here, member.member.serialization.get("name", "member"))
            member = member.member
        yield here, member.type_name == "structure"
        if member.type_name == "structure":
            yield from element_paths(member, here)


def document(path: tuple[str, ...], text: str | None) -> bytes:
    root = element = ElementTree.Element(path[0])
    for name in path[1:]:
        element = ElementTree.SubElement(element, name)
    element.text = text
    return bytes(ElementTree.tostring(root))


def documents() -> Iterator[tuple[str, str, Any]]:
    """Yields each supported operation that has an XML body, with the name and the shape of its root element."""
    # The parts of CompleteMultipartUpload hold only checksums, whose headers are refused with the parts themselves.
    for operation in sorted(SUPPORTED - {"CompleteMultipartUpload"}):
        shape = S3.operations[operation].input_shape
        payload = members(shape).get(shape.serialization.get("payload"))
        if payload and payload.type_name == "structure":
            yield operation, payload.serialization["name"], payload


class Case(unittest.TestCase):
    maxDiff = None

    @contextmanager
    def changes_nothing(self) -> Iterator[None]:
        before = state()
        yield
        after = state()
        self.assertEqual({name: (before[name], now) for name, now in after.items() if now != before[name]}, {})

    def assert_refused(self, reply: Reply, name: str = "") -> None:
        self.assertTrue(reply.status == 501 and name in reply.message, f"expected 501 for {name}: {reply}")


class Operations(Case):
    def test_every_operation_outside_the_reference_is_refused_and_changes_nothing(self) -> None:
        rows = []
        for operation in sorted(set(S3.operations) - SUPPORTED - set(ALIASES)):
            with self.subTest(operation), self.changes_nothing():
                replies = [
                    S3.send(operation, Change(is_virtual_hosted=style), **arguments_of(operation, bucket))
                    for bucket in BUCKETS
                    for style in [False, True]
                ]
                # An operation may also find that its bucket is missing.
                refusals = {f"{reply.status} `{reply.code}`" for reply in replies if reply.code != "NoSuchBucket"}
                expected = (
                    "400 `AuthorizationHeaderMalformed`" if operation in OF_OTHER_SERVICES else "501 `NotImplemented`"
                )
                self.assertEqual(refusals, {expected})
                rows.append([operation, f"`{request_line(operation)}`", expected])
        check_page("Refused operations", ["Operation", "Request", "Response"], rows)

    def test_every_operation_in_the_reference_is_served_with_each_of_its_parameters(self) -> None:
        for operation in sorted(SUPPORTED | set(ALIASES)):
            with self.subTest(operation):
                S3.must("CreateBucket", Bucket="scratch")
                arguments = arguments_of(operation, "scratch")
                shapes = members(S3.operations[operation].input_shape)
                parameters = [name for name in shapes if shapes[name].serialization.get("location") == "querystring"]
                optional = [name for name in parameters if name not in arguments]
                # SDKs also send a parameter that the application has set to an empty text.
                empty = {name: "" for name in optional if shapes[name].type_name == "string"}
                for more in [{}, empty, {name: example(shapes[name]) for name in optional}]:
                    reply = S3.send(
                        operation, Change(query=f"x-id={ALIASES.get(operation, operation)}"), **arguments, **more
                    )
                    # This store has no replicator, and so no replication rules.
                    self.assertTrue(reply.status < 500 or "replicat" in reply.message, reply)

    def test_an_operation_of_next_year_is_refused_and_changes_nothing(self) -> None:
        with self.changes_nothing():
            # Without a bucket, the store takes the request for a virtual-hosted one of an unknown domain.
            self.assertEqual(S3.send("ListBuckets", Change("ofNextYear")).status, 400)
            for operation in sorted(SUPPORTED - {"ListBuckets"}):
                for query in ["ofNextYear", "of-next-year=", f"ofNextYear&x-id={operation}"]:
                    with self.subTest(operation, query=query):
                        reply = S3.send(operation, Change(query), **arguments_of(operation, "data"))
                        self.assert_refused(reply, "ear")

    def test_a_subresource_with_the_wrong_method_or_path_is_refused(self) -> None:
        cases = [
            (
                "DeleteBucket",
                "empty",
                ["acl", "versioning", "object-lock", "notification", "uploadId=1", "versionId=1"],
            ),
            ("DeleteBucket", "empty", ["accelerate", "metadata", "prefix=", "x-id=DeleteOfNextYear"]),
            ("CreateBucket", "absent", ["retention", "location", "metadataTable"]),
            ("DeleteObject", "data", ["acl", "retention", "legal-hold=", "uploads", "Tagging", "partNumber=1"]),
            ("PutObject", "data", ["partNumber=1", f"uploadId={UPLOADS['data']}", "restore", "append&position=10"]),
            ("GetObject", "data", ["versions", "lifecycle"]),
            ("ListObjects", "data", ["retention", "list-type=3"]),
        ]
        with self.changes_nothing():
            for operation, bucket, queries in cases:
                for query in queries:
                    with self.subTest(operation, query=query):
                        self.assert_refused(S3.send(operation, Change(query), **arguments_of(operation, bucket)))


class Headers(Case):
    def test_every_header_is_accepted_on_purpose_or_is_refused_and_changes_nothing(self) -> None:
        refused = defaultdict(set)
        with self.changes_nothing():
            for operation in sorted(SUPPORTED):
                for shape in members(S3.operations[operation].input_shape).values():
                    name = shape.serialization.get("name", "").lower()
                    is_header = shape.serialization.get("location") in ("header", "headers")
                    if is_header and not ACCEPTED_HEADERS.fullmatch(name):
                        with self.subTest(operation, header=name):
                            change = Change(headers={name: "1"})
                            self.assert_refused(S3.send(operation, change, **arguments_of(operation, "locked")), name)
                            refused[name].add(operation)
        rows = [[f"`{name}`", ", ".join(sorted(operations))] for name, operations in sorted(refused.items())]
        check_page("Refused headers", ["Header", "Operations"], rows)

    def test_no_accepted_header_is_refused(self) -> None:
        for operation in sorted(SUPPORTED):
            for shape in members(S3.operations[operation].input_shape).values():
                name = shape.serialization.get("name", "").lower()
                if shape.serialization.get("location") == "header" and ACCEPTED_HEADERS.fullmatch(name):
                    # The length must be true, and a source selects another operation.
                    change = Change(headers={} if name in ("content-length", "x-amz-copy-source") else {name: "1"})
                    reply = S3.send(operation, change, **arguments_of(operation, "scratch"))
                    self.assertNotIn(f"The header {name} is not supported", reply.message, operation)

    def test_a_protection_of_next_year_is_refused_as_a_header_and_in_the_query(self) -> None:
        names = [
            "x-amz-object-lock-of-next-year",
            "x-amz-server-side-encryption-of-next-year",
            "x-amz-copy-source-if-of-next-year",
            "x-amz-if-match-of-next-year",
            "x-amz-deletion-protection",
            "x-amz-grant-of-next-year",
            "x-amz-rename-source",
        ]
        with self.changes_nothing():
            for operation in ["PutObject", "CopyObject", "CreateMultipartUpload", "DeleteObject"]:
                for name in names:
                    for change in [Change(headers={name: "ON"}), Change(query=f"{name}=ON")]:
                        with self.subTest(operation, change=change):
                            self.assert_refused(S3.send(operation, change, **arguments_of(operation, "data")), name)

    def test_a_condition_that_a_write_would_ignore_is_refused(self) -> None:
        cases = [
            ("PutObject", "if-unmodified-since", "Sat, 01 Jan 2000 00:00:00 GMT"),
            ("PutObject", "x-amz-if-match-size", "1"),
            ("DeleteObject", "if-unmodified-since", "Sat, 01 Jan 2000 00:00:00 GMT"),
            ("DeleteObject", "if-none-match", "*"),
        ]
        with self.changes_nothing():
            for operation, name, value in cases:
                with self.subTest(operation, header=name):
                    reply = S3.send(operation, Change(headers={name: value}), **arguments_of(operation, "data"))
                    self.assert_refused(reply, name)


class Elements(Case):
    def test_an_element_of_next_year_is_refused_in_every_place_and_changes_nothing(self) -> None:
        for operation, root, shape in documents():
            parents = [(), *(path for path, has_children in element_paths(shape) if has_children)]
            arguments = arguments_of(operation, "absent" if operation == "CreateBucket" else "locked")
            with self.subTest(operation), self.changes_nothing():
                for parent in parents:
                    body = document((root, *parent, "OfNextYear"), "ON")
                    reply = S3.send(operation, Change(body=body), **arguments)
                    is_in_lifecycle_rule = bool(parent) and root == "LifecycleConfiguration"
                    self.assertEqual(reply.status, 400 if is_in_lifecycle_rule else 501, reply)
                    self.assertIn("The element", reply.message, reply)

    def test_the_reference_lists_the_elements_that_are_refused(self) -> None:
        rows = []
        for operation, root, shape in documents():
            refused = set()
            for path, _ in element_paths(shape):
                change = Change(body=document((root, *path), "1"))
                reply = S3.send(operation, change, **arguments_of(operation, "scratch"))
                refused |= set(re.findall(r"^The element (\S+) is not supported", reply.message))
            if refused:
                rows.append([operation, code_list(refused)])
        check_page("Refused XML elements", ["Operation", "Elements"], rows)


class HarmlessAdditions(Case):
    def test_parameters_and_headers_of_applications_sdks_and_proxies_are_ignored(self) -> None:
        queries = ["customer_id=7", "x-trace", "_=1699999999", "1699999999", "location=paris&session=a", "versionId="]
        headers = ["x-amz-te", "x-amz-user-agent", "x-amz-api-version", "x-amz-cf-id", "x-amz-source-arn", "x-lock"]
        changes = [Change(query) for query in queries]
        changes += [Change(headers={name: "1"}) for name in [*headers, "x-amz-meta-lock", "x-amz-of-next-year"]]
        for change in changes:
            # On a bucket, `location` and `session` are subresources of S3.
            of_bucket = Change() if "location" in change.query else change
            S3.must("CreateBucket", of_bucket, Bucket="harmless")
            S3.must("PutObject", change, Bucket="harmless", Key=KEY, Body=b"data")
            self.assertEqual(S3.must("GetObject", change, Bucket="harmless", Key=KEY)["Body"], b"data")
            self.assertEqual(S3.must("ListObjectsV2", of_bucket, Bucket="harmless")["KeyCount"], 1)
            S3.must("DeleteObject", change, Bucket="harmless", Key=KEY)
            S3.must("DeleteBucket", of_bucket, Bucket="harmless")

    def test_extensions_that_ask_for_nothing_are_ignored(self) -> None:
        S3.must("CreateBucket", Bucket="extended")
        unused = "<ExcludeFolders>false</ExcludeFolders><ExcludedPrefixes> <Prefix/> </ExcludedPrefixes>"
        body = f"<VersioningConfiguration>{unused}<Status>Enabled</Status></VersioningConfiguration>"
        S3.must("PutBucketVersioning", Change(body=body.encode()), Bucket="extended", VersioningConfiguration={})
        self.assertEqual(S3.must("GetBucketVersioning", Bucket="extended")["Status"], "Enabled")

        rule = "<Rule><Status>Enabled</Status><Filter/><Expiration><Days>1</Days></Expiration></Rule>"
        exported = f"{rule}<ExpiryUpdatedAt>2026-01-01T00:00:00Z</ExpiryUpdatedAt>"
        body = f"<LifecycleConfiguration>{exported}</LifecycleConfiguration>"
        S3.must("PutBucketLifecycleConfiguration", Change(body=body.encode()), Bucket="extended")

    def test_a_link_to_an_object_may_carry_anything(self) -> None:
        S3.must("CreateBucket", Bucket="site")
        S3.must("PutObject", Bucket="site", Key="font", Body=b"data")
        statement = '{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::site/*"}'
        S3.must("PutBucketPolicy", Bucket="site", Policy=f'{{"Version":"2012-10-17","Statement":[{statement}]}}')
        of_pages = ["v", "3f2a9c", "f3a2c9", "nocache", "download", "utm_source=mail&utm_content=", "policy=1"]
        for query in [*of_pages, "", "iefix", "versions"]:
            with urllib.request.urlopen(f"{ENDPOINT}/site/font?{query}") as response:
                self.assertEqual(response.read(), b"data")
        for query in of_pages:
            self.assertEqual(S3.must("GetObject", Change(query), Bucket="site", Key="font")["Body"], b"data")


class SecurityTokenService(Case):
    def test_every_other_operation_is_refused_and_changes_nothing(self) -> None:
        rows = []
        with self.changes_nothing():
            for operation in sorted(set(STS.operations) - STS_OPERATIONS):
                shape = STS.operations[operation].input_shape
                reply = STS.send(operation, **(example(shape) if shape else {}))
                self.assertEqual((reply.status, reply.code), (400, "InvalidAction"), operation)
                rows.append([operation, f"{reply.status} `{reply.code}`"])
        for operation in sorted(STS_OPERATIONS):
            shape = STS.operations[operation].input_shape
            for name in sorted(set(members(shape)) - set(example(shape)) - STS_PARAMETERS):
                member = shape.members[name]
                # An item without fields would not be sent.
                is_list = member.type_name == "list"
                value = [dict.fromkeys(member.member.members, "example")] if is_list else example(member)
                reply = STS.send(operation, None, **example(shape), **{name: value})
                self.assertTrue(reply.status == 400 and name in reply.message, f"{operation} {name}: {reply}")
                rows.append([f"{operation} with `{name}`", f"{reply.status} `{reply.code}`"])
        check_page("Refused STS calls", ["Call", "Response"], rows)


if __name__ == "__main__":
    unittest.main()
