"""Let one port of the gateway serve the cluster's shared address, and follow changes of it without a restart."""

from __future__ import annotations

import asyncio
import logging
import secrets
import socket
import time
from collections.abc import Awaitable, Callable
from datetime import UTC, datetime
from typing import NoReturn

from aiohttp import web
from cryptography import x509

from dfs_core.client import Client, DfsError, SharedAddress
from dfs_core.client.api.gateway_reports import GatewayReporter, GatewayTask
from dfs_core.client.api.shared_certificates import HostCertificates, shared_certificates
from dfs_core.gateway.http.certificate_expiry import shared_validities
from dfs_core.gateway.http.certificates import CERTIFICATE_POLL_S, server_context
from dfs_core.gateway.http.floating_socket import floating_socket
from dfs_core.gateway.http.idle_connections import Handler
from dfs_core.tls.certificate_authority import RENEWAL_MARGIN
from dfs_core.tls.tls_keys import load_key
from dfs_core.util.machine_addresses import is_on_network_of

RETRY_S = 5.0
HOLDER_HEADER = "x-dfs-holder"

log = logging.getLogger("dfs.s3")


class SharedCertificate:
    """The certificates from one of the cluster's authorities. `context` presents one, and `root` is in PEM format."""

    def __init__(self, issued: HostCertificates) -> None:
        self._issued, self.root = issued, issued.root.encode()
        self._series = [x509.load_pem_x509_certificate(pem.encode()) for pem in issued.series]
        self._selected = -1
        self.select(datetime.fromtimestamp(time.time(), UTC))

    def select(self, now: datetime) -> None:
        """Use the certificate that is due. The switch is in the middle of the overlap, since clocks may be wrong."""
        begun = [each for each in self._series[1:] if each.not_valid_before_utc <= now - RENEWAL_MARGIN / 2]
        due, issued = len(begun), self._issued
        if due != self._selected:
            context = server_context()
            load_key(context, issued.key.encode(), (issued.series[due] + issued.signer).encode())
            self.context, self._selected = context, due
            signer = x509.load_pem_x509_certificate(issued.signer.encode())
            self.validities = shared_validities(self._series[due], signer)


class SharedPort:
    """The shared address as one port with TLS sees it. `shared` is empty until `load` has found one."""

    def __init__(self, client: Client, reporter: GatewayReporter) -> None:
        """`reporter` must not run yet."""
        self._client = client
        self._task = GatewayTask("shared address", "serve the shared address with {}", is_essential=False)
        reporter.add(self._task)
        self.shared = SharedAddress()
        self.certificates: dict[str, SharedCertificate] = {}  # by host, also for former ones
        self._checksum = ""
        self._mark = secrets.token_hex(4)
        self._own = "", 0  # the address of the port's own socket
        self._listen: Callable[[socket.socket], Awaitable[asyncio.Server]] | None = None
        self._second: asyncio.Server | None = None
        self._second_host = ""

    @property
    def is_served(self) -> bool:
        """Whether the port accepts connections to the shared address whenever this machine has that."""
        address, own = self.shared.address, self._own[0]
        return bool(address) and (own in ("0.0.0.0", address) or self._second_host == address)

    async def with_holder_mark(self, handle: Handler, request: web.BaseRequest) -> web.StreamResponse:
        """Return the response of `handle`. At the shared address, it has a value by which the file page notices a move.

        Elsewhere, a load balancer may pass each request to another gateway, although no connection has been lost.
        """
        local = request.get_extra_info("sockname")
        response = await handle(request)
        if local and local[0] == self.shared.address and not response.prepared:
            response.headers[HOLDER_HEADER] = self._mark
        return response

    async def load(self, wait_s: float = 0.0) -> bool:
        """Get the node's newest certificates, after waiting up to `wait_s` for a change. Returns False on failure."""
        try:
            found = await shared_certificates(self._client, self._checksum, wait_s)
        except DfsError as error:
            self._failed(error)
            return False
        if found is None:
            return False
        current = [await asyncio.to_thread(SharedCertificate, each) for each in found.certificates]
        pairs = zip(found.certificates, current, strict=True)
        self.certificates = {host: certificate for issued, certificate in pairs for host in issued.hosts}
        self.shared, self._checksum = found.shared, found.checksum
        return True

    async def start(self, own: tuple[str, int], listen: Callable[[socket.socket], Awaitable[asyncio.Server]]) -> None:
        """Serve the shared address beside the socket at `own`. `listen` accepts connections on another socket."""
        self._own, self._listen = own, listen
        await self._listen_beside()

    async def keep_current(self, changed: Callable[[], None]) -> NoReturn:
        """Follow the shared address until cancelled. `changed` is called after each check."""
        wait_s = 0.0
        while True:
            if not await self.load(wait_s):
                await asyncio.sleep(RETRY_S)
                wait_s = 0.0
            elif await self._listen_beside():
                self._task.succeeded()
                wait_s = CERTIFICATE_POLL_S
            else:
                wait_s = RETRY_S
            changed()

    def close(self) -> None:
        if self._second is not None:
            self._second.close()
        self._second, self._second_host = None, ""

    async def _listen_beside(self) -> bool:
        """Give a port that has one address a second socket at the shared one. Returns False if that fails.

        The owner may have limited the port to one network, such as a VPN, so it never gets a socket in another.
        """
        (host, port), address = self._own, self.shared.address
        if not address or host == address or not await asyncio.to_thread(is_on_network_of, host, address):
            self.close()
        elif address != self._second_host and self._listen is not None:
            self.close()
            try:
                self._second = await self._listen(floating_socket(address, port))
            except OSError as error:
                self._failed(OSError(f"cannot listen on {address}:{port}: {error.strerror}"))
                return False
            self._second_host = address
        return True

    def _failed(self, error: Exception) -> None:
        if self._task.failed(error):
            log.warning("could not follow the cluster's shared address: %s", error)
