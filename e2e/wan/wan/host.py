"""Runs programs and opens sockets in a network namespace."""

import ctypes
import os
import re
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from harness.expect import expect
from harness.process import run

LIBC = ctypes.CDLL(None)
SOCKET_TIMEOUT_SECONDS = 120


def cpu_seconds(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def move_thread(namespace: str) -> None:
    with Path("/run/netns", namespace).open() as file:
        expect(LIBC.setns(file.fileno(), 0) == 0, f"cannot enter the network namespace {namespace}")


def claim_namespaces() -> None:
    is_private = os.getpid() == 1 and len(socket.if_nameindex()) == 1
    expect(is_private, "the benchmark needs private namespaces; start it with `just wan`")
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    run("ip", "netns", "attach", "harness", "1")


class Host:
    def __init__(self, name: str, address: str, data: Path, logs: Path) -> None:
        self.name = name
        self.address = address
        self.endpoint = f"http://{address}:9000"
        self.data = data / name
        self._log = logs / f"{name}.log"
        self._processes: list[subprocess.Popen[bytes]] = []
        run("ip", "netns", "add", name)
        self.ip("link set lo up")
        self.ip(f"address add {address}/32 dev lo")

    def ip(self, command: str) -> None:
        run("ip", "-n", self.name, *command.split())

    def run(self, *command: str | Path) -> str:
        return run("ip", "netns", "exec", self.name, *command)

    def spawn(self, *command: str | Path) -> None:
        with self._log.open("ab") as log, self.entered():
            self._processes.append(subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log))

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Moves the calling thread to this host. What it opens meanwhile stays there."""
        move_thread(self.name)
        try:
            yield
        finally:
            move_thread("harness")

    def connect(self, port: int) -> socket.socket:
        with self.entered():
            stream = socket.create_connection(("127.0.0.1", port), SOCKET_TIMEOUT_SECONDS)
        stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return stream

    def check_processes(self) -> None:
        """Fails if a process has failed. Processes are not reaped, so that their CPU time stays readable."""
        for process in self._processes:
            ended = os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT)
            expect(not ended or ended.si_status == 0, f"a process has failed; see {self._log}")

    def cpu_seconds(self) -> float:
        return sum(cpu_seconds(process.pid) for process in self._processes)

    def peak_mib(self) -> int:
        status = "".join(Path(f"/proc/{process.pid}/status").read_text() for process in self._processes)
        return sum(map(int, re.findall(r"VmHWM:\s+(\d+)", status))) // 1024

    def connections_to(self, other: "Host") -> int:
        with self.entered():
            return len(run("ss", "-Htn", "state", "established", "dst", other.address).splitlines())

    def kill(self) -> None:
        while self._processes:
            process = self._processes.pop()
            process.kill()
            process.wait()

    def close(self) -> None:
        self.kill()
        run("ip", "netns", "delete", self.name)
