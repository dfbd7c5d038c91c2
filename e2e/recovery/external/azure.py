"""Azurite, behind a front that adds what Azure Blob Storage documents and the emulator lacks.

- Paging: a listing may return fewer results than `maxresults`, and only an empty NextMarker ends it ("Listing Blob
  storage resources", and `maxresults` in the REST reference of the listings).
- Throttling: a partition at its limit answers 503 ServerBusy or 500 OperationTimedOut ("Scalability and performance
  targets for the Azure Storage resource provider").
- Immutability: a container with a retention policy takes new blobs. It refuses overwrites even after the period, and
  deletes until then ("Container-level WORM policies for immutable blob data", "Azure Blob Storage error codes").
- Archive tier: "Overwriting an archived blob will fail" (REST reference of Copy Blob). Azurite does this itself.
- Accounts: with shared key access switched off, every request gets 403 KeyBasedAuthenticationNotPermitted, as users of
  Terraform's provider report. `refusal` gives any such error.
"""

import base64
import hmac
import json
import random
import re
from contextlib import ExitStack
from enum import Enum, auto
from pathlib import Path
from urllib.parse import quote, urlencode
from xml.etree import ElementTree

from harness.expect import Failure, expect, wait
from recovery.network import reserve_port

from . import servers
from .front import Front, Request, Response, error

AZURITE = Path(__file__).parents[3] / "target/azurite/node_modules/.bin/azurite-blob"
PROBES = ".isthmus/canary/"


class Retention(Enum):
    NONE = auto()
    ACTIVE = auto()
    EXPIRED = auto()


def _error(status: int, code: str) -> Response:
    response = error(status, code)
    return response._replace(headers=response.headers | {"x-ms-error-code": code})


class AzureFront(Front):
    """Every behaviour is off at first. The methods for tests bypass the front."""

    account = "tests"
    key = base64.b64encode(b"an account key of the tests").decode()

    def __init__(self, stack: ExitStack, directory: Path, seed: int = 0) -> None:
        # Listings begin with an empty page, and then have at most this many blobs on each.
        self.page_size: int | None = None
        self.throttled_share = 0.0
        self.retention: dict[str, Retention] = {}
        # The status and code with which the account refuses these methods.
        self.refusal: tuple[int, str] | None = None
        self.refused_methods = {"GET", "HEAD", "PUT", "DELETE"}
        self._random = random.Random(seed)

        port = reserve_port(stack)
        environment = ("env", "-C", directory, f"AZURITE_ACCOUNTS={self.account}:{self.key}")
        options = ("--disableTelemetry", "--inMemoryPersistence", "--silent", "--blobHost", "127.0.0.1")
        servers.spawn(stack, directory / "azurite.log", *environment, "node", AZURITE, *options, f"--blobPort={port}")
        super().__init__(stack, port)
        wait("Azurite has started", lambda: self._send("HEAD", "none/none").status == 404, interval=0.2)

    def answer(self, request: Request) -> Response:
        if self.refusal and request.method in self.refused_methods:
            return _error(*self.refusal)
        if self._random.random() < self.throttled_share:
            return _error(*self._random.choice([(503, "ServerBusy"), (500, "OperationTimedOut")]))
        if self._is_immutable(request):
            return _error(409, "BlobImmutableDueToPolicy")
        response = self.forward(request)
        if request.query.get("comp") == "list" and response.status == 200 and self.page_size:
            return response._replace(body=_shorten(response.body, self.page_size, "marker" not in request.query))
        return response

    def _is_immutable(self, request: Request) -> bool:
        path = request.path.removeprefix(f"/{self.account}/")
        retention = self.retention.get(path.partition("/")[0], Retention.NONE)
        overwrites = request.method == "PUT" and request.query.get("comp") in (None, "blocklist")
        is_refused = overwrites if request.method != "DELETE" else retention == Retention.ACTIVE
        return retention != Retention.NONE and is_refused and self._send("HEAD", path).status == 200

    def _send(self, method: str, path: str, headers: dict[str, str] | None = None, **query: str) -> Response:
        fields = {"sp": "rwdlct", "ss": "b", "srt": "co", "se": "2099-01-01", "sv": "2019-12-12"}
        signed = "{account}\n{sp}\n{ss}\n{srt}\n\n{se}\n\n\n{sv}\n".format(account=self.account, **fields)
        signature = base64.b64encode(hmac.digest(base64.b64decode(self.key), signed.encode(), "sha256")).decode()
        target = f"/{self.account}/{path}?{urlencode(query | fields | {'sig': signature})}"
        try:
            response = self.forward(Request(method, target, headers or {}))
        except ConnectionError as cause:
            raise Failure(f"Azurite does not answer: {cause}") from cause
        expect(response.status < 300 or response.status == 404, f"{method} {path}: {response}")
        return response

    def peer(self, site_directory: Path, name: str = "azure") -> None:
        """Writes a Peer for this account, and its Secret."""
        write_peer(site_directory, name, self.endpoint, "azure-blob", (self.account, self.key))

    def create_container(self, name: str) -> None:
        self._send("PUT", name, restype="container")

    def names(self, container: str) -> list[str]:
        """Lists the blobs, including those of probes."""
        root = ElementTree.fromstring(self._send("GET", container, restype="container", comp="list").body)
        expect(not root.findtext("NextMarker"), f"the blobs of {container} do not fit on one page")
        return [name.text or "" for name in root.iterfind("Blobs/Blob/Name")]

    def get(self, container: str, name: str) -> Response:
        return self._send("GET", f"{container}/{quote(name)}")

    def blobs(self, container: str) -> dict[str, bytes]:
        """Returns the content of each replica."""
        return {name: self.get(container, name).body for name in self.names(container) if PROBES not in name}

    def archive(self, container: str, name: str) -> None:
        self._send("PUT", f"{container}/{quote(name)}", {"x-ms-access-tier": "Archive"}, comp="tier")


def _shorten(listing: bytes, page_size: int, is_first: bool) -> bytes:
    """Azurite's marker is the name after which the next page begins."""
    blobs = re.findall(rb"<Blob>.*?</Blob>", listing, re.DOTALL)
    kept = [] if is_first else blobs[:page_size]
    if len(kept) == len(blobs):
        return listing
    marker = re.findall(rb"<Name>(.*?)</Name>", kept[-1])[0] if kept else b"!"
    return b"<EnumerationResults><Blobs>%s</Blobs><NextMarker>%s</NextMarker></EnumerationResults>" % (
        b"".join(kept),
        marker,
    )


def write_peer(site_directory: Path, name: str, endpoint: str, region: str, keys: tuple[str, str], **more: str) -> None:
    secret = site_directory / "refs/secrets" / f"{name}-keys"
    secret.mkdir(parents=True, exist_ok=True)
    for file, value in zip(("accessKeyId", "secretAccessKey"), keys, strict=True):
        (secret / file).write_text(value)
    s3 = {"endpoint": endpoint, "region": region, "credentialsSecretRef": {"name": secret.name}, **more}
    write_resource(site_directory, "Peer", name, {"type": "S3", "s3": s3})


def write_resource(site_directory: Path, kind: str, name: str, spec: dict[str, object]) -> None:
    """Replaces the file atomically."""
    head = f"apiVersion: replication.isthmus.dev/v1alpha1\nkind: {kind}\nmetadata: {{name: {name}}}\n"
    draft = site_directory / "resource.draft"
    draft.write_text(f"{head}spec: {json.dumps(spec)}\n")
    draft.rename(site_directory / "rules" / f"{kind.lower()}-{name}.yaml")
