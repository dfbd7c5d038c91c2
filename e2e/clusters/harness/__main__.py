"""Parses the command line. kind.sh calls this module twice with the same arguments, after `build` and after `run`."""

import argparse
import itertools
import sys
from pathlib import Path

from scenarios import ALL, SELECTIONS

from . import mlflow
from .expect import Failure
from .images import PREVIOUS_RELEASE, Build, compile_binary, compile_previous_release
from .mesh import FOUR_NODE_SITES, Mesh
from .paths import REPOSITORY
from .report import Report
from .runner import run_all


def parse(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="just e2e",
        description="Run scenarios in kind clusters. "
        "Other commands: up, down, list, exec COMMAND, api-tests, lint, preflight BINARY.",
        epilog="scenarios:\n" + "\n".join(f"  {scenario.name:23}{scenario.function.__doc__}" for scenario in ALL),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("names", nargs="*", metavar="SCENARIO", default=["all"], help="Run these, `smoke` or `nodes`. Default: all.")
    add("--binary", type=Path, help="Test this binary instead of building one.")
    add("--previous-binary", type=Path, help=f"Upgrade from this binary instead of building {PREVIOUS_RELEASE}.")
    add("--clusters", type=int, choices=(2, 3), help="Use this many clusters. Default: 2 for smoke, otherwise 3.")
    add("--keep", action="store_true", help="Leave the clusters running.")
    add("--fail-fast", action="store_true", help="Stop after the first failed scenario.")
    add("--busy-host", action="store_true", help="Report missed timing goals without failing.")
    options = parser.parse_intermixed_args(arguments)
    for name in options.names:
        if name not in SELECTIONS:
            parser.error(f"unknown scenario {name!r}: expected one of {', '.join(SELECTIONS)}")
    return options


def main(phase: str, options: argparse.Namespace) -> int:
    scenarios = [scenario for name in options.names for scenario in SELECTIONS[name]]
    if phase == "build":
        if scenarios:
            Build("current").update(options.binary or compile_binary(REPOSITORY))
        if any(scenario.name == "upgrade" for scenario in scenarios):
            Build("previous").update(options.previous_binary or compile_previous_release())
        if any(scenario.name.startswith("team-") for scenario in scenarios):
            mlflow.download()
        return 0
    count = options.clusters or (2 if options.names == ["smoke"] else 3)
    report = Report(enforce_goals=not options.busy_host)
    if scenarios:
        report.add("IMAGE", Build("current").image.name)
    groups = [(key, list(group)) for key, group in itertools.groupby(scenarios, lambda scenario: scenario.four_nodes)]
    for four_nodes, group in groups or [(False, [])]:
        mesh = Mesh(FOUR_NODE_SITES if four_nodes else ["a", "b", "c"][:count], report)
        run_all(mesh, group, keep=options.keep or "up" in options.names, fail_fast=options.fail_fast)
    print(f"\n{report.summary.read_text()}\nThe results are in {report.directory}.")
    return int(report.failed)


try:
    sys.exit(main(sys.argv[1], parse(sys.argv[2:])))
except (Failure, OSError) as error:
    sys.exit(f"error: {error}")
