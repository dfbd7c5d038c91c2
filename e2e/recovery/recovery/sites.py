"""Runs one site: its process, its directory and its CLI."""

import json
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from stat import S_ISREG
from typing import Any, NamedTuple

from harness.expect import TIMEOUT_SECONDS, Failure, expect, log, wait
from harness.process import run

from .s3 import ACCESS_KEY, S3, SECRET_KEY

# The documented exit codes of a result, and of a refused command. Any other one is a crash.
RESULT_CODES = (0, 1, 2)
REFUSED = 64
PANIC = re.compile(r"^.*panicked.*\n?.*", re.MULTILINE)


class Violation(Exception):
    """A promise was broken. Unlike a Failure, this ends a wait at once, because no later state makes up for it."""


class Answer(NamedTuple):
    site: str
    command: str
    code: int
    text: str

    def lines(self, verdict: str) -> list[str]:
        """Returns the lines that begin with this verdict."""
        return [line for line in self.text.splitlines() if line.startswith(f"{verdict}  ")]

    def data(self) -> Any:
        """Returns the JSON with which the output begins."""
        return json.JSONDecoder().raw_decode(self.text)[0]

    def __str__(self) -> str:
        return f"`isthmus {self.command}` at {self.site} exited with {self.code}:\n{self.text}"


