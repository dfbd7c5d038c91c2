"""Opens recorded moments with `key add --at`, and compares what such a key reads with the record."""

import json
from contextlib import suppress
from functools import partial

from harness.expect import Failure, expect, expect_refusal, log
from harness.s3 import RequestFailed, translated_errors

from . import sight
from .clock import DAY
from .model import WINDOW_DAYS
from .s3 import S3
from .sight import Moment, Name, Row, Sight, differences, forbid
from .sites import Answer, Site
from .world import World

# Sites distrust clocks that differ by more than this.
SKEW_SECONDS_MAX = 60


def add_key(site: Site, bucket: str, time: object) -> Answer:
    site.announce(command := f"key add --bucket {bucket} --at {time}")
    return site.ask(f"{command} -o json")


def client(site: Site, added: Answer) -> S3:
    expect(added.code == 0, str(added))
    key = json.JSONDecoder().raw_decode(added.text)[0]
    return S3(site.s3.port, key["access_key"], key["secret_key"])


def check(world: World, moment: Moment, sites: list[Site]) -> None:
    """A site that need not have the moment may refuse it. It must not show other objects, such as the present ones."""
    if not world.checks_views:
        return
    for site in sites:
        if not site.HAS_BUNDLED_STORE:
            continue
        if site not in moment.views:
            added = add_key(site, moment.bucket, moment.text_at(site))
            if added.code != 0 and not world.covers(site, moment):
                log(f"  {added.text.splitlines()[0]}")
                continue
            moment.views[site] = client(site, added)
            expect_refusal(partial(_write, moment.views[site], moment.bucket), "AccessDenied")
        if any(world.clock.seconds_ahead(it.name) > SKEW_SECONDS_MAX for it in world.sites):
            # The site cannot tell which writes it lacks. It may give no answer, but no wrong one.
            with suppress(Failure):
                _compare(world, moment, site)
        else:
            world.eventually(f"{site} serves the view", partial(_compare, world, moment, site))


def check_closed(world: World, moment: Moment, site: Site) -> None:
    """Checks that a key from earlier no longer works, because its time has left the window."""
    if world.checks_views:
        expect_refusal(lambda: moment.views[site].objects(moment.bucket), "window")


def _compare(world: World, moment: Moment, site: Site) -> None:
    view, what = moment.views[site], f"the view of {moment.bucket} at {moment} is wrong at {site}"
    if not world.covers(site, moment):
        try:
            objects = sight.objects(view, moment.bucket)
        except RequestFailed as error:
            expect(error.status and error.status < 500, str(error))
            log(f"  {site} refuses the view: {error}")
        else:
            forbid(differences(objects, moment.seen_at(site).objects), what)
        return

    found, recorded = sight.look(view, moment.bucket), moment.sights[site]
    versions = {
        name: row
        for name, row in recorded.versions.items()
        if name in found.versions or not _may_have_expired(recorded, name, row, world.clock.now())
    }
    forbid(differences(found.objects, recorded.objects), what)
    forbid(differences(found.versions, versions) + differences(found.details, recorded.details), what)


def _may_have_expired(recorded: Sight, name: Name, row: Row, now: float) -> bool:
    """A version is not kept once a newer one has hidden it for the whole window."""
    others = [it for other, it in recorded.versions.items() if other.key == name.key]
    # A restored version keeps its date, so only its place in the listing shows that it is newer.
    listed_before = [it for it in others[: others.index(row)] if it.content]
    newer = [*listed_before, *(it for it in others if it is not row and row.date <= it.date)]
    return not row.is_latest and any(it.date.timestamp() < now - WINDOW_DAYS * DAY for it in newer)


@translated_errors()
def _write(view: S3, bucket: str) -> None:
    view.reader.put_object(Bucket=bucket, Key="refused")
