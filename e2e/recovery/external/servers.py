"""Runs MinIO, PostgreSQL and HAProxy until their ExitStack ends."""

import os
import re
import shutil
import subprocess
import tempfile
from collections import Counter
from contextlib import ExitStack
from pathlib import Path
from urllib.request import urlopen

from harness.expect import wait
from harness.process import run
from recovery.network import reserve_port
from recovery.s3 import ACCESS_KEY, S3, SECRET_KEY


def spawn(stack: ExitStack, log: Path, *command: str | Path) -> int:
    with log.open("a") as output:
        process = stack.enter_context(subprocess.Popen(command, stdout=output, stderr=output))
    stack.callback(process.kill)
    return process.pid


class Minio:
    SETTINGS = ("UPDATE=off", "BROWSER=off", "CI_CD=on", "PROMETHEUS_AUTH_TYPE=public")

    def __init__(self, stack: ExitStack, directory: Path) -> None:
        self.s3 = S3(reserve_port(stack))
        settings = (f"ROOT_USER={ACCESS_KEY}", f"ROOT_PASSWORD={SECRET_KEY}", *self.SETTINGS)
        environment = ("env", f"HOME={directory.parent}", *(f"MINIO_{setting}" for setting in settings))
        command = ("minio", "server", "--address", f"127.0.0.1:{self.s3.port}", directory)
        self.pid = spawn(stack, directory.with_suffix(".log"), *environment, *command)
        wait("MinIO has started", lambda: self.s3.buckets() is not None, interval=0.2)

    def requests(self) -> Counter[str]:
        """Counts the requests so far, by operation."""
        with urlopen(f"{self.s3.url}/minio/v2/metrics/cluster", timeout=60) as response:
            found = re.findall(r'minio_s3_requests_total\{api="(\w+)".*\} (\S+)', response.read().decode())
        return Counter({name: int(float(count)) for name, count in found})


def postgres(stack: ExitStack) -> str:
    """Returns the URL of a new database."""
    directory = stack.enter_context(tempfile.TemporaryDirectory())
    programs = max(Path("/usr/lib/postgresql").glob("*/bin"))
    owner = ["env", "-C", directory]
    # PostgreSQL refuses to run as root.
    if os.getuid() == 0:
        shutil.chown(directory, "postgres")
        owner += ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"]
    port = reserve_port(stack)
    run(*owner, programs / "initdb", "data", "-U", "postgres", "--no-sync")
    stack.callback(run, *owner, programs / "pg_ctl", "stop", "-D", "data", "-m", "immediate", check=False)
    options = f"-h 127.0.0.1 -p {port} -k {directory} -c fsync=off"
    run(*owner, programs / "pg_ctl", "start", "-D", "data", "-l", "log", "-o", options)
    return f"postgres://postgres@127.0.0.1:{port}/postgres"


def service(stack: ExitStack, directory: Path, ports: list[int]) -> int:
    """Returns a port whose connections go to each of the others in turn, like those of a Kubernetes Service."""
    port = reserve_port(stack)
    lines = ["global", "maxconn 200", "listen service", f"bind 127.0.0.1:{port}", "option redispatch 1"]
    lines += ["timeout connect 5s", "timeout client 1h", "timeout server 1h"]
    lines += [f"server s{target} 127.0.0.1:{target}" for target in ports]
    file = directory / f"service-{port}.cfg"
    file.write_text("\n".join(lines) + "\n")
    spawn(stack, file.with_suffix(".log"), "haproxy", "-db", "-f", file)
    return port
