"""Measures what ordinary uploads cost on the link, and how long they wait."""

import argparse
import math
from itertools import count, product
from pathlib import Path
from tempfile import TemporaryDirectory

from harness.expect import Failure

from ..network import Link, two_hosts
from .catalogue import WORKLOADS
from .copiers import COPIERS
from .data import Data, File
from .measures import DEFAULT_LINK

RUN_NUMBERS = count(1)


def factor(text: str) -> float:
    if not 0 < float(text) < math.inf:
        raise argparse.ArgumentTypeError(f"expected a positive number such as 0.5 or 10, but got {text!r}")
    return float(text)


def parse_options(shared: argparse.ArgumentParser, arguments: list[str]) -> argparse.Namespace:
    workloads = [f"  {name:16} {each.description}: {', '.join(each.systems)}" for name, each in WORKLOADS.items()]
    systems = [f"  {name:16} {each.__doc__}" for name, each in COPIERS.items()]
    parser = argparse.ArgumentParser(
        "just wan workloads",
        description=__doc__,
        parents=[shared],
        epilog="\n".join(["workloads:", *workloads, "", "systems:", *systems]),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("workloads", nargs="+", choices=[*WORKLOADS, "all"], metavar="WORKLOAD", help="run these workloads, or `all`")
    add("--system", dest="systems", choices=COPIERS, action="append", metavar="NAME", help="measure it; repeatable")
    add("--seed", type=int, default=1, help="generate the data from this seed (default: 1)")
    add("--scale", type=factor, default=1, help="multiply the amount of data by this factor (default: 1)")
    options = parser.parse_args(arguments)

    titles = WORKLOADS if "all" in options.workloads else options.workloads
    options.systems = options.systems or list(COPIERS)
    options.workloads = [title for title in titles if set(options.systems) & set(WORKLOADS[title].systems)]
    if not options.workloads:
        parser.error("the chosen systems run none of the chosen workloads; --help lists the systems of each")
    return options


def measure(
    options: argparse.Namespace, title: str, files: list[File], link: Link | None, name: str, binary: Path
) -> bool:
    """Runs a workload on new servers, and returns whether that succeeded."""
    number = next(RUN_NUMBERS)
    print(f"{number}. {title}, {link or 'loopback'}: {name}" + (f" ({binary})" if name == "isthmus" else ""))
    try:
        with two_hosts(link, options.congestion, options.data, options.logs / f"{number}-{title}-{name}") as network:
            copier = COPIERS[name](network, binary)
            copier.start()
            for line in WORKLOADS[title].measure(copier, files):
                print(f"  {line}")
            for host in network.hosts:
                host.check_processes()
            if verified := copier.verify():
                print(f"  verified the contents of {verified} files")
    except (Failure, OSError) as error:
        print(f"  FAILED: {error}")
        return False
    return True


def compare(options: argparse.Namespace, title: str) -> bool:
    """Gives the same files to every system, and returns whether all runs succeeded."""
    workload = WORKLOADS[title]
    systems = [name for name in workload.systems if name in options.systems]
    with TemporaryDirectory(dir=options.data.resolve()) as directory:
        try:
            files = workload.generate(Data(Path(directory), options.seed, options.scale))
        except (Failure, OSError) as error:
            print(f"FAILED to generate the data of {title}: {error}")
            return False
        results = [
            measure(options, title, files, link, name, binary)
            for link, _, name in product(options.links or [DEFAULT_LINK], range(options.repeat), systems)
            for binary in (options.binary if name == "isthmus" else options.binary[:1])
        ]
    return all(results)


def run(options: argparse.Namespace) -> int:
    print(f"seed {options.seed}, scale {options.scale:g}")
    options.data.mkdir(parents=True, exist_ok=True)
    results = [compare(options, title) for title in options.workloads]
    return int(not all(results))
