"""Checks the recovery window of a ReplicationRule."""

import secrets
from functools import partial

from harness.expect import expect, wait
from harness.mesh import Mesh
from harness.s3 import Bucket
from harness.site import Site


def has_status(bucket: Bucket, key: str, status: int) -> bool:
    expect(bucket.get_status(key) == status, f"a GET of {key} does not answer {status}")
    return True


def has_window(site: Site, bucket: str, days: int) -> bool:
    shown = site.isthmus("bucket", "show", bucket)
    expect(f"{days} days" in shown, f"site {site.name} does not keep {days} days: {shown}")
    return True


def rule_window(mesh: Mesh) -> None:
    """Replicate a bucket without options, undo a permanent delete, and change the length of its window."""
    first, second = mesh.sites[:2]
    name = f"undo-{secrets.token_hex(4)}"
    rules = {first: f"replicationrule/{name}-to-{second.name}", second: f"replicationrule/{name}-to-{first.name}"}
    here, there = (site.bucket(site.admin, name) for site in rules)
    here.create_versioned()
    first.isthmus("replicate", name, "--with", second.name)

    for site, rule in rules.items():
        wait("the bucket has the default window", partial(has_window, site, name, 30))
        for condition in ("Consistent", "Ready"):
            site.kube.wait_condition(rule, condition)

    here.put("key", b"content")
    wait("the peer has the object", partial(has_status, there, "key", 200))
    here.purge("key")
    wait("the permanent delete takes effect at the peer", partial(has_status, there, "key", 404))
    # The window is younger than the hour, so the verdict is PARTIAL.
    first.isthmus("bucket", "restore", name, "--to", "1h", "--undelete", "--yes", check=False)
    for bucket in (here, there):
        expect(wait("the object is back", partial(bucket.get, "key")) == b"content", "the object has other content")

    first.kube.patch(rules[first], {"recoveryWindow": "45d"})
    wait("the rule's length applies", partial(has_window, first, name, 45))

    for site, rule in rules.items():
        site.kube.delete(rule)
