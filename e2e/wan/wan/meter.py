"""Samples a running copy, and computes its rates."""

import os
import time
from itertools import pairwise
from pathlib import Path
from statistics import linear_regression
from typing import NamedTuple

from .client import metric
from .network import Counters
from .scenarios import Scenario
from .systems import System

SAMPLE_SECONDS = 0.5
# Beyond this share of the objects, too few are left to keep every connection busy.
STEADY_SHARE = 0.9


class Sample(NamedTuple):
    seconds: float
    arrived: int
    link: Counters
    cpu_seconds: dict[str, float]
    peak_mib: list[int]


def machine_cpu_seconds() -> float:
    user, nice, system, _, _, irq, softirq = map(int, Path("/proc/stat").read_text().split()[1:8])
    return (user + nice + system + irq + softirq) / os.sysconf("SC_CLK_TCK")


def cores(first: Sample, last: Sample) -> str:
    used = {name: max(0, seconds - first.cpu_seconds[name]) for name, seconds in last.cpu_seconds.items()}
    return "cores: " + ", ".join(f"{name} {used[name] / (last.seconds - first.seconds):.2f}" for name in used)


def traffic(first: Counters, last: Counters) -> str:
    if not (seconds := last.seconds - first.seconds):
        return "no link counters"
    return (
        f"link {(last.wire_bytes - first.wire_bytes) * 8e-6 / seconds:5.1f} Mbit/s, "
        f"{(last.packets - first.packets) / seconds:5.0f} packets/s, "
        f"{last.lost - first.lost} lost, {last.overflowed - first.overflowed} overflowed"
    )


class Meter:
    def __init__(self, system: System, scenario: Scenario) -> None:
        """Starts the copy and the clock."""
        self._system = system
        self._scenario = scenario
        self._peers_up: list[bool] = []
        self._started = time.monotonic()
        self._samples = [self._sample(len(system.objects.arrived))]
        system.start()

    def _sample(self, arrived: int) -> Sample:
        network = self._system.network
        cpu = {host.name: host.cpu_seconds() for host in network.hosts}
        cpu |= {"link": network.cpu_seconds(), "harness": time.process_time()}
        cpu["others"] = machine_cpu_seconds() - sum(cpu.values())
        peaks = [host.peak_mib() for host in network.hosts]
        return Sample(time.monotonic() - self._started, arrived, network.counters, cpu, peaks)

    def run(self, verbose: bool) -> None:
        """Samples until all objects have arrived or the time is up. Without a backlog, only the time counts."""
        system = self._system
        shown = self._samples[0]
        while True:
            time.sleep(SAMPLE_SECONDS - (time.monotonic() - self._started) % SAMPLE_SECONDS)
            for host in system.network.hosts:
                host.check_processes()
            self._samples.append(last := self._sample(system.arrived()))
            if self._scenario.watches_peers and system.replicators:
                self._peers_up.append(all(metric(host, "peer_up") == [1] for host in system.replicators))
            if verbose and int(last.seconds) > int(shown.seconds):
                print(
                    f"  {last.seconds:3.0f} s: {last.arrived:5} objects; {traffic(shown.link, last.link)}, "
                    f"queue {last.link.queue_ms} ms; {system.source.connections_to(system.destination)} connections; "
                    f"{cores(shown, last)}"
                )
                shown = last
            if 0 < system.objects.written <= last.arrived or last.seconds >= self._scenario.seconds:
                return

    def _rate(self, objects_per_second: float) -> str:
        return f"{objects_per_second * self._scenario.size * 8e-6:.1f} Mbit/s ({objects_per_second:.1f} objects/s)"

    def report(self) -> list[str]:
        first, last = self._samples[0], self._samples[-1]
        written = self._system.objects.written
        warm = [sample for sample in self._samples if sample.seconds >= self._scenario.warm_up]
        steady = [sample for sample in warm if first.arrived < sample.arrived <= STEADY_SHARE * written]
        lines = []
        if len(steady) > 2:
            # Parallel transfers end in waves, so a slope varies less than the difference of two samples.
            fit = linear_regression([sample.seconds for sample in steady], [sample.arrived for sample in steady])
            lines.append(f"steady {self._rate(fit.slope)} from {steady[0].seconds:.0f} to {steady[-1].seconds:.0f} s")
        else:
            steady = self._samples
        arrived = last.arrived - first.arrived
        progress = [after.seconds for before, after in pairwise(self._samples) if after.arrived > before.arrived]
        gap = max(after - before for before, after in pairwise([0, *progress, last.seconds]))
        peaks = [max(sample.peak_mib[host] for sample in self._samples) for host in (0, 1)]
        if written:
            lines.append(
                f"overall {self._rate(arrived / last.seconds)}: {arrived} of {written - first.arrived} objects "
                f"in {last.seconds:.1f} s; longest wait for an object {gap:.1f} s"
            )
        lines += [
            traffic(steady[0].link, steady[-1].link),
            f"peak memory: source {peaks[0]} MiB, destination {peaks[1]} MiB; {cores(steady[0], steady[-1])}",
        ]
        if self._peers_up:
            lines.append(f"a peer was down in {self._peers_up.count(False)} of {len(self._peers_up)} samples")
        return lines
