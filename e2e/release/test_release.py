"""Publishes releases to a local registry with the scripts of the workflow, and pulls them back. run.sh starts it."""

import json
import os
import platform
import re
import shutil
import socket
import subprocess
import tempfile
import time
import unittest
from dataclasses import dataclass
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
STAND_INS = ROOT / "e2e/release/stand-ins"
TOOLS = ("publishing/bin", "registry/usr/bin", "compose/bin", "kubernetes/bin")
HOST, PORT = "127.0.0.1", 5000
REGISTRY = f"{HOST}:{PORT}"
# The user "ci", and the bcrypt hash of "password".
HTPASSWD = "ci:$2b$04$gLMsukAqG4cWbKTZurGQfuRhm8MTejrPkiLjfkixFfHW0hz1XvGF2"
MACHINES = ("x86_64", "aarch64")
PRERELEASE = "9.1.0-rc.1"
COMMAND_SECONDS = 900
START_SECONDS = 60

work = Path()
environment: dict[str, str] = {}


def attempt(*command: str | Path, **variables: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        command, cwd=work, env=environment | variables, capture_output=True, text=True, timeout=COMMAND_SECONDS
    )


def run(*command: str | Path, **variables: str) -> str:
    ended = attempt(*command, **variables)
    assert ended.returncode == 0, f"{command} failed:\n{ended.stdout}{ended.stderr}"
    return ended.stdout.strip()


def assert_fails(ended: subprocess.CompletedProcess[str], reason: str) -> None:
    assert ended.returncode != 0 and reason in ended.stderr, f"expected {reason!r}, but got {ended}"


def new_directory() -> Path:
    return Path(tempfile.mkdtemp(dir=work))


def start_registry() -> None:
    """Start a registry that needs TLS and a password, as a hosted one does, and log in as the workflow does."""
    subject = ("-subj", "/CN=registry", "-addext", f"subjectAltName=IP:{HOST}")
    run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-keyout", "tls.key", "-out", "tls.crt", *subject)
    (work / "htpasswd").write_text(HTPASSWD)
    config = {
        "version": "0.1",
        "storage": {"filesystem": {"rootdirectory": f"{work}/registry"}},
        "http": {"addr": REGISTRY, "tls": {"certificate": "tls.crt", "key": "tls.key"}},
        "auth": {"htpasswd": {"realm": "test", "path": "htpasswd"}},
    }
    (work / "registry.json").write_text(json.dumps(config))
    with (work / "registry.log").open("w") as log:
        command = ["docker-registry", "serve", "registry.json"]
        server = subprocess.Popen(command, cwd=work, env=environment, stdout=log, stderr=log)
    unittest.addModuleCleanup(server.wait)
    unittest.addModuleCleanup(server.kill)

    deadline = time.monotonic() + START_SECONDS
    while True:
        with socket.socket() as probe:
            if probe.connect_ex((HOST, PORT)) == 0:
                break
        assert server.poll() is None and time.monotonic() < deadline, (work / "registry.log").read_text()
        time.sleep(0.1)
    run("sh", "-c", f"echo password | crane auth login {REGISTRY} --username ci --password-stdin")


def setUpModule() -> None:
    global work
    work = Path(unittest.enterModuleContext(tempfile.TemporaryDirectory()))
    environment.update(
        {name: value for name, value in os.environ.items() if not name.startswith(("COSIGN_", "ISTHMUS_IMAGE"))},
        PATH=":".join([*(f"{ROOT}/target/{tool}" for tool in TOOLS), os.environ["PATH"]]),
        DOCKER_CONFIG=f"{work}/docker",
        HELM_CONFIG_HOME=f"{work}/helm",
        HELM_CACHE_HOME=f"{work}/helm",
        SSL_CERT_FILE=f"{work}/tls.crt",
        GZIP_LEVEL="1",
        COSIGN_PASSWORD="",
    )
    start_registry()

    # With these two empty files, cosign uses no service of Sigstore.
    run("cosign", "signing-config", "create", "--out", "services.json")
    run("cosign", "trusted-root", "create", "--out", "root.json")
    for key in ("cosign", "other"):
        run("cosign", "generate-key-pair", "--output-key-prefix", key)
    environment.update(
        COSIGN_SIGNING_CONFIG="services.json", COSIGN_TRUSTED_ROOT="root.json", COSIGN_INSECURE_IGNORE_TLOG="true"
    )


