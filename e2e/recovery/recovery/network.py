"""Carries the connections between sites through loopback proxies, which can be cut."""

import asyncio
import threading
from collections.abc import Coroutine, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import TypeVar

from harness.expect import log

T = TypeVar("T")
# The names of the site that connects, and of the site that accepts.
Route = tuple[str, str]


async def _carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with suppress(OSError):
        while data := await reader.read(65536):
            writer.write(data)
            await writer.drain()
    writer.close()


class Network:
    """The proxies run in one thread until the process exits, and only that thread uses their state."""

    def __init__(self) -> None:
        self._loop = asyncio.new_event_loop()
        self._isolated: set[str] = set()
        self._connections: dict[asyncio.StreamWriter, Route] = {}
        threading.Thread(target=self._loop.run_forever, daemon=True).start()

    def proxy(self, route: Route, port: int) -> str:
        """Returns an address that leads to the port, unless a site of the route is isolated."""
        server = self._call(asyncio.start_server(partial(self._connect, route, port), "127.0.0.1", 0))
        return f"127.0.0.1:{server.sockets[0].getsockname()[1]}"

    @contextmanager
    def isolating(self, site: str) -> Iterator[None]:
        """Cuts a site off from its peers. Clients and the CLI still reach it."""
        log(f"  {site} is cut off")
        self._call(self._isolate(site))
        yield
        log(f"  {site} is connected again")
        self._loop.call_soon_threadsafe(self._isolated.remove, site)

    def _call(self, work: Coroutine[None, None, T]) -> T:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    async def _isolate(self, site: str) -> None:
        self._isolated.add(site)
        for writer, route in self._connections.items():
            if site in route:
                writer.transport.abort()

    async def _connect(
        self, route: Route, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        if self._isolated.isdisjoint(route):
            self._connections[writer] = route
            with suppress(OSError):
                far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
                await asyncio.gather(_carry(reader, far_writer), _carry(far_reader, writer))
            del self._connections[writer]
        writer.close()
