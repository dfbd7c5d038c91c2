"""Lets days pass, and waits for the lifecycle scans that they cause."""

import time
from functools import partial

from harness.expect import expect, log
from harness.s3 import RequestFailed, translated_errors

from . import contents
from .clock import DAY
from .sites import Site
from .world import World

# A site looks for due scans once a minute.
LOOK_SECONDS = 61
# Moving the timers makes the requests in flight time out, so the sites get this much real time in between.
UNDISTURBED_SECONDS = 3


def pass_days(world: World, days: int, sites: list[Site]) -> None:
    """Moves the date, and waits until these members have scanned their buckets.

    The last day passes separately: a site's first scan of a bucket can wait for a midnight, and a delete marker is
    removed by the scan after the one that removed the versions below it.
    """
    world.eventually("the members have the lifecycle rules", partial(_check_rules, world, sites))
    log(f"  {days} days pass")
    _await_scans(world, sites)
    for step in (days - 1, 1):
        world.clock.skip_days(step)
        _await_scans(world, sites)
    for bucket in world.model.values():
        bucket.expire(world.clock.today())


def await_expiry(world: World) -> None:
    """Waits until the window has removed what is due. Every site must be reachable."""
    for site in world.members:
        world.eventually("old versions have expired", partial(contents.check_expired, world, site, world.clock.today()))
        world.eventually("requested versions do not expire", partial(_check_no_scan, world, site))


def _check_no_scan(world: World, site: Site) -> None:
    """No test can wait until nothing has happened, so the site must have no expiry scheduled for such buckets."""
    for name, bucket in world.model.items():
        if bucket.keeps_versions and not bucket.expiry:
            state = site.report(f"bucket lifecycle {name}")["state"]
            expect(not state["next_millis"], f"{site} is going to scan {name}: {state}")


def _check_rules(world: World, sites: list[Site]) -> None:
    for site in sites:
        for name, bucket in world.model.items():
            try:
                with translated_errors():
                    rules = site.s3.reader.get_bucket_lifecycle_configuration(Bucket=name)["Rules"]
            except RequestFailed as error:
                expect(error.status == 404, str(error))
                rules = []
            days = [rule["Expiration"]["Days"] for rule in rules]
            expect(days == ([bucket.expiry.days] if bucket.expiry else []), f"{name} has the rules {rules} at {site}")


def _await_scans(world: World, sites: list[Site]) -> None:
    midnight = (world.clock.today() + 1) * DAY
    scanned = [name for name, bucket in world.model.items() if bucket.expiry or not bucket.keeps_versions]
    if not world.way.ASKS_FOR_VERSIONS:
        scanned += world.own_buckets
    pending = [(site, bucket) for site in sites for bucket in scanned]
    undisturbed_until = 0.0
    pause_seconds = UNDISTURBED_SECONDS

    def check() -> None:
        nonlocal undisturbed_until, pause_seconds
        while pending:
            site, bucket = pending[0]
            state = site.report(f"bucket lifecycle {bucket}")["state"]
            expect(state["next_millis"], f"{site} is scanning {bucket}, or expires nothing in it")
            begins = state["next_millis"] / 1000
            has_seen_rules = state["pass"]["ended_millis"] is not None
            is_done = has_seen_rules and begins >= midnight
            if not is_done and time.monotonic() > undisturbed_until:
                if begins < midnight:
                    world.clock.skip_to(begins)
                world.clock.elapse(LOOK_SECONDS)
                undisturbed_until = time.monotonic() + pause_seconds
                pause_seconds += UNDISTURBED_SECONDS
            expect(is_done, f"{site} has not finished with {bucket}: {state}")
            pending.pop(0)

    world.eventually("today's lifecycle scans have ended", check)
