"""Cancels expiries at fra while ams cannot hear it, and checks what clients read at both sites afterwards.

`cancelled_expiry.py BINARY outage|repair site|rules|restrictions` uses site replication or written rules. Under
`restrictions`, those do not copy the lifecycle configuration.
"""

import json
import re
import shutil
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

FIXTURES = Path(__file__).resolve().parents[1] / "fixtures"
CLOCK_SOURCE = FIXTURES.parents[1] / "e2e/recovery/recovery/clock.c"
sys.path.insert(0, str(FIXTURES / "0.3.0"))

from fixture_sites import Clock, Site, current, equal, until, workspace  # noqa: E402

BINARY, SCENARIO, REPLICATION = Path(sys.argv[1]).resolve(), sys.argv[2], sys.argv[3]
DAY = 86_400
API_VERSION = "replication.isthmus.dev/v1alpha1"
BUCKETS = ("uploads", "reports")
PENDING = "<Tag><Key>state</Key><Value>pending</Value></Tag>"
# What clients must read once the sites agree. Only `abandoned` stays due.
KEPT = {"uploads": {"confirmed", "rewritten"}, "reports": {"march"}}


def set_rule(site: Site, bucket: str, selection: str) -> None:
    actions = "<Expiration><Days>1</Days></Expiration>"
    actions += "<NoncurrentVersionExpiration><NoncurrentDays>30</NoncurrentDays></NoncurrentVersionExpiration>"
    rule = f"<Rule><ID>rule</ID><Status>Enabled</Status><Filter>{selection}</Filter>{actions}</Rule>"
    site.s3.call("PUT", f"/{bucket}?lifecycle", f"<LifecycleConfiguration>{rule}</LifecycleConfiguration>".encode())


def upload(site: Site, key: str) -> None:
    site.s3.call("PUT", f"/uploads/{key}", key.encode())
    site.s3.call("PUT", f"/uploads/{key}?tagging", f"<Tagging><TagSet>{PENDING}</TagSet></Tagging>".encode())


def readable(site: Site) -> dict[str, set[str]]:
    return {bucket: set(current(site.s3, bucket)) for bucket in BUCKETS}


def announced(site: Site) -> set[str]:
    """Returns the buckets that the site's peer has reported to send."""
    peers = (site.report("status").get("received") or {}).get("peers", [])
    return {entry["bucket"] for peer in peers for entry in peer.get("buckets", [])}


def write_rules(site: Site, peer: Site) -> None:
    """Replicates the buckets to the peer, and lets the peer write to them."""
    file = site.dir / f"rules/peer-{peer.name}.yaml"
    inbound = json.dumps([{"bucket": bucket, "documents": "Enabled"} for bucket in BUCKETS])
    file.write_text(file.read_text().replace("inbound: []", f"inbound: {inbound}"))
    for bucket in BUCKETS:
        site.run(f"bucket add {bucket}")
        spec = {
            "siteRef": {"name": site.name},
            "bucket": bucket,
            "mode": "ActiveActive",
            "destinations": [{"peer": peer.name}],
            "replicate": {"bucketDocuments": "Enabled" if REPLICATION == "rules" else "Disabled"},
        }
        rule = {"apiVersion": API_VERSION, "kind": "ReplicationRule", "metadata": {"name": bucket}, "spec": spec}
        (site.dir / f"rules/rule-{bucket}.yaml").write_text(json.dumps(rule))


def connect(fra: Site, ams: Site) -> None:
    for site in (fra, ams):
        site.start("--listen", "127.0.0.1:0", "--address", "127.0.0.1", "--drives", f"{site.name}/drive")
    flag = " --all" if REPLICATION == "site" else ""
    token = re.findall(r"isthmus1-\S+", fra.run(f"peer invite ams{flag}"))[0]
    ams.run(f"peer join {token}{flag}")
    if REPLICATION == "site":
        for bucket in BUCKETS:
            fra.run(f"bucket add {bucket}")
    else:
        write_rules(fra, ams)
        write_rules(ams, fra)


