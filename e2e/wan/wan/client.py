"""Sends requests to a host from within its namespace, so that they never cross the link."""

import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from http.client import HTTPException, HTTPResponse
from urllib.parse import quote

from harness.expect import Failure, expect
from measure.traffic import sign

from .host import Host

BUCKET = "bench"
S3_PORT = 9000
ADMIN_PORT = 9090


@dataclass(frozen=True)
class Stream:
    """A request body that is produced while it is sent."""

    size: int
    chunks: Iterable[bytes]


@contextmanager
def respond(
    host: Host, method: str, target: str, body: Sequence[bytes] | Stream = (), port: int = S3_PORT
) -> Iterator[HTTPResponse]:
    size, chunks = (body.size, body.chunks) if isinstance(body, Stream) else (sum(map(len, body)), body)
    head = sign(method, target).head.replace(b"content-length:0", b"content-length:%d" % size)
    try:
        with host.connect(port) as stream, HTTPResponse(stream) as response:
            stream.sendall(head)
            for chunk in chunks:
                stream.sendall(chunk)
            response.begin()
            if response.status != 200:
                raise Failure(f"{method} {target} at the {host.name} returned {response.status}: {response.read()!r}")
            yield response
    except (OSError, HTTPException) as error:
        raise Failure(f"{method} {target} at the {host.name} failed: {error}") from error


def request(host: Host, method: str, target: str, body: Sequence[bytes] | Stream = (), port: int = S3_PORT) -> str:
    with respond(host, method, target, body, port) as response:
        return response.read().decode()


def put_parts(host: Host, path: str, parts: Iterable[Sequence[bytes]]) -> str:
    """Writes a multipart object, one part after another, and returns its version ID."""
    upload = quote(re.findall("<UploadId>(.*?)<", request(host, "POST", f"{path}?uploads="))[0], safe="")
    written = ""
    for number, chunks in enumerate(parts, 1):
        with respond(host, "PUT", f"{path}?partNumber={number}&uploadId={upload}", chunks) as response:
            written += f"<Part><PartNumber>{number}</PartNumber><ETag>{response.headers['etag']}</ETag></Part>"
    body = f"<CompleteMultipartUpload>{written}</CompleteMultipartUpload>"
    with respond(host, "POST", f"{path}?uploadId={upload}", [body.encode()]) as response:
        result = response.read()
        expect(b"<Error>" not in result, f"cannot complete the upload of {path}: {result!r}")
        return response.headers.get("x-amz-version-id", "null")


def metric(host: Host, name: str) -> list[float]:
    """Returns the value of each series of one of a site's metrics."""
    text = request(host, "GET", "/metrics", port=ADMIN_PORT)
    return [float(value) for value in re.findall(rf"^isthmus_{name}(?:{{.*}})? (\S+)$", text, re.MULTILINE)]
