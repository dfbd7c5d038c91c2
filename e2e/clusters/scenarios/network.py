"""Examines the link between two sites as the manual describes."""

import json

from harness.expect import expect, wait
from harness.mesh import Mesh


def link_measurement(mesh: Mesh) -> None:
    """Run `isthmus peer explain` in an unprivileged pod, with and without `--measure`."""
    site, peer = mesh.sites[:2]
    explain = ("peer", "explain", peer.name)
    wait("the explanation describes the network", lambda: "NETWORK" in site.isthmus(*explain))
    link = json.loads(site.isthmus(*explain, "--measure", "6", "--output", "json"))
    expect(link["sent_bytes_per_second"] and link["round_trip_ms"], f"the link was not measured: {link}")
    expect(link["retransmitted_ratio"] is not None, f"the pod cannot read its TCP statistics: {link}")
