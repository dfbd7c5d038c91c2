"""Checks which states of a key keep the promise about acknowledged writes."""

import unittest

from outages.promise import Loss, Write, replaced_by_unanswered, violations

PLACE = ("data", "key")
# fra was replaced at 20, and had sent everything until 10.
FORCED = Loss("fra", since=10, until=20)
WIPED = Loss("fra", since=10, until=20, is_destroyed=True)
OLD, LATE, NEW = Write("old", 5, "v1"), Write("late", 15, "v2"), Write("new", 25, "v3")
LISTED = {"v2": "fra"}


def is_kept(history: list[Write], etag: str | None, late: dict[str, str], loss: Loss = FORCED) -> bool:
    return not list(violations({PLACE: history}, {PLACE: etag} if etag else {}, late, [loss]))


class PromiseTest(unittest.TestCase):
    def test_a_hidden_write_must_be_listed_or_destroyed(self) -> None:
        self.assertTrue(is_kept([OLD, LATE], "late", {}))
        self.assertTrue(is_kept([OLD, LATE], "old", LISTED))
        self.assertTrue(is_kept([OLD, LATE], "old", {}, WIPED))
        self.assertFalse(is_kept([OLD, LATE], "old", {}))
        self.assertFalse(is_kept([OLD, LATE._replace(etag=None)], "old", {}))

    def test_a_write_from_before_the_reported_loss_must_stay(self) -> None:
        self.assertFalse(is_kept([OLD, LATE], None, LISTED))
        self.assertFalse(is_kept([OLD, LATE], None, {}, WIPED))

    def test_a_write_after_the_failover_is_neither_undone_nor_late(self) -> None:
        self.assertTrue(is_kept([OLD, LATE, NEW], "new", {}))
        self.assertFalse(is_kept([OLD, LATE, NEW], "late", {}))
        self.assertFalse(is_kept([OLD, LATE, NEW._replace(etag=None)], "late", {}))
        self.assertFalse(is_kept([NEW], None, {"v3": "fra"}))

    def test_only_a_later_request_without_an_answer_replaces_a_write(self) -> None:
        unanswered = Write("cut off", 16, None)
        self.assertEqual(replaced_by_unanswered([OLD, LATE, unanswered, NEW], "cut off"), ["v1", "v2"])
        self.assertEqual(replaced_by_unanswered([unanswered, LATE], "cut off"), [])
        self.assertEqual(replaced_by_unanswered([OLD, LATE, unanswered], "late"), [])

    def test_a_request_without_an_answer_may_have_taken_effect(self) -> None:
        unanswered = NEW._replace(version_id=None)
        self.assertTrue(is_kept([OLD, unanswered], "old", {}))
        self.assertTrue(is_kept([OLD, unanswered], "new", {}))
        self.assertFalse(is_kept([OLD, unanswered], None, {}))
        self.assertFalse(is_kept([OLD], "foreign", {}))
