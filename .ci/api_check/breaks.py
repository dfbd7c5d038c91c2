"""Compares the differences from the last release with the deliberate ones in `breaks.txt`."""

import re
from collections.abc import Iterator

from . import names

ARROW = " => "
HARMLESS = "harmless: "
# How a lost name is reported. Unlike a difference between schemas, that is never harmless.
GONE = ": gone"


def upgrade_steps(changelog: str, released_version: str) -> set[str]:
    """Return the first cell of each row under "Before you upgrade", in the sections that follow the release."""
    later = changelog.partition(f"\n## {released_version}\n")[0]
    tables = (text for heading, text in names.sections(later) if heading == "### Before you upgrade")
    return {cell for table in tables for cell in re.findall(r"^\| (.*?) \|.*\n(?!\|-)", table, re.MULTILINE)}


def problems(differences: set[str], listed: str, steps: set[str]) -> Iterator[str]:
    lines = (line.partition(ARROW) for line in listed.splitlines() if line.strip() and not line.startswith("#"))
    accepted = {difference.strip(): step.strip() for difference, _, step in lines}
    yield from sorted(differences - accepted.keys())

    for difference, step in accepted.items():
        is_harmless = step.startswith(HARMLESS) and not difference.endswith(GONE)
        if difference not in differences:
            yield f"breaks.txt lists what has not changed; delete the line: {difference}"
        elif not is_harmless and step not in steps:
            yield f'CHANGELOG.md has no new row {step!r} under "Before you upgrade", for: {difference}'
