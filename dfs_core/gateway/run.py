"""Running the S3 endpoint: where it listens, with which certificate, and how it ends."""

from __future__ import annotations

import asyncio
import logging
import signal
import ssl
from collections.abc import Callable, Sequence
from ipaddress import ip_address
from pathlib import Path
from typing import NoReturn

from aiohttp import web

from dfs_core.advice import REMOVE_PASSWORD, advised
from dfs_core.client import Client, ConfigError, InvalidInput
from dfs_core.client.service_registration import keep_announced
from dfs_core.gateway.notifications import Events
from dfs_core.gateway.server import Endpoint
from dfs_core.util.format import shell_word

_CLOSE_TIMEOUT_S = 10.0
RENEWED_S = 3600.0  # between two looks at the certificate: it is renewed weeks before it expires

log = logging.getLogger("dfs.s3")


def read_address(text: str) -> tuple[str, int]:
    """HOST:PORT as host and port. InvalidInput: it is none."""
    host, _, port = text.rpartition(":")
    if not host or not port.isascii() or not port.isdigit() or int(port) > 65535:
        raise InvalidInput(f"want HOST:PORT, not {text!r}")
    return host.removeprefix("[").removesuffix("]"), int(port)


def check_listen(host: str, certificate: Path | None) -> None:
    """InvalidInput: access keys and files would cross the network in clear."""
    if certificate is None and not _is_loopback(host):
        raise InvalidInput(f"listening on {host} needs --certificate; without one, only this machine may connect")


def _is_loopback(host: str) -> bool:
    if host == "localhost":
        return True
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return False


def tls_context(certificate: Path, key: Path | None) -> ssl.SSLContext:
    """ConfigError: the files are no certificate with its key."""
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    try:
        context.load_cert_chain(certificate, key, password=lambda: _refuse_password(key or certificate))
    except (OSError, ssl.SSLError) as error:
        raise ConfigError(f"{certificate}: no certificate with its key: {error}") from None
    return context


def _refuse_password(key: Path) -> NoReturn:
    """Nobody could type it when the endpoint starts with the machine."""
    raise ConfigError(advised(f"the private key in {key} has a password", REMOVE_PASSWORD(key=shell_word(str(key)))))


async def keep_certificate(context: ssl.SSLContext, certificate: Path, key: Path | None) -> NoReturn:
    """Let new connections use the certificate once it is renewed. One that is unusable is logged and not used."""
    known = None
    while True:
        try:
            found = await asyncio.to_thread(_dates, certificate, key or certificate)
            if known not in (None, found):
                await asyncio.to_thread(tls_context, certificate, key)  # otherwise half of a pair would be in use
                context.load_cert_chain(certificate, key)
                log.info("%s was renewed and is used from now on", certificate)
            known = found
        except (ConfigError, OSError) as error:
            log.warning("the earlier certificate stays in use: %s", error)
        await asyncio.sleep(RENEWED_S)


def _dates(*files: Path) -> list[int]:
    return [file.stat().st_mtime_ns for file in files]


async def serve(
    client: Client,
    host: str,
    port: int,
    *,
    certificate: Path | None = None,
    key: Path | None = None,
    domains: Sequence[str] = (),
    events: str = "",
    events_for: Sequence[str] = (),
    ready: Callable[[str], None] = lambda _: None,
) -> None:
    """Answer S3 requests until SIGTERM or SIGINT. `ready` gets the URL.

    `events`: a URL that is told of every change. `events_for`: only of objects like these, BUCKET/KEY with `*`.
    InvalidInput, ConfigError, OSError.
    """
    check_listen(host, certificate)
    tls = None if certificate is None else await asyncio.to_thread(tls_context, certificate, key)
    loop = asyncio.get_running_loop()
    stop = asyncio.Event()
    for each in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(each, stop.set)
    await client.gather()
    endpoint = Endpoint(client, domains)
    server = web.Server(endpoint.handle)
    listening = await loop.create_server(lambda: endpoint.connection(server), host, port, ssl=tls, backlog=128)
    at = listening.sockets[0].getsockname()
    url = f"{'https' if tls else 'http'}://{f'[{at[0]}]' if ':' in at[0] else at[0]}:{at[1]}"
    announcing = asyncio.create_task(keep_announced(lambda: client.announce_gateway(url)), name="announce")
    working = [announcing, asyncio.create_task(endpoint.lifecycle.run(), name="lifecycle")]
    if tls is not None and certificate is not None:
        working.append(asyncio.create_task(keep_certificate(tls, certificate, key), name="certificate"))
    if events:
        working.append(asyncio.create_task(Events(client, events, events_for).run(), name="events"))
    try:
        ready(url)
        await stop.wait()
    finally:
        for task in working:
            task.cancel()
        await asyncio.gather(*working, return_exceptions=True)
        listening.close()
        server.pre_shutdown()
        await server.shutdown(_CLOSE_TIMEOUT_S)
