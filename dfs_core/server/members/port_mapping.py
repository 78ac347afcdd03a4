"""Make a node reachable behind a home router, by having the router forward its listen port (UPnP).

Nothing is sent unless the setting `map_port` is "on". The node announces the router's external address in addition to
its own.
"""

from __future__ import annotations

import asyncio
import ipaddress
import socket
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from importlib.util import find_spec
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from dfs_core.clock import Clock
from dfs_core.errors import ConfigError
from dfs_core.util.installation import how_to_install
from dfs_core.util.machine_addresses import source_address
from dfs_core.util.task_record import TaskRecord

if TYPE_CHECKING:
    from async_upnp_client.client import UpnpService

LEASE_S = 3600  # the router drops a port mapping after this time
RENEW_S = LEASE_S / 3  # so the mapping is renewed well before that
POLL_INTERVAL_S = 60.0  # between polls of the external address, which many ISPs change at night
RETRY_S = 300.0  # after a power cut, a router may start later than the node
PORTS_TRIED = 8  # several nodes behind one router may request the same port
RESPONSE_TIMEOUT_S = 2  # how long a router has to respond to the search
SEARCH_TARGET = "urn:schemas-upnp-org:device:InternetGatewayDevice:1"  # newer routers respond to this as well
CONNECTIONS = ("WANIPConnection", "WANPPPConnection")
# Router error codes (WANIPConnection:2). MiniUPnPd returns 729 if it uses the port itself (`upnpsoap.c`). Other routers
# return 501 for any conflict, so libtorrent also tries another port in that case (`upnp.cpp`).
NO_SUCH_PORT, TAKEN, ONLY_PERMANENT, FAILED = 714, (718, 729), 725, 501


class RouterRefused(OSError):
    """The router rejected a UPnP action. `code` is the UPnP error code."""

    def __init__(self, code: int, text: str) -> None:
        super().__init__(text)
        self.code = code


class PortMapping:
    """Keep a router forwarding a port to this node. `addresses` holds the resulting external address, if any."""

    def __init__(self, port: int, find: Callable[[], Awaitable[UpnpRouter]], clock: Clock) -> None:
        """`find` returns this network's router, or raises OSError if there is none."""
        self.addresses: tuple[str, ...] = ()
        self._port, self._find, self._clock = port, find, clock
        self._external_port = port
        self._router: UpnpRouter | None = None
        self.task = TaskRecord("router", "set up port forwarding to this node on the router", is_essential=False)

    async def run(self) -> None:
        """Create and renew the port mapping until cancelled, then delete it from the router."""
        try:
            while True:
                if await self.renew():
                    await self._until_due()
                else:
                    await self._clock.sleep(RETRY_S)
        finally:
            if self._router is not None:
                with suppress(Exception):
                    async with asyncio.timeout(RESPONSE_TIMEOUT_S):  # the node is shutting down
                        await self._router.delete_mapping(self._external_port, self._port)

    async def _until_due(self) -> None:
        """Wait until the mapping must be renewed, or the router's external address has changed."""
        renew_at, (known,) = self._clock.now() + RENEW_S, self.addresses
        while self._clock.now() < renew_at:
            await self._clock.sleep(POLL_INTERVAL_S)
            with suppress(Exception):  # a router that is restarting has no address yet
                assert self._router is not None
                if not known.startswith(f"{await self._router.external_address()}:"):
                    return

    async def renew(self) -> bool:
        """Create or renew the port mapping. On failure, record the reason and return False."""
        try:
            await self._map()
        except (OSError, ValueError, LookupError, AttributeError, TypeError) as error:  # a router may return anything
            self.addresses = ()
            self.task.failed(error)
            return False
        self.task.succeeded()
        return True

    async def _map(self) -> None:
        if self._router is not None:  # try the known router first, because a search can miss it
            with suppress(Exception):
                await self._map_through(self._router)
                return
        await self._map_through(await self._find())

    async def _map_through(self, router: UpnpRouter) -> None:
        address = await router.external_address()
        if not ipaddress.ip_address(address).is_global:
            raise OSError(f"the router's external address {address} is not public: the ISP shares one among customers")
        self._external_port, self._router = await self._map_port(router), router
        self.addresses = (f"{address}:{self._external_port}",)

    async def _map_port(self, router: UpnpRouter) -> int:
        """Map an external port and return it, preferring the one that was used last time.

        Raises OSError if all candidate ports are taken or the router refuses.
        """
        refused = OSError(
            f"the router's ports {self._port} to {self._port + PORTS_TRIED - 1} are forwarded to other machines"
        )
        for outer in dict.fromkeys((self._external_port, *range(self._port, self._port + PORTS_TRIED))):
            try:
                if await router.forward(outer, self._port):
                    return outer
            except RouterRefused as error:
                if error.code != FAILED:
                    raise
                refused = error
        raise refused


def check_mapping(host: str) -> None:
    """Check that port mapping can work for a node that listens on `host`.

    Raises ConfigError if `host` is an IPv6 or loopback address, or if the UPnP package is not installed.
    """
    with suppress(ValueError):  # `host` is a host name
        address = ipaddress.ip_address(host)
        if address.version == 6 or address.is_loopback:
            raise ConfigError(
                f"the setting map_port needs a node that listens on IPv4, such as 0.0.0.0, and not on {host}"
            )
    if find_spec("async_upnp_client") is None:
        how = how_to_install("async-upnp-client")
        raise ConfigError(f"the setting map_port needs the Python package async-upnp-client: {how}")


