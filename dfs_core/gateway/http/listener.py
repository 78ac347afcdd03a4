"""One listening port of the gateway's process, with its certificate and the address that clients should use."""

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


class Address(NamedTuple):
    """A URL for clients, and the fingerprint of the generated authority that vouches for it, or ""."""

    url: str
    fingerprint: str = ""


class Listener:
    """A port that accepts connections. `bound_url` has the address of its socket, and `url` the one for clients."""

    def __init__(self, bound_url: str, owners_url: str, tls: _Tls | None) -> None:
        self.bound_url, self._owners_url, self._tls = bound_url, owners_url, tls
        self.refreshed = asyncio.Event()
        self.on_change: Callable[[], None] = lambda: None  # called by `stay_announced`

    @property
    def own(self) -> Address:
        """The address on this machine."""
        if self._tls is None:
            return Address(self._owners_url)
        if isinstance(own := self._tls.own, GeneratedCertificates):
            return self._at(own.host, self._tls)
        return Address(self._owners_url, self._tls.choice.fingerprint_for(urlsplit(self._owners_url).hostname or ""))

    @property
    def shared(self) -> Address | None:
        """The cluster's shared address, if this port serves it."""
        tls = self._tls
        return self._at(tls.port.shared.host, tls) if tls is not None and tls.port.is_served else None

    @property
    def beside_shared(self) -> Address:
        """The address on this machine if `url` is the shared one. Otherwise it is empty."""
        return self.own if self.shared else Address("")

    def _at(self, host: str, tls: _Tls) -> Address:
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

    own: GeneratedCertificates | OwnCertificate
    port: SharedPort
    choice: CertificateChoice


async def _load_tls(
    client: Client, endpoint: Endpoint, reporter: GatewayReporter, domains: Sequence[str]
) -> _Tls | None:
    """Return None for a port with plain HTTP. Raises ConfigError if the certificate is unusable."""
    if endpoint.certificate is None and not endpoint.is_generated:
        return None
    port = SharedPort(client, reporter)
    await port.load()  # first, so that no generated certificate takes the shared address for this machine's
    own: GeneratedCertificates | OwnCertificate
    if endpoint.certificate is not None:
        context = await asyncio.to_thread(tls_context, endpoint.certificate, endpoint.key)
        own = OwnCertificate(context, endpoint.certificate, endpoint.key, reporter)
    else:
        directory = await asyncio.to_thread(certificates_directory, Path((await client.status()).data_dir))
        own = await asyncio.to_thread(
            GeneratedCertificates, directory, endpoint, domains, reporter=reporter, shared=lambda: port.shared.address
        )
    choice = CertificateChoice(own, port, endpoint.names)
    await choice.check()  # the first report replaces the problems from before a restart
    return _Tls(own, port, choice)


@contextlib.asynccontextmanager
async def listening(
    client: Client,
    endpoint: Endpoint,
    handle: Handler,
    connection_to: Callable[[web.Server], asyncio.Protocol],
    reporter: GatewayReporter,
    domains: Sequence[str] = (),
) -> AsyncIterator[Listener]:
    """Pass the requests to `endpoint` to `handle`, and run `reporter`, for the duration of the block.

    Raises ConfigError if the certificate is unusable, and OSError if the address cannot be bound.
    """
    tls = await _load_tls(client, endpoint, reporter, domains)
    if tls:
        handle = partial(_offer_authority, tls.choice, partial(tls.port.with_holder_mark, handle))
    server = LimitedServer(handle)
    refuser = LimitedServer(plain_http.refuse)
    buffer = memoryview(bytearray(READ_BYTES_MAX))

    def serve() -> SocketReader:
        return SocketReader(connection_to(server), buffer)

    def refuse() -> SocketReader:
        return SocketReader(connection_to(refuser), buffer)

    def plain_at(host: str, port: int) -> NewProtocol:
        return serve if (host, port) == endpoint.plain else refuse

    by_address = TlsByAddress(tls.choice.context_at, serve, plain_at) if tls else None
    listen = partial(
        asyncio.get_running_loop().create_server, lambda: by_address or serve(), backlog=NEW_CONNECTIONS_MAX
    )
    if tls and endpoint.host == tls.port.shared.address:
        sockets = await listen(sock=floating_socket(endpoint.host, endpoint.port))
    else:
        sockets = await listen(endpoint.host, endpoint.port)
    plain_sockets = None
    try:
        if endpoint.plain and not endpoint.includes_plain:
            plain_sockets = await asyncio.get_running_loop().create_server(
                serve, sock=plain_http.bind_plain(*endpoint.plain), backlog=NEW_CONNECTIONS_MAX
            )
        host, port = sockets.sockets[0].getsockname()[:2]
        url = with_host(f"{'https' if tls else 'http'}://host:{port}", host)
        listener = Listener(url, await asyncio.to_thread(url_for_clients, url, endpoint.certificate), tls)
        if tls:
            await tls.port.start((host, port), lambda second: listen(sock=second))
        upkeep = [each.keep_current(listener.refreshed.set) for each in (tls.choice, tls.port)] if tls else []
        async with running(reporter.run(client, url.partition("//")[2]), *upkeep):
            yield listener
    finally:
        sockets.close()
        if plain_sockets:
            plain_sockets.close()
        if tls:
            tls.port.close()
            # The address is about to move. After that, a client that waits for a response would get not even an error.
            server.abort_connections_to(tls.port.shared.address)
        if by_address:
            by_address.close()
        for each in (server, refuser):
            each.pre_shutdown()
        await asyncio.gather(server.shutdown(_CLOSE_TIMEOUT_S), refuser.shutdown(_CLOSE_TIMEOUT_S))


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