def build_stand_in(repository: str, version: str, machine: str, **variables: str) -> Path:
    out = new_directory()
    variables |= {"STAND_IN_VERSION": version, "STAND_IN_MACHINE": machine, "ISTHMUS_IMAGE_REPOSITORY": repository}
    run(ROOT / "bin/release", STAND_INS / "isthmus", out, PATH=f"{STAND_INS}:{environment['PATH']}", **variables)
    return out


@dataclass
class Release:
    repository: str
    version: str
    built: list[Path]
    # What the last attempt to publish has written.
    files: Path = Path()

    @classmethod
    def of_stand_ins(cls, name: str) -> "Release":
        repository = f"{REGISTRY}/owner/{name}"
        return cls(repository, PRERELEASE, [build_stand_in(repository, PRERELEASE, machine) for machine in MACHINES])

    @property
    def image(self) -> str:
        return f"{self.repository}:{self.version}"

    @property
    def chart(self) -> str:
        return f"{self.repository}/charts/isthmus:{self.version}"

    def try_to_publish(self, tag: str = "", key: str = "cosign.key", **more: str) -> subprocess.CompletedProcess[str]:
        self.files = new_directory() / "signed"
        script = ROOT / "bin/release-publish"
        return attempt(script, tag or f"v{self.version}", self.files, *self.built, COSIGN_KEY=key, **more)

    def publish(self) -> "Release":
        ended = self.try_to_publish()
        assert ended.returncode == 0, ended.stderr
        return self

    def verify(self, key: str = "cosign.pub") -> subprocess.CompletedProcess[str]:
        return attempt(ROOT / "bin/release-verify", self.files, COSIGN_KEY=key)

    def unpack(self) -> Path:
        tree = new_directory()
        archive = self.files / f"isthmus-{self.version}-linux-{platform.machine()}.tar.gz"
        run("tar", "-xzf", archive, "-C", tree, "--strip-components", "1")
        return tree

    def assert_verified(self) -> None:
        ended = self.verify()
        assert ended.returncode == 0, ended.stderr


@cache
def real_release() -> Release:
    """Publish the given binary for this machine's architecture, and a stand-in for the other one."""
    binary = os.environ["ISTHMUS_BINARY"]
    version = run(binary, "--version").split()[1].partition("+")[0]
    repository = f"{REGISTRY}/Some-Owner/Isthmus"
    native = new_directory()
    run(ROOT / "bin/release", binary, native, ISTHMUS_IMAGE_REPOSITORY=repository)
    others = [build_stand_in(repository, version, machine) for machine in MACHINES if machine != platform.machine()]
    return Release(repository.lower(), version, [native, *others]).publish()


def images_in(manifests: str) -> set[str]:
    return set(re.findall(r'(?m)^[ -]*image: "?([^"\s]+)', manifests))


