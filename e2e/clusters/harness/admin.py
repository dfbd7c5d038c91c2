"""Reaches a site's console and admin API as a browser, `mc` and the CLI do."""

import json
import re
import ssl
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from http.cookies import SimpleCookie
from pathlib import Path
from urllib.parse import urlencode

import botocore.credentials
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest

from .expect import Failure, expect, wait
from .images import Build
from .kube import Json
from .process import run
from .s3 import Credentials
from .site import Site

CONSOLE_PORT = 9080
CONSOLE = f"isthmus-console.isthmus.svc:{CONSOLE_PORT}"
# The console presents the S3 certificate.
CERTIFICATE_NAME = "isthmus-s3.isthmus.svc"


@contextmanager
def forwarded(site: Site, target: str, port: int) -> Iterator[str]:
    """Runs `kubectl port-forward`, and yields its local address."""
    command = ("kubectl", "--context", site.kube.context, "-n", site.kube.name, "port-forward", target, f":{port}")
    with tempfile.NamedTemporaryFile() as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            output = Path(log.name)
            yield wait("the port is forwarded", lambda: re.search(r"from (127\S+)", output.read_text()), interval=0.2)[
                1
            ]
        finally:
            process.terminate()


class Browser:
    """Keeps the console's cookies. Requests go through the proxy pod to the Service, unless they name an address."""

    def __init__(self, site: Site) -> None:
        self._site = site
        self._tls = ssl.create_default_context(cadata=site.kube.secret("isthmus-s3-tls")["ca.crt"])
        self._cookies = SimpleCookie()

    def request(self, path: str, form: dict[str, str] | None = None, address: str = "") -> tuple[int, str]:
        headers = {"Cookie": "; ".join(f"{name}={cookie.value}" for name, cookie in self._cookies.items())}
        if form:
            headers |= {"Content-Type": "application/x-www-form-urlencoded", "Origin": f"https://{address or CONSOLE}"}
        try:
            with closing(HTTPConnection(address or self._site.cluster.proxy, timeout=60)) as connection:
                if not address:
                    connection.set_tunnel(CONSOLE)
                connection.connect()
                connection.sock = self._tls.wrap_socket(connection.sock, server_hostname=CERTIFICATE_NAME)
                connection.request("POST" if form else "GET", path, urlencode(form) if form else None, headers)
                response = connection.getresponse()
                for cookie in response.headers.get_all("Set-Cookie", []):
                    self._cookies.load(cookie)
                return response.status, response.read().decode()
        except (OSError, HTTPException) as error:
            raise Failure(f"cannot request {path} from the console: {error}") from error

    def page(self, path: str, text: str, address: str = "") -> str:
        """Waits until a page shows a text, and returns the page."""

        def probe() -> str:
            status, page = self.request(path, address=address)
            expect(status == 200 and text in page, f"the status is {status}:\n{page[-3000:]}")
            return page

        return wait(f"the console's page {path} shows {text!r}", probe)

    def log_in(self, credentials: Credentials) -> None:
        csrf = re.findall(r'name="csrf" value="([^"]+)"', self.page("/login", "csrf"))[0]
        form = {"csrf": csrf, "access_key": credentials.access_key, "secret_key": credentials.secret_key}
        status, page = self.request("/login", form)
        expect(status == 303, f"the login gave status {status}:\n{page[-3000:]}")


class Workstation:
    """Runs `mc` and the CLI outside the cluster with one user's keys. The alias for `mc` is `site`."""

    def __init__(self, site: Site, credentials: Credentials, target: str = "service/isthmus-s3") -> None:
        self._site = site
        self._keys = credentials
        self._target = target

    def mc(self, *arguments: str) -> str:
        with forwarded(self._site, self._target, 9000) as address:
            alias = f"MC_HOST_site=https://{self._keys.access_key}:{self._keys.secret_key}@{address}"
            program = ("mc", "--config-dir", self._site.directory / "mc")
            return run("env", alias, f"SSL_CERT_FILE={self._site.ca_file}", *program, *arguments)

    def isthmus(self, *arguments: str) -> str:
        keys = (f"ISTHMUS_ACCESS_KEY={self._keys.access_key}", f"ISTHMUS_SECRET_KEY={self._keys.secret_key}")
        with forwarded(self._site, self._target, 9000) as address:
            command = (str(Build("current").binary), *arguments, "--site", f"https://{address}")
            return run("env", *keys, f"AWS_CA_BUNDLE={self._site.ca_file}", *command)

    def request(self, method: str, route: str, body: Json | None = None) -> str:
        """Sends a signed request to the admin API, and returns the body of its answer."""
        path = f"/_isthmus/admin/v1{route}"
        data = json.dumps(body).encode() if body else b""
        tls = ssl.create_default_context(cafile=self._site.ca_file)
        with forwarded(self._site, self._target, 9000) as address:
            request = AWSRequest(method, f"https://{address}{path}", {"Content-Type": "application/json"}, data)
            S3SigV4Auth(botocore.credentials.Credentials(*self._keys), "s3", "us-east-1").add_auth(request)
            with closing(HTTPSConnection(address, timeout=120, context=tls)) as connection:
                connection.request(method, path, data, dict(request.headers.items()))
                response = connection.getresponse()
                answer = response.read().decode()
        expect(response.status == 200, f"{method} {route} gave status {response.status}: {answer}")
        return answer
