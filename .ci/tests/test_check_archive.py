"""Checks the limit that bin/check-archive sets for the size of the binary."""

import re
import subprocess
import tarfile
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]


class CheckArchive(unittest.TestCase):
    def test_a_binary_is_too_large_once_it_has_grown_by_a_tenth(self) -> None:
        root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        script = (ROOT / "bin/check-archive").read_text()
        (root / "check").write_text(re.sub(r"(?m)^RECORDED_BYTES=\d+$", "RECORDED_BYTES=1000", script))
        for size, is_too_large in ((1099, False), (1100, True)):
            (root / "isthmus").write_bytes(bytes(size))
            with tarfile.open(root / "release.tar.gz", "w:gz") as archive:
                archive.add(root / "isthmus", "release/isthmus")
            # The smaller file fails the next check, because it is not a program.
            ended = subprocess.run(["bash", root / "check", root / "release.tar.gz"], capture_output=True, text=True)
            self.assertEqual(ended.returncode, 1)
            self.assertEqual("a tenth more" in ended.stderr, is_too_large, ended.stderr)
