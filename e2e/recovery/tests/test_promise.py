"""Checks that the judge of reads notices each kind of disorder, and allows what the promise leaves open."""

import unittest

from recovery.promise import Read, Write, violations

# A compaction, beside a slow write and one that is never answered.
WRITES = {
    "old": [Write("put old", "o", 0, 1), Write("delete old", None, 8, 9)],
    "manifest": [Write("name old", "m1", 2, 3), Write("name new", "m2", 6, 7)],
    "new": [Write("put new", "n", 4, 5)],
    "slow": [Write("put slow", "s", 0, 6.5)],
    "unanswered": [Write("put unanswered", "u", 0)],
    "done": [Write("put done", "d", 10, 11)],
}
WRONG: dict[str, list[Read]] = {
    "a commit overtakes its data": [{"manifest": "m2"}, {"new": None}],
    "a delete overtakes a commit": [{"manifest": "m1"}, {"old": None}, {"manifest": "m1"}],
    "a write overtakes a delete": [{"done": "d"}, {"old": "o"}],
    "a key goes back": [{"manifest": "m2"}, {"manifest": "m1"}],
    "nobody wrote the data": [{"new": "other"}],
}
RIGHT: dict[str, list[Read]] = {
    "a key is absent before its first write": [{"old": None}, {"manifest": None}],
    "concurrent writes have no order": [{"manifest": "m2"}, {"slow": None}],
    "an unanswered write may come late": [{"done": "d"}, {"unanswered": None}, {"unanswered": "u"}],
    "a listing is no snapshot": [{"manifest": "m2", "new": None}, {"new": "n"}],
}


class PromiseTest(unittest.TestCase):
    def test_the_read_that_breaks_the_promise_is_named(self) -> None:
        for name, reads in WRONG.items():
            with self.subTest(name):
                (found,) = violations(WRITES, reads)
                self.assertRegex(found, f"^read {len(reads) - 1} ")

    def test_what_the_promise_leaves_open_is_allowed(self) -> None:
        for name, reads in RIGHT.items():
            with self.subTest(name):
                self.assertEqual(list(violations(WRITES, reads)), [])
