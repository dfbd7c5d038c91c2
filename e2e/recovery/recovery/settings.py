"""Events in which a bucket's settings change after the moment that is restored."""

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from http.server import BaseHTTPRequestHandler, HTTPServer

from harness.expect import expect, log

from . import own, past, sight
from .own import own_bucket
from .sites import Site
from .world import World


def changed_settings(world: World) -> None:
    """An intruder opens a bucket, makes it lock new versions for decades, and finally removes it."""
    bucket = "contracts"
    writer, site = world.random.choices(world.members, k=2)
    s3 = writer.s3.writer
    with own_bucket(world, bucket):
        s3.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": [{"Key": "team", "Value": "legal"}]})
        s3.put_public_access_block(Bucket=bucket, PublicAccessBlockConfiguration={"BlockPublicPolicy": True})
        _allow_origin(writer, bucket, "https://example.org")
        own.put(world, writer, bucket, "a", "b")
        moment = own.record(world, bucket)

        log(f"  {writer}: change every setting of {bucket}, and set a default retention")
        own.put(world, writer, bucket, "a")
        s3.delete_bucket_tagging(Bucket=bucket)
        s3.delete_public_access_block(Bucket=bucket)
        _allow_origin(writer, bucket, "*")
        s3.put_object_lock_configuration(
            Bucket=bucket,
            ObjectLockConfiguration={
                "ObjectLockEnabled": "Enabled",
                "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Years": 50}},
            },
        )
        own.await_agreement(world, bucket)
        answer = past.attempt(world, moment, site)
        expect(answer.lines("REFUSED"), f"the objects would be locked, but {answer}")

        own.remove(world, writer, bucket)
        answer = past.restore(world, moment, site)
        for member in world.members:
            heads = {key: member.s3.reader.head_object(Bucket=bucket, Key=key) for key in ("a", "b")}
            locked = [key for key, head in heads.items() if "ObjectLockMode" in head]
            sight.forbid(locked, f"these objects are locked at {member}", answer)


def removed_notifications(world: World) -> None:
    """A bucket with notifications at each site is removed. After the restore, every site must send events again."""
    bucket, site = "inbox", world.random.choice(world.members)

    def check_event(key: str) -> None:
        expect(f"{bucket}/{key}" in reported, f"the webhook has only heard of {reported}")

    def expect_events(name: str) -> None:
        for member in world.members:
            own.put(world, member, bucket, key := f"{name}-at-{member}")
            world.eventually(f"{member} has sent an event", partial(check_event, key))

    with _webhook(world) as reported, own_bucket(world, bucket):
        for member in world.members:
            member.s3.writer.put_bucket_notification_configuration(
                Bucket=bucket,
                NotificationConfiguration={
                    "QueueConfigurations": [
                        {"QueueArn": "arn:isthmus:sqs::hook:webhook", "Events": ["s3:ObjectCreated:*"]}
                    ]
                },
            )
        expect_events("before")
        moment = own.record(world, bucket)
        own.remove(world, world.random.choice(world.members), bucket)
        past.restore(world, moment, site)
        expect_events("after")


def _allow_origin(site: Site, bucket: str, origin: str) -> None:
    site.s3.writer.put_bucket_cors(
        Bucket=bucket, CORSConfiguration={"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": [origin]}]}
    )


@contextmanager
def _webhook(world: World) -> Iterator[set[str]]:
    """Gives every member the receiver `hook`, and collects the keys of its events."""
    reported: set[str] = set()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            reported.add(json.loads(self.rfile.read(int(self.headers["content-length"]))).get("Key"))
            self.send_response(204)
            self.end_headers()

        def log_message(self, *_: object, **__: object) -> None:
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        for site in world.members:
            url = f"http://127.0.0.1:{server.server_port}/"
            site.restart_with("event_receivers", [{"name": "hook", "webhook": {"url": url}}])
        try:
            yield reported
        finally:
            server.shutdown()
