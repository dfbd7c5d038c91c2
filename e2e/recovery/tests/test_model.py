"""Checks that the model's allowances are no wider than documented."""

import unittest

from recovery.model import ARCHIVE, Bucket, Expiry, History, Version


def data(label: str, day: int) -> Version:
    return Version(label, day, version_id=label, etag=label)


def marker(day: int) -> Version:
    return Version("marker", day, version_id="marker")


def required(history: History, site: str, day: int) -> list[str]:
    return [version.label for version in history.required(site, day)]


class ModelTest(unittest.TestCase):
    def test_a_revealed_version_loses_its_markers_and_begins_a_new_expiry_period(self) -> None:
        history = History([data("v1", 0), data("v2", 1), marker(2), Version("expiry", 5)])
        history.reveal("v2", 20)
        bucket = Bucket({"logs/1": history}, Expiry("logs/", 3, set_on=0))
        bucket.expire(23)
        self.assertEqual([version.label for version in history.versions], ["v1", "v2"])
        bucket.expire(24)
        self.assertEqual(history.reads("fra"), [None])

    def test_a_purged_version_is_gone_at_every_site(self) -> None:
        history = History([data("good", 1), data("bad", 1)])
        Bucket({"a": history}).mark_archived(1)
        history.purge(["bad"], 1)
        for site in ("fra", "ams", ARCHIVE):
            self.assertEqual((history.reads(site), required(history, site, 100)), (["good"], ["good"]))

    def test_versions_that_were_asked_for_never_expire(self) -> None:
        bucket = Bucket(keeps_versions=True)
        for version in (data("old", 1), marker(1)):
            bucket.add("a", version)
        history = bucket.keys["a"]
        self.assertEqual((required(history, "fra", 400), list(history.overdue(400))), (["old"], []))

    def test_a_version_is_required_until_it_is_overdue(self) -> None:
        old = data("old", 1)
        history = History([old, marker(10)])
        self.assertEqual((required(history, "fra", 40), list(history.overdue(40))), (["old"], []))
        self.assertEqual((required(history, "fra", 41), list(history.overdue(41))), ([], [old]))
        old.is_held = True
        self.assertEqual((required(history, "fra", 41), list(history.overdue(41))), (["old"], []))

    def test_the_window_of_an_expired_object_begins_no_earlier_than_its_rule(self) -> None:
        history = History([data("old", 1)])
        Bucket({"logs/1": history}, Expiry("logs/", days=7, set_on=60)).expire(61)
        self.assertEqual(history.reads("fra"), [None])
        self.assertEqual(required(history, "fra", 90), ["old"])

    def test_the_archive_keeps_what_expires_at_the_members(self) -> None:
        history = History([data("kept", 1), marker(1)])
        Bucket({"a": history}).mark_archived(1)
        self.assertEqual((required(history, "fra", 400), required(history, ARCHIVE, 400)), ([], ["kept"]))
