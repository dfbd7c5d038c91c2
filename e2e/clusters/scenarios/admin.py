"""Administers a site from outside its pods: with the console, `mc admin` and the CLI."""

import json
import secrets

from harness import installer
from harness.admin import CONSOLE_PORT, Browser, Workstation, forwarded
from harness.expect import expect, expect_refusal, wait
from harness.mesh import Mesh, rule_name
from harness.s3 import BUCKET, Credentials
from harness.site import STORE_POD, Site, selector

from .access import connect


def enable_console(site: Site, *namespaces: str) -> None:
    site.options.helm_values |= {"console": {"enabled": True}, "networkPolicy": {"consoleNamespaces": [*namespaces]}}
    installer.apply(site)
    site.wait_healthy()


def check_pages(browser: Browser, peer: Site, address: str = "") -> None:
    pages = {"/": peer.name, "/replication": BUCKET, "/rules": rule_name(peer), "/buckets": BUCKET, "/storage": "drive"}
    for path, text in pages.items():
        browser.page(path, text, address)


def console(mesh: Mesh) -> None:
    """Enable the console with Helm, log in, and stay logged in across a restart."""
    site, peer = mesh.sites[:2]
    enable_console(site)
    result = connect(site.cluster.apps, site.kube.get(STORE_POD)["status"]["podIP"], CONSOLE_PORT)
    expect(result == "blocked", f"the console is {result} from a namespace that may only use S3")
    enable_console(site, site.cluster.apps.name)

    browser = Browser(site)
    browser.page("/login", "csrf")
    expect(browser.request("/buckets")[0] == 303, "the console did not ask for a login")
    browser.log_in(site.admin)
    check_pages(browser, peer)
    site.kube.delete(STORE_POD)
    check_pages(browser, peer)


def check_accounts(mesh: Mesh, site: Site) -> None:
    admin = Workstation(site, site.admin)
    info = json.loads(admin.mc("admin", "info", "--json", "site"))["info"]
    drives = [drive["state"] for server in info["servers"] for drive in server["drives"]]
    expect(drives == ["ok"] * site.options.nodes * site.options.drives, f"`mc admin info` reports {info}")

    key = mesh.write(site).key
    ann = Credentials("ann", secrets.token_hex(20))
    bucket = site.bucket(ann)
    admin.mc("admin", "user", "add", "site", ann.access_key, ann.secret_key)
    expect(bucket.get_status(key) == 403, "a user without a policy can read")
    admin.mc("admin", "policy", "attach", "site", "readonly", "--user", "ann")
    wait("the policy lets the user read", lambda: bucket.get_status(key) == 200)
    expect("ann" in admin.isthmus("user", "list"), "the CLI does not list the user that mc added")
    expect_refusal(lambda: Workstation(site, ann).isthmus("status"), "admin:ServerInfo")
    admin.mc("admin", "user", "remove", "site", "ann")
    wait("the removed user is denied", lambda: bucket.get_status(key) == 403)


def check_status(site: Site, peer: Site, target: str) -> None:
    """The status comes from the replicator's pod, so the store must relay the request."""
    admin = Workstation(site, site.admin, target)
    wait(f"`isthmus status` through {target} shows the rule", lambda: rule_name(peer) in admin.isthmus("status"))


def check_rules(site: Site, peer: Site) -> None:
    admin = Workstation(site, site.admin)
    bucket = f"form-{secrets.token_hex(4)}"
    rule = f"{bucket}-to-{peer.name}"
    site.bucket(site.admin, bucket).create_versioned()
    outcome = json.loads(admin.request("POST", "/rules", {"bucket": bucket, "peer": peer.name}))
    expect(outcome["applied"], f"the rule was not created: {outcome}")
    site.kube.wait_condition(f"replicationrule/{rule}", "Ready")
    spec = site.kube.get(f"replicationrule/{rule}")["spec"]
    admin.request("DELETE", f"/rules?name={rule}")
    wait("the rule is removed", lambda: not site.kube.names(f"replicationrule/{rule}"))

    site.kube.apply_custom("ReplicationRule", rule, spec)
    expect_refusal(lambda: admin.request("DELETE", f"/rules?name={rule}"), "managed by kubectl")
    site.kube.delete(f"replicationrule/{rule}")
    for resource in json.loads(admin.request("GET", "/resources")):
        manager = "a ConfigMap" if resource["kind"] == "Site" else None
        expect(resource["managed_by"] == manager and "spec:" in resource["yaml"], f"unexpected resource: {resource}")


def new_key(printed: str) -> Credentials:
    key = json.loads(printed)
    return Credentials(key["access_key"], key["secret_key"])


def check_signed_commands(site: Site) -> None:
    """These commands sign S3 requests, so the replicator's pod needs a key and a route to the S3 port."""
    bucket = f"signed-{secrets.token_hex(4)}"
    site.isthmus("bucket", "add", bucket)
    site.isthmus("replicate", bucket, "--recovery-window", "1d")
    site.isthmus("object", "upload", "/dev/stdin", f"{bucket}/note", stdin="hello")
    expect("5B" in site.isthmus("object", "list", bucket), "the upload from standard input has another size")

    leaked = new_key(site.isthmus("key", "add", "--bucket", bucket, "-o", "json"))
    view = new_key(site.isthmus("key", "add", "--bucket", bucket, "--at", "0s", "-o", "json"))
    for key in (leaked, view):
        expect(site.bucket(key, bucket).get_status("note") == 200, "a new key cannot read")
    site.isthmus("key", "revoke", leaked.access_key)
    expect(site.bucket(leaked, bucket).get_status("note") == 403, "the revoked key can still read")
    site.isthmus("replicate", bucket, "--recovery-window", "auto")


def admin_api(mesh: Mesh) -> None:
    """Use `mc admin`, the CLI with `--site` and the plugin's S3 commands, and create and remove rules."""
    site, peer = mesh.sites[:2]
    check_accounts(mesh, site)
    check_status(site, peer, "service/isthmus-s3")
    check_rules(site, peer)
    for each in (site, peer):
        check_signed_commands(each)


def nodes_console(mesh: Mesh) -> None:
    """Use one console login and the admin API at each of the four nodes."""
    site, peer = mesh.sites
    enable_console(site, site.cluster.apps.name)
    browser = Browser(site)
    browser.log_in(site.admin)
    for pod in site.kube.names("pods", selector("store")):
        with forwarded(site, pod, CONSOLE_PORT) as address:
            check_pages(browser, peer, address)
        check_status(site, peer, pod)
    check_accounts(mesh, site)
