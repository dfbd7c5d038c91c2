"""Measures replication over a link that delays, limits and drops IP packets."""

import argparse
import dataclasses
import shutil
import signal
import sys
from contextlib import ExitStack, closing
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory

from harness.expect import Failure, expect
from harness.paths import REPOSITORY

from .host import Host, claim_namespaces
from .lag import Lag
from .meter import Meter
from .network import Link, Network
from .objects import Objects, json_logs, noise
from .options import program, size
from .scenarios import SCENARIOS, Scenario
from .systems import OURS, SYSTEMS, set_environment

STATE = REPOSITORY / "target/wan"


def link(text: str) -> Link | None:
    if text == "loopback":
        return None
    parsed = Link(*map(float, text.split(",")))
    if not (parsed.rtt_ms >= 0 and parsed.mbit > 0 and 0 <= parsed.loss_percent < 100):
        raise argparse.ArgumentTypeError(f"expected MS,MBIT,PERCENT such as 100,500,0.1, but got {text!r}")
    return parsed


def parse_options() -> argparse.Namespace:
    scenarios = [f"  {name:12} {each.description}: {', '.join(each.systems)}" for name, each in SCENARIOS.items()]
    systems = [f"  {name:12} {each.__doc__}" for name, each in SYSTEMS.items()]
    parser = argparse.ArgumentParser(
        "just wan",
        description=__doc__,
        epilog="\n".join(["scenarios:", *scenarios, "", "systems:", *systems]),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("scenarios", nargs="+", choices=[*SCENARIOS, "all"], metavar="SCENARIO", help="run these scenarios, or `all`")
    add("--binary", type=program, action="append", required=True, help="run this isthmus binary; repeat to compare")
    add("--system", dest="systems", choices=SYSTEMS, action="append", metavar="NAME", help="measure it; repeatable")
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
    add("--seconds", type=float, help="stop measuring after this time")
    add("--warm-up", type=float, help="leave so many seconds out of the steady rate")
    add("--size", type=size, help="write objects of this size, such as 4k or 2g")
    add("--part-size", type=size, help="write multipart objects with parts of this size")
    add("--count", type=size, help="write so many objects")
    add("--writers", type=size, help="write the backlog from so many clients at once")
    add("--repeat", type=size, default=1, help="measure so many times, with the systems taking turns")
    add("--data", type=Path, default=STATE, help="put the drives below this directory (default: target/wan)")
    add("--logs", type=Path, default=STATE / "logs", help="keep the servers' logs here (default: target/wan/logs)")
    add("-v", "--verbose", action="store_true", help="print the link's traffic, connections and CPU use every second")
    return parser.parse_args()


def measure(
    options: argparse.Namespace, scenario: Scenario, link: Link | None, name: str, binary: Path, logs: Path
) -> None:
    expect(SYSTEMS[name].has_lag or not scenario.measures_lag, f"the lag of {name} cannot be measured")
    shutil.rmtree(logs, ignore_errors=True)
    logs.mkdir(parents=True)
    options.data.mkdir(parents=True, exist_ok=True)
    with (
        TemporaryDirectory(dir=options.data.resolve()) as data,
        closing(Host("source", "192.0.2.1", Path(data), logs)) as source,
        closing(Host("destination", "192.0.2.2", Path(data), logs)) as destination,
        closing(Network(source, destination, link, options.congestion)) as network,
    ):
        content = json_logs() if scenario.has_logs else noise()
        objects = Objects("data", content, scenario.size, scenario.part_size, scenario.writers)
        system = SYSTEMS[name](network, binary, objects)
        system.prepare(scenario.backlog(link))
        meter = Meter(system, scenario)
        with ExitStack() as stack:
            lag = stack.enter_context(closing(Lag(network))) if scenario.measures_lag else None
            meter.run(options.verbose)
        for line in meter.report() + ([str(lag)] if lag else []):
            print(f"  {line}")
        verified = system.verify() + (lag.objects.verify(destination) if lag else 0)
        print(f"  verified the contents of {verified} objects")


def main() -> int:
    options = parse_options()
    claim_namespaces()
    # The first process of a PID namespace ignores signals that it does not handle.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    set_environment()
    given = {field.name: getattr(options, field.name, None) for field in dataclasses.fields(Scenario)}
    overrides = {name: value for name, value in given.items() if value is not None}
    has_failed = False
    runs = 0
    for title in SCENARIOS if "all" in options.scenarios else options.scenarios:
        scenario = dataclasses.replace(SCENARIOS[title], **overrides)
        for link, _, name in product(scenario.links, range(options.repeat), scenario.systems):
            for binary in options.binary if name in OURS else options.binary[:1]:
                runs += 1
                print(f"{runs}. {title}, {link or 'loopback'}: {name}" + (f" ({binary})" if name in OURS else ""))
                try:
                    measure(options, scenario, link, name, binary, options.logs / f"{runs}-{title}-{name}")
                except (Failure, OSError) as error:
                    print(f"  FAILED: {error}")
                    has_failed = True
    return int(has_failed)


sys.exit(main())
