"""Checks that the CLI, the chart and the manual accept and provide what the scenarios use."""

import json
import shlex
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from types import SimpleNamespace
from unittest import mock

import yaml

from harness import installer, mlflow
from harness.expect import Failure, expect
from harness.images import Image
from harness.kube import Json
from harness.paths import REPOSITORY
from harness.process import parallel, run
from harness.site import Options, Site
from scenarios import conversion, team_guides

from . import source
from .local import Binary

ABSENT_SITE = "absent"
# The ways in which the scenarios install a site, with either installer.
LAYOUTS = [Options(), Options(ha=True), Options(teams=True), Options(nodes=4, drives=1), Options(nodes=3, drives=2)]
# The resources that the examples refer to.
REFERENCED = """
apiVersion: replication.isthmus.dev/v1alpha1
kind: Site
metadata: {name: local}
spec:
  siteID: fra
  trustDomain: fra.isthmus.internal
  listener: {advertisedEndpoint: "https://fra.example.org:8443", tlsSecretRef: {name: tls}}
  store: {apiEndpoint: "https://isthmus-store:9001", apiTlsSecretRef: {name: tls}}
---
apiVersion: replication.isthmus.dev/v1alpha1
kind: Peer
metadata: {name: ams}
spec:
  type: Replicator
  replicator:
    siteID: ams
    endpoint: https://ams.example.org:8443
    tls: {caRef: {kind: Secret, name: ams}, identities: ["spiffe://ams.isthmus.internal/site/ams/replicator"]}
---
"""
Attempts = dict[str, Callable[[], object]]


def expect_all(attempts: Attempts) -> int:
    """Runs all attempts, reports every failure under the attempt's name, and returns their number."""

    def failure(name: str) -> str:
        try:
            attempts[name]()
        except Failure as error:
            return f"\n{name}: {error}"
        return ""

    failures = "".join(parallel(failure, attempts, threads=4))
    expect(not failures, failures)
    return len(attempts)


def expect_accepted(binary: Binary, arguments: list[str]) -> None:
    """A command has accepted its arguments if it goes on to look for its site, or to read its join token."""
    output = run(*binary.command(ABSENT_SITE), *arguments, check=False)
    is_accepted = str(binary.directory / ABSENT_SITE) in output or "invalid join token" in output
    expect(is_accepted, f"`isthmus {shlex.join(arguments)}` is refused:\n{output}")


def check_commands(binary: Binary) -> str:
    commands = list(source.commands())
    commands += [
        (use, ["failover", "drill", "run", *values["drills"]["args"]])
        for use, values in source.chart_values()
        if "drills" in values
    ]
    expect(commands, "no command was found in the scenarios")
    count = expect_all({f"{use} {words}": partial(expect_accepted, binary, words) for use, words in commands})
    return f"{count} commands are accepted"


@contextmanager
def without_cluster(binary: Binary) -> Iterator[None]:
    """Gives the installers the address and the image that they otherwise get from the container engine."""
    build = SimpleNamespace(binary=binary.path, image=Image("localhost/isthmus:e2e", None))
    with mock.patch.multiple(installer, Build=lambda _: build, node_address=lambda _: "127.0.0.1"):
        yield


def site_with(binary: Binary, options: Options) -> Site:
    site = Site("a")
    site.options = options
    site.directory = binary.directory / f"site-{id(options)}"
    site.directory.mkdir(exist_ok=True)
    return site


def render(values: Json, *options: str) -> None:
    command = ("helm", "template", installer.RELEASE, str(REPOSITORY / "manifests/chart"), "--values", "-")
    run(*command, *options, stdin=json.dumps(values))


def check_installers(binary: Binary) -> str:
    with without_cluster(binary):
        attempts: Attempts = {}
        for options in [*LAYOUTS, Options(on_minio=True)]:
            attempts[f"Helm with {options}"] = partial(render, installer.helm_values(site_with(binary, options), ""))
        for options in LAYOUTS:
            attempts[f"isthmus install with {options}"] = partial(installer.manifests, site_with(binary, options), "")

        base = installer.helm_values(site_with(binary, Options()), "")
        attempts |= {str(use): partial(render, base | values) for use, values in source.chart_values()}
        # Some settings change or retire a pool, which needs a second one.
        pools = base | {"pools": {"2": {"drives": {"size": "40Gi"}}}}
        attempts |= {str(use): partial(render, pools, option) for use, option in source.chart_settings()}
        return f"{expect_all(attempts)} installations are accepted"


def validate(binary: Binary, text: str) -> None:
    """Validates the resources of isthmus in a YAML text."""
    ours = [resource for resource in yaml.safe_load_all(text) if "isthmus.dev" in resource["apiVersion"]]
    if ours:
        run(*binary.command(ABSENT_SITE), "check", "-n", "isthmus", "-", stdin=REFERENCED + yaml.safe_dump_all(ours))


def check_pages(binary: Binary) -> str:
    guide = team_guides.read_guide()
    # The guide uses the published chart, which has a default image. The chart of a checkout has none.
    values = {"image": {"repository": "registry.example.org/isthmus"}, **yaml.safe_load(guide.values)}
    attempts: Attempts = {"the team guide's values": partial(render, values)}
    for block in (*guide.resources, guide.pod, guide.restore, guide.revocation):
        attempts[block] = partial(validate, binary, block)
    for file in ("class.yaml", "team.yaml", "keyless.yaml"):
        attempts[file] = partial(validate, binary, (mlflow.EXAMPLE / file).read_text())
    for step in conversion.STEPS:
        attempts[f"step {step} of the conversion"] = partial(run, "sh", "-n", "-c", conversion.commands_of(step))
    return f"{expect_all(attempts)} examples are accepted"
