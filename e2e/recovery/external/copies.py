"""Tests off-site copies: that they hold what any site wrote, and that locked and archived storage works."""

import json
import re
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import cached_property
from pathlib import Path

import boto3

from harness.expect import expect, log, wait
from recovery import ways
from recovery.s3 import ACCESS_KEY, S3, SECRET_KEY, etag
from recovery.sites import Site

from .azure import PROBES, AzureFront, Retention, write_peer, write_resource
from .google import GoogleFront
from .servers import Minio

PATIENCE_SECONDS = 60
KEYS = (ACCESS_KEY, SECRET_KEY)
DISPOSITION = 'attachment; filename="Отчёт 報告.pdf"'


def until(description: str, probe: Callable[[], object]) -> None:
    wait(description, probe, PATIENCE_SECONDS, 0.3)


def probes(store: S3, bucket: str) -> int:
    """Counts the versions that probes have left."""
    return sum(PROBES in entry.key and not entry.is_marker for entry in store.entries(bucket))


class Copies:
    """fra and ams share all buckets, and fra has the rules for the copies. Each event has its own bucket and rule."""

    def __init__(self, stack: ExitStack, binary: Path, directory: Path) -> None:
        self._stack, self._binary, self._directory = stack, binary, directory
        self.fra, self.ams = (Site(stack, binary, directory / name, {}) for name in ("fra", "ams"))
        self.fra.do(ways.invite(self.ams, self.fra))
        self.fra.do("replicate --all --with ams --no-wait")
        self.ams.do("replicate --all --with fra --no-wait")

    @cached_property
    def azure(self) -> AzureFront:
        azure = AzureFront(self._stack, self._directory)
        azure.page_size = 2
        azure.peer(self._directory / "fra")
        return azure

    @cached_property
    def minio(self) -> S3:
        minio = Minio(self._stack, self._directory / "minio").s3
        write_peer(self._directory / "fra", "minio", minio.url, "us-east-1", KEYS)
        return minio

    def bucket(self, name: str) -> None:
        self.fra.s3.writer.create_bucket(Bucket=name)
        until("ams has the bucket", lambda: name in self.ams.s3.buckets())

    def rule(self, name: str, peer: str, **fields: object) -> None:
        spec = {"siteRef": {"name": "fra"}, "bucket": name, "destinations": [{"peer": peer}], **fields}
        write_resource(self._directory / "fra", "ReplicationRule", f"copy-{name}", spec)
        until("the rule is active", lambda: f"copy-{name}" in self.fra.ask("rule lag").text)

    def to_azure(self, name: str, **fields: object) -> None:
        self.bucket(name)
        self.azure.create_container(name)
        self.rule(name, "azure", **fields)

    def locked_at_minio(self, name: str) -> None:
        self.minio.writer.create_bucket(Bucket=name, ObjectLockEnabledForBucket=True)
        self.minio.writer.put_object_lock_configuration(
            Bucket=name,
            ObjectLockConfiguration={
                "ObjectLockEnabled": "Enabled",
                "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}},
            },
        )

    def put(self, site: Site, bucket: str, **objects: bytes) -> None:
        for key, body in objects.items():
            site.s3.writer.put_object(Bucket=bucket, Key=key, Body=body)

    def until_azure_has(self, container: str, objects: dict[str, bytes]) -> None:
        until(f"Azure has {list(objects)}", lambda: self.azure.blobs(container) == objects)

    def until_prints(self, command: str, words: str) -> str:
        def probe() -> str:
            answer = self.fra.ask(command)
            expect(words in answer.text, str(answer))
            return answer.text

        return wait(f"`isthmus {command}` prints {words}", probe, PATIENCE_SECONDS, 1)

    def parked(self, count: int, reason: str) -> str:
        """Waits until this many versions are parked for a reason, and returns the remedy."""

        def probe() -> str:
            text = self.fra.ask("rule backlog --parked").text
            expect(text.count(reason) == count, text)
            return str(re.findall(r"`isthmus (rule retry[^`]*)`", text)[0])

        return wait(f"{count} versions are parked", probe, PATIENCE_SECONDS, 1)

    def verified(self, name: str) -> None:
        self.fra.until_succeeds(f"rule verify copy-{name}", PATIENCE_SECONDS)

    def follow_remedy(self, name: str) -> None:
        """Checks that every report shows the incomplete copy, and runs the command that they print."""
        remedy = f"rule set copy-{name} --forward all"
        self.until_prints("status", f"run: isthmus {remedy}")
        for command in ("status", "rule lag", f"rule verify copy-{name}"):
            self.until_prints(command, remedy)
            answer = self.fra.ask(command)
            expect(answer.code == 1, str(answer))
        self.fra.do(remedy)

    def new_rule(self) -> None:
        self.to_azure("new")
        self.azure.throttled_share = 0.2
        objects = {f"key-{number}": b"of ams" for number in range(10)}
        self.put(self.ams, "new", **objects)
        self.put(self.fra, "new", own=b"of fra")
        self.until_azure_has("new", objects | {"own": b"of fra"})
        self.azure.throttled_share = 0
        self.verified("new")

        plan = self.fra.ask("failover plan ams")
        expect(any("new" in line and "azure" in line for line in plan.lines("COPY")), str(plan))
        plan = self.fra.ask("failover plan azure")
        expect("cannot take over" in plan.text and "point clients at azure" not in plan.text, str(plan))

    def existing_rule(self) -> None:
        self.to_azure("old", forward="Own")
        self.put(self.fra, "old", changed=b"first", deleted=b"first")
        self.until_azure_has("old", {"changed": b"first", "deleted": b"first"})
        until("ams has the objects", lambda: len(self.ams.s3.objects("old")) == 2)
        self.put(self.ams, "old", changed=b"later", added=b"later")
        self.ams.s3.writer.delete_object(Bucket="old", Key="deleted")
        self.until_prints("status", "azure will never get 3 versions")
        self.follow_remedy("old")
        self.until_azure_has("old", {"changed": b"later", "added": b"later"})
        self.verified("old")

    def archive_site(self) -> None:
        vault = Site(self._stack, self._binary, self._directory / "vault", {})
        self.fra.do(ways.invite(vault, self.fra))
        self.bucket("kept")
        self.put(self.ams, "kept", early=b"of ams")
        self.fra.do("replicate kept --to vault")
        until("the archive has the object", lambda: vault.s3.read("kept", "early"))

        # A rule that is written by hand needs no setting, if the archive's grant admits all sites.
        self.fra.do("rule remove kept-to-vault")
        self.rule("kept", "vault")
        self.put(self.ams, "kept", late=b"of ams")
        until("the archive has the object", lambda: vault.s3.read("kept", "late"))

        # The remedy for an existing rule also widens the grant.
        self.rule("kept", "vault", forward="Own")
        grant = self._directory / "vault/rules/peer-fra.yaml"
        narrowed, count = re.subn(
            r"origins\W+?\[.*?\]", "origins: [fra]", grant.read_text().replace('"origins"', "origins")
        )
        expect(count == 1, narrowed)
        grant.write_text(narrowed)
        for site in (self.fra, vault):
            site.kill()
            site.start()
        self.put(self.ams, "kept", missed=b"of ams")
        self.follow_remedy("kept")
        until("the archive has the object", lambda: vault.s3.read("kept", "missed"))

    def immutable_container(self) -> None:
        self.azure.retention["worm"] = Retention.ACTIVE
        self.to_azure("worm")
        self.put(self.fra, "worm", changed=b"first", deleted=b"first")
        self.until_azure_has("worm", {"changed": b"first", "deleted": b"first"})
        self.put(self.fra, "worm", changed=b"later")
        self.fra.s3.writer.delete_object(Bucket="worm", Key="deleted")
        remedy = self.parked(2, "TargetLocked")
        self.fra.kill()
        self.fra.start()
        self.put(self.fra, "worm", added=b"later")
        self.until_azure_has("worm", {"changed": b"first", "deleted": b"first", "added": b"later"})
        expect(len(self.azure.names("worm")) == 4, f"probes left more than one blob: {self.azure.names('worm')}")

        self.azure.retention["worm"] = Retention.EXPIRED
        self.fra.do(remedy)
        self.until_azure_has("worm", {"changed": b"later", "added": b"later"})
        self.verified("worm")

    def archived_blob(self) -> None:
        self.to_azure("cold")
        self.put(self.fra, "cold", changed=b"first", same=b"first")
        self.until_azure_has("cold", {"changed": b"first", "same": b"first"})
        for key in ("changed", "same"):
            self.azure.archive("cold", key)
        self.verified("cold")
        self.put(self.fra, "cold", changed=b"later")
        self.fra.do(self.parked(1, "TargetArchived"))
        until("the blob is replaced", lambda: self.azure.get("cold", "changed").body == b"later")
        self.verified("cold")

    def account_errors(self) -> None:
        """isthmus knows the first error. The second one is unknown, and leaves reads alone."""
        self.to_azure("account")
        objects = {"first": b"x"}
        self.put(self.fra, "account", **objects)
        self.until_azure_has("account", objects)
        for code, methods in (("KeyBasedAuthenticationNotPermitted", {"GET", "HEAD"}), ("SomethingNew", set[str]())):
            self.azure.refusal, self.azure.refused_methods = (403, code), methods | {"PUT", "DELETE"}
            objects |= {f"{code}-{number}": b"x" for number in range(10)}
            self.put(self.fra, "account", **{key: body for key, body in objects.items() if code in key})
            self.until_prints("status -o wide", code)
            # Five refusals, which park a version, take less than this.
            time.sleep(4)
            self.azure.refusal = None
            self.until_azure_has("account", objects)

    def file_names(self) -> None:
        self.to_azure("names")
        self.bucket("names-s3")
        self.locked_at_minio("names-s3")
        self.rule("names-s3", "minio")
        key = "Отчёт/報告 😀.pdf"
        for bucket in ("names", "names-s3"):
            self.fra.s3.writer.put_object(Bucket=bucket, Key=key, Body=b"x", ContentDisposition=DISPOSITION)
        self.until_azure_has("names", {key: b"x"})
        sent = self.azure.get("names", key).headers["content-disposition"]
        name = "%D0%9E%D1%82%D1%87%D1%91%D1%82%20%E5%A0%B1%E5%91%8A.pdf"
        expect(sent == f"attachment; filename*=UTF-8''{name}", sent)
        until("MinIO has the object", lambda: self.minio.read("names-s3", key))
        sent = self.minio.reader.head_object(Bucket="names-s3", Key=key)["ContentDisposition"]
        expect(sent.encode("latin-1").decode() == DISPOSITION, sent)

    def object_lock(self) -> None:
        """The first credentials cannot see the default retention, so it applies to the probe too."""
        self._add_restricted_peer("plain", "AWS")
        self._object_lock("plain")
        self._add_restricted_peer("detected", "Auto", "GetBucketObjectLockConfiguration", "PutObjectRetention")
        self._object_lock("detected")

    def _object_lock(self, name: str) -> None:
        self.bucket(name)
        self.locked_at_minio(name)
        self.rule(name, name, forward="Own", replicate={"versionDeletes": "Enabled"})
        self.put(self.ams, name, key=b"first")
        until("fra has the object", lambda: self.fra.s3.read(name, "key"))
        for body in (b"second", b"third"):
            self.put(self.fra, name, key=body)
            self.until_minio_has(name, "key", body)
            self.fra.kill()
            self.fra.start()
        self.follow_remedy(name)
        self.verified(name)
        self.until_minio_has(name, "key", b"third")
        expect(etag(b"first") in [entry.etag for entry in self.minio.entries(name)], "the late version is missing")
        head = self.minio.reader.head_object(Bucket=name, Key="key")
        expect(head.get("ObjectLockMode") == "COMPLIANCE", f"the replica lacks the default retention: {head}")
        expect(probes(self.minio, name) <= 1, f"probes left {self.minio.entries(name)}")

        newest = self.fra.s3.entries(name)[0]
        self.fra.s3.writer.delete_object(Bucket=name, Key="key", VersionId=newest.version_id)
        self.until_minio_has(name, "key", b"second")
        expect(etag(b"third") in [entry.etag for entry in self.minio.entries(name)], "the deleted version is gone")
        self.verified(name)
        self.put(self.fra, name, key=b"fourth")
        self.until_minio_has(name, "key", b"fourth")

    def until_minio_has(self, bucket: str, key: str, body: bytes) -> None:
        until(f"MinIO has {body!r}", lambda: self.minio.read(bucket, key) == etag(body))

    def _add_restricted_peer(self, name: str, dialect: str, *more: str) -> None:
        reading = ("GetBucketVersioning", "ListBucket", "ListBucketVersions", "GetObject", "GetObjectVersion")
        writing = ("PutObject", "DeleteObject", "DeleteObjectVersion", "ReplicateObject", "ReplicateDelete")
        actions = [f"s3:{action}" for action in (*reading, *writing, *more)]
        statement = {"Effect": "Allow", "Action": actions, "Resource": "arn:aws:s3:::*"}
        policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
        sts = boto3.Session(*KEYS).client("sts", "us-east-1", endpoint_url=self.minio.url)
        role = sts.assume_role(RoleArn="arn:minio:iam:::role/copy", RoleSessionName=name, Policy=policy)
        tokens = role["Credentials"]
        site = self._directory / "fra"
        (site / f"refs/secrets/{name}-keys").mkdir(parents=True)
        (site / f"refs/secrets/{name}-keys/sessionToken").write_text(tokens["SessionToken"])
        write_peer(
            site, name, self.minio.url, "us-east-1", (tokens["AccessKeyId"], tokens["SecretAccessKey"]), dialect=dialect
        )

    def google_retention(self) -> None:
        self.bucket("retained")
        self.minio.writer.create_bucket(Bucket="retained")
        google = GoogleFront(self._stack, self.minio)
        google.has_retention = True
        write_peer(self._directory / "fra", "google", google.endpoint, "google-storage", KEYS)
        self.rule("retained", "google")
        self.put(self.fra, "retained", key=b"first")
        self.until_minio_has("retained", "key", b"first")
        self.put(self.fra, "retained", key=b"later")
        remedy = self.parked(1, "TargetLocked")
        self.fra.kill()
        self.fra.start()
        self.put(self.fra, "retained", added=b"later")
        self.until_minio_has("retained", "added", b"later")
        expect(probes(self.minio, "retained") == 1, f"probes left {self.minio.entries('retained')}")
        google.has_retention = False
        self.fra.do(remedy)
        self.until_minio_has("retained", "key", b"later")


def run(stack: ExitStack, binary: Path, directory: Path, only: list[str] | None) -> None:
    copies = Copies(stack, binary, directory)
    for event in (
        copies.new_rule,
        copies.existing_rule,
        copies.archived_blob,
        copies.immutable_container,
        copies.account_errors,
        copies.file_names,
        copies.object_lock,
        copies.google_retention,
        copies.archive_site,
    ):
        if not only or event.__name__ in only:
            log(f"Event {event.__name__}")
            event()
    copies.fra.until_succeeds("status", PATIENCE_SECONDS)
