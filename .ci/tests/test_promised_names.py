"""Removes names from the last release's files, and checks how bin/api-check judges that."""

import tempfile
import unittest
from pathlib import Path

from api_check import breaks, names, release
from api_check.__main__ import differences
from api_check.product import Product

RELEASED = release.recorded()[1]
PROMISED = names.promised(RELEASED)
CLI, CONFIGURATION = "docs/reference/cli.md", "docs/reference/configuration.md"
CHANGELOG = """# Changelog

## Unreleased

### Before you upgrade

| If you have | Do this |
|---|---|
| Scripts that skip | Name the version |

### What you will notice

| Colours | They differ |

## 0.4.0

### Before you upgrade

| If you have | Do this |
|---|---|
| Old nodes | Stop them |
"""
# Answers like clap, for a program that has only `site --config` and the exit code 64.
BINARY = """#!/bin/sh
case $* in
  --help) echo '  64  bad usage' ;;
  'site --help' | 'site --config=1 --help') ;;
  site*) echo "error: unexpected argument" >&2; exit 64 ;;
  *) echo "error: unrecognized subcommand" >&2; exit 64 ;;
esac
"""


def after_edit(path: str, old: str, new: str) -> set[str]:
    """Return the differences from a product that has all that it had beside its generated pages."""
    assert old in RELEASED[path], old
    unlisted = PROMISED - names.generated(RELEASED)
    return differences(RELEASED, RELEASED | {path: RELEASED[path].replace(old, new, 1)}, lambda asked: asked - unlisted)


class Names(unittest.TestCase):
    def test_every_kind_of_name_is_derived(self) -> None:
        expected = {
            "command isthmus bucket watch",
            "command isthmus rule lag -w",
            "command isthmus status --site",
            "command isthmus tools completions <1> takes zsh",
            "command isthmus tools relay --or",
            "config store.users[].access_key",
            "exit code 78",
            "kustomization manifests/components/ha",
            "route /readyz",
            "variable ISTHMUS_LOG",
        }
        self.assertEqual(expected - PROMISED, set())

    def test_what_the_manual_does_not_show_is_not_promised(self) -> None:
        hidden = {"command isthmus lag", "command isthmus status --socket", "variable ISTHMUS_PROFILE"}
        self.assertEqual(hidden & PROMISED, set())

    def test_commands_are_found_in_code_and_manifests_but_not_in_sentences(self) -> None:
        files = {
            "docs/a.md": "isthmus is small. Run `isthmus rule pause a --peer b`.\n```sh\nisthmus check \\\n --all\n```",
            "manifests/systemd/a.service": "ExecStart=sh -c 'cd a; exec isthmus site --config b'",
            "manifests/base/a.yaml": "args: [store, --new-store]",
            "manifests/chart/templates/a.yaml": '$args = append $args "--admin"\nargs: concat (list "hook") $args',
        }
        found = {name.removeprefix("command isthmus ") for name in names.examples(files, PROMISED)}
        options = {"rule pause --peer", "check --all", "site --config", "store --new-store", "hook --admin"}
        self.assertEqual(found, options | {option.partition(" --")[0] for option in options})

    def test_a_lost_name_is_found(self) -> None:
        for path, old, new, expected in [
            (CLI, "### isthmus rule lag\n", "### isthmus rule delay\n", "command isthmus rule lag"),
            (CLI, "| `--deletes` |", "| `--held` |", "command isthmus rule backlog --deletes"),
            (CLI, "`wide`, ", "", "command isthmus --output takes wide"),
            (CONFIGURATION, "| `proof_pause_seconds` |", "| `pause` |", "config proof_pause_seconds"),
            (CONFIGURATION, "`journal` | string or map", "`journal` | map", "config journal takes string"),
            (CONFIGURATION, ", `off` |", " |", "config journal.postgres.tls takes off"),
            (
                "docs/metrics.md",
                "gauge | version |",
                "gauge | a |",
                "metric isthmus_build_info is a gauge by (version)",
            ),
            ("manifests/components/monitoring/alerts.yaml", "alert: IsthmusParked", "alert: A", "alert IsthmusParked"),
        ]:
            with self.subTest(expected):
                self.assertIn(f"{expected}: gone", after_edit(path, old, new))

    def test_a_demand_may_be_dropped_or_be_part_of_something_new(self) -> None:
        self.assertEqual(after_edit(CLI, "tools man --dir <DIR>", "tools man [OPTIONS]"), set())
        self.assertEqual(after_edit(CLI, "## isthmus serve", "## isthmus a\nUsage: a --b\n## isthmus serve"), set())

        usage, row = "Usage: isthmus rule lag", "| `site_name` |"
        self.assertEqual(after_edit(CLI, usage, f"{usage} --a <A>"), {"command isthmus rule lag --a: now required"})
        self.assertEqual(
            after_edit(CONFIGURATION, row, f"| `zone` | string | required | A. |\n{row}"), {"config zone: now required"}
        )

    def test_the_product_is_asked_about_the_other_names(self) -> None:
        binary = Path(self.enterContext(tempfile.TemporaryDirectory()), "isthmus")
        binary.write_text(BINARY)
        binary.chmod(0o755)
        kept = {"command isthmus site", "command isthmus site --config", "exit code 64", "variable ISTHMUS_LOG"}
        gone = {"command isthmus a", "command isthmus site --a", "exit code 78", "variable ISTHMUS_NONE", "config a"}
        self.assertEqual(Product(binary).lacks(kept | gone), gone)


class Breaks(unittest.TestCase):
    def problems(self, difference: str, listed: str) -> str:
        return "\n".join(breaks.problems({difference} - {""}, listed, breaks.upgrade_steps(CHANGELOG, "0.4.0")))

    def test_a_break_passes_only_with_a_line(self) -> None:
        self.assertEqual(self.problems("a: gone", "# a: gone => Scripts that skip"), "a: gone")
        self.assertEqual(self.problems("a: gone", "a: gone => Scripts that skip\n"), "")

    def test_a_line_needs_an_upgrade_step_that_follows_the_release(self) -> None:
        for step in ("", " => Other words", " => Old nodes", " => Colours", " => If you have", " => harmless: rare"):
            with self.subTest(step):
                self.assertIn("CHANGELOG.md has no new row", self.problems("a: gone", f"a: gone{step}"))

    def test_a_stale_line_fails(self) -> None:
        self.assertIn("delete the line: a: gone", self.problems("", "a: gone => Scripts that skip"))

    def test_a_difference_between_schemas_can_be_harmless(self) -> None:
        self.assertEqual(self.problems("a pattern: changed", "a pattern: changed => harmless: it is wider"), "")
