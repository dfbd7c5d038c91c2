"""Changes of the active site that applications must survive, if they upload in parts or follow events."""

import json
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import unquote_plus

from harness.expect import expect
from harness.s3 import translated_errors
from recovery.s3 import etag
from recovery.sites import Site, Violation

from . import checks, events
from .clients import APPLICATIONS, BUCKET
from .deployment import Deployment
from .operator import Operator, late_writes

LAYER = b"a layer of an image"
# With so many keys, events that are delivered in a random order hardly ever all end well.
INDEXED_KEYS = 30
# The events of different keys may overtake each other.
STRAGGLER_SECONDS = 2


def uploads_across_switch(deployment: Deployment, operator: Operator) -> None:
    """A registry keeps no upload ID, so each request of a push looks for its upload. The role moves in between."""
    key, upload_id = _begin_push(deployment)
    events.fail_back(deployment, operator)
    checks.await_delivery(deployment, operator)

    s3 = deployment.front.writer
    if (found := _uploads(deployment, key)) != [upload_id]:
        raise Violation(f"after the switch, the uploads of {key} are {found} instead of {upload_id}")
    parts = s3.list_parts(Bucket=APPLICATIONS, Key=key, UploadId=upload_id)["Parts"]
    s3.complete_multipart_upload(
        Bucket=APPLICATIONS,
        Key=key,
        UploadId=upload_id,
        MultipartUpload={"Parts": [{"PartNumber": it["PartNumber"], "ETag": it["ETag"]} for it in parts]},
    )
    operator.wait(f"{key} can be read", lambda: deployment.front.read(APPLICATIONS, key) == etag(LAYER), interval=0.5)
    expect(not _uploads(deployment, key), f"the completed upload of {key} is still listed")


def uploads_after_force(deployment: Deployment, operator: Operator) -> None:
    """The active site dies during a push. Its upload must be gone, so that the client begins again."""
    key, upload_id = _begin_push(deployment)
    lost = events.kill_and_replace(deployment, operator)

    s3 = deployment.front.reader

    def is_gone(request: Callable[..., object]) -> bool:
        with translated_errors():
            try:
                request(Bucket=APPLICATIONS, Key=key, UploadId=upload_id)
            except s3.exceptions.ClientError as error:
                if error.response["Error"]["Code"] == "NoSuchUpload":
                    return True
                raise
        raise Violation(f"the upload of {key} continues although {lost} is dead")

    for request in (s3.list_parts, partial(s3.upload_part, PartNumber=2, Body=LAYER), s3.abort_multipart_upload):
        operator.wait(f"the upload at {lost} is NoSuchUpload", partial(is_gone, request))
    expect(not _uploads(deployment, key), f"the lost upload of {key} is still listed")
    lost.start()


def late_events(deployment: Deployment, operator: Operator) -> None:
    """The active site dies with unsent deletes. An index that follows the successor's events must stay right."""
    client = deployment.clients.directed
    folder = f"indexed{len(client.writes)}/"
    keys = [f"{folder}{number}" for number in range(INDEXED_KEYS)]
    lost = deployment.active()

    with _indexes(deployment, operator, deployment.others(lost), folder) as indexes:
        for key in keys:
            client.put(BUCKET, key)
        checks.await_delivery(deployment, operator)
        with deployment.network.isolating(lost.name):
            for key in keys:
                client.delete(BUCKET, key)
            lost.kill()
        operator.restore_service([lost])
        lost.start()

        active = deployment.active()
        operator.wait("the deletes are listed", lambda: {it["key"] for it in late_writes(active)} >= set(keys))
        _check_indexes(deployment, operator, indexes, folder)
        operator.review(active)
        _check_indexes(deployment, operator, indexes, folder)


def _begin_push(deployment: Deployment) -> tuple[str, str]:
    s3 = deployment.front.writer
    key = f"layers/{deployment.random.getrandbits(32)}"
    upload_id = s3.create_multipart_upload(Bucket=APPLICATIONS, Key=key)["UploadId"]
    s3.upload_part(Bucket=APPLICATIONS, Key=key, UploadId=upload_id, PartNumber=1, Body=LAYER)
    return key, upload_id


def _uploads(deployment: Deployment, key: str) -> list[str]:
    listing = deployment.front.writer.list_multipart_uploads(Bucket=APPLICATIONS, Prefix=key)
    return [row["UploadId"] for row in listing.get("Uploads", [])]


@contextmanager
def _indexes(
    deployment: Deployment, operator: Operator, sites: list[Site], folder: str
) -> Iterator[dict[Site, set[str]]]:
    """Gives each site a webhook, which keeps the keys whose last event has created them."""
    indexes: dict[Site, set[str]] = {site: set() for site in sites}
    by_path = {f"/{site}": index for site, index in indexes.items()}

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            index = by_path[self.path]
            for record in json.loads(self.rfile.read(int(self.headers["content-length"]))).get("Records", []):
                change = index.add if "ObjectCreated" in record["eventName"] else index.discard
                change(unquote_plus(record["s3"]["object"]["key"]))
            self.send_response(204)
            self.end_headers()

        def log_message(self, *_: object, **__: object) -> None:
            pass

    # The sites keep their target, so the server must outlive this event.
    server = deployment.stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Handler))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    deployment.stack.callback(server.shutdown)

    for site in sites:
        webhook = {"url": f"http://127.0.0.1:{server.server_port}/{site}"}
        site.restart_with("event_receivers", [{"name": "index", "webhook": webhook, "replicated": True}])
        operator.settle()
        site.s3.writer.put_bucket_notification_configuration(
            Bucket=BUCKET,
            NotificationConfiguration={
                "QueueConfigurations": [
                    {
                        "QueueArn": "arn:isthmus:sqs::index:webhook",
                        "Events": ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"],
                        "Filter": {"Key": {"FilterRules": [{"Name": "prefix", "Value": folder}]}},
                    }
                ]
            },
        )
    yield indexes
    for site in sites:
        site.s3.writer.put_bucket_notification_configuration(Bucket=BUCKET, NotificationConfiguration={})


def _check_indexes(deployment: Deployment, operator: Operator, indexes: dict[Site, set[str]], folder: str) -> None:
    """Waits for the event of a new write, because an index that has heard nothing yet would be right too."""
    client = deployment.clients.directed
    client.put(BUCKET, last := f"{folder}last{len(client.writes)}")
    operator.wait("the webhooks have the last write", lambda: all(last in it for it in indexes.values()), interval=0.5)
    time.sleep(STRAGGLER_SECONDS)

    def agrees(site: Site) -> bool:
        existing = {key for key in site.s3.objects(BUCKET) if key.startswith(folder)}
        wrong = sorted(existing ^ indexes[site].copy())
        expect(not wrong, f"the last event of {len(wrong)} keys contradicts what clients read: {', '.join(wrong[:3])}")
        return True

    for site in indexes:
        operator.wait(f"the events of {site} agree with its objects", partial(agrees, site))
