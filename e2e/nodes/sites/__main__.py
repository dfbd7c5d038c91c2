"""Runs each scenario on a new site."""

import argparse
import sys
from pathlib import Path

from failures.store import BINARY
from harness.expect import Failure, log
from harness.paths import REPOSITORY

from .scenarios import ALL
from .site import Site


def run_scenario(site: Site, name: str, binary: Path) -> bool:
    directory = REPOSITORY / f"target/nodes/results/site-{name}"
    try:
        with site.created(directory, binary):
            ALL[name](site)
    except (Failure, OSError) as error:
        log(f"FAIL {name}: {error}; see {directory}")
        return False
    log(f"PASS {name}")
    return True


def main() -> int:
    parser = argparse.ArgumentParser(prog="just nodes site", epilog=f"scenarios: {', '.join(ALL)}")
    parser.add_argument("names", nargs="*", metavar="SCENARIO", help="Run these scenarios. Default: all.")
    parser.add_argument("--previous", type=Path, metavar="BINARY", help="Begin `upgrade` with this binary.")
    options = parser.parse_args()
    names = options.names or list(ALL)
    if unknown := set(names) - set(ALL):
        parser.error(f"unknown scenario {unknown.pop()!r}: expected one of {', '.join(ALL)}")
    if "upgrade" in names and not options.previous:
        parser.error("the scenario `upgrade` needs --previous")
    site = Site()
    results = [run_scenario(site, name, options.previous.resolve() if name == "upgrade" else BINARY) for name in names]
    return int(not all(results))


try:
    sys.exit(main())
except Failure as error:
    sys.exit(f"error: {error}")
