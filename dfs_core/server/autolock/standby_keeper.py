"""Hand out the keys of the cluster lock while this node is locked or starting, so that locked nodes open each other.

The standby keeper has the node's port and its mDNS announcement until the node takes them over. It reads only the
marker and `lock-keys`, and writes nothing. It knows only those removals that the node knew when it last ran.
"""

from __future__ import annotations

import asyncio
import logging
import socket
from contextlib import suppress

from dfs_core.errors import StoreError
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import check_listen
from dfs_core.server.autolock.key_service import KeyRequest, KeyService
from dfs_core.server.autolock.lock_keys import LockKeys, load_lock_keys
from dfs_core.server.config import NodeConfig
from dfs_core.server.members.addresses import CHECK_INTERVAL_S, mdns_addresses, uses_mdns
from dfs_core.store.data_dir import marker_of
from dfs_core.transport.discovery import Announcement, Discovery, cluster_tag, interfaces_of, node_tag
from dfs_core.transport.listener import Acceptor, bind_tcp, describe_listen_error

_log = logging.getLogger(__name__)

RETRY_S = 1.0


class StandbyKeeper:
    """Serves between `start` and `stop`, if the node keeps any key. Both are idempotent."""

    def __init__(self, config: NodeConfig) -> None:
        self._config = config
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        self._task = self._task or asyncio.create_task(self._run(), name="standby keeper")

    async def stop(self) -> None:
        """Release the port."""
        task, self._task = self._task, None
        if task is not None:
            task.cancel()
            await asyncio.wait([task])
            if not task.cancelled():
                task.result()

    async def _run(self) -> None:
        # By then an ordinary start is over, and a second process for this directory has been refused.
        await asyncio.sleep(RETRY_S)
        kept = await asyncio.to_thread(load_lock_keys, self._config.data_dir)
        if kept is None or not kept.keys:
            return
        service = KeyService(kept.seed, lambda request: _key_for(kept, request))

        async def serve(accepted: socket.socket) -> None:
            with accepted:  # peers dial this port too
                await service.serve_if_key_request(accepted)

        sockets = await self._bind()
        acceptor = Acceptor(serve, lambda link: None)
        acceptor.start(sockets)
        try:
            if uses_mdns(self._config):
                with suppress(StoreError):  # the node's start reports a damaged marker
                    await self._announce(sockets[0].getsockname()[1])
            await asyncio.Event().wait()
        finally:
            await acceptor.close()

    async def _bind(self) -> list[socket.socket]:
        host, port = check_listen(self._config.listen)
        has_warned = False
        while True:
            try:
                return await bind_tcp(host, port)
            except OSError as error:  # after a power cut, the address may come late
                if not has_warned:
                    _log.warning("cannot unlock other nodes yet: %s", describe_listen_error(host, port, error))
                has_warned = True
            await asyncio.sleep(RETRY_S)

    async def _announce(self, port: int) -> None:
        """Announce the node by mDNS, and again whenever its addresses change."""
        marker = await asyncio.to_thread(marker_of, self._config.data_dir)
        listen = f"{self._config.listen.rpartition(':')[0]}:{port}"
        while True:
            addresses = await asyncio.to_thread(mdns_addresses, listen)
            own = Announcement(cluster_tag(marker.cluster), node_tag(marker.node), addresses)
            discovery = Discovery(lambda _: None, interfaces=interfaces_of(listen))
            try:
                if addresses and not await discovery.start(own):
                    await asyncio.sleep(CHECK_INTERVAL_S)
                    continue
                while await asyncio.to_thread(mdns_addresses, listen) == addresses:  # noqa: ASYNC110 - no event exists
                    await asyncio.sleep(RETRY_S)
            finally:
                await discovery.close()


async def _key_for(kept: LockKeys, request: KeyRequest) -> bytes:
    owner = kept.owner(request.digest) or b""
    key = request.check(kept.keys.get(owner))
    _log.info("unlocked %s, which asked from %s", NodeId(owner).short, request.host)
    return key
