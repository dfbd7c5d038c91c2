"""Records moments, restores them, and compares the result and the verdict with the record."""

import re
from functools import partial

from harness.expect import expect, log

from . import interruptions, sight, views
from .clients import EXPIRING
from .model import Bucket, Version
from .s3 import Entry
from .sight import Content, Moment, differences, forbid
from .sites import Answer, Site
from .world import World


def record(world: World, bucket: str) -> Moment:
    """Records what each site shows now. The caller has waited for replication."""
    moments = []
    seconds_ahead = {site: world.clock.seconds_ahead(site.name) for site in world.sites}

    def read() -> None:
        before = [site.s3.entries(bucket) for site in world.sites]
        sights = {site: sight.look(site.s3, bucket) for site in world.sites}
        settings = {site: sight.settings(site.s3, bucket) for site in world.bundled_members}
        time = world.clock.date()
        expect([site.s3.entries(bucket) for site in world.sites] == before, "a lifecycle scan is changing it")
        moments.append(Moment(bucket, time, sights, settings, seconds_ahead))

    world.eventually(f"{bucket} has been read", read)
    # No later write may have the same millisecond.
    world.clock.pause()
    log(f"  {bucket} is recorded at {moments[0]}")
    world.moments += moments
    return moments[0]


def restore(world: World, moment: Moment, site: Site, options: str = "", time: str = "") -> Answer:
    """Runs a restore that must succeed, despite an interruption. `time` is another way to write the moment's time."""
    is_interrupted = site.CAN_RESTART and not world.has_external_store
    answer = attempt(world, moment, site, options, time, is_interrupted)
    expect(answer.lines("RESTORED") and answer.code == 0, str(answer))
    views.check(world, moment, world.sites)
    return answer


def attempt(
    world: World, moment: Moment, site: Site, options: str = "", time: str = "", is_interrupted: bool = False
) -> Answer:
    """Runs a restore that may fail. If it reports success, that must be true at once.

    An interrupted restore must end well by itself, and the answer is that of a second command.
    """
    views.check(world, moment, [site])
    bucket = moment.bucket
    was_removed = bucket not in site.s3.buckets()
    before = site.s3.entries(bucket)
    hidden = site.s3.newest_ids(bucket, is_current=False)
    lasting_ids = {} if world.has_external_store else _only_hidden(moment, site, hidden)
    if not moment.seen_at(site).objects:
        options += " --force"
    command = f"bucket restore {bucket} --to '{time or moment.text_at(site)}' --yes {options}".strip()

    finished = None
    if is_interrupted:
        target = {key: content.digest for key, content in moment.seen_at(site).objects.items()}
        report = interruptions.interrupt(world, site, bucket, command, target)
        if report and report["state"] == "restored":
            world.eventually("the sites answer", partial(check_objects, world, moment, site, report))
            finished = site.s3.entries(bucket)
    answer = site.do(command)
    log(f"  {answer.text.splitlines()[0]}")
    if finished is not None:
        added = set(site.s3.entries(bucket)).difference(finished)
        forbid(list(map(str, added)), "the resumed restore has reported success, but a second one has added", answer)

    if answer.code == 0:
        world.eventually("the sites answer", partial(check_objects, world, moment, site, answer))
        world.eventually("the sites answer", partial(_check_ids, world, bucket, lasting_ids, answer))
    if answer.code == 0 and world.covers(site, moment):
        if was_removed:
            _check_revived_settings(world, moment, answer)
        else:
            _check_named_settings(moment, site, answer)
    if bucket not in world.own_buckets and bucket in site.s3.buckets():
        _add_to_model(world, bucket, set(site.s3.entries(bucket)).difference(before))
        for key, version_id in hidden.items() & site.s3.newest_ids(bucket, is_current=True).items():
            world.model[bucket].keys[key].reveal(version_id, world.clock.today())
    return answer


def check_objects(world: World, moment: Moment, restorer: Site, verdict: object) -> None:
    expected = moment.seen_at(restorer).objects
    dates = {name.key: row.date for name, row in moment.seen_at(restorer).current().items()}
    for site in world.sites:
        found = sight.objects(site.s3, moment.bucket)
        if site is world.archive:
            found = {key: it for key, it in found.items() if key in expected or not _has_expired(moment, site, key, it)}
        what = f"{moment.bucket} at {site} is not as it was at {moment}"
        forbid(differences(found, expected), what, verdict)
        # An external store sets its own dates.
        if not world.has_external_store:
            found_dates = {key: date for key, date in sight.dates(site.s3, moment.bucket).items() if key in dates}
            forbid(differences(found_dates, dates), f"the dates show that {what}", verdict)


def _only_hidden(moment: Moment, site: Site, hidden: dict[str, str]) -> dict[str, str]:
    """Returns the hidden versions that were current at that time, and whose tags have not changed either."""
    then = moment.seen_at(site).current()
    names = [name for name in then if hidden.get(name.key) == name.version_id]
    now = sight.versions(site.s3, moment.bucket) if names else {}
    return {name.key: name.version_id for name in names if name in now and now[name].content == then[name].content}


def _check_ids(world: World, bucket: str, expected: dict[str, str], verdict: object) -> None:
    for site in world.members:
        found = {key: it for key, it in site.s3.newest_ids(bucket, is_current=True).items() if key in expected}
        forbid(differences(found, expected), f"only delete markers hid these, but they have new IDs at {site}", verdict)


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
