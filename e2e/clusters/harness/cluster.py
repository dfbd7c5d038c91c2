"""Creates a kind cluster from kind-configs/ and runs test workloads in it."""

import os
from functools import cached_property
from string import Template

import yaml

from .expect import log
from .images import Image, workload_image
from .kube import TIMEOUT, Namespace
from .paths import CLUSTERS, REPOSITORY, WORKLOADS
from .process import run

PROXY_NODE_PORT = 30900
S3_CLIENT_LABEL = "replication.isthmus.dev/s3-client"
# The control plane runs most pods. With a worker's CPU weight of 1024, they are the first to stall on a busy host.
CONTROL_PLANE_CPU_SHARES = 4096


def node_address(node: str) -> str:
    return run("docker", "inspect", "-f", "{{.NetworkSettings.Networks.kind.IPAddress}}", node).strip()


class Cluster:
    def __init__(self, site: str) -> None:
        self._config = REPOSITORY / f"kind-configs/site-{site}.yaml"
        config = yaml.safe_load(self._config.read_text())
        ports = {mapping["containerPort"]: mapping["hostPort"] for mapping in config["nodes"][0]["extraPortMappings"]}
        self.name: str = config["name"]
        self.context = f"kind-{self.name}"
        self.control_plane = f"{self.name}-control-plane"
        self.proxy = f"127.0.0.1:{ports[PROXY_NODE_PORT]}"
        self.kubeconfig = CLUSTERS / f"{self.name}.kubeconfig"
        self.apps = self.namespace("apps")

    def namespace(self, name: str) -> Namespace:
        return Namespace(self.context, name)

    @cached_property
    def nodes(self) -> list[str]:
        return sorted(run("kind", "get", "nodes", "--name", self.name).split())

    @property
    def workers(self) -> list[str]:
        return [node for node in self.nodes if node != self.control_plane]

    @property
    def schedulable(self) -> list[str]:
        """The nodes that run a site's pods. A cluster with several workers also uses its control plane."""
        return self.nodes if len(self.workers) > 1 else self.workers

    def exists(self) -> bool:
        return self.name in run("kind", "get", "clusters").split()

    def create(self) -> None:
        log(f"Creating cluster {self.name}.")
        options = ("--image", os.environ["ISTHMUS_E2E_NODE_IMAGE"], "--kubeconfig", self.kubeconfig, "--retain")
        run("kind", "create", "cluster", "--config", self._config, *options, timeout=1200)

    def prepare(self) -> None:
        """Waits for the nodes and DNS, and starts the client pod."""
        run("docker", "update", f"--cpu-shares={CONTROL_PLANE_CPU_SHARES}", self.control_plane)
        system = self.namespace("kube-system")
        if not self.apps.names("service/proxy"):
            # DNS must survive the loss of a worker.
            pod = {"nodeSelector": {"kubernetes.io/hostname": self.control_plane}}
            system.patch("deployment/coredns", {"replicas": 1, "template": {"spec": pod}})
            if self.control_plane in self.schedulable:
                system.kubectl("taint", "node", self.control_plane, "node-role.kubernetes.io/control-plane-")
            self.start_client(self.apps)
            self.apps.kubectl("label", "--overwrite", "namespace", self.apps.name, f"{S3_CLIENT_LABEL}=true")
            self.apps.apply((WORKLOADS / "proxy-service.yaml").read_text())
        system.kubectl("wait", "--for=condition=Ready", "nodes", "--all", TIMEOUT)
        system.kubectl("rollout", "status", "deployment/coredns", TIMEOUT)

    def delete(self) -> None:
        run("kind", "delete", "cluster", "--name", self.name)
        self.kubeconfig.unlink(missing_ok=True)

    def load(self, image: Image, nodes: list[str]) -> None:
        if image.archive is None:
            return
        for node in nodes:
            if image.name not in run("docker", "exec", node, "ctr", "-n", "k8s.io", "images", "list", "-q").split():
                run("kind", "load", "image-archive", image.archive, "--name", self.name, "--nodes", node)

    def start_workload(self, namespace: Namespace, name: str, image: Image) -> None:
        """Applies workloads/NAME.yaml and waits for the pod of that name."""
        self.load(image, [self.control_plane])
        namespace.apply(Template((WORKLOADS / f"{name}.yaml").read_text()).substitute(image=image.name))
        namespace.kubectl("wait", "--for=condition=Ready", f"pod/{name}", TIMEOUT)

    def start_client(self, namespace: Namespace) -> None:
        namespace.create()
        scripts = {script.name: script.read_text() for script in WORKLOADS.glob("*.py")}
        namespace.apply_core("ConfigMap", "scripts", data=scripts)
        self.start_workload(namespace, "client", workload_image("python"))
