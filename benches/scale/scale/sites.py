"""Sets up sites of isthmus and MinIO. Each has eight drives with parity 4, on one machine or on four."""

import json
import os
import shutil
from collections.abc import Iterable, Sequence
from functools import partial
from pathlib import Path

from failures.store import SECRET_KEY
from harness.expect import log, wait
from harness.process import parallel, run
from wan.client import request
from wan.systems import wait_for_s3

from .lab import Lab, Machine
from .postgres import Postgres

NAMES = ("fra", "ams", "waw")
DRIVES = 8
TRUST_DOMAIN = "example.org"

Document = dict[str, object]


def resource(kind: str, name: str, **spec: object) -> Document:
    return {"apiVersion": "replication.isthmus.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec}


def user(name: str, **settings: object) -> Document:
    return {"access_key": name, "secret_key_file": "secret-key", **settings}


class Site:
    def __init__(self, lab: Lab, name: str, nodes: int) -> None:
        self.name = name
        self.nodes = [lab.add_machine(f"{name}{number + 1}") for number in range(nodes)]
        self.first = self.nodes[0]
        for node in self.nodes:
            for drive in self.drives(node):
                Path(drive).mkdir(parents=True)

    def drives(self, node: Machine) -> list[str]:
        return [f"{node.data}/drives/{slot}" for slot in range(DRIVES // len(self.nodes))]

    def cpu_seconds(self) -> float:
        return sum(node.cpu_seconds() for node in self.nodes)

    def resident_kib(self) -> int:
        return sum(node.resident_kib() for node in self.nodes)

    def peak_mib(self) -> str:
        return "/".join(str(node.peak_mib()) for node in self.nodes)


class Isthmus(Site):
    """The first node has the resources. The replicator runs there with PostgreSQL, and otherwise with the primary."""

    def __init__(self, lab: Lab, name: str, nodes: int, binary: Path, has_postgres: bool) -> None:
        super().__init__(lab, name, nodes)
        self.binary = binary
        self.identity = f"spiffe://{TRUST_DOMAIN}/site/{name}/replicator"
        self.peer_endpoint = f"https://{self.first.address}:8443"
        self.peers: list[Isthmus] = []
        self.postgres = Postgres(lab, f"{name}-postgres") if has_postgres else None
        self._certificates = lab.data / "certs" / name
        self._config = "site.yaml" if nodes == 1 else "store.yaml"

    def configure(self, store: Document, replicator: Document) -> None:
        shutil.copytree(self._certificates, self.first.data / "refs/secrets/tls")
        (self.first.data / "rules").mkdir()
        if self.postgres:
            (self.first.data / "journal-url").write_text(self.postgres.url)
            replicator = {"journal": {"postgres": {"url_file": "journal-url", "tls": "off"}}, **replicator}
        # A replicator within a node presents the node's certificate.
        clients = [f"spiffe://{TRUST_DOMAIN}/site/{self.name}/store"]
        members = [{"name": node.name, "address": f"{node.address}:9002"} for node in self.nodes]
        for node in self.nodes:
            (node.data / "secret-key").touch(0o600)
            (node.data / "secret-key").write_text(SECRET_KEY)
            config: Document = {"store": {"drives": self.drives(node), "users": [user("test")], **store}}
            if len(self.nodes) == 1:
                config |= replicator
            else:
                config |= {
                    "origin": self.name,
                    "api": {"tls_dir": str(self._certificates / "store"), "clients": clients},
                    "cluster": {"node": node.name, "members": members},
                    "admin_listen": "127.0.0.1:9091",
                }
                if node is self.first:
                    (node.data / "replicator.yaml").write_text(json.dumps(replicator))
            (node.data / self._config).write_text(json.dumps(config))

    def connect(self, peers: list["Isthmus"], grants: Sequence[str]) -> None:
        self.peers = peers
        store = {"apiEndpoint": f"https://{self.first.address}:9001", "apiTlsSecretRef": {"name": "tls"}}
        listener = {"advertisedEndpoint": self.peer_endpoint, "tlsSecretRef": {"name": "tls"}}
        site = resource("Site", self.name, siteID=self.name, trustDomain=TRUST_DOMAIN, store=store, listener=listener)
        self._apply("site", [site])
        for peer in peers:
            replicator = {
                "siteID": peer.name,
                "endpoint": peer.peer_endpoint,
                "tls": {"caRef": {"kind": "Secret", "name": "tls"}, "identities": [peer.identity]},
                "inbound": [{"bucket": bucket} for bucket in grants],
            }
            self._apply(peer.name, [resource("Peer", peer.name, type="Replicator", replicator=replicator)])

    def add_rules(self, buckets: Sequence[str]) -> None:
        """Adds one file, with a rule for each bucket that replicates it to all peers."""
        destinations = [{"peer": peer.name} for peer in self.peers]
        spec = {"siteRef": {"name": self.name}, "mode": "ActiveActive", "destinations": destinations}
        self._apply(buckets[0], (resource("ReplicationRule", bucket, bucket=bucket, **spec) for bucket in buckets))

    def share_everything(self) -> None:
        peers = [{"name": peer.name} for peer in self.peers]
        spec = {"siteRef": {"name": self.name}, "peers": peers, "settings": "Enabled", "accounts": "Enabled"}
        self._apply("all", [resource("SiteReplication", "all", recoveryWindow="30d", **spec)])

    def _apply(self, name: str, resources: Iterable[Document]) -> None:
        draft = self.first.data / "draft"
        draft.write_text("\n---\n".join(map(json.dumps, resources)))
        draft.rename(self.first.data / f"rules/{name}.yaml")

    def check(self) -> None:
        """Fails with the binary's own message if it refuses a setting or a resource."""
        for config in self.first.data.glob("*.yaml"):
            run(self.binary, "check", "--config", config)

    def start(self) -> None:
        for node in self.nodes:
            node.start(self.binary, "serve", "--config", node.data / self._config)

    def wait_until_ready(self) -> None:
        for node in self.nodes:
            wait_for_s3(node)
        if len(self.nodes) > 1:
            primary = wait(f"the nodes of {self.name} are healthy", self.primary, 60, 0.2)
            log(f"  {primary} is the primary of {self.name}.")

    def primary(self) -> str:
        report = self.first.run(self.binary, "storage", "nodes", "--site", self.first.data / self._config, "-o", "json")
        return str(json.loads(report)["primary"])

    def stop(self) -> None:
        """Stops the first node first, because links with PostgreSQL need the store while they drain."""
        self.first.stop()
        parallel(Machine.stop, self.nodes[1:])


def start_isthmus(
    lab: Lab,
    binary: Path,
    count: int,
    nodes: int,
    grants: Sequence[str] = (),
    store: Document | None = None,
    replicator: Document | None = None,
    has_postgres: bool = False,
) -> list[Isthmus]:
    """Starts sites that are all peers of each other, without buckets or rules."""
    sites = [Isthmus(lab, name, nodes, binary, has_postgres) for name in NAMES[:count]]
    addresses = (f"--site={site.name}={site.first.address},127.0.0.1,localhost" for site in sites)
    run(binary, "tools", "certs", lab.data / "certs", "--trust-domain", TRUST_DOMAIN, *addresses)
    for site in sites:
        site.configure(store or {}, replicator or {})
        site.connect([peer for peer in sites if peer is not site], grants)
        site.check()
        site.start()
    parallel(Isthmus.wait_until_ready, sites)
    lab.print_processes()
    return sites


def start_minio(lab: Lab, binary: Path, count: int, nodes: int) -> list[Site]:
    """Starts sites, and joins them with site replication if there are several."""
    sites = [Site(lab, name, nodes) for name in NAMES[:count]]
    for site in sites:
        drives = [(node.endpoint if nodes > 1 else "") + drive for node in site.nodes for drive in site.drives(node)]
        for node in site.nodes:
            node.start(binary, "server", "--certs-dir", "/run/certs", *drives)
        os.environ[f"MC_HOST_{site.name}"] = site.first.endpoint.replace("//", f"//test:{SECRET_KEY}@")
    for site in sites:
        for node in site.nodes:
            wait_for_s3(node)
            wait(f"{node.name} has a write quorum", partial(has_write_quorum, node), 60, 0.2)
    if count > 1:
        run("mc", "admin", "replicate", "add", *NAMES[:count])
    return sites


def has_write_quorum(node: Machine) -> bool:
    return request(node, "GET", "/minio/health/cluster") == ""
