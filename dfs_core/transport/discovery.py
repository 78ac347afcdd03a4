"""Discover nodes on the local network with multicast DNS (RFC 6762, 6763), using the zeroconf library.

Each node announces a service `_dfs._tcp` with its addresses, its port and two tags, which are hashes of the cluster id
and the node id. A listener that knows the ids can recognise the tags; others learn only that there is a dfs node.
Announced addresses are dialled like any others, and the node's key is verified. Only IPv4 is supported; otherwise use
`--bootstrap`.

The library is imported only when it is needed, since that takes a tenth of a second.
"""

from __future__ import annotations

import asyncio
import importlib
import ipaddress
import logging
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from blake3 import blake3

from dfs_core.limits import ADDRESSES_MAX
from dfs_core.model.ids import ClusterId, NodeId
from dfs_core.model.members.member import split_host_port

if TYPE_CHECKING:
    from zeroconf.asyncio import AsyncServiceBrowser, AsyncZeroconf

_log = logging.getLogger(__name__)
SERVICE = "_dfs._tcp.local."
TAG_BYTES = 8
RESOLVE_TIMEOUT_MS = 3000  # for resolving an announced name
RESOLVING_MAX = 64  # names resolved concurrently
_CLUSTER_TAG = "dfs v1 mdns tag of a cluster"
_NODE_TAG = "dfs v1 mdns tag of a node"


def cluster_tag(cluster: ClusterId) -> str:
    """Return the hash that identifies a cluster in mDNS announcements without revealing its id."""
    return blake3(cluster.digest, derive_key_context=_CLUSTER_TAG).digest(TAG_BYTES).hex()


def node_tag(node: NodeId) -> str:
    """Return the hash that identifies a node in mDNS announcements without revealing its id."""
    return blake3(node.digest, derive_key_context=_NODE_TAG).digest(TAG_BYTES).hex()


@dataclass(frozen=True, slots=True)
class Announcement:
    """A node's mDNS announcement: its cluster tag, its node tag, and IPv4 HOST:PORT addresses that share one port."""

    cluster: str
    node: str
    addresses: tuple[str, ...]


def interfaces_of(listen: str) -> tuple[str, ...]:
    """Return the IPv4 interface addresses on which to announce a node that listens on `listen`. Empty means all."""
    host = split_host_port(f"{listen.rpartition(':')[0]}:1")[0]
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return ()
    return (str(address),) if address.version == 4 and not address.is_unspecified else ()


class Discovery:
    """Receives the mDNS announcements of dfs nodes, and publishes this node's. Call `start` once, and `close` later."""

    def __init__(self, on_announcement: Callable[[Announcement], None], *, interfaces: Sequence[str] = ()) -> None:
        """`on_announcement` is called on the event loop for each new or changed announcement, including this node's."""
        self._on_announcement, self._interfaces = on_announcement, list(interfaces)
        self._zeroconf: AsyncZeroconf | None = None
        self._browser: AsyncServiceBrowser | None = None
        self._resolving: set[asyncio.Task[None]] = set()

    async def start(self, own: Announcement | None = None) -> bool:
        """Start listening for announcements, and publish `own` if given.

        Returns False if multicast is unavailable; the node then simply works without discovery.
        """
        await asyncio.to_thread(importlib.import_module, "zeroconf.asyncio")  # slow
        from zeroconf import Error, InterfaceChoice, IPVersion
        from zeroconf.asyncio import AsyncServiceBrowser, AsyncZeroconf

        try:
            self._zeroconf = AsyncZeroconf(
                interfaces=self._interfaces or InterfaceChoice.All, ip_version=IPVersion.V4Only
            )
            self._browser = AsyncServiceBrowser(self._zeroconf.zeroconf, [SERVICE], handlers=[self._changed])
            if own is not None:
                await self._announce(own)
        except (OSError, Error) as error:
            _log.warning("cannot discover nodes on the local network: %s", error)
            await self.close()
            return False
        return True

    async def _announce(self, own: Announcement) -> None:
        from zeroconf.asyncio import AsyncServiceInfo

        assert self._zeroconf is not None
        endpoints = [split_host_port(address) for address in own.addresses]
        info = AsyncServiceInfo(
            SERVICE,
            f"{own.cluster}-{own.node}.{SERVICE}",
            port=endpoints[0][1],
            parsed_addresses=[host for host, _ in endpoints],
            properties={"c": own.cluster, "n": own.node},
            server=f"dfs-{own.node}.local.",
        )
        # Skip the check for name conflicts: only this node can have the name, and it reuses it after a restart.
        await self._zeroconf.async_register_service(info, cooperating_responders=True)

    async def close(self) -> None:
        """Withdraw this node's announcement and stop listening. Idempotent."""
        for task in self._resolving:
            task.cancel()
        await asyncio.gather(*self._resolving, return_exceptions=True)
        browser, zeroconf = self._browser, self._zeroconf
        self._browser = self._zeroconf = None
        if browser is not None:
            await browser.async_cancel()
        if zeroconf is not None:
            await zeroconf.async_close()

    def _changed(self, zeroconf: Any, service_type: str, name: str, state_change: Any) -> None:
        """Resolve a new or changed announcement in the background. zeroconf calls this on the event loop."""
        if state_change.name == "Removed" or self._zeroconf is None or len(self._resolving) >= RESOLVING_MAX:
            return
        task = asyncio.get_running_loop().create_task(self._resolve(name), name="mdns")
        self._resolving.add(task)
        task.add_done_callback(self._resolving.discard)

    async def _resolve(self, name: str) -> None:
        from zeroconf import Error
        from zeroconf.asyncio import AsyncServiceInfo

        if self._zeroconf is None:
            return
        try:
            info = AsyncServiceInfo(SERVICE, name)
            if not await info.async_request(self._zeroconf.zeroconf, RESOLVE_TIMEOUT_MS):
                return
            found = parse_announcement(info.properties, info.parsed_addresses(), info.port)
        except (OSError, Error) as error:  # an invalid name, or the network is gone
            _log.debug("%s: %s", name, error)
            return
        if found is not None:
            self._on_announcement(found)


def parse_announcement(
    properties: dict[bytes, bytes | None], addresses: Sequence[str], port: int | None
) -> Announcement | None:
    """Parse an mDNS record, keeping at most ADDRESSES_MAX IPv4 addresses. Returns None if it is invalid."""
    tags = [(properties.get(name) or b"").decode("ascii", "replace") for name in (b"c", b"n")]
    if not all(len(tag) == 2 * TAG_BYTES and set(tag) <= set("0123456789abcdef") for tag in tags):
        return None
    hosts = [host for host in addresses if ":" not in host][:ADDRESSES_MAX]
    if not port or not hosts:
        return None
    return Announcement(tags[0], tags[1], tuple(f"{host}:{port}" for host in hosts))


async def find_node(node: NodeId, *, interfaces: Sequence[str] = (), timeout_s: float) -> tuple[str, ...]:
    """Return the addresses that `node` announces over mDNS, or an empty tuple if none arrive within `timeout_s`."""
    wanted = node_tag(node)
    found: asyncio.Future[tuple[str, ...]] = asyncio.get_running_loop().create_future()

    def on_announcement(announcement: Announcement) -> None:
        if announcement.node == wanted and not found.done():
            found.set_result(announcement.addresses)

    discovery = Discovery(on_announcement, interfaces=interfaces)
    try:
        if not await discovery.start():
            return ()
        async with asyncio.timeout(timeout_s):
            return await found
    except TimeoutError:
        return ()
    finally:
        await discovery.close()
