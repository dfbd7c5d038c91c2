"""Tests PutBucketReplication and DeleteBucketReplication, in the directory of the site fra.

The arguments are the AWS CLI, the endpoint of the peer ams, and the admin sockets of both sites.
The user `tenant` has `s3:*`, and `operator` also has `admin:ConfigureReplication`.
"""

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import boto3
from botocore.exceptions import ClientError

AWS, PEER_ENDPOINT, FRA_SOCKET, AMS_SOCKET = sys.argv[1:]
ON, OFF = {"Status": "Enabled"}, {"Status": "Disabled"}
fra = boto3.client("s3")
ams = boto3.client("s3", endpoint_url=PEER_ENDPOINT)


def aws(verb: str, *arguments: str) -> bytes:
    return subprocess.check_output([AWS, "s3api", f"{verb}-bucket-replication", "--bucket", "photos", *arguments])


def isthmus(socket: str, line: str) -> str:
    command = [os.environ["ISTHMUS"], *line.split(), "--site", socket]
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False).stdout


def create(site: Any, bucket: str) -> None:
    site.create_bucket(Bucket=bucket)
    site.put_bucket_versioning(Bucket=bucket, VersioningConfiguration=ON)


def rule(to: str, prefix: str = "", **fields: Any) -> dict[str, Any]:
    destination = {"Bucket": f"arn:aws:s3:::{to}", **fields.pop("Destination", {})}
    return {**ON, "Filter": {"Prefix": prefix}, "Destination": destination, **fields}


def read(bucket: str) -> Any:
    return fra.get_bucket_replication(Bucket=bucket)["ReplicationConfiguration"]


def put(bucket: str, *rules: dict[str, Any], client: Any = fra) -> None:
    configuration = {"Role": "unused", "Rules": list(rules)}
    client.put_bucket_replication(Bucket=bucket, ReplicationConfiguration=configuration)
    assert read(bucket) == configuration, read(bucket)


def refused(why: str, call: Callable[..., Any], *arguments: Any, **options: Any) -> None:
    """Checks that a call fails for this reason, and changes no resource."""
    before = {file: file.read_text() for file in Path("rules").glob("*.yaml")}
    message = "no error"
    try:
        call(*arguments, **options)
    except ClientError as error:
        message = str(error)
    assert why in message, f"expected {why}: {message}"
    assert before == {file: file.read_text() for file in Path("rules").glob("*.yaml")}


def write(*keys: str) -> None:
    for key in keys:
        fra.put_object(Bucket="photos", Key=key, Body=b"data")


def until_peer_has(*expected: str) -> None:
    deadline = time.monotonic() + 60
    while (keys := [it["Key"] for it in ams.list_objects_v2(Bucket="photos").get("Contents", [])]) != list(expected):
        assert time.monotonic() < deadline, f"the peer has {keys} instead of {expected}"
        time.sleep(0.1)


def options_take_effect() -> None:
    write("eu/old")
    put("photos", rule("photos", "eu/", DeleteMarkerReplication=OFF))
    write("us/new", "eu/new")
    fra.delete_object(Bucket="photos", Key="eu/new")
    write("eu/last")
    until_peer_has("eu/last", "eu/new")

    timed = {"ReplicationTime": {**ON, "Time": {"Minutes": 15}}, "Metrics": ON}
    everything = rule(
        "ams/photos", ID="all", DeleteMarkerReplication=ON, ExistingObjectReplication=ON, Destination=timed
    )
    configuration = {"Role": "arn:aws:iam::000000000000:role/unused", "Rules": [everything]}
    aws("put", "--replication-configuration", json.dumps(configuration))
    assert json.loads(aws("get"))["ReplicationConfiguration"] == configuration
    until_peer_has("eu/last", "eu/old", "us/new")
    assert "recoveryPointObjective: 15m" in next(Path("rules").glob("*photos-to-ams-s3.yaml")).read_text()

    for first, second in ((1, 2), (2, 1)):
        put("photos", rule("photos", Priority=first), rule("photos", "eu/", Priority=second))
    put("photos", rule("photos", Destination={"Metrics": OFF}, SourceSelectionCriteria={"ReplicaModifications": OFF}))
    put("photos", {**ON, "Prefix": "", "Destination": {"Bucket": "arn:aws:s3:::photos", "StorageClass": "STANDARD"}})

    # A change by other means shows as drift.
    isthmus(FRA_SOCKET, "rule set photos-to-ams-s3 --prefix other/ --bandwidth-limit 10Mi")
    deadline = time.monotonic() + 60
    while read("photos")["Rules"][0].get("Filter") != {"Prefix": "other/"}:
        assert time.monotonic() < deadline, read("photos")
    put("photos", rule("photos"))
    assert "10Mi" in next(Path("rules").glob("*photos-to-ams-s3.yaml")).read_text()

    # Rules that take over keys send their backlog, and a disabled rule holds up no other.
    put("photos", rule("photos", **OFF))
    write("eu/split", "us/split")
    put("photos", rule("photos", "eu/"), rule("photos", "us/", **OFF))
    until_peer_has("eu/last", "eu/old", "eu/split", "us/new")
    put("photos", rule("photos"), rule("photos", "us/", Priority=1, **OFF))
    until_peer_has("eu/last", "eu/old", "eu/split", "us/new", "us/split")

    fra.delete_bucket_replication(Bucket="photos")
    fra.put_bucket_versioning(Bucket="photos", VersioningConfiguration={"Status": "Suspended"})
    refused("ReplicationConfigurationNotFoundError", read, "photos")
    aws("delete")


