"""One listening port of the gateway's process, with its certificate and the address that clients should use.

`listening` loads the certificates, binds the sockets, starts the background tasks, and yields a `Listener`. A port with
TLS can also serve the cluster's *shared address*, an IP address that moves to another node when its node fails.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Sequence
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, NoReturn
from urllib.parse import urlsplit

from aiohttp import web
from aiohttp.web_request import BaseRequest

from dfs_core.client import Client
from dfs_core.client.api.gateway_reports import GatewayReporter
from dfs_core.client.api.gateway_sync_registration import keep_announced
from dfs_core.gateway.http import plain_http
from dfs_core.gateway.http.certificate_choice import CertificateChoice
from dfs_core.gateway.http.certificates import GeneratedCertificates, OwnCertificate, tls_context
from dfs_core.gateway.http.client_url import url_for_clients
from dfs_core.gateway.http.endpoint import AUTHORITY_PATH, Endpoint
from dfs_core.gateway.http.floating_socket import floating_socket
from dfs_core.gateway.http.idle_connections import NEW_CONNECTIONS_MAX, Handler, LimitedServer
from dfs_core.gateway.http.shared_address import SharedPort
from dfs_core.gateway.http.socket_reader import READ_BYTES_MAX, SocketReader
from dfs_core.gateway.http.tls_by_address import NewProtocol, TlsByAddress
from dfs_core.gateway.http.urls import with_host
from dfs_core.paths import certificates_directory

_CLOSE_TIMEOUT_S = 10.0

NewConnection = Callable[[web.Server], asyncio.Protocol]  # makes the protocol for one connection to an HTTP server


class Address(NamedTuple):
    """A URL for clients, and the fingerprint of the generated authority that vouches for it, or ""."""

    url: str
    fingerprint: str = ""


class Listener:
    """A port that accepts connections. `bound_url` has the address of its socket, and `url` the one for clients."""

    def __init__(self, bound_url: str, machine_url: str, tls: _Tls | None) -> None:
        """`machine_url` is the URL by which clients reach this machine, unless a generated certificate names one."""
        self.bound_url = bound_url
        self._machine_url = machine_url
        self._tls = tls
        self.refreshed = asyncio.Event()  # set after each check of the certificates or the shared address
        self.on_change: Callable[[], None] = lambda: None  # called by `stay_announced`

    @property
    def own(self) -> Address:
        """The address on this machine."""
        tls = self._tls
        if tls is None:
            return Address(self._machine_url)
        if isinstance(tls.own_certificate, GeneratedCertificates):
            return self._address_with_host(tls.own_certificate.host, tls)
        host = urlsplit(self._machine_url).hostname or ""
        return Address(self._machine_url, tls.choice.fingerprint_for(host))

    @property
    def shared(self) -> Address | None:
        """The cluster's shared address, if this port serves it."""
        tls = self._tls
        if tls is None or not tls.shared_port.is_served:
            return None
        return self._address_with_host(tls.shared_port.shared.host, tls)

    @property
    def beside_shared(self) -> Address:
        """The address on this machine, to show beside the shared address. It is empty if there is no shared one."""
        return self.own if self.shared else Address("")

    def _address_with_host(self, host: str, tls: _Tls) -> Address:
        return Address(with_host(self.bound_url, host), tls.choice.fingerprint_for(host))

    @property
    def url(self) -> str:
        return (self.shared or self.own).url

    @property
    def fingerprint(self) -> str:
        """The fingerprint of the generated authority that vouches for `url`, or "" if there is none."""
        return (self.shared or self.own).fingerprint

    async def stay_announced(self, announce: Callable[[str, str], Awaitable[None]]) -> NoReturn:
        """Keep `announce(url, fingerprint)` running until cancelled. It is started again when an address changes."""
        while True:
            announced = self.shared, self.own
            async with running(keep_announced(partial(announce, self.url, self.fingerprint))):
                while announced == (self.shared, self.own):
                    await self.refreshed.wait()
                    self.refreshed.clear()
            self.on_change()


