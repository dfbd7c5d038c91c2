"""Checks the rule options that make a write wait for another site."""

import secrets
from functools import partial

from harness.expect import expect, expect_refusal, wait
from harness.faults import partitioned
from harness.mesh import Mesh
from harness.process import parallel
from harness.s3 import Bucket, RequestFailed
from harness.site import Site

ROUNDS = 10


def is_available(site: Site, rule: str) -> bool:
    status = site.isthmus("status")
    return all(f"{option}  rule {rule}: Available" in status for option in ("CONDITIONAL WRITES", "SYNCHRONOUS"))


def try_lock(key: str, bucket: Bucket) -> bytes | None:
    """Returns the content of the lock if this request created it."""
    content = secrets.token_bytes(16)
    try:
        bucket.put_if_absent(key, content)
    except RequestFailed as error:
        expect(error.status in (409, 412), f"a conditional write failed: {error}")
        return None
    return content


def guarantees(mesh: Mesh) -> None:
    """Use `conditionalWrites` and `synchronous`, with and without a partition."""
    first, second = mesh.sites[:2]
    name = f"locks-{secrets.token_hex(4)}"
    rules = {first: f"{name}-to-{second.name}", second: f"{name}-to-{first.name}"}
    buckets = [site.bucket(site.admin, name) for site in rules]
    buckets[0].create_versioned()
    first.isthmus("replicate", name, "--with", second.name)
    options = {"conditionalWrites": {"decidingSite": first.name}, "synchronous": {"peers": "One", "timeout": "8s"}}
    for site, rule in rules.items():
        site.kube.patch(f"replicationrule/{rule}", options)
    for site, rule in rules.items():
        wait(f"both options are available at site {site.name}", partial(is_available, site, rule))

    for number in range(ROUNDS):
        key = f"lock-{number}"
        winners = [content for content in parallel(partial(try_lock, key), buckets) if content]
        expect(len(winners) == 1, f"{len(winners)} sites got {key}")
        expect(all(bucket.get(key) == winners[0] for bucket in buckets), f"the sites disagree on {key}")
        # A listing shows only local versions, whereas a read could be proxied to the peer.
        written = buckets[0].put(f"wal-{number}", b"record")
        expect(written in buckets[1].versions(), f"{written} was acknowledged before the peer had it")

    with partitioned(first, [second]):
        expect(buckets[0].put_status("alone") == 503, "a synchronous write did not fail without its peer")
        expect_refusal(lambda: buckets[1].put_if_absent("lock-alone", b""), "ServiceUnavailable")
    wait("conditional writes work again", lambda: try_lock(secrets.token_hex(8), buckets[1]))
    for site, rule in rules.items():
        site.kube.delete(f"replicationrule/{rule}")
