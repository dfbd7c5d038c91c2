"""Sends requests through real reverse proxies that are configured as in the manual, and loads a page in Chromium.

The environment has ENDPOINT, ACCESS_KEY and SECRET_KEY, the manual's page in MANUAL_PAGE, and the directory of nginx,
Caddy and Traefik in PROXIES. Every program stays on loopback.
"""

import contextlib
import functools
import gzip
import hashlib
import http.client
import http.server
import json
import os
import re
import socket
import subprocess
import tempfile
import threading
import time
import unittest
from collections.abc import Callable, Iterator
from pathlib import Path
from urllib.parse import quote, urlsplit

import boto3
from botocore.auth import S3SigV4Auth, S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

ENDPOINT = os.environ["ENDPOINT"]
KEYS = Credentials(os.environ["ACCESS_KEY"], os.environ["SECRET_KEY"])
PROGRAMS = Path(os.environ["PROXIES"])
S3 = boto3.client(
    "s3",
    endpoint_url=ENDPOINT,
    aws_access_key_id=KEYS.access_key,
    aws_secret_access_key=KEYS.secret_key,
    region_name="us-east-1",
)
EMPTY = {"Content-Length": "0"}


def examples(language: str) -> list[str]:
    """Return the manual's configurations in this language, for the store under test."""
    texts = re.findall(rf"^```{language}\n(.*?)^```", Path(os.environ["MANUAL_PAGE"]).read_text(), re.M | re.S)
    return [text.replace("127.0.0.1:9000", urlsplit(ENDPOINT).netloc) for text in texts]


