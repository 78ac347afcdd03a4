"""Give stopped nodes many small files by appending commits to their logs, which is faster than uploading them."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Sequence
from pathlib import Path

from bench.transfers import used_s
from dfs_core.catalog.log import LogStore
from dfs_core.client import Client
from dfs_core.client.transfers.upload import new_upload_id
from dfs_core.encoding.commands import AnyCommand, Commit, encode_batch, encode_command
from dfs_core.errors import DfsError
from dfs_core.local import LocalNode
from dfs_core.model.consensus.raft_types import COMMAND, LogEntry

FILE_BYTES = 200
BATCH = 256  # commits per log entry, as a busy leader batches them


def entry(index: int, commands: Sequence[AnyCommand], term: int) -> LogEntry:
    return LogEntry(index, term, COMMAND, encode_batch(10, [encode_command(command) for command in commands]))


def commit(key: str) -> Commit:
    """Return a commit of a small file. Random bytes stand in for the manifest head, which holds the content inline."""
    version_id, content = new_upload_id(), os.urandom(32)
    head = os.urandom(FILE_BYTES + 200)
    return Commit(version_id, version_id, key, FILE_BYTES, 1, 0o644, content, head, [], 0, 0, bytes(32), 1)


def key_of(number: int) -> str:
    """Return the key of a file. A folder has 100 files, and a top folder has 100 such folders."""
    return f"{number // 10_000:04}/{number // 100:06}/{number:08}"


def fill_logs(nodes: Sequence[LocalNode], keys: int) -> None:
    """Append commits for this many keys to the logs of stopped nodes."""
    logs = [LogStore(Path(node.data_dir) / "log.sqlite") for node in nodes]
    longest = max(logs, key=lambda log: log.last_index)
    for log in logs:
        while log.last_index < longest.last_index:
            log.save(None, longest.read(log.last_index + 1, longest.last_index, 1 << 20))
    first, term = longest.last_index + 1, longest.term
    for start in range(0, keys, BATCH):
        numbers = range(start, min(start + BATCH, keys))
        made = entry(
            first + start // BATCH,
            [commit(key_of(number)) for number in numbers],
            term,
        )
        for log in logs:
            log.save(None, [made])
    for log in logs:
        log.close()


async def wait_applied(node: LocalNode, keys: int) -> None:
    """Wait until this node's catalog has all keys."""
    while True:
        try:
            async with Client.connect(node.control) as client:
                if (await client.status()).keys >= keys:
                    return
        except DfsError:
            pass  # the node is busy applying the log
        await asyncio.sleep(1)


async def wait_idle(nodes: Sequence[LocalNode]) -> None:
    """Wait until the nodes have used almost no CPU for ten seconds, which means that their background snapshot is
    done.
    """
    pids, quiet = [node.pid for node in nodes], 0
    while quiet < 5:
        before = used_s(pids)
        await asyncio.sleep(2)
        quiet = quiet + 1 if used_s(pids) - before < 0.2 else 0
