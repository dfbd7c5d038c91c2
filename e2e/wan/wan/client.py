"""Sends requests to a host from within its namespace, so that they never cross the link."""

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from http.client import HTTPException, HTTPResponse

from harness.expect import Failure
from measure.traffic import sign

from .host import Host

BUCKET = "bench"
S3_PORT = 9000
ADMIN_PORT = 9090


@contextmanager
def respond(
    host: Host, method: str, target: str, body: Sequence[bytes | memoryview] = (), port: int = S3_PORT
) -> Iterator[HTTPResponse]:
    head = sign(method, target).head.replace(b"content-length:0", b"content-length:%d" % sum(map(len, body)))
    try:
        with host.connect(port) as stream, HTTPResponse(stream) as response:
            for chunk in (head, *body):
                stream.sendall(chunk)
            response.begin()
            if response.status != 200:
                raise Failure(f"{method} {target} at the {host.name} returned {response.status}: {response.read()!r}")
            yield response
    except (OSError, HTTPException) as error:
        raise Failure(f"{method} {target} at the {host.name} failed: {error}") from error


def request(host: Host, method: str, target: str, body: Sequence[bytes | memoryview] = (), port: int = S3_PORT) -> str:
    with respond(host, method, target, body, port) as response:
        return response.read().decode()


def metric(host: Host, name: str) -> list[float]:
    """Returns the value of each series of one of a site's metrics."""
    text = request(host, "GET", "/metrics", port=ADMIN_PORT)
    return [float(value) for value in re.findall(rf"^isthmus_{name}(?:{{.*}})? (\S+)$", text, re.MULTILINE)]
