"""Runs HAProxy with the shipped configuration."""

import os
import re
import socket
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from harness.paths import REPOSITORY

from .sites import Site


@contextmanager
def haproxy(directory: Path, sites: Sequence[Site]) -> Iterator[int]:
    """Yields the balancer's port. A third site gets its lines as the file's comment says."""
    shipped = (REPOSITORY / "manifests/haproxy/haproxy.cfg").read_text()
    further = "".join(f'    server site{at} "${{ISTHMUS_SITE_{at}}}"\n' for at in range(3, len(sites) + 1))
    file = directory / "haproxy.cfg"
    file.write_text(re.sub(r"(    server site2 .*\n)", rf"\1{further}", shipped))

    with ExitStack() as stack:
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        addresses = {f"ISTHMUS_SITE_{at}": f"127.0.0.1:{site.s3.port}" for at, site in enumerate(sites, 1)}
        process = subprocess.Popen(
            ["haproxy", "-db", "-f", file],
            env=os.environ | addresses | {"ISTHMUS_LISTEN": f"fd@{listener.fileno()}"},
            pass_fds=[listener.fileno()],
            stdout=stack.enter_context((directory / "haproxy.log").open("a")),
            stderr=subprocess.STDOUT,
        )
        stack.enter_context(process)
        stack.callback(process.kill)
        yield listener.getsockname()[1]
