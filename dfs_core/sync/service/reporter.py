"""Report a synced folder to the cluster, which remembers its last success and its last error.

A reporter lasts as long as its folder is listed. It therefore also reports a folder that is paused, that never starts,
or whose worker has crashed.
"""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import platform
from collections import deque
from pathlib import Path
from typing import NoReturn

from dfs_core.encoding.synced_folder_messages import ReportFolder
from dfs_core.errors import DfsError
from dfs_core.sync.service.config import SyncedFolder
from dfs_core.sync.service.connections import Connections
from dfs_core.sync.service.pass_results import SUCCESS, UNKNOWN, PassResult
from dfs_core.sync.service.removals import mark_reported

BRIEF_S = 10.0  # an error that ends sooner is not reported, such as a disk that is mounted just after the login
REPEAT_S = 3600.0  # much less than a day, because this clock stands still while a laptop sleeps
ERRORS_MAX = 6  # reported within REPEAT_S, since each one makes all full nodes write to their disks
RETRY_S = (1.0, 2.0, 5.0, 10.0, 30.0, 60.0)


def host_name() -> str:
    return platform.node().partition(".")[0]


class FolderReporter:
    """Sends each change of a folder's result, and repeats the report at intervals."""

    def __init__(self, folder: SyncedFolder, connections: Connections, config_dir: Path) -> None:
        self._folder = folder
        self._connections = connections
        self._config_dir = config_dir
        self._now = asyncio.get_running_loop().time
        self._changed = asyncio.Event()
        self._latest = UNKNOWN  # a success is sent only once, so that a worker which hangs falls silent
        self._sent = UNKNOWN
        self._error_began_at = 0.0
        self._errors_sent_at = deque([-math.inf] * ERRORS_MAX, maxlen=ERRORS_MAX)
        self._repeat_at = -math.inf

    def configure(self, folder: SyncedFolder) -> None:
        """Report the folder's new path, node or pause."""
        if folder != self._folder:
            self._folder = folder
            self._repeat_at = -math.inf
            self._changed.set()

    def record(self, result: PassResult) -> None:
        """Take note of the result of a pass. UNKNOWN withdraws an error that has not been sent yet."""
        if result == self._latest or (result == UNKNOWN and not self._latest.error):
            return
        if not self._latest.error:
            self._error_began_at = self._now()
        self._latest = result
        if result != self._sent:
            self._changed.set()

    async def run(self) -> NoReturn:
        failures = 0
        while True:
            self._changed.clear()
            pause_s = min(self._repeat_at, self._result_due_at()) - self._now()
            if pause_s <= 0:
                try:
                    await self._send()
                except (DfsError, OSError):  # the worker logs why the node cannot be used
                    pause_s = RETRY_S[min(failures, len(RETRY_S) - 1)]
                    failures += 1
                else:
                    failures = 0
                    continue
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(pause_s):
                    await self._changed.wait()

    def _result_due_at(self) -> float:
        latest = self._latest
        if latest in (UNKNOWN, self._sent):
            return math.inf
        if not latest.error:
            return -math.inf
        return max(self._error_began_at + BRIEF_S * latest.may_be_brief, self._errors_sent_at[0] + REPEAT_S)

    async def _send(self) -> None:
        connection = await self._connections.get(self._folder)
        folder = self._folder
        await asyncio.to_thread(mark_reported, folder, self._config_dir)
        is_new = self._result_due_at() <= self._now()
        result = self._latest if is_new or self._latest == self._sent else UNKNOWN
        path, host, error = map(_as_utf8, (folder.path, host_name(), result.error))
        await connection.send(ReportFolder(folder.id, path, folder.key, host, folder.paused, result.result, error))
        if folder == self._folder:
            self._repeat_at = self._now() + REPEAT_S
        if is_new:
            self._sent = result
        if is_new and result.error:
            self._errors_sent_at.append(self._now())
        if result == self._latest == SUCCESS:
            self._latest = UNKNOWN


def _as_utf8(text: str) -> str:
    """Return `text` with escapes for the bytes of a path that are not UTF-8, which no message can carry."""
    return os.fsencode(text).decode(errors="backslashreplace")
