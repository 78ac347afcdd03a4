"""Run the S3 gateway: listen on an address, load and reload the TLS certificate, and shut down on a signal."""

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

from dfs_core.advice import REMOVE_PASSWORD, explained
from dfs_core.client import Client, ConfigError, InvalidInput
from dfs_core.client.gateway_sync_registration import keep_announced
from dfs_core.gateway.client_url import url_for_clients
from dfs_core.gateway.notifications import EventNotifier
from dfs_core.gateway.server import S3Gateway, connection_to
from dfs_core.util.format import shell_word

_CLOSE_TIMEOUT_S = 10.0
CERTIFICATE_POLL_S = 3600.0  # hourly is enough: a certificate is renewed weeks before it expires

log = logging.getLogger("dfs.s3")


def read_address(text: str) -> tuple[str, int]:
    """Parse HOST:PORT into (host, port). Raises InvalidInput if it is malformed."""
    host, _, port = text.rpartition(":")
    if not host or not port.isascii() or not port.isdigit() or int(port) > 65535:
        raise InvalidInput(f"expected HOST:PORT, not {text!r}")
    return host.removeprefix("[").removesuffix("]"), int(port)


def check_listen(host: str, certificate: Path | None, option: str = "--certificate") -> None:
    """Raise InvalidInput if `host` is not a loopback address and there is no certificate.

    Access keys and files would otherwise cross the network unencrypted. The message tells the user to set `option`.
    """
    if certificate is None and not _is_loopback(host):
        raise InvalidInput(f"listening on {host} needs {option}; without one, only this machine may connect")


def _is_loopback(host: str) -> bool:
    if host == "localhost":
        return True
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return False


def tls_context(certificate: Path, key: Path | None) -> ssl.SSLContext:
    """Return a TLS server context. Raises ConfigError if the certificate or its private key cannot be loaded."""
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    try:
        context.load_cert_chain(certificate, key, password=lambda: _refuse_password(key or certificate))
    except (OSError, ssl.SSLError) as error:
        raise ConfigError(f"{certificate}: cannot load the certificate and its private key: {error}") from None
    return context


def _refuse_password(key: Path) -> NoReturn:
    """Raise ConfigError for an encrypted private key: a gateway that starts at boot cannot prompt for a password."""
    raise ConfigError(explained(f"the private key in {key} has a password", REMOVE_PASSWORD(key=shell_word(str(key)))))


async def watch_certificate(context: ssl.SSLContext, certificate: Path, key: Path | None) -> NoReturn:
    """Poll the certificate files, and use a renewed certificate for new connections. Runs until cancelled.

    If the new certificate is unusable, log a warning and keep the previous one.
    """
    known = None
    while True:
        try:
            found = await asyncio.to_thread(_mtimes, certificate, key or certificate)
            if known not in (None, found):
                await asyncio.to_thread(tls_context, certificate, key)  # test first: a failed load leaves half a pair
                context.load_cert_chain(certificate, key)
                log.info("%s was renewed and is used from now on", certificate)
            known = found
        except (ConfigError, OSError) as error:
            log.warning("could not load the new certificate, so the previous one stays in use: %s", error)
        await asyncio.sleep(CERTIFICATE_POLL_S)


def _mtimes(*files: Path) -> list[int]:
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
    allow_stale_reads: bool = False,
) -> None:
    """Serve S3 requests until SIGTERM or SIGINT. `ready` is called with the gateway's URL once it listens.

    `events` is a webhook URL that is notified of every change. `events_for` limits the notifications to objects that
    match one of these BUCKET/KEY patterns, which may contain `*`. See `S3Gateway` for `allow_stale_reads`.

    Raises InvalidInput if a non-loopback `host` has no certificate, ConfigError if the certificate is unusable, and
    OSError if the address cannot be bound.
    """
    check_listen(host, certificate)
    tls = None if certificate is None else await asyncio.to_thread(tls_context, certificate, key)
    loop = asyncio.get_running_loop()
    stop = asyncio.Event()
    for each in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(each, stop.set)
    await client.gather()
    gateway = S3Gateway(client, domains, allow_stale_reads=allow_stale_reads)
    server = web.Server(gateway.handle)
    listening = await loop.create_server(lambda: connection_to(server), host, port, ssl=tls, backlog=128)
    at = listening.sockets[0].getsockname()
    url = f"{'https' if tls else 'http'}://{f'[{at[0]}]' if ':' in at[0] else at[0]}:{at[1]}"
    announced = await asyncio.to_thread(url_for_clients, url, certificate)
    client.jobs.introduce(f"S3 at {announced.partition('//')[2]}")
    announcing = asyncio.create_task(keep_announced(lambda: client.announce_gateway(announced)), name="announce")
    tasks = [announcing, asyncio.create_task(gateway.lifecycle.run(), name="lifecycle")]
    if tls is not None and certificate is not None:
        tasks.append(asyncio.create_task(watch_certificate(tls, certificate, key), name="certificate"))
    if events:
        tasks.append(asyncio.create_task(EventNotifier(client, events, events_for).run(), name="events"))
    try:
        ready(url)
        await stop.wait()
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        listening.close()
        server.pre_shutdown()
        await server.shutdown(_CLOSE_TIMEOUT_S)
