"""Run the services of the gateway's process: the S3 gateway and the drive."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import signal
import threading
from collections.abc import Callable, Coroutine, Sequence
from typing import Any

from dfs_core.client import Client, RunningDrive
from dfs_core.client.api.gateway_reports import GatewayReporter
from dfs_core.gateway.http.endpoint import AUTHORITY_PATH, Endpoint
from dfs_core.gateway.http.listener import Listener, listening, running
from dfs_core.gateway.http.plain_http import plain_url
from dfs_core.gateway.s3.notifications import EventNotifier
from dfs_core.gateway.s3.server import S3Gateway, connection_to

log = logging.getLogger("dfs.s3")


async def serve_s3(
    client: Client,
    endpoint: Endpoint,
    ready: Callable[[Listener], None],
    *,
    by_node: bool = False,
    domains: Sequence[str] = (),
    events: str = "",
    events_for: Sequence[str] = (),
    allow_stale_reads: bool = False,
) -> None:
    """Serve S3 requests until cancelled. Raises the errors of `listening`.

    `events` is a webhook URL that is notified of every change. `events_for` limits the notifications to objects that
    match one of these BUCKET/KEY patterns, which may contain `*`. See `S3Gateway` for `allow_stale_reads`.
    """
    await client.gather()
    client.busy_retry_s = 0.0  # HTTP clients get the refusal at once, and retry by themselves
    gateway = S3Gateway(client, domains, allow_stale_reads=allow_stale_reads)
    notifiers = [EventNotifier(client, events, events_for)] if events else []
    reporter = GatewayReporter("s3", by_node=by_node)
    for task in (gateway.lifecycle.task, *(task for each in notifiers for task in each.tasks)):
        reporter.add(task)
    async with listening(client, endpoint, gateway.handle, connection_to, reporter, domains) as listener:
        client.jobs.introduce(f"S3 at {listener.url.partition('//')[2]}")
        async with running(gateway.lifecycle.run(), *(each.run() for each in notifiers)):
            if endpoint.plain:
                log.info("S3 also accepts plain HTTP at %s", plain_url(*endpoint.plain))
            _log_authority(listener)
            ready(listener)
            await listener.stay_announced(lambda url, _: client.announce_gateway(url))


async def serve_drive(
    client: Client,
    endpoint: Endpoint,
    ready: Callable[[Listener], None],
    *,
    by_node: bool = False,
    thumbnails: bool = True,
    url: str = "",
) -> None:
    """Serve the file page and WebDAV until cancelled. Raises the errors of `listening`.

    `url` is the address at which other people reach the drive. Without it, members cannot create links.
    """
    from dfs_core.gateway.drive import server  # imported late: most S3 gateways have no drive

    await client.gather()
    client.busy_retry_s = 0.0  # HTTP clients get the refusal at once, and retry by themselves
    drive = server.Drive(client, thumbnails=thumbnails, url=url)
    reporter = GatewayReporter("drive", by_node=by_node)
    port = listening(client, endpoint, drive.handle, server.connection_to, reporter)
    async with contextlib.aclosing(drive), port as listener:
        client.jobs.introduce(f"drive at {listener.url.partition('//')[2]}")
        log.info("the drive is at %s; sign in with the name and the secret of an access key", listener.url)
        _log_authority(listener)
        ready(listener)

        async def announce(at: str, fingerprint: str) -> None:
            own = listener.beside_shared
            await client.announce_drive(RunningDrive(at, fingerprint, by_node, url.removesuffix("/"), *own))

        await listener.stay_announced(announce)


def _log_authority(listener: Listener) -> None:
    if listener.fingerprint:
        log.info("each device needs the certificate authority at %s%s once", listener.url, AUTHORITY_PATH)
        log.info("the SHA-256 fingerprint of the authority is %s", listener.fingerprint)


async def until_signal(service: Coroutine[Any, Any, None]) -> None:
    """Run `service` until it ends, or until SIGTERM or SIGINT cancels it."""
    task = asyncio.create_task(service, name="service")
    is_main = threading.current_thread() is threading.main_thread()  # other threads get no signals
    for each in (signal.SIGTERM, signal.SIGINT) if is_main else ():
        asyncio.get_running_loop().add_signal_handler(each, lambda: task.cancelling() or task.cancel())
    try:
        await asyncio.wait([task])
    finally:
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task
