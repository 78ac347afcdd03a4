"""The gateways that the dashboard starts for links. They serve the cluster on screen, and end with the dashboard.

Unlike the drive, they give a guest in the same network a file without a certificate warning, and leave no port open.
"""

from __future__ import annotations

import asyncio
import contextlib
import importlib
import logging
from typing import TYPE_CHECKING

from dfs_tui.cluster.source import ClusterSource, SourceError
from dfs_tui.sharing.state import Gateway

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_core.gateway.temporary_gateway import TemporaryGateway


class OwnGateways:
    """The dashboard's running gateways, at most one on each address of this machine."""

    def __init__(self) -> None:
        self._running: dict[str, TemporaryGateway] = {}  # by host
        self._files: dict[str, list[str]] = {}

    def listed(self) -> list[Gateway]:
        return [
            Gateway(each.url, own=True, serves_s3=False, files=tuple(self._files.get(host, ())))
            for host, each in self._running.items()
        ]

    async def link(self, source: ClusterSource, host: str, key: str, for_s: float) -> str:
        """Return a link to the file `key` on the gateway at `host`, which is started if necessary.

        Raises SourceError if there is no link. A gateway that was started for it is then stopped again.
        """
        gateway = self._running.get(host) or await self._start(source, host)
        try:
            url = await source.call(lambda client: gateway.add_link(client, key, for_s))
            self._files.setdefault(host, []).append(key)
            return url
        finally:
            if not gateway.has_links:
                await self.stop(gateway.url)

    async def _start(self, source: ClusterSource, host: str) -> TemporaryGateway:
        # Importing the HTTP server takes long enough to freeze the screen.
        await asyncio.to_thread(importlib.import_module, "dfs_core.gateway.temporary_gateway")
        from dfs_core.gateway.temporary_gateway import TemporaryGateway

        async def client() -> Client | None:
            with contextlib.suppress(SourceError):
                return await source.call(_itself)
            return None

        for name in ("dfs.s3", "aiohttp"):  # without a handler, warnings would be printed over the screen
            logging.getLogger(name).addHandler(logging.NullHandler())
        gateway = TemporaryGateway(host, serves_s3=False, client=client)
        try:
            await gateway.start()
        except OSError as error:
            raise SourceError(f"cannot listen on {host}: {error.strerror or error}") from None
        self._running[host] = gateway
        return gateway

    async def stop(self, url: str = "") -> None:
        """Stop the gateway at `url`, or all gateways. Their links never work again."""
        for host, gateway in list(self._running.items()):
            if url in ("", gateway.url) and self._running.pop(host, None) is not None:
                self._files.pop(host, None)
                await gateway.stop()


async def _itself(client: Client) -> Client:
    return client
