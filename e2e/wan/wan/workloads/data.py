"""Writes the files that the workloads upload. They depend only on a seed and a size factor."""

import json
import os
import random
from collections.abc import Iterable, Iterator
from itertools import chain
from pathlib import Path
from typing import NamedTuple

from ..objects import KIB, MIB


class File(NamedTuple):
    key: str
    path: Path

    @property
    def size(self) -> int:
        return self.path.stat().st_size

    def chunks(self, chunk_size: int = MIB) -> Iterator[bytes]:
        with self.path.open("rb") as stream:
            while chunk := stream.read(chunk_size):
                yield chunk


class Data:
    def __init__(self, directory: Path, seed: int, scale: float) -> None:
        self.directory = directory
        self.choose = random.Random(seed)
        self._scale = scale
        self._written = 0

    def scaled(self, amount: int) -> int:
        return max(1, round(amount * self._scale))

    def write(self, key: str, chunks: Iterable[bytes]) -> File:
        self._written += 1
        file = File(key, self.directory / str(self._written))
        with file.path.open("wb") as stream:
            stream.writelines(chunks)
            # Otherwise the kernel would write the file back during the measurement.
            stream.flush()
            os.fsync(stream.fileno())
        return file

    def noise(self, size: int) -> Iterator[bytes]:
        """Yields random bytes that never repeat, so that neither compression nor a delta can save any."""
        for start in range(0, size, MIB):
            yield self.choose.randbytes(min(MIB, size - start))

    def log_lines(self, size: int) -> Iterator[bytes]:
        length = 0
        while length < size:
            entry = {
                "time": 1.8e9 + length / 1e3,
                "level": self.choose.choice(["INFO", "INFO", "WARN"]),
                "task": f"extract_{self.choose.randrange(40)}",
                "message": f"wrote {self.choose.randrange(9999)} rows to the partition",
            }
            line = f"{json.dumps(entry)}\n".encode()
            length += len(line)
            yield line

    def row(self, number: int) -> bytes:
        choose = self.choose
        measured = f"metric_{choose.randrange(50)}\t{choose.random():.8f}\t{1_800_000_000 + choose.randrange(10**7)}"
        return f"{number}\t{choose.randbytes(16).hex()}\t{measured}\n".encode()


def logs(data: Data, count: int, size: int) -> list[File]:
    return [data.write(f"{number}.log", data.log_lines(data.scaled(size))) for number in range(count)]


def media(data: Data, count: int, size: int) -> list[File]:
    return [data.write(f"media-{number}.bin", data.noise(data.scaled(size))) for number in range(count)]


def model_twice(data: Data) -> list[File]:
    model = data.write("runs/17/model.bin", data.noise(data.scaled(40 * MIB)))
    return [model, model._replace(key="production/model.bin")]


def growing_file(data: Data) -> list[File]:
    files = [data.write("events.bin", data.noise(data.scaled(6 * MIB)))]
    for _ in range(5):
        files.append(data.write("events.bin", chain(files[-1].chunks(), data.noise(data.scaled(100_000)))))
    return files


def table_dumps(data: Data) -> list[File]:
    """Returns two dumps of a table. In the second, 2% of rows are new, and a tenth of the last tenth has changed."""
    count = data.scaled(600_000)
    first = data.write("db_20270107_020000.sql", map(data.row, range(count)))
    changed = set(data.choose.sample(range(count - count // 10, count), count // 100))
    with first.path.open("rb") as rows:
        old = (data.row(number) if number in changed else row for number, row in enumerate(rows))
        new = map(data.row, range(count, count + count // 50))
        return [first, data.write("db_20270108_020000.sql", chain(old, new))]


def backup_and_wal(data: Data, size: int) -> list[File]:
    backup = data.write("base/data.tar.gz", data.noise(data.scaled(size)))
    return [backup, data.write("wals/0001", data.noise(64 * KIB))]


def small_object_content(data: Data) -> list[File]:
    """Returns the bytes from which the small objects are cut. The size sets their number."""
    return [data.write("small", data.noise(data.scaled(10_000) * 4 * KIB))]
