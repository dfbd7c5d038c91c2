"""Runs seeded client actions and operator events against real sites, and compares the sites with a model."""

import argparse
import sys
from contextlib import ExitStack
from pathlib import Path

from . import plan, seeds, ways
from .world import World

PROGRAM = "e2e/recovery/run.sh"


def run_seed(options: argparse.Namespace, seed: int, directory: Path, stack: ExitStack) -> list[str]:
    way = ways.BY_NAME.get(options.way) or plan.way_of(seed, options.events)
    world = World(stack, options.binary, directory, seed, options.timeout, checks_views=not options.no_views, way=way)
    return plan.run(world, seed, options.events)


def main() -> int:
    parser = seeds.parser(PROGRAM, __doc__, plan.BY_NAME)
    parser.add_argument("--no-views", action="store_true", help="test a release that lacks `key add --at`")
    options = parser.parse_args()
    return seeds.run_all(run_seed, options, PROGRAM, " --no-views" if options.no_views else "")


if __name__ == "__main__":
    sys.exit(main())
