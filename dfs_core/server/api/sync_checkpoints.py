"""Read and advance the checkpoints of sync bases (`sync/record/sync_checkpoint.py`).

The checkpoints are in the catalog, so that every node has them, and a rollback or a restore takes them back too. A node
commits them in the background, and answers from its memory until then. A log that cannot commit thus holds up no sync,
a busy sync causes few entries, and the advance of a sync that was killed still arrives.

Below LEVEL_SYNC_CHECKPOINTS, each node keeps the checkpoints of its own clients in its state, as 0.18.0 did. It hands
them over to the catalog as soon as the cluster reaches that level.
"""

from __future__ import annotations

import asyncio
import logging
import threading

from dfs_core.catalog.apply import Applier
from dfs_core.encoding.commands import AdvanceCheckpoints, CheckpointAdvance
from dfs_core.encoding.sync_checkpoint_messages import BASE_ID_BYTES, GetSyncCheckpoint, SyncCheckpointFound
from dfs_core.errors import DfsError, InvalidInput
from dfs_core.model.copies.layout import LEVEL_SYNC_CHECKPOINTS
from dfs_core.model.sync_checkpoint import CheckpointRow
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.dispatch import answers
from dfs_core.server.request_author import author_of
from dfs_core.store.node_state import NodeState
from dfs_core.store.saved_document import SavedDocument
from dfs_core.transport.exchange import Exchange
from dfs_core.util.changes import Watch, sleep_until

_log = logging.getLogger(__name__)

DEFERRED_S = 5.0  # the least time between two commits for which no request waits
WAIT_S_MAX = 2.0  # once a commit has been due for so long, no request waits for it
OWN_CHECKPOINTS_MAX = 4096  # in the node's state; beyond this, the one that was advanced longest ago is dropped
PENDING_MAX = 16_384  # while the log cannot commit; the advances of further sync bases are ignored
_PER_COMMAND = 256
_DOCUMENT = "sync checkpoints"  # in state.sqlite


class SyncCheckpointsApi:
    """Reads and advances the checkpoints of sync bases. Each full node has one instance."""

    def __init__(self, context: FullContext, applier: Applier, state: NodeState) -> None:
        self._context, self._applier = context, applier
        self._own = SavedDocument(state, _DOCUMENT, dict[bytes, int])
        self._own_lock = threading.Lock()
        self._has_handed_over = False
        self._pending: dict[bytes, CheckpointAdvance] = {}  # by sync base: what the next commit records
        self._watch = Watch(context.clock, DEFERRED_S)
        self._next_attempt = asyncio.Event()  # set when the next attempt to commit has ended
        self._committing_since: float | None = None  # the start of the first attempt since the last success

    @answers(GetSyncCheckpoint)
    async def _get(self, exchange: Exchange, request: GetSyncCheckpoint) -> None:
        if len(request.base) != BASE_ID_BYTES:
            raise InvalidInput(f"the id of a sync base must be {BASE_ID_BYTES} bytes")
        pending = self._pending.get(request.base)  # read first, since a commit moves it into the catalog
        own, row, last_version = await asyncio.to_thread(self._saved, request)
        committed = row.version if row else 0
        version = last_version if request.advance else max(own, committed, pending.version if pending else 0)
        version = min(version, last_version)  # the catalog alone may have been rolled back
        advance = CheckpointAdvance(request.base, version, author_of(exchange) or self._context.node.digest)
        if request.advance and version > committed and self._is_in_catalog:
            self._add(advance)
            if request.defer:
                self._watch.check_soon()
            else:
                await self._wait_for_commit()
        elif row and not row.is_lasting and row.would_last(self._applier.log_ms):
            self._add(advance)  # it goes with another commit, because an idle sync must write nothing
        await exchange.respond(SyncCheckpointFound(version))

    @property
    def _is_in_catalog(self) -> bool:
        return self._applier.level >= LEVEL_SYNC_CHECKPOINTS

    def _saved(self, request: GetSyncCheckpoint) -> tuple[int, CheckpointRow | None, int]:
        """Return this node's own checkpoint, the catalog's, and the last version number. Does blocking I/O.

        Advances the first if the catalog cannot keep checkpoints yet.
        """
        catalog = self._context.catalog
        with self._own_lock:
            last_version = catalog.last_version()
            saved = {} if self._has_handed_over else self._own.load() or {}
            own = saved.pop(request.base, 0)
            if request.advance and own != last_version and not self._is_in_catalog:
                self._own.save(dict([*saved.items(), (request.base, last_version)][-OWN_CHECKPOINTS_MAX:]))
        return own, catalog.sync_checkpoint(request.base), last_version

    def _add(self, advance: CheckpointAdvance) -> None:
        earlier = self._pending.get(advance.base)
        if earlier.version <= advance.version if earlier else len(self._pending) < PENDING_MAX:
            self._pending[advance.base] = advance

    async def _wait_for_commit(self) -> None:
        """Commit the pending advances now, and wait briefly for that, unless the log is known to be stuck."""
        clock, consensus = self._context.clock, self._context.consensus
        self._watch.check_now()
        if consensus.expects_commits() and not consensus.waits_for_space:
            since = clock.now() if self._committing_since is None else self._committing_since
            await sleep_until(clock, since + WAIT_S_MAX, self._next_attempt)

    async def run(self) -> None:
        """Commit the advances once the catalog can keep them, and repeat a failed commit. Runs until cancelled."""
        if not self._is_in_catalog:
            changes = self._context.watch(0)  # no pause, because a request may already wait for its commit
            while not self._is_in_catalog:
                await changes.wait()
        while True:
            attempt, self._next_attempt = self._next_attempt, asyncio.Event()
            if self._committing_since is None:
                self._committing_since = self._context.clock.now()
            try:
                await self._commit_pending()
                self._committing_since = None
                await self._hand_over()
            except DfsError as error:
                _log.debug("the checkpoints of syncs are not committed yet: %s", error)
                self._watch.check_soon()
            attempt.set()
            await self._watch.wait()

    async def _commit_pending(self) -> None:
        advances = [*self._pending.values()]
        await self._commit(advances)
        for advance in advances:
            if self._pending[advance.base] == advance:
                del self._pending[advance.base]

    async def _hand_over(self) -> None:
        """Move this node's own checkpoints into the catalog. They do not say whose they are."""
        if self._has_handed_over:
            return
        if own := await asyncio.to_thread(self._load_own):
            await self._commit([CheckpointAdvance(base, version, b"") for base, version in own.items()])
            await asyncio.to_thread(self._own.clear)
        self._has_handed_over = True

    def _load_own(self) -> dict[bytes, int] | None:
        with self._own_lock:  # a request that has seen the lower level may still be saving
            return self._own.load()

    async def _commit(self, advances: list[CheckpointAdvance]) -> None:
        for start in range(0, len(advances), _PER_COMMAND):
            command = AdvanceCheckpoints(self._context.token(16), advances[start : start + _PER_COMMAND])
            await self._context.consensus.propose(command)
