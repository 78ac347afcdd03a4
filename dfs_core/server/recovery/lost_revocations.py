"""Repeat the revocations that a forced recovery has undone, if an old log of this node contains them.

A node that rejoins keeps its old log. If that log revokes an access key or removes an operator that the cluster still
accepts, the node proposes the same change again. Each log is used once, because an imported access key may be added
again under the same id. Removals of nodes are not repeated, since those nodes may now have the last copies of chunks.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import closing
from pathlib import Path

from dfs_core.catalog.log import LogStore
from dfs_core.disk import presence
from dfs_core.encoding.commands import GrantAccess, RevokeAccess, SetMember, decode_batch, decode_command
from dfs_core.errors import DfsError
from dfs_core.limits import MIB
from dfs_core.model.consensus.raft_types import COMMAND
from dfs_core.replication.log.node_context import FullContext
from dfs_core.store.node_state import NodeState
from dfs_core.store.saved_document import SavedDocument
from dfs_core.util.task_record import TaskRecord

_log = logging.getLogger(__name__)

DOCUMENT = "logs searched for revocations"
RETRY_S = 2.0
_OLD_LOGS = ("log.given-up-*.sqlite", "former-*/log*.sqlite")  # of this node, and from before `recovery rejoin`


async def repeat_lost_revocations(context: FullContext, state: NodeState, data_dir: Path) -> None:
    """Repeat the lost revocations in each old log that was not searched yet. Waits for a majority if necessary."""
    document = SavedDocument(state, DOCUMENT, list[str])
    searched = await asyncio.to_thread(document.load) or []
    task = context.tasks.add(TaskRecord("revocations", "repeat the revocations that a recovery has undone"))
    for name in await asyncio.to_thread(_old_logs, data_dir):
        if name in searched:
            continue
        try:
            keys, members = await asyncio.to_thread(_revoked_in, data_dir / name)
            while (keys or members) and not await _revoke(context, task, keys, members):
                await context.clock.sleep(RETRY_S)
            searched.append(name)
            await document.save_in_thread(searched)
        except DfsError as error:
            _log.warning("cannot check whether %s has revocations that the cluster has lost: %s", name, error)


def _old_logs(data_dir: Path) -> list[str]:
    return sorted(
        str(path.relative_to(data_dir)) for pattern in _OLD_LOGS for path in presence.matching(data_dir, pattern)
    )


def _revoked_in(path: Path) -> tuple[set[str], set[bytes]]:
    """Return the ids of the access keys that the log at `path` revokes, and of the members that it removes."""
    keys: set[str] = set()
    members: set[bytes] = set()
    with closing(LogStore(path)) as log:
        index = log.first_index
        while entries := log.read(index, log.last_index, MIB):
            index = entries[-1].index + 1
            batches = (decode_batch(entry.data) for entry in entries if entry.kind == COMMAND)
            for command in (decode_command(each) for batch in batches for each in batch.commands):
                if isinstance(command, RevokeAccess):
                    keys.add(command.access_key_id)
                elif isinstance(command, GrantAccess):
                    keys.discard(command.access_key_id)
                elif isinstance(command, SetMember) and command.state == "removed":
                    members.add(command.node)
    return keys, members


async def _revoke(context: FullContext, task: TaskRecord, keys: set[str], members: set[bytes]) -> bool:
    """Revoke the `keys` and the operators among `members` that are still valid. Returns False without a majority."""
    consensus, catalog = context.consensus, context.catalog
    with task.attempt():
        if not await consensus.catch_up():
            return False
        for key in await asyncio.to_thread(catalog.access_keys):
            if key.access_key_id in keys:
                await consensus.propose(RevokeAccess(context.token(16), key.access_key_id))
                _log.warning("revoked the access key %r again, because a recovery had made it valid", key.name)
        for link in await asyncio.to_thread(catalog.links):
            if link.id in keys:
                await consensus.propose(RevokeAccess(context.token(16), link.id))
                _log.warning("ended %s of the drive again, because a recovery had made it valid", link.id)
        for member in (await asyncio.to_thread(catalog.layout)).members:
            if member.role == "operator" and member.listed and member.node.digest in members:
                await consensus.propose(SetMember(context.token(16), member.node.digest, state="removed"))
                _log.warning("removed the operator %s again, because a recovery had made it valid", member.node.short)
    return task.error is None
