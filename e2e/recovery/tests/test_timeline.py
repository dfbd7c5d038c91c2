"""Checks what a view of a moment may show, around a forced failover and with skewed clocks."""

import unittest

from recovery.timeline import State, Step, Testimony, Timeline

GOOD: State = {"pack": "1", "config": "1", "index": None}
# The lost site has served this state, and has not sent it.
LATE: State = {"pack": None, "config": "2", "index": None}
CONTINUED: State = {**GOOD, "index": "1"}
ACCEPTED: State = {**LATE, "index": "1"}
AT_LOST_SITE = [Step("the first write", 10, 11, GOOD), Step("the late write", 20, 21, LATE)]
OUTAGE = Timeline(
    [
        *AT_LOST_SITE,
        Step("the failover", 30, 40, GOOD),
        Step("a write", 50, 51, CONTINUED),
        Step("the acceptance", 60, 70, ACCEPTED, is_job=True),
    ]
)


def allowed(timeline: Timeline, time: int) -> list[State]:
    return [state for state in (GOOD, LATE, CONTINUED, ACCEPTED) if timeline.allows(time, state)]


class TimelineTest(unittest.TestCase):
    def test_a_moment_between_requests_has_one_state(self) -> None:
        for time, state in ((12, GOOD), (19, GOOD), (22, LATE), (41, GOOD), (52, CONTINUED), (71, ACCEPTED)):
            self.assertEqual(allowed(OUTAGE, time), [state])
        self.assertEqual(allowed(OUTAGE, 9), [])
        self.assertTrue(OUTAGE.allows(9, {"pack": None}))

    def test_a_request_in_flight_may_have_taken_effect(self) -> None:
        for time in (50, 51):
            self.assertEqual(allowed(OUTAGE, time), [GOOD, CONTINUED])

    def test_only_a_job_may_be_half_done(self) -> None:
        half = {"pack": None, "config": "1"}
        self.assertEqual(allowed(OUTAGE, 35), [GOOD, LATE])
        self.assertFalse(OUTAGE.allows(35, half))
        self.assertTrue(OUTAGE.allows(65, half))
        self.assertFalse(OUTAGE.allows(71, half))
        self.assertFalse(OUTAGE.allows(65, {"index": None}))

    def test_only_another_site_may_misplace_a_request_and_only_slightly(self) -> None:
        timeline = Timeline([Step("a write", 0, 1, GOOD, site="fra"), Step("a write", 1000, 1001, LATE, site="fra")])
        for time, state in ((999, GOOD), (1002, LATE)):
            self.assertEqual(allowed(timeline.known_at("fra"), time), [state])
            self.assertEqual(allowed(timeline.known_at("ams"), time), [GOOD, LATE])
        for time, state in ((699, GOOD), (1302, LATE)):
            self.assertEqual(allowed(timeline.known_at("ams"), time), [state])


class TestimonyTest(unittest.TestCase):
    def test_an_answer_never_changes(self) -> None:
        testimony = Testimony(50)
        self.assertFalse(testimony.add(OUTAGE, {"index": None}))
        self.assertFalse(testimony.add(OUTAGE, GOOD))
        self.assertIn("earlier answer", testimony.add(OUTAGE, CONTINUED)[0])

    def test_separate_answers_must_fit_one_state(self) -> None:
        testimony = Testimony(35)
        self.assertFalse(testimony.add(OUTAGE, {"pack": None}))
        self.assertTrue(testimony.add(OUTAGE, {"config": "1"}))
