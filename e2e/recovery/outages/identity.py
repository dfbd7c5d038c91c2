"""Faults in which two different things have one name."""

import re
from contextlib import suppress
from functools import partial

from harness.expect import Failure, expect
from harness.s3 import translated_errors
from recovery import ways
from recovery.remedies import Remedy, commands
from recovery.sites import Site

from . import checks
from .clients import BUCKET, SHORT_TIMEOUT_SECONDS, connect
from .deployment import Deployment
from .library import CONFIG, FOLDER, Library, Reader
from .operator import Operator


def copied(deployment: Deployment, operator: Operator) -> None:
    """Somebody starts a copy of a site beside it, for example to test a backup. That must be reported."""
    original = deployment.random.choice(deployment.sites)
    clone = deployment.clone(original.snapshot())
    _await_report(deployment, operator, original)
    clone.kill()


def copied_and_changed(deployment: Deployment, operator: Operator) -> None:
    """The same, and the tester deletes and adds a file in the copy. No real site may show that."""
    original = deployment.random.choice(deployment.sites)
    clone = deployment.clone(original.snapshot())
    tester = connect(clone.s3.port, SHORT_TIMEOUT_SECONDS)

    def change() -> None:
        """A copy that refuses this does no harm either."""
        with suppress(Failure), translated_errors():
            tester.delete_object(Bucket=BUCKET, Key=CONFIG)
            tester.put_object(Bucket=BUCKET, Key=f"{FOLDER}test", Body=b"test")

    change()
    _await_report(deployment, operator, original)
    checks.watch(deployment, map(deployment.reader, deployment.sites), seconds=6, also=change)
    clone.kill()


def joined_unrelated(deployment: Deployment, operator: Operator) -> None:
    """Two further sites have each filled a bucket of one name, and then join. The buckets merge only on request."""
    sites = [deployment.stranger(), deployment.stranger()]
    readers = []
    for site in sites:
        site.s3.writer.create_bucket(Bucket=BUCKET)
        site.s3.writer.put_object(Bucket=BUCKET, Key=f"from-{site}", Body=b"own")
        library = Library(BUCKET, deployment.random.random())
        library.fill(site.s3)
        library.raise_floor([site])
        readers.append(Reader(library, site.name, site.s3.port))

    inviter, invited = sites
    invited.do(ways.invite(inviter, invited, "--all"))
    checks.watch(deployment, readers)

    by_name = {site.name: site for site in sites}
    merges: list[Remedy] = []

    def offers_merge() -> bool:
        answer = invited.ask("status")
        merges.extend(it for it in commands(answer, by_name) if "--merge-with" in it.command)
        expect(answer.code != 0 and merges, str(answer))
        return True

    operator.wait(f"{invited} reports the conflict", offers_merge)
    checks.watch(deployment, readers, seconds=0)
    by_name[merges[0].site].do(merges[0].command)
    for site in sites:
        operator.wait(f"{site} has the objects of both", partial(_has_merged, site, sites), interval=1)
    for site in sites:
        site.kill()


def _has_merged(site: Site, sites: list[Site]) -> bool:
    return {f"from-{it}" for it in sites} <= site.s3.objects(BUCKET).keys()


def _await_report(deployment: Deployment, operator: Operator, original: Site) -> None:
    peer = deployment.others(original)[0]

    def is_reported() -> bool:
        answer = peer.ask("status")
        expect(re.search(r"(second|another|two) process", answer.text), str(answer))
        return True

    operator.wait(f"{peer} reports the copy", is_reported)
