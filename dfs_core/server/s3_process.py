"""Run the S3 gateway and the drive in a child process of the node, if the setting `s3` or `drive` is set.

The gateway is a separate process because its work would stall the node. It exits whenever the node does, even after a
crash: its standard input is a pipe from the node, and the operating system closes that pipe. The node writes the
settings to that pipe, so they can change without a restart, and no other user sees a webhook's secret URL. With
autolock, it first writes the disk key, which not every machine can keep in a file in memory. On its standard output,
the process reports that a service is ready or why it has failed, so that the node can raise an alarm. The other side is
`cli/node_gateway.py`.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from subprocess import PIPE
from typing import Any

from dfs_core.autolock.disk_key import key_in_use
from dfs_core.autolock.encrypted_setting import decrypted
from dfs_core.clock import awake_timeout
from dfs_core.encoding.control_messages import RunningDrive
from dfs_core.encoding.gateway_messages import S3Setting
from dfs_core.errors import ConfigError
from dfs_core.problems.advice import KILL_GATEWAY, with_advice
from dfs_core.server.config import CONFIG_NAME, NodeConfig
from dfs_core.util.child_python import python_command, python_environment

_log = logging.getLogger(__name__)
_RESTART_DELAYS_S = (1.0, 5.0, 30.0)
_START_TIMEOUT_S = 25.0  # less than a client waits for a response
_STOP_TIMEOUT_S = 10.0
_FROZEN_START_S = 300.0  # even on a small machine that is booting, a start takes far less
TITLES = {"s3": "the S3 gateway", "drive": "the drive"}  # by the setting that has the address


class GatewayProcess:
    """The child process of one node. `config` has the settings that are in effect."""

    def __init__(self, config: NodeConfig) -> None:
        self.config = config
        self._set_alarm: Callable[[str], None] = lambda _: None
        self._failures: dict[str, str] = {}
        self._supervisor: asyncio.Task[None] | None = None
        self._input: asyncio.StreamWriter | None = None
        self._ready: dict[str, tuple[str, str]] = {}  # the URL and fingerprint of each service that runs
        self._own: dict[str, list[str]] = {}  # the same for the machine's own address, if that URL is the shared one
        self._starting: dict[str, asyncio.Future[str | None]] = {}

    @contextlib.asynccontextmanager
    async def running(self, set_alarm: Callable[[str], None]) -> AsyncIterator[None]:
        """Run the configured services for the duration of the block. The process is restarted whenever it exits.

        `set_alarm` is called with the reasons why services are not running, or with "" if all are.
        """
        self._set_alarm = set_alarm
        # The plaintext is kept, because the node restarts with these settings after autolock was turned off.
        events = decrypted(self.config.data_dir / CONFIG_NAME, self.config.s3_events)
        try:
            await self.apply(replace(self.config, s3_events=events or self.config.s3_events))
            yield
        finally:
            await self._stop()

    @property
    def drive(self) -> RunningDrive:
        """The drive, which is empty unless it runs."""
        if "drive" not in self._ready:
            return RunningDrive()
        url, fingerprint = self._ready["drive"]
        return RunningDrive(url, fingerprint, True, self.config.drive_url.removesuffix("/"), *self._own["drive"])

    @property
    def s3(self) -> S3Setting:
        return S3Setting(self.config.s3, *self._ready.get("s3", ("", "")))

    async def change(self, service: str, setting: str, value: str) -> None:
        """Change a setting of "s3" or "drive", and wait until that service is ready. The other is not interrupted.

        Raises InvalidInput for a malformed value, and ConfigError if the service cannot start. The previous value then
        stays in effect.
        """
        previous = self.config
        changes: dict[str, Any] = {setting: value}
        wanted = replace(previous, **changes)
        if not getattr(wanted, service):
            await self.apply(wanted)
            return
        started = self._starting[service] = asyncio.get_running_loop().create_future()
        failure: str | None = "it did not start in time; see the node's log"
        try:
            await self.apply(wanted)
            with contextlib.suppress(TimeoutError):
                failure = await asyncio.wait_for(started, _START_TIMEOUT_S)
        finally:
            if failure is not None:
                await self.apply(previous)
        if failure is not None:
            raise ConfigError(f"{TITLES[service]} cannot start: {failure}")

    @property
    def is_serving(self) -> bool:
        """Whether at least one service runs."""
        return bool(self._ready)

    @property
    def services(self) -> list[str]:
        """The services that the settings ask for."""
        return [name for name in TITLES if getattr(self.config, name)]

    async def apply(self, config: NodeConfig) -> None:
        """Put `config` into effect, without waiting for a service to start."""
        self.config = config
        self._ready = {name: self._ready[name] for name in self.services if name in self._ready}
        if self._failures:
            self._update_alarm()
        if not self.services:
            await self._stop()
        elif self._supervisor is None:
            self._supervisor = asyncio.create_task(self._supervise(), name="gateway")
        else:
            self._send_settings()

    async def _stop(self) -> None:
        if (supervisor := self._supervisor) is not None:
            self._supervisor = None
            supervisor.cancel()
            await asyncio.gather(supervisor, return_exceptions=True)

    def _send_settings(self) -> None:
        config = self.config
        s3 = {"listen": config.s3, "certificate": config.s3_certificate, "names": config.s3_names}
        s3 |= {"domain": config.s3_domain, "events": config.s3_events, "stale_reads": config.s3_stale_reads}
        s3 |= {"http": config.s3_http}
        drive = {"listen": config.drive, "certificate": config.drive_certificate, "names": config.drive_names}
        drive |= {"thumbnails": config.drive_thumbnails, "url": config.drive_url}
        if self._input is not None and not self._input.is_closing():
            self._input.write(json.dumps({"s3": s3, "drive": drive}).encode() + b"\n")

    async def _supervise(self) -> None:
        command = python_command("dfs_core.cli.node_gateway", str(self.config.data_dir))
        failures = 0
        while True:
            started = asyncio.get_running_loop().time()
            code = await self._run_once(command)
            for service in self.services:
                self._note_failure(service, f"it exited with code {code}; see the node's log")
            lasted = asyncio.get_running_loop().time() - started
            failures = 0 if lasted > _RESTART_DELAYS_S[-1] else failures + 1
            pause_s = _RESTART_DELAYS_S[min(failures, len(_RESTART_DELAYS_S)) - 1] if failures else 0.0
            _log.error("the gateway's process exited with code %d; restarting it in %g s", code, pause_s)
            await asyncio.sleep(pause_s)

    async def _run_once(self, command: list[str]) -> int:
        # The process gets its own session, so Ctrl-C reaches only the node, which then stops it.
        process = await asyncio.create_subprocess_exec(
            *command, stdin=PIPE, stdout=PIPE, start_new_session=True, env=python_environment()
        )
        try:
            assert process.stdin is not None
            assert process.stdout is not None
            if disk_key := key_in_use(self.config.data_dir):
                process.stdin.write(f"key {disk_key.hex()}\n".encode())
            self._input = process.stdin
            self._send_settings()
            await self._read_reports(process.stdout, process.pid)
            return await process.wait()
        finally:
            self._input = None
            if process.returncode is None:
                process.terminate()
                try:
                    await asyncio.wait_for(process.wait(), _STOP_TIMEOUT_S)
                except TimeoutError:  # it is frozen, and would keep its ports from the next process
                    with contextlib.suppress(ProcessLookupError):
                        process.kill()

    async def _read_reports(self, output: asyncio.StreamReader, pid: int) -> None:
        while not output.at_eof():
            starting = [name for name in self.services if name not in self._ready and name not in self._failures]
            try:
                async with awake_timeout(_FROZEN_START_S) if starting else contextlib.nullcontext():
                    line = await output.readline()
                self._note_report(json.loads(line))
            except TimeoutError:  # `GatewayWatch` knows a service only once it listens
                remedy = KILL_GATEWAY(pid=pid, then="the node then starts it again")
                for service in starting:
                    self._note_failure(service, with_advice("its start does not end", remedy))
            except ValueError:  # a line that is not a report must not end the supervision
                pass

    def _note_report(self, report: object) -> None:
        """Apply a report of the process, unless it is about an address that is no longer in effect."""
        match report:
            case {"service": "s3" | "drive" as service, "listen": listen} if listen != getattr(self.config, service):
                pass
            case {
                "event": "ready",
                "service": str(service),
                "url": str(url),
                "fingerprint": str(fingerprint),
                "own": list(own),
            }:
                self._failures.pop(service, None)
                self._update_alarm()
                self._ready[service], self._own[service] = (url, fingerprint), own
                self._resolve(service, None)
            case {"event": "failed", "service": str(service), "error": str(error)}:
                self._note_failure(service, error)

    def _note_failure(self, service: str, reason: str) -> None:
        self._ready.pop(service, None)
        self._failures[service] = reason
        self._update_alarm()
        self._resolve(service, reason)

    def _resolve(self, service: str, failure: str | None) -> None:
        if (started := self._starting.pop(service, None)) and not started.done():
            started.set_result(failure)

    def _update_alarm(self) -> None:
        self._failures = {name: self._failures[name] for name in self.services if name in self._failures}
        self._set_alarm("; ".join(f"{TITLES[name]} is not running: {why}" for name, why in self._failures.items()))
