"""Start and stop the node's drive at a client's request, and keep the choice in node.toml.

The dashboard cannot edit that file itself: it may run as another user, or on another machine.
"""

from __future__ import annotations

import asyncio
import os

from dfs_core.encoding.admin_messages import DriveSet, SetDrive
from dfs_core.encoding.control_messages import RunningDrive
from dfs_core.errors import ConfigError, DfsError
from dfs_core.server.api.dispatch import answers
from dfs_core.server.config import CONFIG_NAME, edited_config
from dfs_core.server.config_file import save_config
from dfs_core.server.s3_process import GatewayProcess
from dfs_core.store.data_dir import DataDir
from dfs_core.transport.exchange import Exchange
from dfs_core.util.shield import shield


class DriveSettingApi:
    """Handles SetDrive. `process` is None if the node runs inside another program."""

    def __init__(self, data_dir: DataDir, process: GatewayProcess | None) -> None:
        self._data_dir, self._process = data_dir, process
        self._changing = asyncio.Lock()

    @answers(SetDrive)
    async def _set_drive(self, exchange: Exchange, request: SetDrive) -> None:
        if self._process is None:
            raise ConfigError("this node runs inside another program, and starts no drive: run 'dfs-core serve drive'")
        if "DFS_DRIVE" in os.environ:
            raise ConfigError("the node has the environment variable DFS_DRIVE: change that, and restart the node")
        # The drive and the file must agree even if the client disconnects.
        drive = await shield(asyncio.ensure_future(self._change(self._process, request.listen)))
        await exchange.respond(DriveSet(drive))

    async def _change(self, process: GatewayProcess, listen: str) -> RunningDrive:
        async with self._changing:
            previous = process.config.drive
            drive = await _run_at(process, listen)
            try:
                await asyncio.to_thread(self._save, listen)
            except DfsError:
                await _run_at(process, previous)
                raise
            return drive

    def _save(self, listen: str) -> None:
        content = save_config(self._data_dir, edited_config(self._data_dir.path, "drive", listen))
        self._data_dir.write_backup_copy(CONFIG_NAME, content)  # an older backup could bring a stopped drive back


async def _run_at(process: GatewayProcess, listen: str) -> RunningDrive:
    if listen:
        return await process.start_drive(listen)
    await process.stop_drive()
    return RunningDrive()
