"""Lists the workloads."""

from collections.abc import Callable, Iterator
from functools import partial
from typing import NamedTuple

from ..objects import KIB, MIB
from . import data, measures, postgres
from .copiers import COPIERS, Copier

STORES = ("isthmus", "minio")
ALL = tuple(COPIERS)


class Workload(NamedTuple):
    description: str
    generate: Callable[[data.Data], list[data.File]]
    measure: Callable[[Copier, list[data.File]], Iterator[str]]
    # The systems that can run the workload.
    systems: tuple[str, ...] = STORES


WORKLOADS = {
    "logs": Workload(
        "Logs of 256 KiB on a link with room",
        partial(data.logs, count=30, size=256 * KIB),
        partial(measures.all_files, pause_seconds=0.15),
    ),
    "encrypted-logs": Workload(
        "Logs of 4 MiB with SSE-S3", partial(data.logs, count=12, size=4 * MIB), measures.encrypted
    ),
    "limited-logs": Workload(
        "Logs of 4 MiB under a limit of 2 MiB/s",
        partial(data.logs, count=10, size=4 * MIB),
        measures.limited,
        ("isthmus",),
    ),
    "same-again": Workload("A model of 40 MiB under a second key", data.model_twice, measures.later_files),
    "growing-file": Workload(
        "A file of 6 MiB after each append", data.growing_file, partial(measures.later_files, pause_seconds=0.5), ALL
    ),
    "daily-dump": Workload("The second dump of a generated table", data.table_dumps, measures.later_files, ALL),
    "pg-dump": Workload(
        "The second pg_dump of a shop", partial(postgres.two_days, take=postgres.dump), measures.later_files, ALL
    ),
    "pg-basebackup": Workload(
        "The second pg_basebackup of a shop",
        partial(postgres.two_days, take=postgres.base_backup),
        measures.later_files,
        ALL,
    ),
    "new-data": Workload("Random files of 4 MiB", partial(data.media, count=40, size=4 * MIB), measures.all_files),
    "new-large-data": Workload(
        "Random files of 40 MiB", partial(data.media, count=4, size=40 * MIB), measures.all_files
    ),
    "streamed-backup": Workload(
        "A slow multipart upload of 200 MiB", partial(data.backup_and_wal, size=200 * MIB), measures.streamed
    ),
    "streamed-put": Workload(
        "A slow single PUT of 200 MiB",
        partial(data.backup_and_wal, size=200 * MIB),
        partial(measures.streamed, is_multipart=False),
    ),
    "large-backup": Workload(
        "A slow multipart upload of 2,000 MiB", partial(data.backup_and_wal, size=2000 * MIB), measures.streamed
    ),
    "small-objects": Workload("10,000 objects of 4 KiB", data.small_object_content, measures.small_objects),
}
