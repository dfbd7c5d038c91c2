"""Runs .ci/run in a small repository, with programs that only record their calls, and a stand-in for a test binary."""

import json
import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
REAL = (".ci/run", ".ci/common.sh", ".ci/slow_tests.py", ".ci/ignored_tests.py", "bin/check", ".gitignore")
RECORDERS = (
    *(".ci/install", ".ci/lint", ".ci/fixtures", "bin/api-check", "target/linters/bin/cargo-deny"),
    *("e2e/recovery/run.sh", "e2e/recovery/external.sh", "e2e/recovery/applications.sh", "target/instructions-1"),
    *("e2e/recovery/outages.sh", "target/python/bin/python"),
)
RECORDER = '#!/bin/sh\necho "${0##*/} $*" >>target/calls\n[ "${0##*/}" != "$FAILING" ]'
CARGO = """#!/bin/sh
case $* in
  *--bench*) echo '{"executable":"target/instructions-1"}' ;;
  *--no-run*) cat target/messages; [ "$FAILING" != build ] ;;
esac
"""
TEST_BINARY = """#!/bin/sh
case $1 in
  --list) printf '%s: test\\n' owner::a sites::b sites::c sites::d ;;
  --exact) printf 'test %s ... ignored, %s\\n' owner::a slow sites::b slow sites::c 'needs X' sites::d 'release: X' ;;
  *) echo "test $4" >>target/calls; [ "$4" != "$FAILING" ] && echo 'test result: ok. 1 passed' ;;
esac
"""


