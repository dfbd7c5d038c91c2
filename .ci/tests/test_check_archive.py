"""Checks what bin/check-archive requires of the size and the default image of the binary."""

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
            # The smaller file fails the next check, because the archive has no manifests.
            ended = subprocess.run(["bash", root / "check", root / "release.tar.gz"], capture_output=True, text=True)
            self.assertNotEqual(ended.returncode, 0)
            self.assertEqual("a tenth more" in ended.stderr, is_too_large, ended.stderr)

    def test_a_binary_must_install_the_image_of_the_manifests(self) -> None:
        root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        compose = root / "release/manifests/compose/compose.yaml"
        compose.parent.mkdir(parents=True)
        compose.write_text("  image: example.org/isthmus:1\n")
        binary = root / "release/isthmus"
        for image, is_refused in (("example.org/isthmus:1", False), ("isthmus:1", True)):
            binary.write_text(f"#!/bin/sh\necho '      - image: {image}'\n")
            binary.chmod(0o755)
            with tarfile.open(root / "release.tar.gz", "w:gz") as archive:
                archive.add(root / "release", "release")
            # With the right image, the script fails the next check, because it has no symbols.
            command = [ROOT / "bin/check-archive", root / "release.tar.gz"]
            ended = subprocess.run(command, capture_output=True, text=True)
            self.assertEqual("installs the image" in ended.stderr, is_refused, ended.stderr)
