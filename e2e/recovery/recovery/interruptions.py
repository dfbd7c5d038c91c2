"""Kills or cancels a restore at a random point, while a client at each member watches every key."""

import subprocess
import time
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import Any

from harness.expect import Failure, expect, log, wait

from .sight import forbid
from .sites import Site
from .stream import repeating
from .world import World

CANCEL_SHARE = 0.25
# This share of the interruptions comes at any time after the command's start, and the rest after its first write.
EARLY_SHARE = 0.2
EARLY_SECONDS_MAX = 0.3
WRITING_SECONDS_MAX = 0.05
WORKING = ("planning", "restoring")
RUNNING = (*WORKING, "waiting")


def interrupt(world: World, site: Site, bucket: str, command: str, target: Mapping[str, str]) -> Any:
    """Interrupts a restore that writes to `bucket`, and whose result has the ETags in `target`.

    Returns its report once it has ended, or waits for a site that is down. Returns None if it had not begun.
    """
    random = world.interruptions
    is_cancelled = random.random() < CANCEL_SHARE
    is_early = random.random() < EARLY_SHARE
    delay_seconds = random.uniform(0, EARLY_SECONDS_MAX if is_early else WRITING_SECONDS_MAX)

    members = [member for member in world.members if member.is_awake]
    is_whole = members == world.members
    states = [target, *(member.s3.objects(bucket) for member in members)]
    entries = site.s3.entries(bucket)
    earlier = {report["id"] for report in _reports(site, bucket)}

    def has_written(process: subprocess.Popen[bytes]) -> bool:
        return process.poll() is not None or site.s3.entries(bucket) != entries

    with repeating(partial(_check_keys, members, bucket, states)):
        with site.running(f"{command} --timeout 0s") as process:
            if not is_early:
                wait("the restore has written", partial(has_written, process), interval=0)
            time.sleep(delay_seconds)
            if is_cancelled:
                site.announce(cancel := f"bucket restore {bucket} --cancel")
                site.ask(cancel)
                wait("the command has ended", lambda: process.poll() is not None, interval=0.1)
            else:
                site.kill()
        if not is_cancelled:
            site.start()
            if not is_whole:
                site.confirm_role()
        report = _await_report(world, site, bucket, earlier, RUNNING if is_whole else WORKING)
    _check_keys(members, bucket, states)

    if report:
        log(f"  the interrupted restore is {report['state']}, and has done {report['done']}")
        good = ("restored", "waiting", "cancelled") if is_cancelled else ("restored", "waiting")
        forbid([] if report["state"] in good else [report["state"]], "the interrupted restore has ended as", report)
    return report


def await_restore(world: World, site: Site, bucket: str) -> Any:
    """Returns the report of the site's last restore, once that has ended."""
    report = _await_report(world, site, bucket, set(), RUNNING)
    expect(report, f"{site} knows no restore of {bucket}")
    log(f"  the restore at {site} has ended as {report['state']}")
    return report


def _await_report(world: World, site: Site, bucket: str, earlier: set[str], running: tuple[str, ...]) -> Any:
    found = []

    def check() -> None:
        reports = [report for report in _reports(site, bucket) if report["id"] not in earlier]
        found.append(last := max(reports, key=lambda it: it["began_at"], default=None))
        expect(not last or last["state"] not in running, str(last))

    world.eventually(f"the restore at {site} has ended", check)
    return found[-1]


def _reports(site: Site, bucket: str) -> list[Any]:
    return list(site.report(f"bucket restore {bucket}").get("restores", []))


def _check_keys(sites: list[Site], bucket: str, states: list[Mapping[str, str]]) -> None:
    """A site that is down, or refuses to answer, shows nothing wrong."""
    for site in sites:
        with suppress(Failure):
            found = site.s3.objects(bucket)
            keys = sorted(set(found).union(*states))
            wrong = [key for key in keys if all(state.get(key) != found.get(key) for state in states)]
            forbid(wrong, f"these keys of {bucket} at {site} are neither as before the restore, nor restored")
