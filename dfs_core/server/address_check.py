"""Tell keepalived whether this machine should have the shared address, and notice whether it has it.

keepalived asks every second, as the user nobody, so the socket is open to all users of this machine and discloses only
yes or no. A node that is stopped, locked or frozen does not respond, which counts as no. The question contains the
address, so a machine lets go of one that the cluster no longer shares. The other side is `local/keepalived.py`.
"""

from __future__ import annotations

import asyncio
import math
import sys
from collections.abc import Callable, Collection
from contextlib import suppress

from dfs_core.model.address_holding import HOLDER, PREFERRED, SERVES, STANDBY, check_socket
from dfs_core.model.shared_address import SharedAddress
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.client_registry import ClientRegistry

_INTERVAL_S = 1.0
_ASKED_WITHIN_S = 10.0  # or keepalived does not run
_REQUEST_TIMEOUT_S = 5.0
_REQUEST_BYTES_MAX = 1024
_CONNECTIONS_MAX = 16  # other users must not be able to use up the node's file descriptors


class AddressCheck:
    """Responds to keepalived, and knows whether this machine has the shared address or stands by."""

    def __init__(
        self,
        context: FullContext,
        clients: ClientRegistry,
        *,
        shared: Callable[[], SharedAddress],
        has_failed_gateway: Callable[[], bool],
        own_addresses: Callable[[], Collection[str]],
    ) -> None:
        self._context = context
        self._clients = clients
        self._shared = shared
        self._has_failed_gateway = has_failed_gateway
        self._own_addresses = own_addresses
        self._server: asyncio.Server | None = None
        self._connections = 0
        self._asked_at = -math.inf
        self._states: dict[str, str] = {}  # for the shared address that was checked last

    @property
    def state(self) -> str:
        """`NodeReport.address_state`. Having a former shared address must not pass for having the current one."""
        return self._states.get(self._shared().address, "")

    async def run(self) -> None:
        """Run until cancelled."""
        try:
            while True:
                await self._listen_if_needed()
                address = self._shared().address
                with suppress(OSError):  # listing the interfaces needs a free file descriptor
                    self._states = {address: await self._state(address)}
                await self._context.next_beat(_INTERVAL_S)
        finally:
            if self._server is not None:
                self._server.close()

    async def _listen_if_needed(self) -> None:
        if self._server is None and sys.platform == "linux" and self._own_urls():
            name = f"\0{check_socket(str(self._context.cluster))}"
            with suppress(OSError):  # another node on this machine has the name
                self._server = await asyncio.start_unix_server(self._respond, name, limit=_REQUEST_BYTES_MAX)

    async def _state(self, address: str) -> str:
        if address and address in await asyncio.to_thread(self._own_addresses):
            return HOLDER
        is_asked = self._context.clock.now() - self._asked_at < _ASKED_WITHIN_S
        return STANDBY if is_asked and self._serves() else ""

    def _own_urls(self) -> set[str]:
        return set(filter(self._shared().is_in, self._clients.urls()))

    def _serves(self) -> bool:
        return bool(self._own_urls()) and not self._has_failed_gateway()

    def _is_preferred(self) -> bool:
        """Return whether this node has a majority, and no other candidate offers more at the shared address."""
        context, is_shared, own = self._context, self._shared().is_in, self._own_urls()
        reports = filter(None, map(context.reports.get, context.peers.alive()))
        others = (
            set(filter(is_shared, (*report.gateways, *(each.url for each in report.drives))))
            for report in reports
            if report.address_state
        )
        return context.has_majority() and not any(urls > own for urls in others)

    def _answer(self, path: str) -> bool:
        address = self._shared().address
        if path == SERVES.format(address=address):
            self._asked_at = self._context.clock.now()
            return self._serves()
        return path == PREFERRED.format(address=address) and self._is_preferred()

    async def _respond(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._connections += 1
        try:
            if self._connections <= _CONNECTIONS_MAX:
                request = await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), _REQUEST_TIMEOUT_S)
                path = request.decode(errors="replace").partition(" ")[2].partition(" ")[0]
                status = "200 OK" if self._answer(path) else "503 Service Unavailable"
                writer.write(f"HTTP/1.0 {status}\r\nContent-Length: 0\r\n\r\n".encode())
        except (OSError, EOFError, asyncio.LimitOverrunError):
            pass  # keepalived has given up, or another program has connected
        finally:
            self._connections -= 1
            writer.close()
