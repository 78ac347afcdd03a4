"""The collector's table of chunks that may be unused, although the catalog does not list them as unreferenced.

A chunk gets here because the audit found it on a node, or because an upload ended without a file. The table only saves
time: if an entry is lost, the audit finds the chunk again, or the chunk waits for the grace period in the catalog.

The table is saved in the node's state, so that waiting periods do not begin again with each restart.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from enum import IntEnum
from itertools import islice

import msgspec

from dfs_core.errors import StoreError
from dfs_core.store.node_state import NodeState
from dfs_core.store.saved_document import SavedDocument
from dfs_core.util.task_record import TaskRecord

DOCUMENT = "leftovers"
CANDIDATES_MAX = 65_536  # 3 MB in state.sqlite
_log = logging.getLogger(__name__)


class Reason(IntEnum):
    """Why a chunk may be unused. The numbers are saved."""

    ORPHAN = 0  # a node holds it, and the catalog does not know it
    ABORTED = 1  # an upload through this node sent it, and failed before the catalog knew it
    RELEASED = 2  # only a failed upload or a multipart part referenced it; in the catalog it looks like a purged file's


@dataclass(slots=True)
class Candidate:
    """A chunk that may be unused. Times are log times."""

    size: int
    reason: Reason
    since_ms: int
    is_hurried: bool = False  # its space is needed, so it is due at once
    retry_ms: int = 0  # set after a node did not answer whether it needs the chunk


_Saved = dict[bytes, tuple[int, Reason, int] | int]  # release 0.10.0 saved only the sizes of released chunks


class Candidates:
    """The candidates by address. Use it only in the event loop. Errors of the state file are not raised."""

    def __init__(self, state: NodeState, now_ms: int) -> None:
        """Read the saved table. Does blocking I/O."""
        self._document = SavedDocument(state, DOCUMENT, _Saved)
        self._writing = asyncio.Lock()
        self.chunks: dict[bytes, Candidate] = {}
        self.hints_dropped = 0  # changes whenever a chunk of an ended upload leaves the table
        self.is_changed = False
        try:
            saved = self._document.load() or {}
        except (StoreError, msgspec.DecodeError) as error:
            _log.warning("cannot read the list of chunks that may be unused: %s", error)
            saved = {}
        for address, row in saved.items():
            self.chunks[address] = Candidate(row, Reason.RELEASED, now_ms) if isinstance(row, int) else Candidate(*row)
        self._document.assume_saved(self._rows_to_save())
        self.task = TaskRecord("gc_list", "save the list of chunks that may be unused")

    @property
    def is_full(self) -> bool:
        return len(self.chunks) >= CANDIDATES_MAX

    def add(self, sizes: Mapping[bytes, int], reason: Reason, now_ms: int, *, is_hurried: bool) -> None:
        """Add chunks. An orphan that is in the table already keeps its entry.

        The chunks of an ended upload do not wait if the table is full, since nothing else limits their number.
        """
        is_hurried |= reason != Reason.ORPHAN and self.is_full
        for address, size in sizes.items():
            before = self.chunks.get(address)
            if before is None or reason != Reason.ORPHAN:
                strongest = max(reason, before.reason) if before else reason
                self.chunks[address] = Candidate(size, strongest, now_ms, is_hurried)
                self.is_changed = True

    def drop(self, addresses: Iterable[bytes]) -> None:
        """Remove those of `addresses` that are in the table."""
        for address in addresses:
            if (dropped := self.chunks.pop(address, None)) is not None:
                self.is_changed = True
                self.hints_dropped += dropped.reason != Reason.ORPHAN

    def hurry(self) -> None:
        """Make all candidates due at once."""
        for each in self.chunks.values():
            each.is_hurried, each.retry_ms = True, 0

    def of(self, reasons: Collection[Reason]) -> dict[bytes, Candidate]:
        """Return the candidates that have one of `reasons`."""
        return {address: each for address, each in self.chunks.items() if each.reason in reasons}

    async def save(self) -> None:
        """Write the table if it differs from the saved one. After a failure, `is_changed` stays set."""
        async with self._writing:
            self.is_changed = False
            with self.task.attempt(StoreError):  # deleting must work on a full disk
                # Usually nothing has changed: the chunks of a running upload came and went.
                await self._document.save_if_changed(self._rows_to_save())
            if self.task.error:
                self.is_changed = True

    def _rows_to_save(self) -> _Saved:
        rows = sorted(self.chunks.items(), key=lambda row: row[1].reason != Reason.RELEASED)  # the audit finds the rest
        return {address: (each.size, each.reason, each.since_ms) for address, each in islice(rows, CANDIDATES_MAX)}
