"""Check that the key file still unlocks this node. The owner would otherwise find out only after a reboot."""

from __future__ import annotations

import asyncio
from pathlib import Path

from dfs_core.autolock.passphrases import read_key_file
from dfs_core.errors import FileUnusable
from dfs_core.problems.advice import RESTORE_KEY_FILE
from dfs_core.problems.node_kinds import KEY_FILE_UNUSABLE
from dfs_core.problems.problem import Problem
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.store.data_dir import DataDir

CHECK_INTERVAL_S = 60.0
FAILURES_MIN = 2  # in a row, because a network share returns some seconds after the machine wakes


class KeyFileCheck:
    """Reads the key file of a node with autolock periodically. Without a key file, it never wakes."""

    def __init__(self, context: NodeContext, directory: DataDir, key_file: str) -> None:
        self._context = context
        self._directory = directory
        self._path = Path(key_file)
        self._has_file = asyncio.Event()
        self._tried: int | None = None  # a hash of the content and the slots
        self._opens = False
        self._failures = 0
        self._reason = ""
        if key_file:
            self._has_file.set()

    def use(self, path: Path) -> None:
        """Check `path` from now on, which has just become the key file."""
        self._path = path
        self._failures = 0
        self._has_file.set()

    def problems(self) -> list[Problem]:
        if self._failures < FAILURES_MIN:
            return []
        summary = "the key file would not unlock this node after a reboot"
        return [KEY_FILE_UNUSABLE(summary, RESTORE_KEY_FILE(), details=f"{summary}: {self._reason}")]

    async def run(self) -> None:
        """Check the key file until cancelled."""
        await self._has_file.wait()
        while True:
            await self._context.next_beat(CHECK_INTERVAL_S)
            reading = asyncio.get_running_loop().run_in_executor(None, self._why_unusable)
            while not reading.done():  # a share that hangs must not use up the threads
                await asyncio.wait([reading], timeout=CHECK_INTERVAL_S)
                self._reason = reading.result() if reading.done() else f"reading {self._path} hangs"
                self._failures = self._failures + 1 if self._reason else 0

    def _why_unusable(self) -> str:
        """Return "" if the key file opens this node. Does blocking I/O."""
        slots = self._directory.slots
        assert slots is not None, "turning autolock off restarts the node"
        try:
            content = read_key_file(self._path)
        except FileUnusable as error:
            return str(error)
        attempt = hash((content, slots.passphrases))
        if attempt != self._tried:  # each attempt takes 64 MiB and a fraction of a second
            self._opens = slots.open_with_passphrase(content) is not None
            self._tried = attempt
        return "" if self._opens else f"{self._path} has the wrong key"
