"""Checks the dashboards and the lag alert against a Prometheus that scrapes the pods."""

import json
import math
import re
from collections.abc import Callable, Iterator

from harness import installer
from harness.expect import TIMEOUT_SECONDS, expect, wait
from harness.faults import partitioned
from harness.kube import condition
from harness.mesh import Mesh, rule_name, rule_to
from harness.process import run
from harness.prometheus import MONITORING, Prometheus, PrometheusPod
from harness.report import Report
from harness.s3 import Credentials
from harness.site import Site

from .outages import attempt_drill, run_drill
from .volumes import drive_directory, wait_redundant

LAG_ALERT = 'ALERTS{alertname="IsthmusLagAboveObjective", alertstate="firing"}'
# The alert is used unchanged, and fires after the lag has exceeded the objective for five minutes.
ALERT_TIMEOUT_SECONDS = 480
VARIABLES = {"$bucket": ".*", "$peer": ".*", "$__rate_interval": "1m"}
REBUILD_PROGRESS = "isthmus_store_drive_healed_ratio"
# At this rate, the rebuild of a drive with an object of this size spans several scrapes.
REBUILD_LIMITS = {"rebuild_bytes_per_second": "2Mi"}
REBUILT_BYTES = 12 << 20
LIMITED_BUCKET = "limited"
PARTITION = {"duration": "20s", "direction": "Both"}
# The panels that show this text instead of data need a store on several nodes.
NO_NODES = "No data: nothing is scraped, or no store has several nodes"
# The queries that need a SiteReplication, FailoverGroup, Bucket or failed drill, which these scenarios lack.
NOT_CAUSED = re.compile("isthmus_member_|isthmus_failover_|isthmus_team_|⚠")


def dashboard_queries(of_nodes: bool) -> Iterator[str]:
    """Yields the queries of the node panels, or those of all other panels."""
    for file in sorted((MONITORING / "dashboards").glob("*.json")):
        for row in json.loads(file.read_text())["panels"]:
            for panel in (row, *row.get("panels", [])):
                if (panel.get("fieldConfig", {}).get("defaults", {}).get("noValue") == NO_NODES) != of_nodes:
                    continue
                for target in panel.get("targets", []):
                    if NOT_CAUSED.search(target["expr"] + target["legendFormat"]):
                        continue
                    yield re.sub(r"\$[a-z_]+", lambda variable: VARIABLES[variable[0]], target["expr"])


def has_data(prometheus: Prometheus, query: str) -> bool:
    return any(math.isfinite(float(value)) for series in prometheus.history(query) for _, value in series["values"])


def wait_for_data(prometheus: Prometheus, of_nodes: bool, timeout: float = TIMEOUT_SECONDS) -> int:
    """Waits until the queries return data, and returns their number."""
    queries = list(dashboard_queries(of_nodes))
    expect(queries, "the dashboards have no queries")

    def all_have_data() -> bool:
        empty = [query for query in queries if not has_data(prometheus, query)]
        expect(not empty, "these dashboard queries returned no data:\n" + "\n".join(empty))
        return True

    # Rates and subqueries need several scrapes.
    wait("every dashboard query returns data", all_have_data, timeout)
    return len(queries)


def check_dashboards(prometheus: Prometheus, report: Report, of_nodes: bool) -> None:
    report.add("NOTE", f"{wait_for_data(prometheus, of_nodes)} dashboard queries returned data.")
    failing = prometheus.failing_rules()
    expect(not failing, f"Prometheus cannot evaluate these rules: {failing}")


def wait_scraped(site: Site, prometheus: Prometheus) -> None:
    pods = len(site.pods("store")) + len(site.pods("replicator"))
    wait("Prometheus scrapes every pod", lambda: len(prometheus.query("up == 1")) == pods)


def refuse_drill(site: Site, peer: Site) -> None:
    site.kube.patch(f"peer/{peer.name}", {"replicator": {"drills": "Disabled"}})
    drill = attempt_drill(peer, site, "Partition", partition=PARTITION)
    expect(condition(drill, "Failed").get("status") == "True", f"a forbidden drill ran: {drill['status']}")