class Run(unittest.TestCase):
    def setUp(self) -> None:
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        for name in REAL:
            shutil.copy(ROOT / name, self.write(name, ""))
        programs = dict.fromkeys(RECORDERS, RECORDER) | {"target/cargo": CARGO, "target/system": TEST_BINARY}
        for name, text in programs.items():
            self.write(name, text).chmod(0o755)
        message = {
            "executable": f"{self.root}/target/system",
            "manifest_path": str(self.write("Cargo.toml", '[package]\nname = "isthmus"')),
            "profile": {"test": True},
            "target": {"name": "system", "kind": ["test"]},
        }
        self.write("target/messages", json.dumps(message))
        self.environment = {
            "PATH": f"{self.root}/target:{os.environ['PATH']}",
            "CARGO_TARGET_DIR": "target",
            "ISTHMUS_CI_CACHE": "target/cache",
        }
        self.git("init -q")
        self.first = self.commit("README.md")

    def write(self, name: str, text: str) -> Path:
        file = self.root / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        return file

    def git(self, arguments: str) -> str:
        command = ["git", "-c", "user.name=test", "-c", "user.email=test@example.com", *arguments.split()]
        return subprocess.check_output(command, cwd=self.root, env=self.environment, text=True).strip()

    def commit(self, name: str) -> str:
        self.write(name, "new")
        self.git("add .")
        self.git("commit -qm change")
        return self.git("rev-parse HEAD")

    def ci(self, arguments: str = "", code: int = 0, **variables: str) -> str:
        """Return the summary."""
        self.write("target/calls", "")
        command = ["bash", f"{self.root}/.ci/run", *arguments.split()]
        ended = subprocess.run(command, env=self.environment | variables, capture_output=True, text=True)
        self.assertEqual(ended.returncode, code, ended.stdout + ended.stderr)
        return ended.stdout.partition("== summary")[2]

    def calls(self, program: str) -> list[str]:
        lines = (self.root / "target/calls").read_text().splitlines()
        return [line.partition(" ")[2] for line in lines if line.startswith(f"{program} ")]

    def base(self) -> str:
        return (self.root / "target/cache/history/commit").read_text().strip()

    def test_the_last_commit_that_passed_is_the_base(self) -> None:
        summary = self.ci()
        self.assertIn("The base of the change is unknown", summary)
        self.assertIn("\n3 passed, 0 failed\n", summary)
        self.commit("src/journal/src/lib.rs")
        self.assertIn("\n2 passed, 1 failed\n", self.ci(code=1, FAILING="sites::b"))
        last = self.commit("justfile")
        summary = self.ci()
        self.assertIn(f"Files changed since {self.first}: 2. Slow tests that they select: 1.", summary)
        self.assertIn("in an earlier run: 1.", summary)
        self.assertEqual(self.calls("test")[-1], "sites::c")
        self.assertEqual(self.base(), last)

    def test_a_run_that_has_not_checked_the_whole_change_keeps_the_base(self) -> None:
        self.ci()
        last = self.commit("src/journal/src/lib.rs")
        self.ci("format")
        self.assertIn("Slow tests that they select: 0.", self.ci(ISTHMUS_CI_BASE=last))
        self.assertNotIn("passed, ", self.ci(code=1, FAILING="build"))
        self.write("README.md", "uncommitted")
        self.ci()
        self.assertEqual(self.base(), self.first)

    def test_a_base_that_git_does_not_know_leaves_the_rotation(self) -> None:
        self.assertIn("The base of the change is unknown", self.ci("build slow", ISTHMUS_CI_BASE="0" * 40))
        self.assertEqual(len(self.calls("test")), 3)

    def test_the_recovery_seeds_take_turns_and_one_that_fails_is_repeated(self) -> None:
        self.assertIn("LEFT OUT: the recovery seeds", self.ci("recovery", code=1, FAILING="run.sh"))
        failed, passed = self.calls("run.sh"), []
        for _ in range(17):
            self.ci("recovery")
            passed += self.calls("run.sh")
        self.assertEqual(passed[:1], failed)
        seeds = [*range(1, 9), 10, *range(12, 16), 17, 19, 27, 29]
        self.assertCountEqual([int(call.split()[1]) for call in passed], seeds)

    def test_all_leaves_nothing_out(self) -> None:
        summary = self.ci("--all")
        self.assertNotIn("LEFT OUT", summary)
        self.assertIn("Ran 3 of 3 slow tests, with 3 selected ones.", summary)
        jobs = f"--jobs {len(os.sched_getaffinity(0))}"
        recovery_seeds = "1 2 6 3 4 8 5 7 10 13 15 12 17 19 14 27 29"
        self.assertEqual(self.calls("run.sh"), [f"target/debug/isthmus {recovery_seeds} {jobs}"])
        outage_seeds = " ".join(map(str, range(1, 27)))
        self.assertEqual(self.calls("outages.sh"), [f"target/debug/isthmus {outage_seeds} {jobs}"])

    def test_a_step_that_fails_in_the_background_fails_the_run(self) -> None:
        self.assertRegex(self.ci(code=1, FAILING="fixtures"), r"fixtures +FAILED")

    def test_the_shards_run_each_test_once(self) -> None:
        tests = []
        for number in (1, 2):
            self.assertIn(f"outside the shard {number}/2", self.ci(f"build slow --all --shard={number}/2"))
            tests += self.calls("test")
        self.assertCountEqual(tests, ["owner::a", "sites::b", "sites::c"])

    def test_bad_input_is_refused(self) -> None:
        self.ci("--everything", code=64)
        self.ci(code=64, ISTHMUS_CI_MINUTES="soon")
        self.assertIn("invalid shard value", self.ci("slow --shard=3/2", code=1))

    def test_the_hosted_workflow_has_every_step(self) -> None:
        workflow = (ROOT / ".github/workflows/ci.yaml").read_text().splitlines()
        words = {word for line in workflow if line.lstrip().startswith("- ") for word in line.split()}
        steps = (ROOT / ".ci/run").read_text().partition("\nSTEPS=(")[2].partition(")")[0].split()
        # The workflow's set-up calls .ci/install itself.
        self.assertEqual(set(steps) - words, {"install"})
