"""Uploads and downloads objects at a fixed rate, without retries."""

import asyncio
import socket
import time
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import closing
from dataclasses import dataclass

from harness.expect import Failure, expect
from measure.traffic import sign
from wan.client import BUCKET, S3_PORT
from wan.objects import KIB, noise

# The transfers start evenly spread over this time.
RAMP_SECONDS = 2
STEPS_PER_SECOND = 2
# Larger socket buffers would hide the client's pace from the server.
BUFFER_BYTES = 32 * KIB
# A transfer fails when it takes this much longer than its rate requires.
GRACE_SECONDS = 60
DOWNLOADED_OBJECTS = 16


def download_path(number: int) -> str:
    return f"/{BUCKET}/download{number % DOWNLOADED_OBJECTS}"


def upload_path(number: int) -> str:
    return f"/{BUCKET}/upload{number}"


async def expect_success(reader: asyncio.StreamReader) -> None:
    status = (await reader.readuntil(b"\r\n\r\n"))[9:12].decode()
    expect(status == "200", f"status {status}")


@dataclass(frozen=True)
class SlowTransfers:
    method: str
    count: int
    size: int
    bytes_per_second: int
    clients: list[str]
    servers: list[str]

    def run(self) -> tuple[Counter[str], float]:
        """Returns the number of failures by cause, and the duration of the longest transfer."""
        return asyncio.run(self._run())

    async def _run(self) -> tuple[Counter[str], float]:
        body = noise()[: self.size]
        results = await asyncio.gather(*(self._attempt(number, body) for number in range(self.count)))
        return Counter(cause for cause, _ in results if cause), max(seconds for _, seconds in results)

    async def _attempt(self, number: int, body: bytes) -> tuple[str | None, float]:
        await asyncio.sleep(RAMP_SECONDS * number / self.count)
        started = time.monotonic()
        cause = None
        try:
            await asyncio.wait_for(self._transfer(number, body), self.size / self.bytes_per_second + GRACE_SECONDS)
        except TimeoutError:
            cause = "timeout"
        except (ConnectionError, EOFError):
            cause = "connection closed"
        except Failure as error:
            cause = str(error)
        return cause, time.monotonic() - started

    async def _paced(self, body: bytes) -> AsyncIterator[bytes]:
        """Yields the body in pieces. Like a slow link, it does not catch up after a stall."""
        step = max(1, self.bytes_per_second // STEPS_PER_SECOND)
        for start in range(0, len(body), step):
            due = time.monotonic() + step / self.bytes_per_second
            yield body[start : start + step]
            await asyncio.sleep(due - time.monotonic())

    async def _transfer(self, number: int, body: bytes) -> None:
        stream = socket.socket()
        stream.setblocking(False)
        for option in (socket.SO_SNDBUF, socket.SO_RCVBUF):
            stream.setsockopt(socket.SOL_SOCKET, option, BUFFER_BYTES)
        stream.bind((self.clients[number % len(self.clients)], 0))
        await asyncio.get_running_loop().sock_connect(stream, (self.servers[number % len(self.servers)], S3_PORT))
        reader, writer = await asyncio.open_connection(sock=stream, limit=BUFFER_BYTES // 2)
        with closing(writer):
            if self.method == "PUT":
                writer.write(sign("PUT", upload_path(number), body).head)
                async for piece in self._paced(body):
                    writer.write(piece)
                    await writer.drain()
                await expect_success(reader)
            else:
                writer.write(sign("GET", download_path(number)).head)
                await expect_success(reader)
                async for piece in self._paced(body):
                    expect(await reader.readexactly(len(piece)) == piece, "wrong content")
