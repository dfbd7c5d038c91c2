"""Checks which answers to a mirror, a lock's clients and a table's writers are true."""

import unittest

from outages.promise import Loss
from outages.truth import Grant, Hold, double_holds, false_listing, false_read, false_rows

# The first state is the last one that every site has had.
STATES = [{"a": "1", "b": "1"}, {"a": "2", "b": "1"}, {"a": "2", "b": "1", "c": "1"}, {"a": "2", "c": "1"}]
AT_FRA, AT_AMS = Grant("fra", 10, 11), Grant("ams", 20, 21)
FORCED = Loss("fra", since=5, until=15)
CRASH = Loss("fra", since=5, until=15, is_crash=True)


class ReadTest(unittest.TestCase):
    def test_a_stale_listing_is_true(self) -> None:
        for state in STATES:
            self.assertEqual(false_listing(state, STATES), "")

    def test_a_listing_from_before_the_floor_takes_files_from_a_mirror(self) -> None:
        self.assertIn("loses 1 of 1 files", false_listing({}, STATES))
        self.assertIn("loses 1 of 2 files", false_listing(STATES[0], STATES[2:]))

    def test_a_mix_of_two_states_is_false(self) -> None:
        self.assertIn("never had", false_listing({"a": "1", "b": "1", "c": "1"}, STATES))

    def test_a_read_may_show_any_state_since_the_floor(self) -> None:
        for key, etag in (("a", "1"), ("a", "2"), ("b", None), ("c", None), ("d", None)):
            self.assertEqual(false_read(key, etag, STATES), "")
        self.assertIn("404", false_read("a", None, STATES))
        self.assertIn("outdated", false_read("a", "1", STATES[1:]))
        self.assertIn("deleted", false_read("b", "1", STATES[3:]))


class ConditionalWriteTest(unittest.TestCase):
    def test_a_lock_is_granted_again_only_after_its_release(self) -> None:
        self.assertFalse(list(double_holds([Hold("k", AT_AMS), Hold("k", AT_FRA, released=20.5)], [])))
        self.assertFalse(list(double_holds([Hold("k", AT_AMS), Hold("other", AT_FRA)], [])))
        self.assertTrue(list(double_holds([Hold("k", AT_AMS), Hold("k", AT_FRA, released=22)], [])))

    def test_only_an_operator_can_give_up_a_lock(self) -> None:
        holds = [Hold("k", AT_FRA), Hold("k", AT_AMS)]
        self.assertFalse(list(double_holds(holds, [FORCED])))
        self.assertTrue(list(double_holds(holds, [CRASH])))
        self.assertTrue(list(double_holds(holds, [Loss("fra", since=12, until=15)])))

    def test_a_table_has_each_acknowledged_row_once(self) -> None:
        commits = {"early": AT_FRA, "later": AT_AMS, "unanswered": None}
        self.assertFalse(list(false_rows(["early", "later"], commits, [])))
        self.assertFalse(list(false_rows(["later", "unanswered"], commits, [FORCED])))
        for rows in (["later"], ["early", "later", "later"], ["early", "later", "foreign"]):
            self.assertTrue(list(false_rows(rows, commits, [CRASH])))
