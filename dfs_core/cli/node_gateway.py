"""The process in which a node runs its S3 gateway and its drive. The node's side is `server/s3_process.py`.

Each line of standard input has the settings of both services, or the disk key of a node with autolock. A service
starts, stops and fails without the other one: a port that is taken, or a drive that is started from the dashboard, must
not interrupt a backup through S3.

`dfs-core serve` shares the functions that set up the process and report to its user.
"""

from __future__ import annotations

import asyncio
import errno
import gc
import json
import logging
import resource
import socket
import sys
from collections.abc import Coroutine
from pathlib import Path
from typing import Any

import msgspec

from dfs_core.autolock import encrypted_setting
from dfs_core.autolock.disk_key import unlock_for_process
from dfs_core.cli.run import NodeSelector, connected, run_async
from dfs_core.cli.terminal import out
from dfs_core.errors import ConfigError, DfsError, InvalidInput
from dfs_core.gateway.http.certificates import tls_context
from dfs_core.gateway.http.endpoint import Endpoint, read_address
from dfs_core.gateway.http.listener import Listener
from dfs_core.gateway.run import serve_drive, serve_s3, until_signal
from dfs_core.paths import expand_path
from dfs_core.util.log_format import stderr_formatter
from dfs_core.util.malloc import trim_memory_when_idle, use_one_heap
from dfs_core.util.process_setup import prepare

_RETRY_DELAYS_S = (1.0, 5.0, 30.0)
_OPEN_FILES = 8192  # enough for all connections that both ports allow; idle ones could use up the usual 1,024
_LOG_FORMAT = "%(asctime)s %(levelname)s %(name)s: %(message)s"

_log = logging.getLogger("dfs.s3")


class _Settings(msgspec.Struct, frozen=True):
    """The settings of one service. It does not run if `listen` is empty."""

    listen: str
    certificate: str = ""
    names: tuple[str, ...] = ()
    domain: str = ""
    events: str = ""
    stale_reads: str = "off"
    thumbnails: str = "on"
    url: str = ""
    http: str = ""


class _Service:
    """A service that runs until it is stopped, and is tried again after an expected error."""

    def __init__(self, name: str, settings: _Settings, where: NodeSelector, tasks: asyncio.TaskGroup) -> None:
        self._name, self.settings, self._where = name, settings, where
        self._listener: Listener | None = None
        self._task = tasks.create_task(self._keep_running(), name=name)

    def confirm(self, settings: _Settings) -> bool:
        """Report again that the service is ready and return True, if it runs with `settings`."""
        if settings != self.settings or self._listener is None:
            return False
        self._on_ready(self._listener)
        return True

    async def stop(self) -> None:
        self._task.cancel()
        await asyncio.wait([self._task])

    async def _keep_running(self) -> None:
        failures = 0
        while True:
            try:
                await self._serve()
            except (DfsError, OSError) as error:
                self._listener, reason = None, self._explained(error)
            self._report("failed", error=reason)
            pause_s = _RETRY_DELAYS_S[min(failures, len(_RETRY_DELAYS_S) - 1)]
            _log.error("%s; trying again in %g s", reason, pause_s)
            failures += 1
            await asyncio.sleep(pause_s)

    async def _serve(self) -> None:
        settings, endpoint = self.settings, await asyncio.to_thread(self._endpoint)
        if settings.events.startswith(encrypted_setting.PREFIX):  # the node could not decrypt it
            raise ConfigError("the setting s3_events is damaged, or was encrypted by another node: write the URL again")
        async with await connected(self._where, moves=True) as client:
            if self._name == "drive":
                await serve_drive(
                    client,
                    endpoint,
                    self._on_ready,
                    by_node=True,
                    thumbnails=settings.thumbnails == "on",
                    url=settings.url,
                )
            else:
                await serve_s3(
                    client,
                    endpoint,
                    self._on_ready,
                    by_node=True,
                    domains=[settings.domain] if settings.domain else [],
                    events=settings.events,
                    allow_stale_reads=settings.stale_reads == "on",
                )

    def _endpoint(self) -> Endpoint:
        """Return the endpoint. Raises ConfigError, which names the setting, if its certificate is unusable."""
        host, port = read_address(self.settings.listen)
        plain = read_address(self.settings.http) if self.settings.http else None
        try:
            certificate = expand_path(self.settings.certificate) if self.settings.certificate else None
            if certificate is not None:
                tls_context(certificate, None)
            return Endpoint(host, port, certificate, names=self.settings.names, plain=plain)
        except (ConfigError, InvalidInput) as error:
            raise ConfigError(f"the setting {self._name}_certificate: {error}") from None

    def _explained(self, error: DfsError | OSError) -> str:
        if isinstance(error, OSError) and (text := listen_error_text(error, self.settings.listen, "this setting")):
            return f"the setting {self._name}: {text}"
        return str(error)

    def _on_ready(self, listener: Listener) -> None:
        self._listener = listener
        listener.on_change = lambda: self._on_ready(listener)
        self._report("ready", url=listener.url, fingerprint=listener.fingerprint, own=listener.beside_shared)

    def _report(self, event: str, **fields: object) -> None:
        print_event(event, service=self._name, listen=self.settings.listen, **fields)


async def _serve_for_node(where: NodeSelector) -> None:
    """Run the services that the lines of standard input describe, until it ends."""
    lines, services = asyncio.StreamReader(), dict[str, _Service]()
    await asyncio.get_running_loop().connect_read_pipe(lambda: asyncio.StreamReaderProtocol(lines), sys.stdin)
    async with asyncio.TaskGroup() as tasks:
        async for line in lines:
            if line.startswith(b"key "):
                unlock_for_process(bytes.fromhex(line.removeprefix(b"key ").decode()))
                continue
            for name, settings in msgspec.json.decode(line, type=dict[str, _Settings]).items():
                if name in services and not services[name].confirm(settings):
                    await services.pop(name).stop()
                if name not in services and settings.listen:
                    services[name] = _Service(name, settings, where, tasks)
        await asyncio.gather(*(service.stop() for service in services.values()))


def listen_error_text(error: OSError, listen: str, option: str) -> str:
    """Return advice if `error` means that the address `listen` cannot be bound, or else "". `option` chooses it."""
    unusable = error.errno in (errno.EADDRINUSE, errno.EADDRNOTAVAIL, errno.EACCES) and error.filename is None
    if not unusable and not isinstance(error, socket.gaierror):
        return ""
    from dfs_core.transport.listener import describe_listen_error  # imported late: the gateway does not need it

    return describe_listen_error(*read_address(listen), error, option)


def print_event(event: str, **fields: object) -> None:
    out(json.dumps({"event": event, **fields}))
    sys.stdout.flush()


def prepare_process() -> None:
    logs = logging.StreamHandler(sys.stderr)
    logs.setFormatter(stderr_formatter(_LOG_FORMAT))
    logging.basicConfig(level=logging.INFO, handlers=[logs])
    use_one_heap()
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if 0 <= soft < _OPEN_FILES:
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(_OPEN_FILES, hard) if hard >= 0 else _OPEN_FILES, hard))


async def run_service(service: Coroutine[Any, Any, None]) -> None:
    """Run `service` until it ends, or until SIGTERM or SIGINT."""
    with trim_memory_when_idle():
        await until_signal(service)


if __name__ == "__main__":
    prepare()
    prepare_process()
    gc.freeze()  # the imported objects are never freed
    run_async(run_service(_serve_for_node(NodeSelector(Path(sys.argv[1]), None))), fast=True)
