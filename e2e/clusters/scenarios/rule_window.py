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


def has_reason(site: Site, rule: str, reason: str) -> bool:
    found = site.kube.wait_condition(rule, "PeerRecoverable", "False")
    expect(found["reason"] == reason, f"the condition is {found}")
    return True


def rule_window(mesh: Mesh) -> None:
    """Give the rules of a bucket `recoveryWindow`, delete a version permanently, and undo that."""
    first, second = mesh.sites[:2]
    name = f"undo-{secrets.token_hex(4)}"
    rules = {first: f"replicationrule/{name}-to-{second.name}", second: f"replicationrule/{name}-to-{first.name}"}
    here, there = (site.bucket(site.admin, name) for site in rules)
    here.create_versioned()
    first.isthmus("replicate", name, "--with", second.name)

    first.kube.patch(rules[first], {"recoveryWindow": "7d"})
    wait("the rule says that its peer has no window", partial(has_reason, first, rules[first], "NoWindowAtPeer"))
    second.kube.patch(rules[second], {"recoveryWindow": "7d"})
    for site, rule in rules.items():
        for condition in ("PeerRecoverable", "Consistent", "Ready"):
            site.kube.wait_condition(rule, condition)

    here.put("key", b"content")
    wait("the peer has the object", partial(has_status, there, "key", 200))
    here.purge("key")
    wait("the permanent delete takes effect at the peer", partial(has_status, there, "key", 404))
    # The window is younger than the hour, so the verdict is PARTIAL.
    first.isthmus("bucket", "restore", name, "--to", "1h", "--undelete", "--yes", check=False)
    for bucket in (here, there):
        expect(wait("the object is back", partial(bucket.get, "key")) == b"content", "the object has other content")

    for site, rule in rules.items():
        site.kube.delete(rule)
