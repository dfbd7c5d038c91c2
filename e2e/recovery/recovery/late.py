"""Decides on the deletes that a killed site had not sent. They wait as late writes if clients have written elsewhere.

Which deletes those are depends on timing, so they draw no random numbers and leave no trace in the model.
"""

from functools import partial

from harness.expect import expect
from harness.s3 import translated_errors

from .model import History
from .s3 import Entry
from .sites import Site, Violation
from .world import World


@translated_errors()
def accept_deletes(world: World, site: Site) -> None:
    """Accepts the late deletes of a restarted site. Then removes the versions that held them back and accepted them."""
    if site not in world.members:
        return

    # The first round delivers the deletes, and the second one their covers.
    for member in 2 * world.members:
        member.until_succeeds("rule backlog")

    for bucket in world.model:
        before = site.s3.entries(bucket)
        covers = [entry for entry in before if _is_cover(world, bucket, entry)]
        if not covers:
            continue
        keys = {cover.key for cover in covers}
        world.eventually("the late deletes have taken effect", partial(_accept, world, site, bucket, keys))
        markers = [it for it in site.s3.entries(bucket) if it.is_marker and it.key in keys and it not in before]
        for entry in (*covers, *markers):
            site.s3.writer.delete_object(Bucket=bucket, Key=entry.key, VersionId=entry.version_id)


def _is_cover(world: World, bucket: str, entry: Entry) -> bool:
    """A version that no client has written must repeat an object that a client has deleted."""
    versions = world.model[bucket].keys.get(entry.key, History()).versions
    if entry.is_marker or any(version.version_id == entry.version_id for version in versions):
        return False
    etags = [version.etag for version in versions]
    if entry.etag not in etags or None not in etags[etags.index(entry.etag) :]:
        raise Violation(f"{bucket}/{entry.key} has the version {entry.version_id}, which holds back no delete")
    return True


def _accept(world: World, site: Site, bucket: str, keys: set[str]) -> None:
    def held_back() -> list[str]:
        objects = site.s3.objects(bucket)
        return [key for key in keys if objects.get(key) not in world.model[bucket].keys[key].reads(site.name)]

    if held_back():
        status = site.ask("status")
        expect("late write" in status.text, str(status))
        site.do(f"failover late-writes --accept {bucket}")
    expect(not held_back(), f"{site} still serves deleted objects of {bucket}")
