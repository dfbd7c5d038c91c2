"""Runs a Prometheus with the supplied alerts, which discovers pods as the supplied PodMonitor describes."""

import http.client
import json
import time
from collections.abc import Callable
from contextlib import closing
from urllib.parse import urlencode

import yaml

from .cluster import Cluster
from .expect import Failure, expect
from .images import workload_image
from .kube import Json
from .paths import REPOSITORY

MONITORING = REPOSITORY / "manifests/components/monitoring"


def configuration() -> Json:
    """Translates the PodMonitor into a scrape job, as the Prometheus Operator would."""
    monitor = yaml.safe_load((MONITORING / "podmonitor.yaml").read_text())["spec"]
    [endpoint] = monitor["podMetricsEndpoints"]
    labels = ",".join(f"{key}={value}" for key, value in monitor["selector"]["matchLabels"].items())
    discovery = {"role": "pod", "namespaces": {"names": ["isthmus"]}, "selectors": [{"role": "pod", "label": labels}]}
    job = {
        "job_name": "isthmus/isthmus",
        "metrics_path": endpoint["path"],
        # The rebuild of a small drive would fall between two scrapes at the PodMonitor's interval.
        "scrape_interval": "1s",
        "kubernetes_sd_configs": [discovery],
        "relabel_configs": [
            {
                "source_labels": ["__meta_kubernetes_pod_container_port_name"],
                "regex": endpoint["port"],
                "action": "keep",
            },
            {"source_labels": ["__meta_kubernetes_pod_name"], "target_label": "pod"},
            {"source_labels": ["__meta_kubernetes_namespace"], "target_label": "namespace"},
        ],
    }
    return {"global": {"evaluation_interval": "10s"}, "rule_files": ["alerts.json"], "scrape_configs": [job]}


class Prometheus:
    """Sends queries over the connections that `connect` returns."""

    def __init__(self, connect: Callable[[], http.client.HTTPConnection]) -> None:
        self._connect = connect
        self._started = time.time()

    def query(self, expression: str) -> list[Json]:
        return list(self._request("query", query=expression)["result"])

    def history(self, expression: str) -> list[Json]:
        """Evaluates the expression over the whole time since Prometheus started."""
        return list(
            self._request("query_range", query=expression, start=self._started, end=time.time(), step=1)["result"]
        )

    def failing_rules(self) -> list[str]:
        groups = self._request("rules")["groups"]
        return [rule["name"] for group in groups for rule in group["rules"] if rule["health"] != "ok"]

    def _request(self, path: str, **parameters: object) -> Json:
        try:
            with closing(self._connect()) as connection:
                connection.request("GET", f"/api/v1/{path}?{urlencode(parameters)}")
                response = json.load(connection.getresponse())
        except (OSError, http.client.HTTPException) as error:
            raise Failure(f"cannot reach Prometheus: {error}") from error
        except json.JSONDecodeError as error:
            # While it starts, Prometheus answers with plain text.
            raise Failure(f"Prometheus is not ready: {error.doc}") from error
        expect(response["status"] == "success", f"Prometheus rejected {parameters}: {response}")
        return dict(response["data"])


class PrometheusPod(Prometheus):
    def __init__(self, cluster: Cluster) -> None:
        super().__init__(self._tunnel)
        self._cluster = cluster
        self._kube = cluster.namespace("monitoring")

    def __enter__(self) -> "PrometheusPod":
        alerts = yaml.safe_load((MONITORING / "alerts.yaml").read_text())["spec"]
        files = {"prometheus.json": json.dumps(configuration()), "alerts.json": json.dumps(alerts)}
        self._kube.create()
        self._kube.delete("pod/prometheus")
        self._kube.apply_core("ConfigMap", "prometheus", data=files)
        self._cluster.start_workload(self._kube, "prometheus", workload_image("prometheus"))
        return self

    def __exit__(self, error_type: object, *_: object) -> None:
        # After a failure, the pod stays for the diagnostics.
        if error_type is None:
            self._kube.delete("pod/prometheus")

    def _tunnel(self) -> http.client.HTTPConnection:
        connection = http.client.HTTPConnection(self._cluster.proxy, timeout=60)
        connection.set_tunnel("prometheus.monitoring.svc", 9090)
        return connection
