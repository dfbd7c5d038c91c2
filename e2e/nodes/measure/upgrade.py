"""Upgrades and rolls back four nodes behind HAProxy, while clients use boto3's default retries."""

import random
import signal
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event

from failures.store import BINARY, BUCKETS, TIMEOUT_SECONDS, Node, Store
from harness.expect import Failure, expect, log, wait
from harness.process import run
from harness.s3 import translated_errors

from .systems import empty_drives, sdk_client

SIZES = [4096] * 40 + [600_000] * 4 + [6 << 20]
BALANCER = """
listen s3
  bind 127.0.0.1:9000
  mode tcp
  balance roundrobin
  retries 0
  timeout connect 2s
  timeout client 90s
  timeout server 90s
  option httpchk GET /readyz
  default-server check port 9090 inter 1s fall 1 rise 1
"""


class Client:
    """Overwrites its own keys, and checks that reads return the last acknowledged write."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.bucket = BUCKETS[number % len(BUCKETS)]
        self.s3 = sdk_client("127.0.0.1")
        self.written: dict[str, bytes] = {}
        self.by_retries: Counter[int] = Counter()
        self.failed = 0
        self.slowest_seconds = 0.0

    def send(self, key: str, is_write: bool) -> None:
        started = time.monotonic()
        try:
            with translated_errors():
                if is_write:
                    body = random.randbytes(random.choice(SIZES))
                    self.written.pop(key, None)
                    metadata = self.s3.put_object(Bucket=self.bucket, Key=key, Body=body)["ResponseMetadata"]
                    self.written[key] = body
                else:
                    response = self.s3.get_object(Bucket=self.bucket, Key=key)
                    expect(response["Body"].read() == self.written[key], "the content is not the last one written")
                    metadata = response["ResponseMetadata"]
            self.by_retries[metadata["RetryAttempts"]] += 1
        except Failure as error:
            self.failed += 1
            log(f"  {'PUT' if is_write else 'GET'} {key} failed: {error}")
        self.slowest_seconds = max(self.slowest_seconds, time.monotonic() - started)

    def work(self, stopped: Event) -> None:
        while not stopped.wait(0.02):
            key = f"{self.number}-{random.randrange(50)}"
            self.send(key, key not in self.written or random.random() < 0.5)
        for key in self.written:
            self.send(key, False)


def restart(node: Node, binary: Path) -> None:
    started = time.monotonic()
    node.stop(signal.SIGTERM)
    node.spawn(binary, "serve", "--only", "store", "--config", node.config)
    wait(f"{node.name} is ready", node.is_ready, 3 * TIMEOUT_SECONDS, 0.2)
    log(f"  {node.name} runs {binary} after {time.monotonic() - started:.1f} s")


def upgrade(store: Store, old: Path, pause_seconds: float, client_count: int) -> None:
    with empty_drives(store, "upgrade") as directory:
        for node in store.nodes:
            node.spawn(old, "serve", "--only", "store", "--config", node.config)
        store.restore()
        config = directory / "haproxy.cfg"
        config.write_text(BALANCER + "".join(f"  server {node.name} {node.address}:9000\n" for node in store.nodes))
        run("ip", "link", "set", "lo", "up")
        run("haproxy", "-D", "-n", str(100 + client_count), "-f", config)
        clients = [Client(number) for number in range(client_count)]
        stopped = Event()
        with ThreadPoolExecutor(client_count) as pool:
            workers = [pool.submit(client.work, stopped) for client in clients]
            try:
                for binary in (BINARY, old):
                    for node in reversed(store.nodes):
                        time.sleep(pause_seconds)
                        restart(node, binary)
                    store.restore()
            finally:
                stopped.set()
        for worker in workers:
            worker.result()
        by_retries = sum((client.by_retries for client in clients), Counter[int]())
        failed = sum(client.failed for client in clients)
        slowest = max(client.slowest_seconds for client in clients)
        log(f"{failed} requests failed and {by_retries.total()} succeeded; the slowest took {slowest:.1f} s")
        log(f"Successful requests by their number of retries: {dict(sorted(by_retries.items()))}")
        expect(not failed, f"requests failed; see {directory}")
