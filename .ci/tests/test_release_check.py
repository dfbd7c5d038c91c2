"""Runs bin/release-check in a small repository, with a `just` that only records its calls."""

import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


class ReleaseCheck(unittest.TestCase):
    def setUp(self) -> None:
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        for name in ("bin/release-check", ".ci/common.sh", "e2e/clusters/harness/images.py", ".gitignore"):
            shutil.copy(ROOT / name, self.write(name, ""))
        self.write(".ci/install", "#!/bin/sh").chmod(0o755)
        self.write("target/just", '#!/bin/sh\necho "$1" >>target/calls\neval "$EFFECT"').chmod(0o755)
        self.write("tests/manual.rs", 'read("docs/tested.md")')
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("GIT_")}
        self.environment |= {"PATH": f"{self.root}/target:{os.environ['PATH']}", "CARGO_TARGET_DIR": "target"}
        subprocess.check_call("git init -q && git add .", shell=True, cwd=self.root, env=self.environment)

    def write(self, name: str, text: str) -> Path:
        file = self.root / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        return file

    def check(self, arguments: str, effect: str = "") -> tuple[int, list[str]]:
        """Return the exit code and the recipes that ran."""
        calls = self.write("target/calls", "")
        command = [f"{self.root}/bin/release-check", *arguments.split()]
        ended = subprocess.run(command, env=self.environment | {"EFFECT": effect}, capture_output=True)
        return ended.returncode, calls.read_text().split()

    def test_a_step_is_repeated_only_if_its_inputs_changed(self) -> None:
        for file, expected in [
            ("src/lib.rs", ["fuzz", "nodes"]),
            ("README.md", []),
            ("docs/other.md", []),
            ("docs/tested.md", ["fuzz"]),
            ("tests/new.rs", ["fuzz"]),
            ("e2e/nodes/new.py", ["nodes"]),
            ("src/embedded.md", ["fuzz", "nodes"]),
        ]:
            self.write(file, "new")
            self.assertEqual(self.check("fuzz nodes"), (0, expected), file)
        self.assertEqual(self.check("--again fuzz"), (0, ["fuzz"]))

    def test_a_failed_step_stops_no_other_and_is_repeated(self) -> None:
        self.assertEqual(self.check("fuzz nodes", '[ "$1" = nodes ]'), (1, ["fuzz", "nodes"]))
        self.assertEqual(self.check("--status fuzz nodes"), (1, []))
        self.assertEqual(self.check("fuzz nodes"), (0, ["fuzz"]))
        self.assertEqual(self.check("--status"), (1, []))

    def test_a_result_does_not_count_if_an_input_changed_during_the_step(self) -> None:
        self.assertEqual(self.check("fuzz", "touch new.rs"), (1, ["fuzz"]))
        (self.root / "new.rs").unlink()
        self.assertEqual(self.check("fuzz", "touch README.md"), (0, ["fuzz"]))

    def test_all_of_ci_runs_again_after_any_change(self) -> None:
        self.write(".ci/run", 'echo "$1" >>target/calls')
        self.assertEqual(self.check("ci"), (0, ["--all"]))
        self.assertEqual(self.check("ci"), (0, []))
        self.write("docs/other.md", "new")
        self.assertEqual(self.check("ci"), (0, ["--all"]))

    def test_every_step_is_either_default_or_scheduled(self) -> None:
        script = self.root / "bin/release-check"
        listed = "".join(
            subprocess.check_output([script, "--list", *more], text=True) for more in ([], ["--scheduled"])
        )
        defined = [line.partition("(")[0] for line in script.read_text().splitlines() if line.startswith("step_")]
        self.assertCountEqual([f"step_{name.replace('-', '_')}" for name in listed.split()], defined)
        self.assertEqual(self.check("unknown"), (64, []))
