"""Operates one isthmus site through kubectl, the kubectl plugin and S3."""

import json
from dataclasses import asdict, dataclass, field
from functools import cached_property
from typing import Literal

from .cluster import Cluster
from .expect import TIMEOUT_SECONDS, wait
from .kube import TIMEOUT, Json
from .minio import MinioBucket
from .paths import SITES
from .process import run
from .s3 import BUCKET, Bucket, Credentials

STORE = "statefulset/isthmus-store"
REPLICATOR = "statefulset/isthmus-replicator"
STORE_POD = "pod/isthmus-store-0"
REPLICATOR_POD = "pod/isthmus-replicator-0"
SITE = "site/local"


def selector(component: str) -> str:
    return f"--selector=app.kubernetes.io/component={component}"


@dataclass
class Options:
    """The options with which a site is installed."""

    installer: Literal["helm", "install"] = "install"
    build: Literal["current", "previous"] = "current"
    ha: bool = False
    teams: bool = False
    on_minio: bool = False
    nodes: int = 1
    drives: int = 4
    helm_values: Json = field(default_factory=dict)


class Site:
    def __init__(self, name: str) -> None:
        self.name = name
        self.cluster = Cluster(name)
        self.kube = self.cluster.namespace("isthmus")
        self.directory = SITES / name
        self.ca_file = self.directory / "s3-ca.crt"
        saved = self.directory / "options.json"
        self.options = Options(**json.loads(saved.read_text())) if saved.exists() else Options()

    def save_options(self) -> None:
        self.directory.mkdir(parents=True, exist_ok=True)
        (self.directory / "options.json").write_text(json.dumps(asdict(self.options)))

    def isthmus(self, *arguments: str, check: bool = True, stdin: str = "") -> str:
        plugin = ("kubectl", "isthmus", "--context", self.kube.context, "-n", self.kube.name)
        return run(*plugin, *arguments, check=check, stdin=stdin)

    @cached_property
    def admin(self) -> Credentials:
        """The first user's keys. They are read once, like the CA, so clients fail if an upgrade replaces them."""
        return Credentials("admin", self.kube.secret("isthmus-users")["admin"].strip())

    @cached_property
    def s3(self) -> Bucket:
        return MinioBucket(self.cluster) if self.options.on_minio else self.bucket(self.admin)

    def bucket(self, credentials: Credentials, name: str = BUCKET) -> Bucket:
        if not self.ca_file.exists():
            self.ca_file.write_text(self.kube.secret("isthmus-s3-tls")["ca.crt"])
        return Bucket(self.cluster.proxy, self.ca_file, credentials, retries=self.options.nodes > 1, name=name)

    def pods(self, component: str) -> list[Json]:
        return self.kube.items("pods", selector(component))

    def store_node(self) -> str:
        return str(self.kube.get(STORE_POD)["spec"]["nodeName"])

    def wait_rollout(self) -> None:
        replicator = "deployment/isthmus-replicator" if self.options.ha else REPLICATOR
        # Several store pods restart one after another.
        timeout = TIMEOUT if self.options.nodes == 1 else f"--timeout={2 * TIMEOUT_SECONDS}s"
        stores = [name for name in self.kube.names("statefulsets") if not name.endswith("/isthmus-replicator")]
        self.kube.kubectl("rollout", "status", *stores, replicator, timeout)

    def wait_healthy(self) -> None:
        """Waits until the pods, `isthmus status` and the resources' conditions all report a working site."""
        self.wait_rollout()
        wait(f"`isthmus status` succeeds at site {self.name}", lambda: self.isthmus("status"), interval=3)
        self.kube.kubectl("wait", "--for=condition=Connected", "peers", "--all", TIMEOUT)
        self.kube.kubectl("wait", "--for=condition=Ready", "sites,replicationrules", "--all", TIMEOUT)