def other_options_are_refused() -> None:
    for why, rules in {
        "StorageClass": [rule("photos", Destination={"StorageClass": "GLACIER"})],
        "Account": [rule("photos", Destination={"Account": "123456789012"})],
        "EncryptionConfiguration": [rule("photos", Destination={"EncryptionConfiguration": {"ReplicaKmsKeyID": "k"}})],
        "SseKmsEncryptedObjects": [rule("photos", SourceSelectionCriteria={"SseKmsEncryptedObjects": OFF})],
        "delete markers": [rule("photos", Filter={"Tag": {"Key": "a", "Value": "b"}}, DeleteMarkerReplication=ON)],
        "Priority": [rule("photos", Priority=1001)],
        "different priorities": [rule("photos"), rule("photos", "eu/")],
        "same destination": [rule("photos"), rule("copies", Priority=1)],
        "unique": [rule("photos", "a", ID="x"), rule("photos", "b", ID="x")],
        "peer waw not found": [rule("photos"), rule("waw/photos")],
    }.items():
        refused(why, put, "photos", *rules)
    assert ams.list_buckets()["Buckets"] == []


def both_sites_must_allow_it() -> None:
    secret = os.environ["AWS_SECRET_ACCESS_KEY"]
    tenant = boto3.client("s3", aws_access_key_id="tenant", aws_secret_access_key=secret)
    operator = boto3.client("s3", aws_access_key_id="operator", aws_secret_access_key=secret)
    create(tenant, "owned")
    refused("admin:ConfigureReplication", put, "owned", rule("owned"), client=tenant)
    refused("admin:ConfigureReplication", tenant.delete_bucket_replication, Bucket="owned")
    refused("admin:*", put, "owned", rule("photos"), client=operator)
    for site in (fra, ams):
        create(site, "logs")
    refused("isthmus replicate logs --from fra", put, "logs", rule("logs"), client=operator)
    isthmus(AMS_SOCKET, "replicate logs --from fra")
    put("logs", rule("logs"), client=operator)
    back = rule("logs", SourceSelectionCriteria={"ReplicaModifications": OFF})
    refused("receives replicas", put, "logs", back, client=ams)


def other_rules_are_left_alone() -> None:
    for bucket in ("by-command", "by-site"):
        create(fra, bucket)
    isthmus(FRA_SOCKET, "replicate by-command --to ams")
    isthmus(FRA_SOCKET, "replicate --all --with ams --include by-site --no-wait")
    subprocess.check_call(["git", "init", "--quiet"])
    subprocess.check_call(["git", "add", "rules/*logs-to-ams-s3.yaml"])
    for bucket, why in (("by-command", "isthmus rule"), ("by-site", "SiteReplication"), ("logs", "managed by Git")):
        refused(why, put, bucket, rule(bucket, "eu/"))
        refused(why, fra.delete_bucket_replication, Bucket=bucket)


create(fra, "photos")
other_options_are_refused()
options_take_effect()
both_sites_must_allow_it()
other_rules_are_left_alone()
