"""Checks which files of a new checkout look changed to Cargo."""

import os
import tempfile
import time
import unittest
from pathlib import Path

from source_times import restore


class SourceTimes(unittest.TestCase):
    def test_only_the_content_of_the_previous_checkout_keeps_its_time(self) -> None:
        root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        file, times = root / "lib.rs", []
        for content in ("first", "first", "second", "first"):
            time.sleep(0.05)
            file.write_text(content)
            os.utime(file, (0, 0))
            restore([file], root / "times.json")
            times.append(file.stat().st_mtime_ns)
        self.assertEqual(times[1], times[0])
        self.assertGreater(times[2], times[1])
        self.assertGreater(times[3], times[2], "a reverted file must be compiled again")
