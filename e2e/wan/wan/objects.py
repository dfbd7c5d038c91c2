"""Writes numbered objects, finds those that have arrived, and verifies their contents."""

import json
import random
import re
from collections.abc import Iterator
from functools import cache
from urllib.parse import quote

from harness.expect import expect
from harness.process import parallel

from .client import BUCKET, Stream, put_parts, request, respond
from .host import Host

KIB = 1 << 10
MIB = 1 << 20
# Reading back every small object would take longer than the measurement.
VERIFIED_MAX = 2000
# Consecutive objects begin this far apart in the content. It is a prime, so that they all differ.
STRIDE_BYTES = 5_000_011
# From this size on, a site sends an object as a delta if it resembles an earlier one.
DELTA_BYTES_MIN = 64 * KIB
# Such objects are made to differ by permuting one of these alphabets. Every line of a log has digits.
ALL_BYTES = bytes(range(256))
DIGITS = b"123456789"


@cache
def noise() -> bytes:
    """Returns more random bytes than a compressor's window holds."""
    return random.Random(1).randbytes(64 * MIB + 1)


@cache
def json_logs() -> bytes:
    """Returns an access log with a random request ID, client and timing in every line."""
    choose = random.Random(1)
    entries = (
        {
            "time": f"2025-01-01T12:{line // 6000:02}:{line // 100 % 60:02}.{line % 100:02}{choose.randrange(10)}Z",
            "level": choose.choice(["info"] * 9 + ["warn"]),
            "service": choose.choice(["checkout", "catalog", "search", "accounts"]),
            "request_id": choose.randbytes(8).hex(),
            "client": f"10.0.{choose.randrange(16)}.{choose.randrange(256)}",
            "method": choose.choice(["GET", "GET", "GET", "POST"]),
            "path": f"/api/v1/{choose.choice(['orders', 'items', 'users'])}/{choose.randrange(100_000)}",
            "status": choose.choice([200] * 8 + [404, 500]),
            "duration_ms": round(choose.expovariate(0.05), 1),
            "message": "request completed",
        }
        for line in range(60_000)
    )
    return "\n".join(map(json.dumps, entries)).encode()


class Objects:
    def __init__(
        self,
        prefix: str,
        content: bytes,
        size: int,
        part_size: int | None = None,
        writers: int | None = None,
        alphabet: bytes = ALL_BYTES,
    ) -> None:
        self.size = size
        self.written = 0
        self.arrived: set[int] = set()
        self._prefix = prefix
        self._content = content
        self._alphabet = alphabet
        self._part_size = part_size
        self.writers = writers
        self._first_missing = 0

    def _key(self, number: int) -> str:
        return f"{self._prefix}/{number:08}"

    def _substitution(self, number: int, lap: int) -> bytes | None:
        """Returns a table that permutes the alphabet, for one pass of one object through the content.

        The result compresses as well as the content, but resembles no other data, so it cannot be sent as a delta.
        This is faster than generating random bytes.
        """
        if self.size < DELTA_BYTES_MIN:
            return None
        permuted = random.Random(f"{self._key(number)} {lap}").sample(self._alphabet, len(self._alphabet))
        return bytes.maketrans(self._alphabet, bytes(permuted))

    def _chunks(self, number: int, start: int, end: int) -> Iterator[bytes]:
        while start < end:
            lap, offset = divmod(number * STRIDE_BYTES + start, len(self._content))
            chunk = self._content[offset : offset + min(end - start, MIB)]
            table = self._substitution(number, lap)
            yield chunk.translate(table) if table else chunk
            start += len(chunk)

    def body(self, number: int) -> bytes:
        return b"".join(self._chunks(number, 0, self.size))

    def put(self, host: Host, number: int) -> None:
        path = f"/{BUCKET}/{self._key(number)}"
        if not self._part_size:
            request(host, "PUT", path, Stream(self.size, self._chunks(number, 0, self.size)))
            return
        starts = range(0, self.size, self._part_size)
        put_parts(host, path, (list(self._chunks(number, at, min(at + self._part_size, self.size))) for at in starts))

    def write(self, host: Host, count: int) -> None:
        parallel(lambda number: self.put(host, number), range(self.written, self.written + count), self.writers)
        self.written += count

    def poll(self, host: Host) -> int:
        """Lists from the first missing key, and counts the arrivals. A HEAD could be proxied to the other site."""
        after = self._first_missing - 1
        while True:
            start = f"&start-after={quote(self._key(after), safe='')}" if after >= 0 else ""
            page = request(host, "GET", f"/{BUCKET}?list-type=2&prefix={self._prefix}%2F{start}")
            numbers = [int(number) for number in re.findall(r"/(\d+)</Key>", page)]
            self.arrived.update(numbers)
            if not numbers or "<IsTruncated>true" not in page:
                break
            after = numbers[-1]
        while self._first_missing in self.arrived:
            self._first_missing += 1
        return len(self.arrived)

    def forget_arrivals(self) -> None:
        self.arrived.clear()
        self._first_missing = 0

    def verify(self, host: Host) -> int:
        """Compares the objects that have arrived with what was written, and returns how many it has read."""

        def compare(number: int) -> None:
            with respond(host, "GET", f"/{BUCKET}/{self._key(number)}") as response:
                chunks = self._chunks(number, 0, self.size)
                is_equal = all(response.read(len(chunk)) == chunk for chunk in chunks) and not response.read()
            expect(is_equal, f"{self._key(number)} has the wrong content at the {host.name}")

        return len(parallel(compare, random.sample(list(self.arrived), min(len(self.arrived), VERIFIED_MAX))))
