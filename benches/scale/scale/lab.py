"""Provides the machines of one run: network namespaces on a bridge, with one server each."""

import re
import shutil
import signal
import socket
import time
from contextlib import ExitStack, closing
from os import getpid
from pathlib import Path
from tempfile import TemporaryDirectory

from harness.expect import expect, log, wait
from harness.process import run
from wan.host import Host

# Connections come from the first address unless they choose another.
CLIENT_ADDRESSES = [f"192.0.2.{number}" for number in range(200, 211)]


def create_bridge() -> None:
    expect(len(socket.if_nameindex()) == 1, "the benchmark needs private namespaces; start it with `just scale`")
    run("mount", "-t", "tmpfs", "tmpfs", "/run")
    run("ip", "netns", "attach", "harness", str(getpid()))
    run("ip", "link", "add", "name", "br0", "address", "02:00:00:00:00:fe", "up", "type", "bridge")
    for address in CLIENT_ADDRESSES:
        run("ip", "address", "add", f"{address}/24", "dev", "br0")


class Machine(Host):
    def __init__(self, name: str, number: int, data: Path, logs: Path) -> None:
        super().__init__(name, f"192.0.2.{number}", data, logs)
        self.data.mkdir()
        run(*f"ip link add name {name} up master br0 type veth peer name eth0 netns {name}".split())
        # The next run uses the same addresses, and the bridge remembers its neighbours.
        self.ip(f"link set eth0 address 02:00:00:00:00:{number:02x} up")
        self.ip(f"address add {self.address}/24 dev eth0")

    def start(self, *command: str | Path) -> None:
        """Starts the server. The kernel kills it when the calling thread ends."""
        self.spawn("setpriv", "--pdeathsig", "KILL", *command)

    def stop(self, number: signal.Signals = signal.SIGTERM) -> None:
        server = self._processes[0]
        server.send_signal(number)
        wait(f"{self.name} exits", lambda: server.poll() is not None, interval=0.02)
        self._processes.clear()

    @property
    def pid(self) -> int:
        return self._processes[0].pid

    def resident_kib(self) -> int:
        self.check_processes()
        return int(re.findall(r"VmRSS:\s+(\d+)", Path(f"/proc/{self.pid}/status").read_text())[0])

    def close(self) -> None:
        run("ip", "link", "delete", self.name)
        super().close()


class Lab(ExitStack):
    """Owns the machines and their data, and removes both on exit."""

    def __init__(self, data: Path, logs: Path) -> None:
        super().__init__()
        shutil.rmtree(logs, ignore_errors=True)
        logs.mkdir(parents=True)
        self.data = Path(self.enter_context(TemporaryDirectory(prefix="isthmus-scale-", dir=data.resolve())))
        self._logs = logs
        self._machines: list[Machine] = []

    def add_machine(self, name: str) -> Machine:
        machine = self.enter_context(closing(Machine(name, len(self._machines) + 1, self.data, self._logs)))
        self._machines.append(machine)
        return machine

    def print_processes(self) -> None:
        for machine in self._machines:
            log(f"  {machine.name}: process {machine.pid}, directory {machine.data}")

    def hold(self, seconds: float) -> None:
        if seconds:
            self.print_processes()
            log(f"  Holding for {seconds:g} s.")
            time.sleep(seconds)