def rebuild_drive(site: Site, prometheus: Prometheus) -> bool:
    """Empties a drive of the running store. Returns whether its rebuild lasted long enough to be scraped."""
    directory = drive_directory(site, 1)
    run("docker", "exec", site.store_node(), "find", directory, "-mindepth", "1", "-delete")
    wait("the drive is formatted", lambda: run("docker", "exec", site.store_node(), "ls", f"{directory}/log"))
    wait_redundant(site)
    return has_data(prometheus, REBUILD_PROGRESS)


def leave_unrelayed(mesh: Mesh, prometheus: Prometheus) -> None:
    """Removes the third site's rule to the second, until the first reports a version that no site sends there."""
    _, peer, third = mesh.sites
    spec = third.kube.get(rule_to(peer))["spec"]
    third.kube.delete(rule_to(peer))

    def is_reported() -> bool:
        # A write just after the deletion may still be sent.
        mesh.write(third)
        return bool(prometheus.query(f'isthmus_peer_unrelayed_versions{{peer="{peer.name}"}} > 0'))

    wait("a version is reported as not relayed", is_reported, interval=5)
    third.kube.apply_custom("ReplicationRule", rule_name(peer), spec)


def limit_recoverable_data(isthmus: Callable[..., str]) -> None:
    """Creates a bucket with a quota. It is not replicated, so it has a recovery window only on request."""
    isthmus("bucket", "add", LIMITED_BUCKET)
    isthmus("bucket", "quota", LIMITED_BUCKET, "--size", "1GiB")
    isthmus("replicate", LIMITED_BUCKET, "--recovery-window", "7d")


def monitoring(mesh: Mesh) -> None:
    """Run the dashboard queries that need no nodes, and see the lag alert fire in a partition and clear afterwards."""
    expect(len(mesh.sites) == 3, "this scenario needs three clusters")
    site, peer = mesh.sites[:2]
    site.options.helm_values |= {"store": {"config": {"limits": REBUILD_LIMITS}}}
    installer.apply(site)
    site.wait_healthy()
    wait("the store answers", lambda: mesh.write(site, REBUILT_BYTES))
    site.kube.patch(rule_to(peer), {"recoveryPointObjective": "10s"})
    limit_recoverable_data(site.isthmus)
    with PrometheusPod(site.cluster) as prometheus:
        wait_scraped(site, prometheus)
        with mesh.load():
            # Some panels show failed logins, drills, refused requests of peers and rebuilds.
            site.bucket(Credentials(site.admin.access_key, "wrong-secret")).get_status("refused")
            run_drill(site, peer, "Partition", partition=PARTITION)
            refuse_drill(site, peer)
        wait("Prometheus has seen a rebuild", lambda: rebuild_drive(site, prometheus))
        leave_unrelayed(mesh, prometheus)
        expect(not prometheus.query(LAG_ALERT), "the lag alert fires before the partition")

        with partitioned(site, mesh.peers(site)):
            mesh.write(site)
            alerts = wait("the lag alert fires", lambda: prometheus.query(LAG_ALERT), ALERT_TIMEOUT_SECONDS, interval=5)
            expect(
                peer.name in [alert["metric"]["peer"] for alert in alerts], f"the alert names another peer: {alerts}"
            )
        wait("the lag alert clears", lambda: not prometheus.query(LAG_ALERT))
        check_dashboards(prometheus, mesh.report, of_nodes=False)
    site.kube.patch(rule_to(peer), {"recoveryPointObjective": None})
    site.isthmus("replicate", LIMITED_BUCKET, "--recovery-window", "auto")
    site.isthmus("bucket", "remove", LIMITED_BUCKET)
    del site.options.helm_values["store"]
    installer.apply(site)


def nodes_monitoring(mesh: Mesh) -> None:
    """Run the queries of the dashboards' node panels against a four-node store."""
    site = mesh.sites[0]
    with PrometheusPod(site.cluster) as prometheus:
        wait_scraped(site, prometheus)
        with mesh.load():
            check_dashboards(prometheus, mesh.report, of_nodes=True)
