"""Start and stop the node's drive and S3 gateway at a client's request, and keep the choice in node.toml.

The dashboard cannot edit that file itself: it may run as another user, or on another machine.
"""

from __future__ import annotations

import asyncio
import os

from dfs_core.encoding.admin_messages import DriveSet, SetDrive
from dfs_core.encoding.gateway_messages import GetS3, S3Setting, SetDriveUrl, SetS3
from dfs_core.errors import ConfigError
from dfs_core.server.config_file import save_setting
from dfs_core.server.dispatch import answers
from dfs_core.server.s3_process import GatewayProcess
from dfs_core.store.data_dir import DataDir
from dfs_core.transport.exchange import Exchange
from dfs_core.util.shield import shield


class GatewaySettingsApi:
    """Changes the settings of the gateway's process, which is None if the node runs inside another program."""

    def __init__(self, data_dir: DataDir, process: GatewayProcess | None) -> None:
        self._data_dir, self._process = data_dir, process
        self._changing = asyncio.Lock()

    @answers(SetDrive)
    async def _set_drive(self, exchange: Exchange, request: SetDrive) -> None:
        process = await self._set("drive", "drive", request.listen)
        await exchange.respond(DriveSet(process.drive))

    @answers(SetDriveUrl)
    async def _set_drive_url(self, exchange: Exchange, request: SetDriveUrl) -> None:
        process = await self._set("drive", "drive_url", request.url)
        await exchange.respond(DriveSet(process.drive))

    @answers(SetS3)
    async def _set_s3(self, exchange: Exchange, request: SetS3) -> None:
        process = await self._set("s3", "s3", request.listen)
        await exchange.respond(process.s3)

    @answers(GetS3)
    async def _get_s3(self, exchange: Exchange, request: GetS3) -> None:
        await exchange.respond(self._process.s3 if self._process else S3Setting())

    async def _set(self, service: str, setting: str, value: str) -> GatewayProcess:
        if self._process is None:
            raise ConfigError(
                f"this node runs inside another program, and starts no gateway: run 'dfs-core serve {service}'"
            )
        if (variable := f"DFS_{setting.upper()}") in os.environ:
            raise ConfigError(f"the node has the environment variable {variable}: change that, and restart the node")
        # The service and the file must agree even if the client disconnects.
        await shield(asyncio.ensure_future(self._change(self._process, service, setting, value)))
        return self._process

    async def _change(self, process: GatewayProcess, service: str, setting: str, value: str) -> None:
        async with self._changing:
            previous = process.config
            await process.change(service, setting, value)
            try:
                await asyncio.to_thread(save_setting, self._data_dir, setting, value)
            except Exception:
                await process.apply(previous)
                raise