class _Tls(NamedTuple):
    """The parts that only a port with TLS has."""

    own_certificate: GeneratedCertificates | OwnCertificate  # for this machine's addresses
    shared_port: SharedPort  # serves the shared address, with the certificates for it
    choice: CertificateChoice  # picks one of these certificates for each connection


async def _load_tls(
    client: Client, endpoint: Endpoint, reporter: GatewayReporter, domains: Sequence[str]
) -> _Tls | None:
    """Return None for a port with plain HTTP. Raises ConfigError if the certificate is unusable."""
    if endpoint.certificate is None and not endpoint.is_generated:
        return None
    shared_port = SharedPort(client, reporter)
    await shared_port.load()  # first, so that no generated certificate takes the shared address for this machine's
    own_certificate: GeneratedCertificates | OwnCertificate
    if endpoint.certificate is not None:
        context = await asyncio.to_thread(tls_context, endpoint.certificate, endpoint.key)
        own_certificate = OwnCertificate(context, endpoint.certificate, endpoint.key, reporter)
    else:
        status = await client.status()
        directory = await asyncio.to_thread(certificates_directory, Path(status.data_dir))
        own_certificate = await asyncio.to_thread(
            GeneratedCertificates,
            directory,
            endpoint,
            domains,
            reporter=reporter,
            shared=lambda: shared_port.shared.address,
        )
    choice = CertificateChoice(own_certificate, shared_port, endpoint.names)
    await choice.check()  # the first report replaces the problems from before a restart
    return _Tls(own_certificate, shared_port, choice)


class _HttpPort:
    """The sockets and HTTP servers of a port without TLS. `listening` calls the public methods in their order."""

    scheme = "http"

    def __init__(self, endpoint: Endpoint, handle: Handler, connection_to: NewConnection) -> None:
        self._endpoint = endpoint
        self._connection_to = connection_to
        self._server = LimitedServer(handle)
        self._refuser = LimitedServer(plain_http.refuse)  # for clients that omit TLS where it is required
        self._buffer = memoryview(bytearray(READ_BYTES_MAX))
        self._listen = partial(asyncio.get_running_loop().create_server, self._accept, backlog=NEW_CONNECTIONS_MAX)

    def _accept(self) -> asyncio.BaseProtocol:
        """Return the protocol for a new connection."""
        return self._serve()

    def _serve(self) -> SocketReader:
        return SocketReader(self._connection_to(self._server), self._buffer)

    async def bind(self) -> asyncio.Server:
        return await self._listen(self._endpoint.host, self._endpoint.port)

    async def bind_plain(self) -> asyncio.Server | None:
        """Bind the endpoint's further address for plain HTTP, if it has one that needs a socket of its own."""
        if not self._endpoint.plain or self._endpoint.includes_plain:
            return None
        plain_socket = plain_http.bind_plain(*self._endpoint.plain)
        loop = asyncio.get_running_loop()
        return await loop.create_server(self._serve, sock=plain_socket, backlog=NEW_CONNECTIONS_MAX)

    async def start(self, bound_address: tuple[str, int], listener: Listener) -> list[Coroutine[Any, Any, object]]:
        """Finish the start of the port, and return the work that must run for as long as it is open."""
        return []

    async def shut_down(self) -> None:
        self._server.pre_shutdown()
        self._refuser.pre_shutdown()
        await asyncio.gather(self._server.shutdown(_CLOSE_TIMEOUT_S), self._refuser.shutdown(_CLOSE_TIMEOUT_S))


