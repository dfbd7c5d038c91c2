"""Writes small objects, and watches them arrive at other sites."""

import signal
import time
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPResponse
from multiprocessing.pool import Pool
from socket import socket

from harness.expect import expect
from measure.traffic import Request, Traffic, sign
from wan.client import S3_PORT
from wan.objects import KIB, noise
from wan.systems import VERSIONING

from .sites import Site

CONNECTIONS = 8
SMALL_BYTES = 4 * KIB
POLL_SECONDS = 0.02
# A run fails when it has waited this long for one object, or longer for one of many.
ARRIVAL_SECONDS = 120


def load_processes(count: int) -> Pool:
    """Returns processes for background load, which must not share the interpreter's lock with a measured client."""
    return Pool(count, signal.signal, (signal.SIGTERM, signal.SIG_DFL))


def content(path: str) -> bytes:
    """Returns an incompressible body that differs for each path."""
    start = hash(path) % (len(noise()) - SMALL_BYTES)
    return noise()[start : start + SMALL_BYTES]


def send_all(site: Site, requests: Iterable[Request]) -> Traffic:
    for node in site.nodes:
        node.check_processes()
    traffic = Traffic(site.nodes, CONNECTIONS, iter(requests)).run(600)
    expect(not traffic.errors and traffic.seconds < 600, f"requests to {site.name} failed or took too long: {traffic}")
    return traffic


def create_buckets(site: Site, buckets: Sequence[str]) -> None:
    send_all(site, (sign("PUT", f"/{bucket}") for bucket in buckets))
    send_all(site, (sign("PUT", f"/{bucket}?versioning=", VERSIONING) for bucket in buckets))


def exchange(stream: socket, request: Request) -> tuple[int, bytes]:
    stream.sendall(request.head + request.body)
    with HTTPResponse(stream) as response:
        response.begin()
        return response.status, response.read()


def await_object(stream: socket, path: str, interval: float = POLL_SECONDS, timeout: int = ARRIVAL_SECONDS) -> None:
    """Reads an object until it exists, and checks its content. No rule has `readFromPeers`, so the answer is local."""
    deadline = time.monotonic() + timeout
    while (answer := exchange(stream, sign("GET", path)))[0] == 404:
        expect(time.monotonic() < deadline, f"{path} did not arrive within {timeout} s")
        time.sleep(interval)
    expect(answer[0] == 200, f"GET {path} returned {answer[0]} at the peer")
    expect(answer[1] == content(path), f"{path} has the wrong content at the peer")


def await_objects(site: Site, paths: Sequence[str]) -> None:
    with site.first.connect(S3_PORT) as stream:
        for path in paths:
            # Links start in any order, so the first object may be the last to arrive.
            await_object(stream, path, timeout=ARRIVAL_SECONDS + len(paths) // 5)


def replicate(source: Site, peers: Sequence[Site], paths: Sequence[str]) -> tuple[Traffic, float]:
    """Writes the objects. Also returns the seconds from the last acknowledgement until all peers had all of them."""
    pool = ThreadPoolExecutor(len(peers))
    readers = [pool.submit(await_objects, peer, paths) for peer in peers]
    # If a write fails, the readers end with their servers.
    pool.shutdown(wait=False)
    traffic = send_all(source, (sign("PUT", path, content(path)) for path in paths))
    written = time.monotonic()
    for reader in readers:
        reader.result()
    return traffic, time.monotonic() - written
