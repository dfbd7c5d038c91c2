"""Compare the product with the manual and the manifests of the last release, which tests/released/promised has.

Exits with 0 if everything that they show still exists, or is listed as a deliberate break.
"""

import argparse
import os
import sys
from collections.abc import Callable
from pathlib import Path

from . import ROOT, Files, breaks, names, release, schemas
from .product import Product

BREAKS = release.RECORDS / "breaks.txt"


def differences(released: Files, current: Files, lacks: Callable[[set[str]], set[str]]) -> set[str]:
    """`lacks` selects the names that the product does not have, from those that its generated pages leave out."""
    promised, generated = names.promised(released), names.generated(current)
    unlisted = {name for name in promised - generated if not name.endswith(names.REQUIRED)}
    return {
        *(name + breaks.GONE for name in lacks(unlisted)),
        *names.new_demands(promised, generated),
        *schemas.breaks(schemas.read(released), schemas.read(current)),
    }


def check(binary: Path) -> bool:
    commit, released = release.recorded()
    found = differences(released, release.working_tree(), Product(binary).lacks)
    steps = breaks.upgrade_steps((ROOT / "CHANGELOG.md").read_text(), release.version(released))
    problems = list(breaks.problems(found, BREAKS.read_text(), steps))
    if release.from_git(commit) not in (None, released):
        problems.append(f"the archive differs from commit {commit}; run: bin/api-check --record {commit}")

    compared = f"{len(names.promised(released))} names, the OpenAPI document, the CRDs and the chart's values"
    print(*problems, f"{'FAILED' if problems else 'COMPATIBLE'}  compared {compared} with {commit}", sep="\n")
    if problems:
        print(f"Bring back what is gone, or list a deliberate break in {BREAKS.relative_to(ROOT)}.")
    return not problems


def main() -> int:
    parser = argparse.ArgumentParser(prog="bin/api-check", description=__doc__)
    built = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"), "debug/isthmus")
    parser.add_argument("binary", nargs="?", type=Path, default=built, help="Default: the development build.")
    add = parser.add_mutually_exclusive_group().add_argument
    add("--list", action="store_true", help="Print the promised names.")
    add("--record", metavar="COMMIT", help="Make this commit the release to compare with.")
    options = parser.parse_args()

    if options.list:
        print(*sorted(names.promised(release.recorded()[1])), sep="\n")
    elif options.record:
        files = release.from_git(options.record) or parser.error(f"Git does not know the commit {options.record}")
        print(f"Wrote {release.record(options.record, files)}. Now delete the lines of {BREAKS.name}.")
    elif not options.binary.is_file():
        parser.error(f"{options.binary} does not exist; run: cargo build")
    elif not check(options.binary):
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
