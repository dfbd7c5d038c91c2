"""Provides loopback ports, and a proxy that adds the delay between two sites."""

import asyncio
import random
import socket
import threading
import time
from contextlib import suppress

# These are below the range from which outgoing connections take their ports, so a restarted site gets its own again.
PORTS = iter(random.sample(range(5000, 9000), 200))
CHUNKS_IN_FLIGHT = 1024


def free_port() -> int:
    for port in PORTS:
        with suppress(OSError), socket.create_server(("127.0.0.1", port)):
            return port
    raise OSError("no free port was found")


async def _carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, delay: float) -> None:
    chunks: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(CHUNKS_IN_FLIGHT)

    async def receive() -> None:
        with suppress(OSError):
            while data := await reader.read(65536):
                await chunks.put((time.monotonic() + delay, data))
        await chunks.put((0, b""))

    receiving = asyncio.create_task(receive())
    with suppress(OSError):
        while (chunk := await chunks.get())[1]:
            await asyncio.sleep(chunk[0] - time.monotonic())
            writer.write(chunk[1])
            await writer.drain()
    receiving.cancel()
    writer.close()


def delayed(port: int, round_trip: float) -> int:
    """Returns a port that leads to `port` with this round-trip time, until the process exits."""
    listener = socket.create_server(("127.0.0.1", 0))
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
            await asyncio.gather(_carry(reader, far_writer, round_trip / 2), _carry(far_reader, writer, round_trip / 2))
        writer.close()

    async def serve() -> None:
        await (await asyncio.start_server(connect, sock=listener)).serve_forever()

    threading.Thread(target=asyncio.run, args=(serve(),), daemon=True).start()
    return int(listener.getsockname()[1])