async def find_router() -> UpnpRouter:
    """Return the first router on this network that can forward ports. Raises OSError if there is none."""
    from async_upnp_client.search import async_search

    found: list[tuple[str, str]] = []

    async def on_response(headers: Mapping[str, str]) -> None:
        found.append((headers["location"], headers["_host"]))  # the library sets `_host` to the sender's address

    await async_search(on_response, timeout=RESPONSE_TIMEOUT_S, search_target=SEARCH_TARGET)
    failed = OSError("no router responds; UPnP may be switched off in its settings")
    for location, sender in dict.fromkeys(found):
        try:
            check_router(location, sender)
            return await UpnpRouter.at(location)
        except OSError as error:
            failed = error
    raise failed


def check_router(location: str, sender: str) -> None:
    """Check that a router found by UPnP search is safe to contact. Raises OSError if it is not.

    `location` is the URL in the search response, and `sender` the address that the response came from. Both must name
    the same private address. Any machine can respond to the search, and could otherwise make this node send requests to
    other hosts or to services on this machine.
    """
    host = urlsplit(location).hostname or ""
    with suppress(ValueError):
        address = ipaddress.ip_address(host)
        is_local = address.is_loopback or address.is_link_local or address.is_unspecified
        if address == ipaddress.ip_address(sender) and address.is_private and not is_local:
            return
    raise OSError(
        f"ignoring a UPnP response from {sender}: the router address in it, {host}, is not the sender's or not on a"
        " home network"
    )


class UpnpRouter:
    """A client for a router's UPnP Internet Gateway Device service."""

    def __init__(self, service: UpnpService, own_address: str) -> None:
        """`own_address` is this machine's address on the router's network."""
        self._service, self._own = service, own_address

    @classmethod
    async def at(cls, location: str) -> UpnpRouter:
        """Load the router described at the URL `location`, which must have passed `check_router`.

        Raises OSError if the description cannot be read or the router cannot forward ports.
        """
        from async_upnp_client.client_factory import UpnpFactory
        from async_upnp_client.exceptions import UpnpError

        from dfs_core.server.members.upnp_http_client import RouterRequester

        host = urlsplit(location).hostname or ""
        try:
            device = await UpnpFactory(RouterRequester(host), non_strict=True).async_create_device(location)
        except UpnpError as error:
            raise OSError(f"cannot read the router's UPnP description: {error}") from error
        for service in device.all_services:
            if any(f":{name}:" in service.service_type for name in CONNECTIONS) and service.has_action(
                "AddPortMapping"
            ):
                return cls(service, source_address(host, socket.AF_INET))
        raise OSError("the router cannot forward ports")

    async def external_address(self) -> str:
        """Return the router's external IP address. Raises OSError if the request fails."""
        return str((await self._call("GetExternalIPAddress"))["NewExternalIPAddress"])

    async def forward(self, outer: int, port: int) -> bool:
        """Forward the external TCP port `outer` to `port` on this machine.

        Returns False if `outer` is already forwarded elsewhere. Raises OSError if the request fails.
        """
        if await self._owner(outer) not in (None, (self._own, port)):  # some routers would replace the existing mapping
            return False
        arguments = {
            "NewInternalPort": port,
            "NewInternalClient": self._own,
            "NewEnabled": True,
            "NewPortMappingDescription": "dfs",
        }
        for lease_s in (LEASE_S, 0):
            try:
                await self._call("AddPortMapping", outer, **arguments, NewLeaseDuration=lease_s)
                return True
            except RouterRefused as error:
                if error.code in TAKEN:
                    return False
                if error.code != ONLY_PERMANENT or not lease_s:
                    raise
        return False

    async def delete_mapping(self, outer: int, port: int) -> None:
        """Stop forwarding the external port `outer`, if it leads to `port` on this machine.

        Raises OSError if the request fails.
        """
        if await self._owner(outer) == (self._own, port):
            await self._call("DeletePortMapping", outer)

    async def _owner(self, outer: int) -> tuple[str, int] | None:
        """Return the host and port that the external port `outer` is forwarded to, or None if it is not mapped."""
        try:
            found = await self._call("GetSpecificPortMappingEntry", outer)
        except RouterRefused as error:
            if error.code == NO_SUCH_PORT:
                return None
            raise
        return str(found["NewInternalClient"]), int(found["NewInternalPort"])

    async def _call(self, action: str, outer: int = 0, **values: Any) -> Mapping[str, Any]:
        """Call a UPnP action. If `outer` is given, add the arguments that identify that external TCP port."""
        from async_upnp_client.exceptions import UpnpActionError, UpnpError

        if outer:
            values |= {"NewRemoteHost": "", "NewExternalPort": outer, "NewProtocol": "TCP"}
        try:
            return await self._service.action(action).async_call(**values)
        except UpnpActionError as error:
            raise RouterRefused(
                error.error_code or 0, f"the router refuses the UPnP action {action}: {error}"
            ) from error
        except UpnpError as error:
            raise OSError(f"the router does not respond: {error}") from error
