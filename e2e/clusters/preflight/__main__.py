"""Checks the scenarios against a binary, the chart and the manual: `python -m preflight BINARY [CHECK...]`."""

import argparse
import sys
import tempfile
import time
from pathlib import Path

from harness.expect import Failure

from . import inputs, panels
from .local import Binary

CHECKS = {
    "commands": inputs.check_commands,
    "installers": inputs.check_installers,
    "pages": inputs.check_pages,
    "panels": panels.check_panels,
    "node-panels": panels.check_node_panels,
}


def main() -> int:
    parser = argparse.ArgumentParser(prog="just e2e preflight", description="Check the scenarios without a cluster.")
    parser.add_argument("binary", type=Path, help="Check against this isthmus binary.")
    parser.add_argument("names", nargs="*", metavar="CHECK", help=f"Run only these of {', '.join(CHECKS)}.")
    options = parser.parse_args()
    if unknown := set(options.names) - set(CHECKS):
        parser.error(f"unknown check {min(unknown)!r}: expected one of {', '.join(CHECKS)}")

    code = 0
    for name in options.names or CHECKS:
        started = time.monotonic()
        with tempfile.TemporaryDirectory() as directory:
            try:
                checked = CHECKS[name](Binary(options.binary.resolve(), Path(directory)))
                print(f"PASS  {name}: {checked} ({time.monotonic() - started:.0f} s)")
            except Failure as error:
                print(f"FAIL  {name}: {error}")
                code = 1
    return code


sys.exit(main())