def cancel_unheard(fra: Site, ams: Site) -> None:
    """Replicates objects that are about to expire. fra then saves three of them while ams is down, and stops."""
    set_rule(fra, "uploads", PENDING)
    set_rule(fra, "reports", "")
    for key in ("abandoned", "confirmed", "rewritten"):
        upload(fra, key)
    fra.s3.call("PUT", "/reports/march", b"march")
    # Restrictions arrive before the objects.
    if REPLICATION != "restrictions":
        for bucket in BUCKETS:
            until("the rules", partial(ams.s3.call, "GET", f"/{bucket}?lifecycle"))
    until("the tags", lambda: b"pending" in ams.s3.call("GET", "/uploads/rewritten?tagging"))
    for site in (fra, ams):
        site.succeeds("rule backlog")
    until("the report of fra", lambda: announced(ams) >= set(BUCKETS))

    ams.stop()
    fra.s3.call("DELETE", "/uploads/confirmed?tagging")
    fra.s3.call("PUT", "/uploads/rewritten", b"final")
    fra.s3.call("DELETE", "/reports?lifecycle")
    fra.stop()


def pass_days(clock: Clock, days: int, check: Callable[[], object]) -> None:
    """Lets these days pass, and then one more at a time until a check passes."""

    def probe() -> object:
        clock.elapse(DAY)
        # Moving the timers makes the requests in flight time out.
        time.sleep(3)
        return check()

    clock.elapse((days - 1) * DAY)
    until("the lifecycle scans", probe)


def is_reported(site: Site, peer: Site, bucket: str) -> bool:
    """Whether the sites read the same, or else the verdict says that they differ."""
    verdict = site.run(f"rule verify {bucket}", check=False)
    is_equal = readable(site)[bucket] == readable(peer)[bucket]
    assert is_equal or not re.match("EQUAL|WITHHELD", verdict), verdict
    return is_equal or verdict.startswith("DIFFERENT")


def outage(clock: Clock, fra: Site, ams: Site) -> None:
    ams.start()
    everything = readable(ams)
    remedy = r"expiry waits for fra(.|\n)*isthmus peer remove fra"
    for days in (3, 45):
        pass_days(clock, days, lambda: bool(re.search(remedy, ams.run("status", check=False))))
        equal(readable(ams), everything)

    fra.start()
    pass_days(clock, 2, lambda: equal([readable(fra), readable(ams)], [KEPT, KEPT]))

    # What both sites have expired stays so without its rule.
    fra.s3.call("DELETE", "/uploads?lifecycle")
    until("the rule's removal", lambda: ams.s3.call("GET", "/uploads?lifecycle", status=404))
    fra.succeeds(f"rule verify {'site:uploads:ams' if REPLICATION == 'site' else 'uploads'} --repair")
    equal([readable(fra), readable(ams)], [KEPT, KEPT])

    fra.stop()
    set_rule(ams, "reports", "")
    pass_days(clock, 2, lambda: bool(re.search(remedy, ams.run("status", check=False))))
    equal(readable(ams), KEPT)
    ams.run("peer remove fra", check=False)
    pass_days(clock, 2, lambda: equal(readable(ams)["reports"], set()))


def repair(clock: Clock, fra: Site, ams: Site) -> None:
    # Without its grants, ams does not wait, just as earlier releases do not.
    file = ams.dir / "rules/peer-fra.yaml"
    granting = file.read_text()
    file.write_text(re.sub(r"inbound: .*", "inbound: []", granting))
    ams.start()
    pass_days(clock, 3, lambda: equal(readable(ams), {"uploads": set(), "reports": set()}))
    ams.stop()
    file.write_text(granting)
    ams.start()
    fra.start()
    until("the rule's removal", partial(ams.s3.call, "GET", "/reports?lifecycle", status=404))

    # Either site can repair. Continuous verification may come first.
    for site, peer, bucket in ((fra, ams, "uploads"), (ams, fra, "reports")):
        until("a verdict", partial(is_reported, site, peer, bucket))
        site.succeeds(f"rule verify {bucket} --repair")
    until("the repairs", lambda: equal([readable(fra), readable(ams)], [KEPT, KEPT]))
    for bucket in BUCKETS:
        fra.shows(f"rule verify {bucket}", "^EQUAL")


with workspace() as root:
    shutil.copy(CLOCK_SOURCE, root)
    # No midnight passes by itself.
    time_of_sites = Clock(root, (time.time() // DAY + 1) * DAY + 3600)
    sites = [Site(root / name, BINARY, time_of_sites) for name in ("fra", "ams")]
    connect(*sites)
    cancel_unheard(*sites)
    {"outage": outage, "repair": repair}[SCENARIO](time_of_sites, *sites)
