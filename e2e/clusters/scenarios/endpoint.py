"""Checks one endpoint over several sites: HAProxy, the Service that follows the health URL, and scheduled drills."""

import itertools
import os
import random
import select
import socket
import socketserver
import subprocess
import threading
import time
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from functools import partial
from http.client import HTTPConnection, HTTPException

from harness import installer
from harness.expect import expect, wait
from harness.kube import TIMEOUT, is_ready
from harness.mesh import Mesh
from harness.paths import REPOSITORY
from harness.s3 import Bucket, Credentials
from harness.site import Site

SERVICE = "isthmus-s3-active"
PAUSE_GOAL_SECONDS = 3


def has_endpoints(site: Site) -> bool:
    slices = site.kube.items("endpointslices", f"--selector=kubernetes.io/service-name={SERVICE}")
    return any(endpoint["conditions"].get("ready") for item in slices for endpoint in item.get("endpoints") or [])


@contextmanager
def haproxy(first: Site, second: Site) -> Iterator[str]:
    """Runs the shipped configuration on this machine, with TLS to the sites, and yields its URL."""
    authorities = first.directory / "both-ca.crt"
    authorities.write_text("".join(site.kube.secret("isthmus-s3-tls")["ca.crt"] for site in (first, second)))
    tls = f"default-server ssl verify required ca-file {authorities} verifyhost isthmus-s3.isthmus.svc"
    file = first.directory / "haproxy.cfg"
    shipped = (REPOSITORY / "manifests/haproxy/haproxy.cfg").read_text()
    # A connection through the proxy pod can be slow.
    file.write_text(shipped.replace("default-server", tls).replace("inter 300ms", "inter 600ms"))
    with socket.create_server(("127.0.0.1", 0)) as reserved:
        listen = f"127.0.0.1:{reserved.getsockname()[1]}"
    with tunnel(first) as one, tunnel(second) as two:
        addresses = {"ISTHMUS_LISTEN": listen, "ISTHMUS_SITE_1": one, "ISTHMUS_SITE_2": two}
        with subprocess.Popen(("haproxy", "-db", "-f", file), env=os.environ | addresses) as process:
            try:
                yield f"http://{listen}"
            finally:
                process.kill()


@contextmanager
def tunnel(site: Site) -> Iterator[str]:
    """Yields a local address of the site's S3 Service. Unlike `kubectl port-forward`, it survives resets."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with suppress(OSError, HTTPException), closing(HTTPConnection(site.cluster.proxy, timeout=60)) as proxy:
                proxy.set_tunnel("isthmus-s3.isthmus.svc:9000")
                proxy.connect()
                other = {self.request: proxy.sock, proxy.sock: self.request}
                while data := (source := select.select(list(other), [], [])[0][0]).recv(65536):
                    other[source].sendall(data)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()


def write(mesh: Mesh, bucket: Bucket, stop: threading.Event) -> float:
    """Writes until `stop`, and returns the longest pause. A failed call ends it."""
    times = [time.monotonic()]
    while not stop.wait(0.1):
        content = random.randbytes(4096)
        mesh.checker.record(mesh.sites[0].name, bucket.put(f"endpoint/{uuid.uuid4()}", content), content)
        times.append(time.monotonic())
    return max(later - earlier for earlier, later in itertools.pairwise(times))


def scheduled_drill(site: Site, peer: Site) -> None:
    peer.kube.patch(f"peer/{site.name}", {"replicator": {"drills": "Enabled"}})
    site.kube.kubectl("create", "job", "drill-now", "--from=cronjob/isthmus-drill")
    wait("the drill has ended", lambda: {"succeeded", "failed"} & set(site.kube.get("job/drill-now").get("status", {})))
    output = site.kube.kubectl("logs", "job/drill-now")
    expect("PASS  switchover" in output, output)


def one_endpoint(mesh: Mesh) -> None:
    """Switch there and back under a client behind HAProxy. The Service isthmus-s3-active must follow."""
    # Other scenarios leave buckets that are not replicated, which would refuse a switch of the whole site.
    mesh.install()
    mesh.discard()
    first, second = mesh.sites[:2]
    first.options.helm_values |= {
        "activeService": {"enabled": True, "service": {"type": "ClusterIP"}},
        "drills": {"schedule": "@yearly", "args": [second.name, "--type", "switchover", "--duration", "2s"]},
    }
    installer.apply(first)
    keys = Credentials("endpoint", uuid.uuid4().hex)
    for site in mesh.sites:
        site.isthmus("failover", "allow", *(peer.name for peer in mesh.peers(site)))
        secret = {"accessKeyId": keys.access_key, "secretAccessKey": keys.secret_key}
        site.kube.apply_core("Secret", "endpoint", stringData=secret)
        user = {"keys": [{"secretRef": {"name": "endpoint"}}], "policies": ["readwrite"]}
        site.kube.apply_custom("StoreUser", "endpoint", user)
        site.kube.wait_condition("storeuser/endpoint", "Ready")
    wait(f"{SERVICE} has endpoints", partial(has_endpoints, first))
    scheduled_drill(first, second)

    stop = threading.Event()
    with haproxy(first, second) as url, ThreadPoolExecutor() as pool:
        bucket = Bucket(first.cluster.proxy, None, keys, retries=True, endpoint=url)
        wait("HAProxy answers", bucket.versions)
        writing = pool.submit(write, mesh, bucket, stop)
        try:
            first.isthmus("failover", "switch", second.name)
            wait(f"{SERVICE} has no endpoints at the standby", lambda: not has_endpoints(first))
            expect(all(map(is_ready, first.pods("store") + first.pods("replicator"))), "the standby is not Ready")
            chart = str(REPOSITORY / "manifests/chart")
            installer.helm(first, "upgrade", installer.RELEASE, chart, "--reuse-values", "--wait", TIMEOUT)
            second.isthmus("failover", "switch", first.name)
            wait(f"{SERVICE} has endpoints again", partial(has_endpoints, first))
        finally:
            stop.set()
        mesh.report.measure("longest pause in a planned switch", writing.result(), PAUSE_GOAL_SECONDS)
    first.isthmus("failover", "active-active")
    first.options.helm_values |= {"activeService": {"enabled": False}}
    installer.apply(first)
