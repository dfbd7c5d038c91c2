"""Events that need the stand-in for AWS: missing events, archived objects and locked ones."""

import time
from functools import partial

from aws_stand_in.account import Account
from harness.expect import expect, expect_refusal, log, wait
from harness.s3 import translated_errors
from recovery import contents, own, verdicts
from recovery.clients import KEYS, PHOTOS
from recovery.sites import Site

from .azure import PROBES
from .scenario import ARRIVAL_SECONDS_MAX, Scenario
from .stores import Aws

COLD, LOCKED, SILENT = "cold", "locked", "silent"
SILENT_SECONDS = 6


def silent_bucket(scenario: Scenario) -> None:
    """Nobody subscribes a client's bucket to the queue. The site must not claim that the peer has its writes."""
    world, fra, ams = scenario.world, scenario.fra, scenario.ams
    fra.s3.writer.create_bucket(Bucket=SILENT)
    world.own_buckets.append(SILENT)
    # The replicator scans the bucket again until it has seen that it is versioned.
    world.eventually("the bucket is replicated", lambda: expect(_lags(fra), "it has no link"))
    scenario.store.await_settings()
    fra.until_succeeds(f"rule verify site:{SILENT}:ams")
    # The event of another bucket shows that the queue itself works.
    scenario.write(fra.s3, PHOTOS)
    time.sleep(SILENT_SECONDS / 2)
    own.put(world, fra, SILENT, "unreported")
    time.sleep(SILENT_SECONDS)

    lags = _lags(fra)
    log(f"  fra reports the lag {lags}, and ams has {list(ams.s3.objects(SILENT))}")
    is_admitted = all(lag is None or lag >= SILENT_SECONDS / 2 for lag in lags)
    expect(is_admitted or ams.s3.objects(SILENT), f"ams lacks a write of {SILENT_SECONDS} s ago, but the lag is {lags}")

    scenario.store.subscribe(SILENT)
    scenario.store.await_settings()
    fra.until_succeeds(f"rule verify site:{SILENT}:ams")
    scenario.check_same(SILENT)


def _lags(site: Site) -> list[float | None]:
    return [link.get("lag_seconds") for link in site.report("status")["links"] if link["bucket"] == SILENT]


def lost_events(scenario: Scenario) -> None:
    """The queue loses the events of some writes. No verdict may overlook them, and a switch must carry them over."""
    world, fra, ams = scenario.world, scenario.fra, scenario.ams
    queue = _account(scenario).queue
    scenario.activate(fra)
    queue.loses_messages = True
    scenario.work(fra)
    for question in verdicts.questions(world, fra, ams):
        verdicts.ask(world, question)
    world.eventually("the verifications have found the writes", partial(contents.check_listings, world, [ams]))

    scenario.work(fra)
    scenario.write(fra.s3, PHOTOS)
    scenario.switch(ams)
    contents.check_listings(world, [ams])

    # The site reports a bucket's events as failing until the next one arrives.
    queue.loses_messages = False
    for bucket in KEYS:
        scenario.write(ams.s3, bucket)


def archived_objects(scenario: Scenario) -> None:
    """Archived objects can be replaced and deleted. One that cannot be read is parked until a client restores it."""
    world, fra, ams = scenario.world, scenario.fra, scenario.ams
    scenario.add_buckets(COLD)
    own.put(world, ams, COLD, "replaced", "deleted")
    own.put(world, fra, COLD, "untouched")
    world.eventually("both sites have the objects", partial(scenario.check_same, COLD))

    log(f"  fra: all objects of {COLD} move to GLACIER")
    _account(scenario).archive(COLD)
    own.put(world, ams, COLD, "replaced")
    ams.s3.writer.delete_object(Bucket=COLD, Key="deleted")
    world.eventually("the store has the changes", partial(scenario.check_same, COLD))
    expect(fra.s3.read(COLD, "replaced") == ams.s3.read(COLD, "replaced"), "the new object cannot be read")

    log(f"  fra: tag {COLD}/untouched")
    fra.s3.writer.put_object_tagging(Bucket=COLD, Key="untouched", Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    tags_at_peer = partial(ams.s3.writer.get_object_tagging, Bucket=COLD, Key="untouched")
    wait("the tag is at the peer", lambda: tags_at_peer()["TagSet"], ARRIVAL_SECONDS_MAX, 0.2)

    log(f"  fra: put {COLD}/frozen in GLACIER")
    fra.s3.writer.put_object(Bucket=COLD, Key="frozen", Body=b"frozen", StorageClass="GLACIER")
    world.eventually("the object is parked", partial(_check_parked, fra))
    fra.s3.writer.restore_object(Bucket=COLD, Key="frozen", RestoreRequest={"Days": 1})
    fra.do(f"rule retry site:{COLD}:ams")
    world.eventually("the restored object has arrived", partial(scenario.check_same, COLD))


def _check_parked(site: Site) -> None:
    answer = site.ask("rule backlog --failed")
    expect("frozen" in answer.text and "restore it" in answer.text, str(answer))


def locked_objects(scenario: Scenario) -> None:
    """A bucket locks every new version, probes included. Restarts must not fill it with those."""
    world, fra, ams = scenario.world, scenario.fra, scenario.ams
    ams.s3.writer.create_bucket(Bucket=LOCKED, ObjectLockEnabledForBucket=True)
    ams.s3.writer.put_object_lock_configuration(
        Bucket=LOCKED,
        ObjectLockConfiguration={
            "ObjectLockEnabled": "Enabled",
            "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}},
        },
    )
    world.own_buckets.append(LOCKED)
    for number in range(3):
        if number:
            fra.kill()
            fra.start()
        own.put(world, ams, LOCKED, f"record-{number}")
        world.eventually("the store has the object", partial(scenario.check_same, LOCKED))

    entries = fra.s3.entries(LOCKED)
    probes = [entry.key for entry in entries if entry.key.startswith(PROBES) and not entry.is_marker]
    expect(len(probes) <= 1, f"the bucket has several probes: {probes}")
    for entry in (entry for entry in entries if not entry.key.startswith(PROBES)):
        delete = partial(fra.s3.reader.delete_object, Bucket=LOCKED, Key=entry.key, VersionId=entry.version_id)
        expect_refusal(translated_errors()(delete), "AccessDenied")
    scenario.store.subscribe(LOCKED)


def _account(scenario: Scenario) -> Account:
    assert isinstance(scenario.store, Aws)
    return scenario.store.account
