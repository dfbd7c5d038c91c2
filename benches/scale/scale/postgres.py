"""Runs a PostgreSQL server with default settings for a site's journal."""

import os
import shutil
import signal
from contextlib import suppress
from functools import partial
from pathlib import Path

from harness.expect import Failure, wait
from harness.process import run

from .lab import Lab

# PostgreSQL refuses to run as root. A change of user resets the signal for the parent's death.
AS_POSTGRES = ("setpriv", "--reuid", "postgres", "--regid", "postgres", "--clear-groups", "--pdeathsig", "QUIT")


def find_programs() -> Path:
    if initdb := shutil.which("initdb") or max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None):
        return Path(initdb).resolve().parent
    raise Failure("cannot find initdb; install PostgreSQL")


class Postgres:
    def __init__(self, lab: Lab, name: str) -> None:
        programs = find_programs()
        self._machine = machine = lab.add_machine(name)
        self.url = f"postgres://postgres@{machine.address}:5432/postgres"
        lab.data.chmod(0o711)
        shutil.chown(machine.data, "postgres")
        run(*AS_POSTGRES, programs / "initdb", "--no-sync", "--locale", "C", "--encoding", "UTF8", machine.data)
        (machine.data / "pg_hba.conf").write_text("host all all samenet trust\n")
        machine.spawn(*AS_POSTGRES, programs / "postgres", "-D", machine.data, "-h", machine.address, "-k", "")
        lab.callback(machine.stop, signal.SIGQUIT)
        wait("PostgreSQL is ready", partial(run, programs / "pg_isready", "-d", self.url), 60, 0.1)

    def cpu_seconds(self) -> float:
        """Adds up the server, its running children and those that have ended."""
        ticks = 0
        for stat in Path("/proc").glob("[0-9]*/stat"):
            with suppress(FileNotFoundError, ProcessLookupError):
                fields = stat.read_text().rpartition(")")[2].split()
                if str(self._machine.pid) in (stat.parent.name, fields[1]):
                    ticks += sum(map(int, fields[11:15]))
        return ticks / os.sysconf("SC_CLK_TCK")
