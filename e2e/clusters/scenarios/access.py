"""Checks who can reach the pods and log in to the store."""

import json
import secrets
import uuid
from xml.etree import ElementTree

from harness import installer
from harness.cluster import S3_CLIENT_LABEL
from harness.expect import expect, wait
from harness.kube import Namespace
from harness.mesh import Mesh
from harness.process import parallel
from harness.s3 import BUCKET, Credentials
from harness.site import REPLICATOR_POD, STORE_POD, Site


def connect(source: Namespace, address: str, port: int) -> str:
    return source.kubectl("exec", "client", "--", "python3", "/scripts/connect.py", address, str(port)).strip()


def check_policies(site: Site) -> None:
    apps = site.cluster.apps
    outsider = site.cluster.namespace("outsider")
    site.cluster.start_client(outsider)
    store = site.kube.get(STORE_POD)["status"]["podIP"]
    replicator = site.kube.get(REPLICATOR_POD)["status"]["podIP"]
    try:
        for source, address, port, expected in (
            (apps, store, 9000, "open"),
            (apps, store, 9001, "blocked"),
            (apps, store, 9090, "blocked"),
            (apps, replicator, 9090, "blocked"),
            (outsider, replicator, 8443, "open"),
            (outsider, store, 9000, "blocked"),
        ):
            result = connect(source, address, port)
            expect(result == expected, f"{address}:{port} is {result} from {source}; expected {expected}")
        outsider.kubectl("label", "namespace", outsider.name, f"{S3_CLIENT_LABEL}=true")
        wait("the namespace label opens the S3 port", lambda: connect(outsider, store, 9000) == "open")
    finally:
        outsider.delete("namespace", outsider.name)


def network_policies(mesh: Mesh) -> None:
    """Check which ports are open to namespaces with and without the client label."""
    parallel(check_policies, mesh.sites[:2])


def check_store_user(mesh: Mesh, site: Site) -> None:
    resource = "storeuser/airflow"
    credentials = Credentials("airflow-1", secrets.token_hex(20))
    bucket = site.bucket(credentials)
    existing = mesh.write(site).key
    statement = {"Effect": "Allow", "Action": "s3:PutObject", "Resource": f"arn:aws:s3:::{BUCKET}/airflow/*"}
    policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
    spec = {"keys": [{"secretRef": {"name": "airflow-s3"}}], "policies": ["readonly"], "policy": policy}

    site.kube.apply_custom("StoreUser", "airflow", spec)
    message = site.kube.wait_condition(resource, "Ready", "False")["message"]
    expect("airflow-s3" in message and "/refs/" not in message, f"expected the missing Secret's name in: {message}")
    keys = {"accessKeyId": credentials.access_key, "secretAccessKey": credentials.secret_key}
    site.kube.apply_core("Secret", "airflow-s3", stringData=keys)
    site.kube.wait_condition(resource, "Ready")

    bucket.get(existing)
    mesh.checker.record(site.name, bucket.put(f"airflow/{uuid.uuid4()}", b"report"), b"report")
    expect(bucket.put_status("refused") == 403, "a write outside the user's prefix was not denied")
    site.kube.delete(resource, "secret/airflow-s3")
    wait("the deleted user is denied", lambda: bucket.get_status(existing) == 403)


def store_user(mesh: Mesh) -> None:
    """Create a StoreUser before its Secret, use its policies, and delete it."""
    parallel(lambda site: check_store_user(mesh, site), mesh.sites[:2])


def log_in(site: Site, token_file: str) -> dict[str, str]:
    """Logs in from the client pod and returns the elements of the STS response."""
    command = ("exec", "-i", "client", "--", "python3", "/scripts/login.py", token_file)
    response = ElementTree.fromstring(site.cluster.apps.kubectl(*command, stdin=site.ca_file.read_text()))
    return {element.tag.rpartition("}")[2]: element.text or "" for element in response.iter()}


def service_account(mesh: Mesh) -> None:
    """Log in from a pod with its projected service account token."""
    site = mesh.sites[0]
    subject = {"subject": "system:serviceaccount:apps:client", "policies": ["readwrite"]}
    site.options.helm_values |= {"webIdentity": {"subjects": [subject]}}
    installer.apply(site)
    site.wait_rollout()
    wait("the store answers", lambda: mesh.write(site))

    response = log_in(site, "/identity/token")
    expect("SessionToken" in response, f"the login failed: {response}")
    bucket = site.bucket(Credentials(response["AccessKeyId"], response["SecretAccessKey"], response["SessionToken"]))
    mesh.checker.record(site.name, bucket.put(f"models/{uuid.uuid4()}", b"weights"), b"weights")
    code = log_in(site, "/var/run/secrets/kubernetes.io/serviceaccount/token").get("Code")
    expect(code == "InvalidIdentityToken", f"a token for another audience gave {code}; expected InvalidIdentityToken")
