"""Replicates whole sites."""

import json
import re
import secrets
from functools import partial

from harness.expect import expect, wait
from harness.faults import partitioned
from harness.mesh import Mesh
from harness.s3 import BUCKET, Credentials
from harness.site import REPLICATOR_POD, Site

GROUP = "sitereplication/sites"
# The bucket of the other scenarios has a quota at only one site.
OPTIONS = ("--all", "--exclude", BUCKET)


def has_ready_peers(site: Site, count: int) -> bool:
    status = site.kube.get(GROUP).get("status", {})
    expect(status.get("peersReady") == f"{count}/{count}", f"the status is {status}")
    return True


def wait_ready(sites: list[Site]) -> None:
    for site in sites:
        wait(f"site {site.name} replicates with all others", partial(has_ready_peers, site, len(sites) - 1))
        site.kube.wait_condition(GROUP, "Ready")


def wait_object(sites: list[Site], user: Credentials, bucket: str, key: str) -> None:
    for site in sites:
        content = wait(f"site {site.name} has {bucket}/{key}", partial(site.bucket(user, bucket).get, key))
        expect(content == key.encode(), f"{bucket}/{key} at site {site.name} is {content!r}")


def create_bucket(site: Site, user: Credentials, key: str) -> str:
    name = f"team-{secrets.token_hex(4)}"
    bucket = site.bucket(user, name)
    bucket.create_versioned()
    bucket.put(key, key.encode())
    return name


def site_replication(mesh: Mesh) -> None:
    """Replicate two whole sites, add the third with one token, partition them, and leave."""
    expect(len(mesh.sites) == 3, "this scenario needs three clusters")
    # Other scenarios leave buckets and edited Peers, which site replication would have to take over.
    mesh.install()
    mesh.discard()
    first, second, third = mesh.sites
    for site in (first, second):
        third.isthmus("peer", "remove", site.name)

    key = json.loads(second.isthmus("user", "add", "team", "--policy", "readwrite", "--output", "json"))
    user = Credentials(key["access_key"], key["secret_key"])
    bucket = create_bucket(second, user, "before")
    waiting = first.isthmus("replicate", *OPTIONS, "--with", second.name, check=False)
    expect("WAITING" in waiting, f"one site's consent must not be enough: {waiting}")
    first.kube.wait_condition(GROUP, "Ready", "False")
    second.isthmus("replicate", *OPTIONS, "--with", first.name)
    token = re.findall(r"isthmus1-[\w-]+", first.isthmus("peer", "invite", third.name, "--all"))[0]
    third.isthmus("peer", "join", token, *OPTIONS)
    wait_ready(mesh.sites)
    wait_object(mesh.sites, user, bucket, "before")

    # The two sites that were introduced replicate without the one that introduced them.
    with partitioned(first, [second, third]):
        later = create_bucket(third, user, "during")
        wait_object([second], user, later, "during")
        first.kube.delete(REPLICATOR_POD)
    wait_object([first], user, later, "during")
    wait_ready(mesh.sites)

    third.isthmus("replicate", "--all", "--stop")
    shown = third.isthmus("bucket", "show", bucket)
    expect("30 days" in shown, f"the recovery window has not stayed at site {third.name}: {shown}")
    wait_ready([first, second])
    third.bucket(third.admin, bucket).delete("before")
    first.bucket(user, bucket).put("after", b"after")
    wait_object([second], user, bucket, "after")
    wait_object([first, second], user, bucket, "before")
    expect(third.bucket(third.admin, bucket).get_status("after") == 404, "a site that left still receives objects")
