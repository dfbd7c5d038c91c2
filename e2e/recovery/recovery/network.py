"""Carries the connections between sites through loopback proxies, which can be cut or slowed down."""

import asyncio
import socket
import ssl
import threading
from collections.abc import Callable, Coroutine, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from typing import TypeVar

from harness.expect import log

T = TypeVar("T")
# The names of the site that connects, and of the site that accepts.
Route = tuple[str, str]
# Connections take turns on a slow line with this much data each.
CHUNK_BYTES = 32 << 10


def reserve_port(stack: ExitStack) -> int:
    """A bound socket keeps other tests from choosing the port, but lets a server listen on it."""
    holder = stack.enter_context(socket.socket())
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    holder.bind(("127.0.0.1", 0))
    return int(holder.getsockname()[1])


class Network:
    """The proxies run in one thread until the process exits, and only that thread uses their connections."""

    def __init__(self) -> None:
        # The rate that all connections share, or None for no limit.
        self.mbit: float | None = None
        # How long each piece of data waits besides, which makes the sites take each other for distant.
        self.delay_seconds = 0.0
        self.carried_bytes = 0
        self._busy_until = 0.0
        self._loop = asyncio.new_event_loop()
        # Each entry says of a route whether it is cut.
        self._cuts: list[Callable[[Route], bool]] = []
        self._connections: dict[asyncio.StreamWriter, Route] = {}
        threading.Thread(target=self._loop.run_forever, daemon=True).start()

    def proxy(self, route: Route, port: int, tls: ssl.SSLContext | None = None) -> str:
        """Returns an address that leads to the port, unless the route is cut."""
        server = self._call(asyncio.start_server(partial(self._connect, route, port), "127.0.0.1", 0, ssl=tls))
        return f"127.0.0.1:{server.sockets[0].getsockname()[1]}"

    @contextmanager
    def isolating(self, site: str) -> Iterator[None]:
        """Cuts a site off from its peers. Clients and the CLI still reach it."""
        log(f"  {site} is cut off")
        with self._cut(lambda route: site in route):
            yield
        log(f"  {site} is connected again")

    @contextmanager
    def blocking(self, caller: str, callee: str) -> Iterator[None]:
        """Keeps one site from connecting to another, as a firewall rule would. The opposite direction still works."""
        log(f"  {caller} cannot connect to {callee}")
        with self._cut(lambda route: route == (caller, callee)):
            yield
        log(f"  {caller} can connect to {callee} again")

    @contextmanager
    def slowed(self, mbit: float) -> Iterator[None]:
        log(f"  the lines carry only {mbit} Mbit/s")
        self.mbit = mbit
        yield
        self.mbit = None
        log("  the lines are fast again")

    @contextmanager
    def _cut(self, selects: Callable[[Route], bool]) -> Iterator[None]:
        self._call(self._begin_cut(selects))
        yield
        self._loop.call_soon_threadsafe(self._cuts.remove, selects)

    def _call(self, work: Coroutine[None, None, T]) -> T:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    async def _begin_cut(self, selects: Callable[[Route], bool]) -> None:
        self._cuts.append(selects)
        for writer, route in self._connections.items():
            if selects(route):
                writer.transport.abort()

    async def _carry(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            while data := await reader.read(CHUNK_BYTES):
                if self.delay_seconds:
                    await asyncio.sleep(self.delay_seconds)
                if mbit := self.mbit:
                    self._busy_until = max(self._busy_until, self._loop.time()) + len(data) * 8e-6 / mbit
                    await asyncio.sleep(self._busy_until - self._loop.time())
                self.carried_bytes += len(data)
                writer.write(data)
                await writer.drain()
        writer.close()

    async def _connect(
        self, route: Route, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        if not any(is_cut(route) for is_cut in self._cuts):
            self._connections[writer] = route
            with suppress(OSError):
                far_reader, far_writer = await asyncio.open_connection("127.0.0.1", port)
                await asyncio.gather(self._carry(reader, far_writer), self._carry(far_reader, writer))
            del self._connections[writer]
        writer.close()