class _HttpsPort(_HttpPort):
    """A port with TLS. It also serves the shared address, and offers the certificate of a generated authority."""

    scheme = "https"

    def __init__(self, endpoint: Endpoint, handle: Handler, connection_to: NewConnection, tls: _Tls) -> None:
        handle = partial(tls.shared_port.with_holder_mark, handle)
        handle = partial(_offer_authority, tls.choice, handle)
        super().__init__(endpoint, handle, connection_to)
        self._choice = tls.choice
        self._shared_port = tls.shared_port
        self._handshakes = TlsByAddress(tls.choice.context_at, self._serve, self._protocol_without_tls)

    def _accept(self) -> asyncio.BaseProtocol:
        return self._handshakes

    def _protocol_without_tls(self, host: str, port: int) -> NewProtocol:
        """Choose how to treat a client that speaks plain HTTP to the local address `host` and `port`."""
        return self._serve if (host, port) == self._endpoint.plain else self._refuse

    def _refuse(self) -> SocketReader:
        return SocketReader(self._connection_to(self._refuser), self._buffer)

    async def bind(self) -> asyncio.Server:
        if self._endpoint.host == self._shared_port.shared.address:  # another node may have this address now
            return await self._listen(sock=floating_socket(self._endpoint.host, self._endpoint.port))
        return await super().bind()

    async def start(self, bound_address: tuple[str, int], listener: Listener) -> list[Coroutine[Any, Any, object]]:
        await self._shared_port.start(bound_address, lambda shared_socket: self._listen(sock=shared_socket))
        await self._choice.check()  # only now is it known whether the port serves the shared address
        on_refresh = listener.refreshed.set
        return [self._choice.keep_current(on_refresh), self._shared_port.keep_current(on_refresh)]

    async def shut_down(self) -> None:
        self._shared_port.close()
        # The address is about to move. After that, a client that waits for a response would get not even an error.
        self._server.abort_connections_to(self._shared_port.shared.address)
        self._handshakes.close()
        await super().shut_down()


@contextlib.asynccontextmanager
async def listening(
    client: Client,
    endpoint: Endpoint,
    handle: Handler,
    connection_to: NewConnection,
    reporter: GatewayReporter,
    domains: Sequence[str] = (),
) -> AsyncIterator[Listener]:
    """Pass the requests to `endpoint` to `handle`, and run `reporter`, for the duration of the block.

    Raises ConfigError if the certificate is unusable, and OSError if the address cannot be bound.
    """
    tls = await _load_tls(client, endpoint, reporter, domains)
    port = _HttpsPort(endpoint, handle, connection_to, tls) if tls else _HttpPort(endpoint, handle, connection_to)
    sockets = await port.bind()
    plain_sockets = None
    try:
        plain_sockets = await port.bind_plain()
        host, port_number = sockets.sockets[0].getsockname()[:2]
        bound_url = with_host(f"{port.scheme}://host:{port_number}", host)
        machine_url = await asyncio.to_thread(url_for_clients, bound_url, endpoint.certificate)
        listener = Listener(bound_url, machine_url, tls)
        background_work = await port.start((host, port_number), listener)
        host_and_port = bound_url.partition("//")[2]
        async with running(reporter.run(client, host_and_port), *background_work):
            yield listener
    finally:
        sockets.close()
        if plain_sockets:
            plain_sockets.close()
        await port.shut_down()


@contextlib.asynccontextmanager
async def running(*work: Coroutine[Any, Any, object]) -> AsyncIterator[None]:
    """Run `work` in the background for the duration of the block."""
    tasks = [asyncio.create_task(each) for each in work]
    try:
        yield
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def _offer_authority(choice: CertificateChoice, handle: Handler, request: BaseRequest) -> web.StreamResponse:
    """Serve a generated authority's certificate without a login, and pass all other requests to `handle`."""
    is_asked = request.raw_path == AUTHORITY_PATH and request.method in ("GET", "HEAD")
    pem = choice.authority_for(request.headers.get("host", "").partition(":")[0]) if is_asked else b""
    if not pem:
        return await handle(request)
    headers = {"content-disposition": 'inline; filename="dfs-authority.crt"', "cache-control": "no-store"}
    # Safari installs only this media type.
    return web.Response(body=pem, content_type="application/x-x509-ca-cert", headers=headers)
