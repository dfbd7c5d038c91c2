"""Checks which verdicts are expected while clients read different objects."""

import unittest

from recovery.verdicts import verdict_on_differences


class VerdictTest(unittest.TestCase):
    def test_only_an_archive_of_expired_objects_passes(self) -> None:
        for command, is_archived, expected in [
            ("rule verify photos", True, ("ARCHIVED", 0)),
            ("rule verify photos --strict", True, ("ARCHIVED", 1)),
            ("rule verify photos", False, ("DIFFERENT", 1)),
            ("failover plan ams", False, ("DIFFERENT", 1)),
            ("replicate --all --to vault", True, ("SENT", 0)),
            ("replicate --all --with ams", False, ("PARTIAL", 1)),
        ]:
            self.assertEqual(verdict_on_differences(command, is_archived), expected, command)
