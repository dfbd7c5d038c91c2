"""Records moments, restores them, and compares the result and the verdict with the record."""

import re
from functools import partial

from harness.expect import expect, log

from . import sight, views
from .clients import EXPIRING
from .model import Bucket, Version
from .s3 import Entry
from .sight import Content, Moment, differences, forbid
from .sites import Answer, Site
from .world import World


def record(world: World, bucket: str) -> Moment:
    """Records what each site shows now. The caller has waited for replication."""
    moments = []

    def read() -> None:
        before = [site.s3.entries(bucket) for site in world.sites]
        sights = {site: sight.look(site.s3, bucket) for site in world.sites}
        settings = {site: sight.settings(site.s3, bucket) for site in world.bundled_members}
        time = world.clock.date()
        expect([site.s3.entries(bucket) for site in world.sites] == before, "a lifecycle scan is changing it")
        moments.append(Moment(bucket, time, sights, settings))

    world.eventually(f"{bucket} has been read", read)
    # No later write may have the same millisecond.
    world.clock.pause()
    log(f"  {bucket} is recorded at {moments[0]}")
    world.moments += moments
    return moments[0]


def restore(world: World, moment: Moment, site: Site, options: str = "", time: str = "") -> Answer:
    """Runs a restore that must succeed. `time` is another way to write the moment's time."""
    answer = attempt(world, moment, site, options, time)
    expect(answer.lines("RESTORED") and answer.code == 0, str(answer))
    views.check(world, moment, world.sites)
    return answer


def attempt(world: World, moment: Moment, site: Site, options: str = "", time: str = "") -> Answer:
    """Runs a restore that may fail. If it reports success, that must be true at once."""
    views.check(world, moment, [site])
    bucket = moment.bucket
    was_removed = bucket not in site.s3.buckets()
    before = site.s3.entries(bucket)
    if not moment.seen_at(site).objects:
        options += " --force"
    answer = site.do(f"bucket restore {bucket} --to '{time or moment}' --yes {options}".strip())
    log(f"  {answer.text.splitlines()[0]}")

    if answer.code == 0:
        world.eventually("the sites answer", partial(check_objects, world, moment, site, answer))
    if answer.code == 0 and world.covers(site, moment):
        if was_removed:
            _check_revived_settings(world, moment, answer)
        else:
            _check_named_settings(moment, site, answer)
    if bucket not in world.own_buckets and bucket in site.s3.buckets():
        _add_to_model(world, bucket, set(site.s3.entries(bucket)).difference(before))
    return answer


def check_objects(world: World, moment: Moment, restorer: Site, verdict: object) -> None:
    expected = moment.seen_at(restorer).objects
    for site in world.sites:
        found = sight.objects(site.s3, moment.bucket)
        if site is world.archive:
            found = {key: it for key, it in found.items() if key in expected or not _has_expired(moment, site, key, it)}
        forbid(differences(found, expected), f"{moment.bucket} at {site} is not as it was at {moment}", verdict)


def _has_expired(moment: Moment, archive: Site, key: str, content: Content) -> bool:
    """Whether an archive's object may have expired at the members, by a rule or as an old version."""
    return key.startswith(EXPIRING) or any(row.content == content for row in moment.seen_at(archive).versions.values())


def _check_named_settings(moment: Moment, site: Site, answer: Answer) -> None:
    """A bucket that exists keeps its settings, so the restore must name each one that has changed."""
    now, then = sight.settings(site.s3, moment.bucket), moment.settings[site]
    unnamed = [name for name in sight.SETTINGS if now.get(name) != then.get(name) and not _warns_of(answer, name)]
    forbid(unnamed, "the restore does not name these changed settings", answer)


def _check_revived_settings(world: World, moment: Moment, answer: Answer) -> None:
    """A removed bucket returns with its earlier settings, and each site gets back its own."""

    def check(site: Site) -> None:
        found, expected = sight.settings(site.s3, moment.bucket), moment.settings[site]
        expect(found == expected, "\n  ".join([f"at {site}", *differences(found, expected), str(answer)]))

    for member in world.members:
        if world.covers(member, moment):
            world.eventually("the bucket has its earlier settings", partial(check, member))


def _warns_of(answer: Answer, setting: str) -> bool:
    return any(re.search(setting, line, re.IGNORECASE) for line in answer.lines("WARNING"))


def _add_to_model(world: World, bucket: str, entries: set[Entry]) -> None:
    """A restore adds at most one version to each key, whose ID only a listing can tell."""
    model = world.model.setdefault(bucket, Bucket())
    for entry in sorted(entries):
        etag = None if entry.is_marker else entry.etag
        model.add(entry.key, Version(next(world.labels), world.clock.today(), entry.version_id, etag))
