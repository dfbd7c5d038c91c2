"""An event in which an object must leave the drives of all members, although the command does not live to see that."""

import subprocess
from functools import partial

from harness.expect import expect, log, wait

from . import own
from .own import own_bucket
from .sites import Site
from .world import World

BUCKET, KEY, WITNESS = "people", "ann", "bob"
# The store keeps the first size in its commit log, and the second in shard files.
SIZES_BYTES = (1000, 1_000_000)
# Each shard of an object has several blocks of this size.
BLOCK_BYTES = 100


def interrupted_erasure(world: World) -> None:
    """A peer is down, and the command and its site are killed. Nobody runs the command again."""
    site, peer = world.random.sample(world.members, 2)
    planted, spared = (world.random.randbytes(8).hex() for _ in range(2))

    def has_begun(process: subprocess.Popen[bytes]) -> bool:
        return process.poll() is not None or site.s3.entries(BUCKET) != entries

    def check_erased(member: Site) -> None:
        files = member.files_with(planted.encode())
        expect(not files, f"the bytes are still in {', '.join(map(str, files))}")

    with own_bucket(world, BUCKET):
        _plant(world, site, WITNESS, spared)
        for writer in (site, peer):
            _plant(world, writer, KEY, planted)
            own.await_agreement(world, BUCKET)
            # The window keeps these versions out of sight.
            if writer is site:
                own.purge(site, BUCKET, KEY)
        for member in world.members:
            wait(f"a search finds the bytes at {member}", partial(member.files_with, planted.encode()))
        entries = site.s3.entries(BUCKET)
        witness = site.s3.read(BUCKET, WITNESS)

        peer.kill()
        with site.running(f"object erase {BUCKET}/{KEY} --yes") as process:
            wait("the erasure has begun", partial(has_begun, process), interval=0)
        site.kill()
        site.start()
        peer.start()

        for member in world.members:
            world.eventually(f"{member} has erased {KEY}", partial(check_erased, member))
        own.await_agreement(world, BUCKET)
        # Replication must not have brought anything back.
        for member in world.members:
            world.eventually(f"{member} has erased {KEY}", partial(check_erased, member))
            keys = {entry.key for entry in member.s3.entries(BUCKET)}
            expect(keys == {WITNESS}, f"{member} has versions of {keys}")
            expect(member.s3.read(BUCKET, WITNESS) == witness, f"{WITNESS} has changed at {member}")


def _plant(world: World, site: Site, key: str, text: str) -> None:
    """Writes a version of each size, with the text in its metadata, its tags and every block of its data."""
    log(f"  {site}: plant {text} in {BUCKET}/{key}")
    for size in SIZES_BYTES:
        blocks = (text.encode() + world.random.randbytes(BLOCK_BYTES - len(text)) for _ in range(size // BLOCK_BYTES))
        site.s3.writer.put_object(
            Bucket=BUCKET, Key=key, Body=b"".join(blocks), Metadata={"name": text}, Tagging=f"name={text}"
        )
