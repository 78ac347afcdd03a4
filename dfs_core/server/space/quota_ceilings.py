"""Remember how large each folder was when it got its quota, which limits the allowance (`quota_growth.py`).

A folder may be far above a new quota, and saving and undoing must work there too. A ceiling that followed the present
use would rise with every use of the allowance. The catalog does not have the earlier use, so each full node notes it
when it applies the quota, and saves it under a hash of the folder's name.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

import msgspec
from blake3 import blake3
from msgspec.structs import replace

from dfs_core.catalog.apply_context import ApplyResult
from dfs_core.model.space.quotas import Quota, Quotas
from dfs_core.quota_growth import RECENT_S, ceiling_bytes
from dfs_core.replication.log.node_context import FullContext
from dfs_core.store.node_state import NodeState
from dfs_core.store.saved_document import SavedDocument
from dfs_core.util.task_record import TaskRecord

DOCUMENT = "quota bases"


class _Base(msgspec.Struct, frozen=True, array_like=True):
    """The larger of a quota and the use when it was set. `within_since` is when the folder then shrank to its quota."""

    quota_bytes: int
    base_bytes: int
    within_since: float = 0.0


class QuotaCeilings:
    """The ceilings of all folders with a quota. It observes the catalog."""

    def __init__(self, context: FullContext, quotas: Callable[[], Quotas], state: NodeState) -> None:
        """Load the saved sizes. Does blocking I/O."""
        self._clock = context.clock
        self._clock_trust = context.clock_trust
        self._quotas = quotas
        self._document = SavedDocument(state, DOCUMENT, dict[bytes, _Base])
        self._changed = asyncio.Event()
        self._task = context.tasks.add(TaskRecord("quotas", "save the sizes of folders", retry=self._changed.set))
        self._bases = self._document.load() or {}
        self._seen: Quotas = {}
        self._update()

    def of(self, folder: str, quota: Quota) -> int:
        """Return the ceiling of `folder`. May be called from any thread."""
        return ceiling_bytes(self._base(folder, quota, self._clock.wall()).base_bytes)

    def applied(self, results: Sequence[ApplyResult]) -> None:
        self._update()

    def reload_soon(self) -> None:
        self._update()

    async def run(self) -> None:
        """Save each change, until cancelled."""
        while True:
            await self._changed.wait()
            self._changed.clear()
            with self._task.attempt():
                await self._document.save_in_thread(self._bases)

    def _update(self) -> None:
        quotas = self._quotas()
        if quotas == self._seen:
            return
        now = self._clock_trust.trusted_wall()
        changed = {_id(path): self._base(path, one, now) for path, one in quotas.items() if self._seen.get(path) != one}
        bases = self._bases | changed
        for path in self._seen.keys() - quotas.keys():
            del bases[_id(path)]
        self._seen = quotas
        if bases != self._bases:
            self._bases = bases
            self._changed.set()

    def _base(self, folder: str, quota: Quota, now: float) -> _Base:
        known = self._bases.get(_id(folder)) or self._bases.get(_id(quota.moved_from))
        if known is None or known.quota_bytes != quota.quota_bytes:
            return _Base(quota.quota_bytes, max(quota.quota_bytes, quota.used_bytes))
        if known.base_bytes == quota.quota_bytes or 0 < known.within_since < now - RECENT_S:
            return _Base(quota.quota_bytes, quota.quota_bytes)
        is_within = quota.used_bytes <= quota.quota_bytes
        return replace(known, within_since=(known.within_since or now) if is_within else 0.0)


def _id(folder: str) -> bytes:
    return blake3(folder.encode()).digest(16)
