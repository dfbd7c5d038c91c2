"""Checks which slow tests run, in which order, and what is reported about the others."""

import contextlib
import io
import tempfile
import unittest
from pathlib import Path

import ignored_tests
from ignored_tests import Result
from slow_tests import State, coverage, in_turn, is_selected, limited, next_state, rotation_seconds, selected_seconds


def slow(binary: str, name: str, package: str = "isthmus", executable: str = "") -> ignored_tests.Test:
    return ignored_tests.Test(binary, name, "slow", executable, Path(), package, is_unit="_" in binary)


def results(tests: list[ignored_tests.Test], passed: bool = True) -> list[Result]:
    return [Result(test, passed, 0, 0, "") for test in tests]


TESTS = [slow(binary, f"module::test_{number}") for number in range(10) for binary in ("system", "cluster", "engine")]


class SlowTests(unittest.TestCase):
    def test_the_names_of_the_table_select_modules_binaries_and_packages(self) -> None:
        tests = {
            "drill": slow("system", "local::drill::a"),
            "live": slow("system", "local::drill_live::a"),
            "feed": slow("engine", "feed::a", "storage-engine"),
            "simulator": slow("engine", "simulator::a", "storage-engine"),
            "clients": slow("clients", "s3_clients::a", "storage-engine"),
            "takeover": slow("takeover", "random::a", "storage-cluster"),
            "journal": slow("isthmus_journal", "postgres::a", "isthmus-journal"),
            "console": slow("console", "a"),
        }
        for selection, expected in [
            ("system:local", ["drill", "live"]),
            ("system:local::drill", ["drill"]),
            ("engine", ["feed"]),
            ("engine:simulator", ["simulator"]),
            ("cluster", ["takeover"]),
            ("unit", ["journal"]),
            ("unit:isthmus-journal", ["journal"]),
            ("console", ["console"]),
            ("tidy", []),
        ]:
            self.assertEqual([key for key, test in tests.items() if is_selected(test, selection)], expected, selection)

    def test_the_commit_decides_the_first_order(self) -> None:
        self.assertEqual(in_turn(TESTS, [], "a"), in_turn(TESTS[::-1], [], "a"))
        self.assertNotEqual(in_turn(TESTS, [], "a"), in_turn(TESTS, [], "b"))

    def test_successive_runs_cover_everything_although_each_selects_the_same_tests(self) -> None:
        state, selected, covered = State(), TESTS[:5], set()
        for commit in "abcde":
            tests = in_turn(TESTS, state.queue, commit)
            started = selected + [test for test in tests if test not in selected][:5]
            state = next_state(tests, selected, results(started))
            covered |= set(started)
        self.assertEqual(covered, set(TESTS))

    def test_a_new_test_is_first_and_a_removed_one_is_forgotten(self) -> None:
        queue = ["system gone", *map(str, TESTS[:-1])]
        self.assertEqual(in_turn(TESTS, queue, "a"), TESTS[-1:] + TESTS[:-1])

    def test_failed_tests_and_selected_ones_that_did_not_start_are_reported_and_overdue(self) -> None:
        passed, missed, failed, _ = tests = TESTS[:4]
        ended = results([passed]) + results([failed], passed=False)
        self.assertEqual(next_state(tests, [passed, missed], ended).overdue, [str(missed), str(failed)])
        expected = [
            "Ran 2 of 4 slow tests, with 1 selected ones.",
            *("LEFT OUT for lack of time: 1 slow tests that were selected:", "  cluster:module=1"),
            *("LEFT OUT: 1 slow tests that were not selected:", "  system:module=1"),
        ]
        self.assertEqual(coverage(tests, [passed, missed], ended), expected)

    def test_both_kinds_of_tests_have_a_bounded_time_that_is_never_zero(self) -> None:
        self.assertEqual([selected_seconds(60 * minute) for minute in (0, 60, 80)], [900, 600, 300])
        self.assertEqual([rotation_seconds(left, is_base_known=True) for left in (600, -600)], [510, 60])
        self.assertEqual(rotation_seconds(-600, is_base_known=False), 300)
        self.assertEqual([limited(300, 60 * minute) for minute in (60, 80, 85)], [300, 120, 0])

    def test_no_test_starts_after_the_deadline_and_those_that_run_may_end(self) -> None:
        program = Path(self.enterContext(tempfile.TemporaryDirectory())) / "tests"
        program.write_text("#!/bin/sh\nsleep 2\necho 'test result: ok. 1 passed'")
        program.chmod(0o755)
        binaries = ("system", "system", "system", "cluster")
        tests = [slow(binary, str(number), executable=str(program)) for number, binary in enumerate(binaries)]
        with contextlib.redirect_stdout(io.StringIO()):
            ended = ignored_tests.run_groups(tests, jobs=2, seconds=2)
        self.assertCountEqual([(each.test, each.passed) for each in ended], [(test, True) for test in tests[:2]])

    def test_a_damaged_state_starts_a_new_rotation(self) -> None:
        file = Path(self.enterContext(tempfile.TemporaryDirectory())) / "state"
        for text in ("", "[]", '{"other": 1}'):
            file.write_text(text)
            self.assertEqual(State.load(file), State())
