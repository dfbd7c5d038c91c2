"""Runs the MLflow example of manifests/examples, with one site from Helm and one from `isthmus install`."""

import yaml

from harness import installer, mlflow
from harness.expect import expect, expect_refusal, log, wait
from harness.faults import cluster_lost, partitioned
from harness.kube import Namespace, is_ready
from harness.mesh import Mesh
from harness.process import parallel
from harness.s3 import Bucket, Credentials
from harness.site import Site

BUCKET = "bucket/artifacts"
SECRET = "mlflow-s3"


def team(site: Site) -> Namespace:
    return site.cluster.namespace("team-ml")


def client(site: Site, secret: dict[str, str]) -> Bucket:
    return site.bucket(Credentials(secret["AWS_ACCESS_KEY_ID"], secret["AWS_SECRET_ACCESS_KEY"]), secret["BUCKET_NAME"])


def set_up(site: Site, peer: Site) -> None:
    site.options.teams = True
    installer.apply(site)
    mlflow.copy_to(site.cluster)
    site.wait_rollout()
    spec = yaml.safe_load((mlflow.EXAMPLE / "class.yaml").read_text())["spec"]
    site.kube.apply_custom("BucketClass", "replicated", spec | {"peers": [{"name": peer.name}]})
    team(site).create()
    mlflow.apply(team(site), "team.yaml")


def expect_model(site: Site, pod: str, model: list[str]) -> None:
    found = mlflow.artifacts(team(site), pod, model[0])
    expect(found == model, f"pod {pod} at site {site.name} read {found}; expected {model}")
    log(f"  Pod {pod} at site {site.name} read the model.")


def wait_arrived(bucket: Bucket, model: list[str]) -> None:
    keys = [f"{model[0].split('/', 3)[3]}/{file}" for file in ("config.json", "weights.bin")]
    wait("the model has arrived", lambda: all(bucket.get_status(key) == 200 for key in keys))


def check_service_account(site: Site, model: list[str]) -> None:
    mlflow.apply(team(site), "keyless.yaml")
    expect("AWS_SECRET_ACCESS_KEY" not in team(site).secret("serving-s3"), "the ServiceAccount was given a key")
    expect_model(site, "serving", model)
    expect_refusal(lambda: mlflow.artifacts(team(site), "serving"), "AccessDenied")


def check_release_removal(site: Site, peers: list[Site], model: list[str]) -> None:
    """Removes the Helm release. The peers are cut off, so that they cannot hide a loss."""
    secret = team(site).secret(SECRET)
    with partitioned(site, peers):
        installer.uninstall_keeping_data(site)
        wait(f"site {site.name} has no pods", lambda: not site.kube.names("pods"))
        installer.apply(site)
        site.wait_rollout()
        team(site).patch(BUCKET, {"quota": "50Gi"})
        generation = team(site).get(BUCKET)["metadata"]["generation"]
        wait("the Bucket is served again", lambda: team(site).get(BUCKET)["status"]["observedGeneration"] == generation)
        team(site).wait_condition(BUCKET, "Ready")
        expect(team(site).secret(SECRET) == secret, "the new release changed the team's Secret")
        expect_model(site, "mlflow", model)
        team(site).patch(BUCKET, {"quota": None})


def team_buckets(mesh: Mesh) -> None:
    """Apply one file in two clusters, log a model with MLflow, lose that cluster, and read it in the other."""
    mesh.discard()
    first, second = mesh.sites[:2]
    parallel(lambda pair: set_up(*pair), [(first, second), (second, first)])
    secrets = {site: team(site).secret(SECRET) for site in (first, second)}
    expect(secrets[first]["AWS_ENDPOINT_URL"].startswith("https://"), "the published endpoint does not use TLS")
    model = mlflow.artifacts(team(first), "mlflow")
    wait_arrived(client(second, secrets[first]), model)
    for site in (first, second):
        team(site).wait_condition(BUCKET, "Replicated")
    log(team(first).kubectl("get", "buckets,bucketaccesses"))
    check_service_account(first, model)

    with cluster_lost(first, mesh.peers(first)):
        expect_model(second, "mlflow", model)
        second.kube.wait_condition(f"peer/{first.name}", "Connected", "False")
        later = mlflow.artifacts(team(second), "mlflow")
        team(second).wait_condition(BUCKET, "Replicated", "False")
        expect(all(map(is_ready, team(second).items("buckets,bucketaccesses"))), "a lost peer blocks deployments")
    wait_arrived(client(first, secrets[second]), later)
    check_release_removal(first, mesh.peers(first), later)