class Site:
    # The words before the server's command.
    WRAPPER: tuple[str, ...] = ()
    HAS_BUNDLED_STORE = True
    CAN_RESTART = True

    def __init__(
        self, stack: ExitStack, binary: Path, directory: Path, environment: dict[str, str], *options: str
    ) -> None:
        self.name = directory.name
        self.has_lost_data = False
        self._stack = stack
        self._binary = binary
        self._directory = directory
        self._log = directory.with_suffix(".log")
        self._process: subprocess.Popen[bytes] | None = None
        self._is_frozen = False
        self._ports: dict[str, int] = {}
        keys = {"ISTHMUS_ACCESS_KEY": ACCESS_KEY, "ISTHMUS_SECRET_KEY": SECRET_KEY}
        logging = {name: os.environ[name] for name in ("ISTHMUS_LOG", "RUST_BACKTRACE") if name in os.environ}
        self._environment = {"HOME": str(directory.parent)} | keys | logging | environment
        stack.callback(self._end)
        self._create(*options)

    def _create(self, *options: str) -> None:
        self.start("--listen", "127.0.0.1:0", "--address", "127.0.0.1", *options)
        self._read_ports()

    def _read_ports(self) -> None:
        addresses = re.findall(r'(\w*listen): "[\d.]+:(\d+)', (self._directory / "site.yaml").read_text())
        self._ports = {key: int(port) for key, port in addresses}
        self.peer_port = self._ports["peer_listen"]
        self.s3 = S3(self._ports["s3_listen"])
        self.health_port = self.s3.port

    @property
    def pid(self) -> int:
        assert self._process
        return self._process.pid

    @property
    def is_awake(self) -> bool:
        return self._process is not None and not self._is_frozen

    def __str__(self) -> str:
        return self.name

    def start(self, *options: str) -> None:
        log(f"  $ isthmus serve {self} {shlex.join(options)}")
        with self._log.open("a") as output:
            self._process = subprocess.Popen(
                [*self.WRAPPER, self._binary, "serve", self.name, *options],
                cwd=self._directory.parent,
                env=self._environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        wait(f"{self} has started", self._answers, interval=0.1)

    def _answers(self) -> bool:
        """Tries the socket first, because starting the CLI costs far more."""
        self.check_process()
        with socket.socket(socket.AF_UNIX) as probe:
            is_listening = probe.connect_ex(str(self._directory / "admin.sock")) == 0
        return is_listening and self.ask("status").code in (0, 1)

    def kill(self) -> None:
        log(f"  {self} is killed")
        self.check_process()
        self._end()
        # A bound socket keeps the sites of concurrent seeds from choosing the port, but lets this site listen again.
        for port in self._ports.values():
            holder = self._stack.enter_context(socket.socket())
            holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            with suppress(OSError):
                holder.bind(("127.0.0.1", port))

    def restart_with(self, key: str, value: object) -> None:
        """Sets a key in the configuration of the store."""
        self.kill()
        file = self._directory / "site.yaml"
        setting = f"store:\n  {key}: {json.dumps(value)}\n"
        file.write_text(re.sub(rf"store:\n(  {key}: .*\n)?", setting, file.read_text(), count=1))
        self.start()

    def add_resource(self, kind: str, name: str, **spec: object) -> None:
        log(f"  {self} gets the {kind} {name}: {spec}")
        head = {"apiVersion": "replication.isthmus.dev/v1alpha1", "kind": kind, "metadata": {"name": name}}
        owner = {} if kind == "Peer" else {"siteRef": {"name": self.name}}
        self._write_rules(f"{name}.yaml", json.dumps(head | {"spec": {**owner, **spec}}))

    def add_secret(self, name: str, **values: str) -> None:
        folder = self._directory / "refs/secrets" / name
        folder.mkdir(parents=True)
        for key, value in values.items():
            (folder / key).write_text(value)

    def add_grant(self, peer: "Site", bucket: str) -> None:
        """Edits the Peer that the invitation has written."""
        log(f"  {self} lets {peer} write to {bucket}")
        name = f"peer-{peer}.yaml"
        text = (self._directory / "rules" / name).read_text()
        text, count = re.subn(r"inbound: \[", f"inbound: [{{bucket: {bucket}}}, ", text)
        expect(count == 1, f"{name} at {self} has no list of grants: {text}")
        self._write_rules(name, text)

    def _write_rules(self, name: str, text: str) -> None:
        """The site must not read half of the file."""
        draft = self._directory / name
        draft.write_text(text)
        draft.rename(self._directory / "rules" / name)

    def _end(self) -> None:
        if self._process:
            self._process.kill()
            self._process.wait()
            self._process = None

    def check_process(self) -> None:
        """Fails if the site has logged a panic, or has ended by itself."""
        text = self._log.read_text(errors="replace")
        if panic := PANIC.search(text):
            raise Violation(f"{self} panicked: {panic[0]}")
        if self._process and (code := self._process.poll()) is not None:
            raise Violation(f"{self} exited with {code}: {text[-1000:]}")

    def ask(self, command: str) -> Answer:
        """Runs a command of the CLI, and records its output in commands.log."""
        self.check_process()
        began = time.monotonic()
        try:
            result = subprocess.run(
                [self._binary, *shlex.split(command)],
                cwd=self._directory.parent,
                env=self._environment | {"ISTHMUS_SITE": self.name},
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                timeout=TIMEOUT_SECONDS,
            )
        except subprocess.TimeoutExpired as error:
            raise Violation(f"`isthmus {command}` at {self} did not end in {TIMEOUT_SECONDS} s") from error
        answer = Answer(self.name, command, result.returncode, (result.stdout + result.stderr).strip())
        with self._directory.with_name("commands.log").open("a") as commands:
            commands.write(f"{time.strftime('%H:%M:%S')} After {time.monotonic() - began:.1f} s, {answer}\n\n")
        if answer.code not in (*RESULT_CODES, REFUSED) or PANIC.search(result.stderr):
            raise Violation(str(answer))
        return answer

    @contextmanager
    def running(self, command: str) -> Iterator[subprocess.Popen[bytes]]:
        """Runs a command beside the body, and ends it afterwards. Its output goes to the site's log."""
        self.announce(f"{command} &")
        with self._log.open("a") as output:
            process = subprocess.Popen(
                [self._binary, *shlex.split(command)],
                cwd=self._directory.parent,
                env=self._environment | {"ISTHMUS_SITE": self.name},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )
        with process, ExitStack() as stack:
            stack.callback(process.kill)
            yield process

    def until_succeeds(self, command: str, timeout_seconds: float = TIMEOUT_SECONDS) -> Answer:
        """Repeats a command until it exits with 0."""

        def attempt() -> Answer:
            answer = self.ask(command)
            expect(answer.code == 0, str(answer))
            return answer

        return wait(f"`isthmus {command}` succeeds at {self}", attempt, timeout_seconds, interval=1)

    def until_ready_to_switch(self) -> None:
        """Waits until the last change of roles is finished, and every member answers and could serve clients."""

        def check() -> bool:
            for group in self.report("failover status"):
                is_at_rest = group["is_settled"] and not group["switch"]
                can_all_serve = all(it["line"] == "connected" and not it["obstacle"] for it in group["members"])
                expect(is_at_rest and can_all_serve, str(group))
            return True

        wait(f"{self} is ready for a switch", check, interval=1)

    def confirm_role(self) -> None:
        """A member that restarts or pauses while another is down needs this. The command is refused if it does not."""
        self.announce("failover confirm")
        self.ask("failover confirm")

    def change_roles(self, command: str) -> None:
        """Runs a failover command, which must succeed at the first attempt."""
        answer = self.do(command)
        if answer.code != 0:
            raise Violation(str(answer))

    def report(self, command: str) -> Any:
        """Returns a command's JSON output."""
        answer = self.ask(f"{command} -o json")
        expect(answer.code in (0, 1), str(answer))
        return answer.data()

    def announce(self, command: str) -> None:
        """Adds a command to the history."""
        log(f"  {self}$ isthmus {re.sub(r'isthmus1-[^ ]+', 'TOKEN', command)}")

    def do(self, command: str) -> Answer:
        """Runs a command that changes something. It may leave work unfinished, but must not be refused."""
        self.announce(command)
        answer = self.ask(command)
        if answer.code not in (0, 1):
            raise Violation(str(answer))
        return answer

    @contextmanager
    def frozen(self) -> Iterator[None]:
        assert self._process
        log(f"  {self} freezes")
        self._process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self._process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        self._is_frozen = True
        yield
        self._is_frozen = False
        log(f"  {self} continues")
        self._process.send_signal(signal.SIGCONT)

    def snapshot(self) -> Path:
        """Copies the running site's directory as it is at one moment, like the snapshot of a virtual machine."""
        log(f"  a snapshot of {self} is taken")
        copy = self._directory.with_suffix(".snapshot")
        with self.frozen():
            run("cp", "-a", "--sparse=always", self._directory, copy)
        return copy

    def restore(self, snapshot: Path) -> None:
        self.destroy()
        log(f"  the snapshot of {self} is restored")
        snapshot.rename(self._directory)
        self.start()

    def wipe(self, loses_journal: bool, is_declared: bool = True) -> None:
        """Restarts the site on empty drives. Unless the loss is declared, the site must find it out by itself."""
        if self._process:
            self.kill()
        self.has_lost_data = True
        log(f"  {self} loses its drives{' and its journal' if loses_journal else ''}")
        for drive in list((self._directory / "drives").iterdir()):
            shutil.rmtree(drive)
            drive.mkdir()
        if loses_journal:
            for file in self._directory.glob("journal.sqlite*"):
                file.unlink()
        self.start(*(["--new-store"] if is_declared else []))

    def replace(self, *options: str) -> None:
        """Destroys the site, and creates a new one with its name and its addresses."""
        ports = self._ports
        self.destroy()
        self._create(*options)
        self.kill()
        moves = {str(port): str(ports[key]) for key, port in self._ports.items()}
        for file in (self._directory / "site.yaml", self._directory / "rules/site.yaml"):
            file.write_text(re.sub(r"(?<=:)\d+", lambda port: moves.get(port[0], port[0]), file.read_text()))
        self._read_ports()
        self.start(*options)

    def destroy(self) -> None:
        """Leaves nothing of the site but its log."""
        if self._process:
            self.kill()
        self.has_lost_data = True
        shutil.rmtree(self._directory)

    def files_with(self, data: bytes) -> list[Path]:
        """Searches the drives, the journal and every other file of the site."""
        found = []
        for folder, _, names in os.walk(self._directory):
            for file in (Path(folder, name) for name in names):
                # A site that removes a file may have moved its bytes to one that this search misses.
                try:
                    if S_ISREG(file.stat().st_mode) and data in file.read_bytes():
                        found.append(file)
                except FileNotFoundError as error:
                    raise Failure(f"{file} has disappeared during the search") from error
        return found


class SmallSite(Site):
    """A site whose drives are on a small file system. Only its process has that mounted, so it cannot restart."""

    WRAPPER = ("unshare", "-rm", "sh", "-ec", 'mkdir -p disk; mount -t tmpfs -o size=512m tmpfs disk; exec "$@"', "-")
    CAN_RESTART = False

    def start(self, *options: str) -> None:
        super().start(*options, "--drives", f"{self._directory.parent}/disk/{{0...3}}")

    @contextmanager
    def full(self, except_bytes: int = 0) -> Iterator[None]:
        assert self._process
        log(f"  the disk of {self} fills up")
        ballast = Path(f"/proc/{self._process.pid}/cwd/disk/ballast")
        with ballast.open("wb", buffering=0) as file, suppress(OSError):
            for _ in range(512):
                file.write(bytes(1 << 20))
        os.truncate(ballast, ballast.stat().st_size - except_bytes)
        yield
        log(f"  the disk of {self} has room again")
        ballast.unlink()