def nginx(directory: Path, address: str) -> list[str]:
    paths = "".join(f"{kind}_temp_path {kind}; " for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    (directory / "nginx.conf").write_text(
        "daemon off; master_process off; user root root; pid nginx.pid; events {}\n"
        f"http {{ access_log off; {paths} server {{ listen {address};\n{examples('nginx')[0]} }} }}"
    )
    return [str(PROGRAMS / "nginx"), "-p", str(directory), "-e", "stderr", "-c", "nginx.conf"]


def haproxy(directory: Path, address: str) -> list[str]:
    (directory / "haproxy.cfg").write_text(re.sub("bind .*", f"bind {address}", examples("haproxy")[0]))
    return ["haproxy", "-db", "-f", "haproxy.cfg"]


def caddy(directory: Path, address: str) -> list[str]:
    options = "{\nadmin off\nauto_https off\npersist_config off\ndefault_bind 127.0.0.1\n}\n"
    (directory / "Caddyfile").write_text(options + examples("caddy")[0].replace("s3.example.org", f"http://{address}"))
    return [str(PROGRAMS / "caddy"), "run", "--config", "Caddyfile"]


def traefik(directory: Path, address: str) -> list[str]:
    static, dynamic = examples("toml")
    (directory / "routes.toml").write_text(dynamic.replace("s3.example.org", "127.0.0.1"))
    (directory / "traefik.toml").write_text(
        "[global]\ncheckNewVersion = false\nsendAnonymousUsage = false\n"
        '[providers.file]\nfilename = "routes.toml"\n' + static.replace(":443", address)
    )
    return [str(PROGRAMS / "traefik"), "--configFile=traefik.toml"]


class Client:
    """Signs every header that it sends, as rust-s3 and earlier SDKs for Ruby and Python do."""

    class Signer(S3SigV4Auth):
        def headers_to_sign(self, request: AWSRequest) -> http.client.HTTPMessage:
            headers = http.client.HTTPMessage()
            for name, value in request.headers.items():
                headers[name.lower()] = value
            return headers

    def __init__(self, address: str) -> None:
        self.address = address

    def call(self, method: str, key: str, headers: dict[str, str], body: bytes = b"") -> tuple[int, bytes]:
        request = AWSRequest(method, self.url(key), {"Host": self.address, **headers}, body)
        self.Signer(KEYS, "s3", "us-east-1").add_auth(request)
        return self.send(method, str(request.url), dict(request.headers), body)

    def call_presigned(self, method: str, key: str, headers: dict[str, str]) -> tuple[int, bytes]:
        request = AWSRequest(method, self.url(key), headers)
        S3SigV4QueryAuth(KEYS, "s3", "us-east-1").add_auth(request)
        return self.send(method, str(request.url), {"Host": self.address, **headers}, b"")

    def url(self, key: str) -> str:
        return f"http://{self.address}/proxied/{quote(key)}"

    def send(self, method: str, url: str, headers: dict[str, str], body: bytes) -> tuple[int, bytes]:
        with contextlib.closing(http.client.HTTPConnection(self.address, timeout=60)) as connection:
            target = url.removeprefix(f"http://{self.address}")
            connection.putrequest(method, target, skip_host=True, skip_accept_encoding=True)
            for name, value in headers.items():
                connection.putheader(name, value)
            connection.endheaders(body or None, encode_chunked="Transfer-Encoding" in headers)
            response = connection.getresponse()
            return response.status, response.read()


@contextlib.contextmanager
def running(configure: Callable[[Path, str], list[str]]) -> Iterator[Client]:
    with socket.socket() as reserved, tempfile.TemporaryDirectory() as directory:
        # The bound socket keeps other tests from choosing the port, but lets the proxy listen on it.
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{reserved.getsockname()[1]}"
        environment = {"HOME": directory, "PATH": f"{os.environ['PATH']}:/usr/sbin"}
        with subprocess.Popen(configure(Path(directory), address), cwd=directory, env=environment) as proxy:
            try:
                wait_for_store(Client(address), proxy)
                yield Client(address)
            finally:
                proxy.kill()


def wait_for_store(client: Client, proxy: "subprocess.Popen[bytes]") -> None:
    deadline = time.monotonic() + 60
    while time.monotonic() < deadline and proxy.poll() is None:
        with contextlib.suppress(ConnectionError):
            if b"<RequestId>" in client.call("GET", "absent", {})[1]:
                return
        time.sleep(0.1)
    raise AssertionError(f"{proxy.args!r} does not pass requests to the store")


class Proxies(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        S3.create_bucket(Bucket="proxied")

    def test_nginx(self) -> None:
        self.check(nginx)

    def test_haproxy(self) -> None:
        self.check(haproxy)

    def test_caddy(self) -> None:
        self.check(caddy)

    def test_traefik(self) -> None:
        self.check(traefik)

    def check(self, configure: Callable[[Path, str], list[str]]) -> None:
        with running(configure) as client:
            for check in (self.check_framing, self.check_keys, self.check_contents):
                with self.subTest(check.__name__):
                    check(client)

    def check_framing(self, client: Client) -> None:
        for framing in ({"Content-Length": "10", "Expect": "100-continue"}, {"Transfer-Encoding": "chunked"}):
            self.assertEqual(client.call("PUT", "blob", framing, b"0123456789"), (200, b""), framing)
        self.assertEqual(client.call("HEAD", "blob", EMPTY), (200, b""))
        self.assertEqual(client.call("GET", "blob", {**EMPTY, "Range": "bytes=0-3"}), (206, b"0123"))
        self.assertEqual(client.call_presigned("GET", "blob", EMPTY), (200, b"0123456789"))
        self.assertEqual(client.call("PUT", "blob", EMPTY), (200, b""))
        self.assertEqual(client.call("DELETE", "blob", EMPTY), (204, b""))
        self.assertEqual(client.call("HEAD", "blob", EMPTY), (404, b""))

    def check_keys(self, client: Client) -> None:
        for key in ("a//b", "a/../b", "a b+c%2F;d?e#f\\\u00e4", "folder/"):
            self.assertEqual(client.call("PUT", key, {"Content-Length": "1"}, b"x"), (200, b""), key)
            self.assertEqual(client.call("GET", key, EMPTY), (200, b"x"), key)

    def check_contents(self, client: Client) -> None:
        """A proxy must neither limit the size of an object, nor unpack it."""
        packed = gzip.compress(os.urandom(3 << 20))
        headers = {"Content-Length": str(len(packed)), "Content-Encoding": "gzip", "Expect": "100-continue"}
        self.assertEqual(client.call("PUT", "packed", headers, packed), (200, b""))
        status, body = client.call("GET", "packed", EMPTY)
        self.assertEqual((status, hashlib.sha256(body).digest()), (200, hashlib.sha256(packed).digest()))


PAGE = """<body><script>
const image = new Image();
image.onerror = () => (document.body.textContent = "no image");
image.onload = () => fetch(image.src).then((response) => response.text()).then(
  (text) => (document.body.textContent = "length " + text.length),
  (error) => (document.body.textContent = error),
);
image.src = "URL";
</script>"""


class Browser(unittest.TestCase):
    def test_a_page_fetches_an_image_that_it_has_already_shown(self) -> None:
        image = b'<svg xmlns="http://www.w3.org/2000/svg" width="1" height="1"/>'
        S3.create_bucket(Bucket="public")
        S3.put_object(Bucket="public", Key="a.svg", Body=image, ContentType="image/svg+xml", CacheControl="max-age=600")
        statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::public/*"}
        S3.put_bucket_policy(Bucket="public", Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
        S3.put_bucket_cors(
            Bucket="public", CORSConfiguration={"CORSRules": [{"AllowedOrigins": ["*"], "AllowedMethods": ["GET"]}]}
        )

        shown = render(PAGE.replace("URL", f"{ENDPOINT}/public/a.svg"))
        self.assertIn(f"<body>length {len(image)}</body>", shown)


def render(page: str) -> str:
    """Serve a page from another origin than the store's, and return what Chromium has made of it."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory:
        Path(directory, "index.html").write_text(page)
        handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=directory)
        with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
            threading.Thread(target=server.serve_forever, daemon=True).start()
            command = [
                *("chromium", "--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-sync"),
                *("--disable-background-networking", "--disable-component-update", "--no-proxy-server"),
                "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
                *(["--no-sandbox"] if os.geteuid() == 0 else []),
                *(f"--user-data-dir={directory}/profile", "--virtual-time-budget=60000", "--dump-dom"),
                f"http://127.0.0.1:{server.server_port}/",
            ]
            try:
                return subprocess.run(command, capture_output=True, text=True, timeout=180, check=True).stdout
            finally:
                server.shutdown()


if __name__ == "__main__":
    unittest.main()
