"""Records what clients read after each forced failover, and compares the views of those moments at every site."""

import time
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial

from harness.expect import expect, log, wait
from harness.s3 import RequestFailed
from recovery import views
from recovery.s3 import S3
from recovery.sight import differences, forbid
from recovery.sites import Site


@dataclass
class Moment:
    """The objects in a folder to which no client was writing."""

    bucket: str
    folder: str
    time: str
    objects: dict[str, str]
    active: Site
    # The view that the active site opened at once.
    view: S3


def record(active: Site, bucket: str, folder: str) -> Moment:
    def read() -> tuple[dict[str, str], str]:
        return _objects(active.s3, bucket, folder), datetime.now(UTC).isoformat(timespec="milliseconds")

    objects, now = wait(f"{active} lists {bucket}", read, interval=0.5)
    # No later write may have the same millisecond.
    time.sleep(0.01)
    moment = Moment(bucket, folder, now, objects, active, views.client(active, views.add_key(active, bucket, now)))
    wait(f"{active} serves the view", partial(_compare, moment, active, moment.view), interval=0.5)
    return moment


def check(moment: Moment, site: Site) -> bool:
    """Only a site that has lost its data may refuse the moment. None may show anything else."""
    if site is moment.active and not site.has_lost_data:
        return _compare(moment, site, moment.view)

    added = views.add_key(site, moment.bucket, moment.time)
    if added.code != 0 and site.has_lost_data:
        log(f"  {added.text.splitlines()[0]}")
        return True
    view = views.client(site, added)
    try:
        return _compare(moment, site, view)
    except RequestFailed as error:
        expect(site.has_lost_data and error.status, str(error))
        log(f"  {site} refuses the view: {error}")
        return True


def _compare(moment: Moment, site: Site, view: S3) -> bool:
    found = _objects(view, moment.bucket, moment.folder)
    forbid(differences(found, moment.objects), f"the view of {moment.bucket} at {moment.time} is wrong at {site}")
    return True


def _objects(s3: S3, bucket: str, folder: str) -> dict[str, str]:
    return {key: etag for key, etag in s3.objects(bucket).items() if key.startswith(f"{folder}/")}
