"""Checks which commands are taken from a message, and where they run."""

import unittest

from recovery.remedies import printed
from recovery.sites import Answer

MESSAGES = {
    "3 versions. Next: isthmus rule verify site:a:ams --repair": [("fra", "rule verify site:a:ams --repair")],
    "2 objects are only at ams; run: isthmus peer restore ams": [("fra", "peer restore ams")],
    "run at ams: isthmus peer restore fra --bucket a": [("ams", "peer restore fra --bucket a")],
    "Run this at ams:\n\nisthmus replicate --all --with fra\n": [("ams", "replicate --all --with fra")],
    "at ams, empty and remove it, or run `isthmus bucket resolve a --keep`": [("ams", "bucket resolve a --keep")],
    "merge with `isthmus bucket resolve a --merge-with fra` at ams": [("ams", "bucket resolve a --merge-with fra")],
    "1 of 2 links suspended: isthmus rule resume RULE": [],
    "see: isthmus status": [],
    "ams differs; to match fra, run there: isthmus replicate --all": [("ams", "replicate --all")],
    "if that site is permanently lost, run `isthmus peer remove ams`": [],
}


class RemediesTest(unittest.TestCase):
    def test_a_remedy_runs_where_the_message_says(self) -> None:
        for text, expected in MESSAGES.items():
            with self.subTest(text):
                self.assertEqual(list(printed(Answer("fra", "status", 1, text), ["fra", "ams"])), expected)