class Pulling(unittest.TestCase):
    def test_the_release_is_verified_only_with_its_own_key(self) -> None:
        real_release().assert_verified()
        assert_fails(real_release().verify("other.pub"), "signature")

    def test_the_default_image_of_the_chart_has_both_architectures_and_runs(self) -> None:
        release = real_release()
        chart = f"oci://{release.repository}/charts/isthmus"
        (image,) = images_in(run("helm", "template", chart, "--version", release.version, "--set", "site=fra"))
        self.assertEqual(image, f"{REGISTRY}/some-owner/isthmus:{release.version}")
        for architecture in ("amd64", "arm64"):
            config = json.loads(run("crane", "config", "--platform", f"linux/{architecture}", image))
            self.assertEqual(config["architecture"], architecture)

        root = new_directory()
        native = {"x86_64": "linux/amd64", "aarch64": "linux/arm64"}[platform.machine()]
        run("bash", "-ceo", "pipefail", f"crane export --platform {native} {image} - | tar -x -C {root}")
        expected = run(os.environ["ISTHMUS_BINARY"], "--version")
        self.assertEqual(run("chroot", root, *config["config"]["Entrypoint"], "--version"), expected)

    def test_the_manifests_in_the_archive_use_the_published_image(self) -> None:
        release = real_release()
        tree = release.unpack()
        compose = run("docker-compose", "-f", tree / "manifests/compose/compose.yaml", "config", ISTHMUS_SECRET_KEY="x")
        self.assertNotIn("pull_policy: never", compose)
        chart = run("helm", "template", tree / "manifests/chart", "--set", "site=fra")
        overlays = [run("kubectl", "kustomize", tree / f"manifests/overlays/site-{site}") for site in "abc"]
        for manifests in (compose, chart, *overlays):
            self.assertEqual(images_in(manifests), {release.image})

    def test_the_archive_has_every_file_that_its_manual_links_to(self) -> None:
        tree = real_release().unpack()
        pages = [tree / "README.md", *tree.glob("docs/**/*.md")]
        links = [page.parent / link for page in pages for link in re.findall(r"]\(([\w./-]+)[#)]", page.read_text())]
        self.assertGreater(len(links), len(pages))
        self.assertEqual([link for link in links if not link.exists()], [])

    def test_each_architecture_has_a_bill_of_materials_with_a_checksum(self) -> None:
        files = real_release().files
        bills = list(files.glob("*.cdx.json"))
        self.assertEqual(len(bills), len(MACHINES))
        for bill in bills:
            self.assertIn("tokio", [component["name"] for component in json.loads(bill.read_text())["components"]])
            self.assertIn(bill.name, (files / "SHA256SUMS").read_text())

    def test_a_binary_without_symbols_is_reported(self) -> None:
        variables = {"STAND_IN_VERSION": PRERELEASE, "STAND_IN_MACHINE": MACHINES[0]}
        path = f"{STAND_INS}:{environment['PATH']}"
        ended = attempt(ROOT / "bin/release", STAND_INS / "isthmus", new_directory(), PATH=path, **variables)
        self.assertEqual(ended.returncode, 0, ended.stderr)
        self.assertIn("the .debug file will name no functions", ended.stderr)

    def test_the_commands_of_the_manual_verify_the_release(self) -> None:
        release = real_release()
        page = (ROOT / "docs/getting-started/installation.md").read_text()
        commands = page.partition("## Verify a release")[2].partition("```sh\n")[2].partition("```")[0]
        self.assertIn("cosign verify", commands)
        # A key replaces the identity of the workflow.
        commands = re.sub(r"(?m)^export COSIGN_CERTIFICATE_.*", "", commands)
        commands = commands.replace("ghcr.io/OWNER/REPO", release.repository)
        paths = {"COSIGN_KEY": f"{work}/cosign.pub", "COSIGN_TRUSTED_ROOT": f"{work}/root.json"}
        run("env", "-C", release.files, "bash", "-ec", commands, **paths)


class Tampering(unittest.TestCase):
    def test_a_changed_image_fails_verification(self) -> None:
        release = Release.of_stand_ins("changed").publish()
        run("cosign", "verify", "--key", "cosign.pub", release.image)
        run("crane", "mutate", "--platform", "linux/amd64", "--user", "0", "--tag", release.image, release.image)
        assert_fails(attempt("cosign", "verify", "--key", "cosign.pub", release.image), "no signatures found")
        assert_fails(release.verify(), "but the release has")

    def test_an_unsigned_copy_fails_verification(self) -> None:
        copy = f"{REGISTRY}/owner/unsigned:1"
        run("crane", "copy", real_release().image, copy)
        assert_fails(attempt("cosign", "verify", "--key", "cosign.pub", copy), "no signatures found")

    def test_an_image_or_chart_that_has_lost_its_signature_fails_verification(self) -> None:
        release = Release.of_stand_ins("lost").publish()
        for reference in ([release.image], [release.chart], [release.image, "--platform", "linux/arm64"]):
            # This registry has no referrers API, so a tag that is named after the digest lists the signatures.
            repository, digest = run("crane", "digest", "--full-ref", *reference).removeprefix(REGISTRY).split("@")
            tag = work / f"registry/docker/registry/v2/repositories{repository}/_manifests/tags"
            tag /= digest.replace(":", "-")
            hidden = tag.rename(new_directory() / "tag")
            assert_fails(release.verify(), "has no valid signature")
            hidden.rename(tag)
        release.assert_verified()

    def test_a_changed_file_fails_verification_with_or_without_its_checksum(self) -> None:
        release = Release.of_stand_ins("files").publish()
        (release.files / f"isthmus-{PRERELEASE}-linux-x86_64.tar.gz").write_text("changed")
        assert_fails(release.verify(), "did NOT match")
        run("env", "-C", release.files, "sh", "-c", "sha256sum DIGESTS isthmus-* >SHA256SUMS")
        assert_fails(release.verify(), "signature")


