"""Build the first log entry of a leader whose cluster may have lost acknowledged entries.

`model.consensus.raft` decides when that is the case. The entry holds the command `SkipNumbers`, which keeps the version
numbers of the lost entries from being used again. Releases before 0.9.0 cannot apply it. Members may be offline during
the election, so each full node saves the feature levels that its peers last reported.
"""

from __future__ import annotations

import logging
from contextlib import suppress

from dfs_core.encoding.commands import SkipNumbers, encode_batch, encode_command
from dfs_core.errors import StoreFull
from dfs_core.model.copies.layout import LEVEL_SKIPPED_NUMBERS
from dfs_core.model.members.member import Member
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.store.node_state import NodeState
from dfs_core.store.saved_document import SavedDocument

LEVELS_NAME = "levels"  # in state.sqlite
SAVE_INTERVAL_S = 1.0  # matches the interval of node reports
_log = logging.getLogger(__name__)


class NumberSkip:
    """Builds the `SkipNumbers` entry, and remembers which members can apply it."""

    def __init__(self, context: NodeContext, state: NodeState) -> None:
        """Load the saved feature levels of the peers. Does blocking I/O."""
        self._context = context
        self._document = SavedDocument(state, LEVELS_NAME, dict[bytes, int])
        self._saved = self._document.load() or {}

    def entry(self) -> bytes:
        """Return the data of a log entry with the command `SkipNumbers`, or b"" if a member's release is too old."""
        context, levels = self._context, self._levels()
        others = [each for each in context.members.layout.members if each.is_node and each.node != context.node]
        fact = "acknowledged changes may be missing, because the log was copied, restored from a backup or damaged"
        if older := [each.node.short for each in others if _is_too_old(each, levels.get(each.node.digest))]:
            _log.warning(
                "%s. Their version numbers may be used again, because %s did not run dfs 0.9.0 or later when last seen."
                " Compare each synced folder with 'dfs-core check' before you sync it",
                fact,
                ", ".join(older),
            )
            return b""
        _log.warning("%s. Version numbers jump, so that 'dfs-core sync' stores the missing files again", fact)
        command = SkipNumbers(context.token(16), pause_gc=bool(others))
        return encode_batch(0, [encode_command(command)])

    async def run(self) -> None:
        """Save the feature levels of the peers whenever they change, until cancelled."""
        watch = self._context.watch(SAVE_INTERVAL_S)
        while True:
            await watch.wait()
            if (levels := self._levels()) != self._saved:
                watch.check_soon()
                with suppress(StoreFull):  # tried again in a second
                    await self._document.save_in_thread(levels)
                    self._saved = levels

    def _levels(self) -> dict[bytes, int]:
        return self._saved | {node.digest: report.level for node, report in self._context.reports.items()}


def _is_too_old(member: Member, level: int | None) -> bool:
    """Return whether `member`, last seen with the feature level `level`, is too old for the command `SkipNumbers`.

    That command also raises the cluster's feature level. A vault does not apply commands, so the level just below is
    enough for it.
    """
    if member.holds_secrets:
        return (level or 0) < LEVEL_SKIPPED_NUMBERS
    return level is not None and level < LEVEL_SKIPPED_NUMBERS - 1
