"""Keep the knowledge of which members are too old to connect in state.sqlite."""

from __future__ import annotations

import asyncio
import logging
import threading
from collections.abc import Iterable

from dfs_core.errors import StoreError
from dfs_core.model.ids import NodeId
from dfs_core.store.node_state import NodeState
from dfs_core.store.saved_document import SavedDocument
from dfs_core.transport.too_old_members import TooOldMembers
from dfs_core.util.changes import Changes

_log = logging.getLogger(__name__)

TOO_OLD_NAME = "too old members"  # in state.sqlite


def _document(state: NodeState) -> SavedDocument[dict[str, int]]:
    return SavedDocument(state, TOO_OLD_NAME, dict[str, int])


def load_too_old_members(state: NodeState) -> TooOldMembers:
    """Return what a stopped node knows. Changes are not saved. Does blocking I/O."""
    return TooOldMembers(_document(state).load())


def save_while_stopped(state: NodeState, too_old: Iterable[NodeId]) -> None:
    """Make a node that has never run know from its first moment that these members are too old. Does blocking I/O."""
    _document(state).save({str(node): 1 for node in too_old})


def saved_too_old_members(state: NodeState, changes: Changes) -> TooOldMembers:
    """Load the members' counters. Each later change notifies `changes`, and is saved. Does blocking I/O."""
    document, saving = _document(state), threading.Lock()

    def save() -> None:
        with saving:
            try:
                document.save(members.counters)
            except StoreError as error:  # only advice depends on it
                _log.warning("cannot save which members are too old: %s", error)

    def on_change() -> None:
        changes.notify()
        asyncio.get_running_loop().run_in_executor(None, save)

    members = TooOldMembers(document.load(), on_change)
    return members