class Publishing(unittest.TestCase):
    def test_a_second_run_changes_no_digest_and_other_content_is_refused(self) -> None:
        release = Release.of_stand_ins("again").publish()
        first = Release(release.repository, release.version, [], release.files)
        release.built.reverse()
        release.publish()
        self.assertEqual((release.files / "SHA256SUMS").read_text(), (first.files / "SHA256SUMS").read_text())

        release.built[0] = build_stand_in(release.repository, PRERELEASE, "aarch64", STAND_IN_LIBRARY="/usr/bin/false")
        assert_fails(release.try_to_publish(), f"{release.image} is already published with other content")
        first.assert_verified()

    def test_another_chart_of_the_same_version_is_not_replaced(self) -> None:
        release, other = Release.of_stand_ins("chart"), new_directory()
        run("helm", "package", ROOT / "manifests/chart", "--version", PRERELEASE, "--destination", other)
        run("helm", "push", other / f"isthmus-{PRERELEASE}.tgz", f"oci://{release.repository}/charts")
        assert_fails(release.try_to_publish(), f"{release.chart} is already published with other content")
        assert_fails(attempt("crane", "ls", release.repository), "NAME_UNKNOWN")

    def test_a_run_that_cannot_sign_leaves_no_tag_and_can_be_repeated(self) -> None:
        release = Release.of_stand_ins("resumed")
        assert_fails(release.try_to_publish(key="missing.key"), "missing.key")
        for reference in (release.image, release.chart):
            assert_fails(attempt("crane", "digest", reference), "MANIFEST_UNKNOWN")
        release.publish().assert_verified()
        tags = [tag for tag in run("crane", "ls", release.repository).split() if not tag.startswith("sha256-")]
        self.assertEqual(tags, [PRERELEASE])

    def test_bad_input_is_refused_before_anything_is_pushed(self) -> None:
        release = Release.of_stand_ins("refused")
        for tag in ("v9.1.0", PRERELEASE):
            assert_fails(release.try_to_publish(tag), "does not name the version")
        assert_fails(release.try_to_publish(DOCKER_CONFIG=str(new_directory())), "Cannot find out whether")

        amd64, unnamed = release.built[0], build_stand_in("", PRERELEASE, "aarch64")
        for built, reason in (
            ([amd64], "needs images for amd64 and arm64"),
            ([amd64, unnamed], "come from different builds"),
            ([unnamed], "names no image"),
        ):
            release.built = built
            assert_fails(release.try_to_publish(), reason)
        assert_fails(attempt("crane", "ls", release.repository), "NAME_UNKNOWN")

        for name in ("isthmus", f"{REGISTRY}/owner/isthmus:1", f"{REGISTRY}/owner/.isthmus"):
            ended = attempt(ROOT / "bin/release", "unused", ISTHMUS_IMAGE_REPOSITORY=name)
            assert_fails(ended, "invalid ISTHMUS_IMAGE_REPOSITORY")


class Announcing(unittest.TestCase):
    def setUp(self) -> None:
        self.files, self.release = new_directory(), new_directory() / "release"
        for name in ("DIGESTS", "SHA256SUMS"):
            shutil.copy(real_release().files / name, self.files)

    def announce(self, tag: str, fails: str = "") -> subprocess.CompletedProcess[str]:
        variables = {"GH_REPO": "Some-Owner/Isthmus", "STAND_IN_RELEASE": str(self.release), "STAND_IN_FAILS": fails}
        path = f"{STAND_INS}:{environment['PATH']}"
        return attempt(ROOT / "bin/release-announce", tag, self.files, PATH=path, **variables)

    def test_a_release_is_published_once_it_has_all_files_and_then_never_changes(self) -> None:
        assert_fails(self.announce("v9.1.0", fails="view"), "HTTP 502")
        self.assertFalse(self.release.exists())
        assert_fails(self.announce("v9.1.0", fails="upload"), "HTTP 502")
        self.assertFalse((self.release / "options").exists())

        self.assertEqual(self.announce("v9.1.0").returncode, 0)
        for expected in ("--draft=false", "--prerelease=false", real_release().image, real_release().chart):
            self.assertIn(expected, (self.release / "options").read_text())

        self.assertEqual(self.announce("v9.1.0", fails="upload").returncode, 0)
        (self.files / "SHA256SUMS").write_text("other")
        assert_fails(self.announce("v9.1.0"), "already published")

    def test_a_version_with_a_suffix_is_a_prerelease(self) -> None:
        self.assertEqual(self.announce(f"v{PRERELEASE}").returncode, 0)
        self.assertIn("--prerelease=true", (self.release / "options").read_text())


if __name__ == "__main__":
    unittest.main()
