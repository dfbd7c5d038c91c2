"""Measures replication over a link that delays, limits and drops IP packets."""

import argparse
import dataclasses
import signal
import sys
from contextlib import ExitStack, closing
from itertools import product
from pathlib import Path

from harness.expect import Failure, expect
from harness.paths import REPOSITORY

from .host import claim_namespaces
from .lag import Lag
from .meter import Meter
from .network import Link, two_hosts
from .objects import ALL_BYTES, DIGITS, Objects, json_logs, noise
from .options import link, program, size
from .scenarios import SCENARIOS, Scenario
from .systems import OURS, SYSTEMS, set_environment
from .workloads import command as workloads

STATE = REPOSITORY / "target/wan"


def shared_options() -> argparse.ArgumentParser:
    """Returns the options that both scenarios and workloads have."""
    parser = argparse.ArgumentParser(add_help=False)
    add = parser.add_argument
    add("--binary", type=program, action="append", required=True, help="run this isthmus binary; repeat to compare")
    add(
        "--link",
        dest="links",
        type=link,
        action="append",
        metavar="MS,MBIT,PERCENT",
        help="use this round trip, rate and loss, or `loopback`; repeatable",
    )
    add(
        "--congestion",
        choices=["cubic", "bbr", "unlocked"],
        default="cubic",
        help="force this congestion control (default: cubic); `unlocked` is cubic unless a program chooses another",
    )
    add("--repeat", type=size, default=1, help="measure so many times, with the systems taking turns")
    add("--data", type=Path, default=STATE, help="put the drives below this directory (default: target/wan)")
    add("--logs", type=Path, default=STATE / "logs", help="keep the servers' logs here (default: target/wan/logs)")
    return parser


def parse_options() -> argparse.Namespace:
    scenarios = [f"  {name:12} {each.description}: {', '.join(each.systems)}" for name, each in SCENARIOS.items()]
    systems = [f"  {name:12} {each.__doc__}" for name, each in SYSTEMS.items()]
    parser = argparse.ArgumentParser(
        "just wan",
        description=f"{__doc__} See also `just wan workloads --help`.",
        parents=[shared_options()],
        epilog="\n".join(["scenarios:", *scenarios, "", "systems:", *systems]),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("scenarios", nargs="+", choices=[*SCENARIOS, "all"], metavar="SCENARIO", help="run these scenarios, or `all`")
    add("--system", dest="systems", choices=SYSTEMS, action="append", metavar="NAME", help="measure it; repeatable")
    add("--seconds", type=float, help="stop measuring after this time")
    add("--warm-up", type=float, help="leave so many seconds out of the steady rate")
    add("--size", type=size, help="write objects of this size, such as 4k or 2g")
    add("--part-size", type=size, help="write multipart objects with parts of this size")
    add("--count", type=size, help="write so many objects")
    add("--writers", type=size, help="write the backlog from so many clients at once")
    add("-v", "--verbose", action="store_true", help="print the link's traffic, connections and CPU use every second")
    return parser.parse_args()


def measure(
    options: argparse.Namespace, scenario: Scenario, link: Link | None, name: str, binary: Path, logs: Path
) -> None:
    expect(SYSTEMS[name].has_lag or not scenario.measures_lag, f"the lag of {name} cannot be measured")
    with two_hosts(link, options.congestion, options.data, logs) as network:
        content, alphabet = (json_logs(), DIGITS) if scenario.has_logs else (noise(), ALL_BYTES)
        objects = Objects("data", content, scenario.size, scenario.part_size, scenario.writers, alphabet)
        system = SYSTEMS[name](network, binary, objects)
        system.prepare(scenario.backlog(link))
        meter = Meter(system, scenario)
        with ExitStack() as stack:
            lag = stack.enter_context(closing(Lag(network))) if scenario.measures_lag else None
            meter.run(options.verbose)
        for line in meter.report() + ([str(lag)] if lag else []):
            print(f"  {line}")
        verified = system.verify() + (lag.objects.verify(network.destination) if lag else 0)
        print(f"  verified the contents of {verified} objects")


def run_scenarios(options: argparse.Namespace) -> int:
    given = {field.name: getattr(options, field.name, None) for field in dataclasses.fields(Scenario)}
    overrides = {name: value for name, value in given.items() if value is not None}
    has_failed = False
    runs = 0
    for title in SCENARIOS if "all" in options.scenarios else options.scenarios:
        scenario = dataclasses.replace(SCENARIOS[title], **overrides)
        for each_link, _, name in product(scenario.links, range(options.repeat), scenario.systems):
            for binary in options.binary if name in OURS else options.binary[:1]:
                runs += 1
                print(f"{runs}. {title}, {each_link or 'loopback'}: {name}" + (f" ({binary})" if name in OURS else ""))
                try:
                    measure(options, scenario, each_link, name, binary, options.logs / f"{runs}-{title}-{name}")
                except (Failure, OSError) as error:
                    print(f"  FAILED: {error}")
                    has_failed = True
    return int(has_failed)


def main() -> int:
    runs_workloads = sys.argv[1:2] == ["workloads"]
    options = workloads.parse_options(shared_options(), sys.argv[2:]) if runs_workloads else parse_options()
    claim_namespaces()
    # The first process of a PID namespace ignores signals that it does not handle.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    set_environment()
    return workloads.run(options) if runs_workloads else run_scenarios(options)


sys.exit(main())
