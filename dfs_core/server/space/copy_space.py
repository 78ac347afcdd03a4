"""Refuse more copies of a folder or file if a node has no room for its share of them (`model/copies/copy_shortage.py`).

The check looks at a sample of the chunks, and is exact for a small folder. Like a reservation, it is advisory: if space
runs out later, `health` names the node that the missing copies wait for.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence

from dfs_core.catalog.query import CatalogReader
from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.errors import NO_ROOM, NotEnoughCopies
from dfs_core.model.audit.health import space_advice
from dfs_core.model.copies.copy_shortage import Held, NeededCopies, missing_bytes, required_holders
from dfs_core.model.copies.layout import Layout
from dfs_core.model.ids import Address, NodeId
from dfs_core.problems.advice import explained
from dfs_core.problems.name_lists import some_names
from dfs_core.replication.chunks.chunk_manager import ChunkManager
from dfs_core.server.space.cluster_space import lacking_bytes
from dfs_core.util.format import format_size

SAMPLE_CHUNKS = 8192

Raised = Iterable[tuple[bytes, int]]  # the ids of versions, each with its new number of copies


class CopySpace:
    """Checks that additional copies fit. Each method raises NotEnoughCopies if they do not."""

    def __init__(
        self,
        catalog: CatalogReader,
        chunks: ChunkManager,
        reports: Callable[[], Mapping[NodeId, NodeReport]],
        wait_for_space: Callable[[Callable[[], Awaitable[bool]]], Awaitable[None]],
    ) -> None:
        """`reports()` includes this node's own report. `wait_for_space` is that of `SpaceReservations`."""
        self._catalog, self._chunks, self._reports, self._wait_for_space = catalog, chunks, reports, wait_for_space

    async def check_file(self, versions: Raised, key: str) -> None:
        """Check the copy or move of one file to `key`. This sends no request while there is enough space."""
        await self._check(await asyncio.to_thread(self._added_for, versions), [], key)

    async def check_folder(self, versions: Raised, path: str, most_bytes: int = -1) -> None:
        """Check that the copies fit besides those that repair has yet to make. `versions` is read in a thread.

        If every node has room for `most_bytes`, an upper limit of their size, no manifest is read.
        """
        layout = self._chunks.layout()
        current = await asyncio.to_thread(self._placed, layout)
        if most_bytes >= 0:
            pending = _pending_bytes(current, await self._held(current))
            if not self._shortages({each.node: most_bytes + pending.get(each.node, 0) for each in layout.storing()}):
                return
        await self._check(await asyncio.to_thread(self._added_for, versions), current, path)

    async def _check(self, added: Sequence[NeededCopies], current: Sequence[NeededCopies], subject: str) -> None:
        """Check that the `added` copies fit besides those of `current` that are still missing."""
        added_bytes = missing_bytes(added, {})
        lacking = self._shortages(_plus(added_bytes, missing_bytes(current, {})))

        async def fits() -> bool:
            nonlocal added_bytes, lacking
            held = await self._held([*added, *current])  # for example surplus copies that have not been deleted yet
            added_bytes = missing_bytes(added, held)
            lacking = self._shortages(_plus(added_bytes, _pending_bytes(current, held)))
            return not lacking

        if lacking:
            await self._wait_for_space(fits)
        if lacking:
            raise self._refusal(subject, max(each.target for each in added), sum(added_bytes.values()), lacking)

    async def _held(self, chunks: Iterable[NeededCopies]) -> Held:
        nodes = self._chunks.layout().possible_holders & self._chunks.reachable()
        return await self._chunks.held_by(sorted({each.address for each in chunks}), nodes, 0)

    def _shortages(self, needed: Mapping[NodeId, int]) -> dict[NodeId, int]:
        return lacking_bytes(self._chunks.layout(), self._reports(), needed)

    def _refusal(self, subject: str, copies: int, added_bytes: int, lacking: Mapping[NodeId, int]) -> NotEnoughCopies:
        nodes = some_names(f"{format_size(size)} more on {node.short}" for node, size in sorted(lacking.items()))
        problem = f"{subject} needs {copies} copies, and the additional {format_size(added_bytes)} do not fit"
        error = NotEnoughCopies(copies, 0, dict.fromkeys(map(str, lacking), NO_ROOM))
        advice = space_advice(lacking, self._chunks.space.crowded_nodes())
        error.reword(explained(f"{problem}: they need {nodes}", *advice))
        return error

    def _placed(self, layout: Layout) -> list[NeededCopies]:
        """Return the copies that a sample of all chunks should have now. Does blocking I/O."""
        sample = self._catalog.sample(SAMPLE_CHUNKS)
        scale = self._catalog.counts().chunk_bytes / max(1, sum(size for _, size in sample))
        numbers = self._catalog.copies_of(address for address, _ in sample)
        return [_needed(address, scale * size, layout, numbers.get(address, 0)) for address, size in sample]

    def _added_for(self, versions: Raised) -> list[NeededCopies]:
        """Return the copies that `versions` gain, for a sample of their chunks. Does blocking I/O."""
        layout = self._chunks.layout()
        sample, scale = self._sample(versions)
        numbers = self._catalog.copies_of(sample)
        raised = (
            _added(_needed(address, 0, layout, numbers.get(address, 0)), _needed(address, scale * size, layout, copies))
            for address, (size, copies) in sample.items()
        )
        return [each for each in raised if each.nodes]

    def _sample(self, versions: Raised) -> tuple[dict[bytes, tuple[int, int]], int]:
        """Return (size, new number of copies) by address for one in `scale` chunks of `versions`, and `scale`.

        The address decides whether a chunk is chosen, so a chunk that several versions share is counted once.
        """
        sample: dict[bytes, tuple[int, int]] = {}
        scale = 1
        for version_id, copies in versions:
            for address, size in self._catalog.chunks_of(version_id):
                if _is_chosen(address, scale):
                    sample[address] = max(sample.get(address, (0, 0)), (size, copies))
                if len(sample) > SAMPLE_CHUNKS:
                    scale *= 2
                    sample = {each: found for each, found in sample.items() if _is_chosen(each, scale)}
        return sample, scale


def _is_chosen(address: bytes, scale: int) -> bool:
    return int.from_bytes(address[-4:], "big") % scale == 0


def _needed(address: bytes, size_bytes: float, layout: Layout, copies: int) -> NeededCopies:
    nodes = required_holders(address, layout, copies)
    return NeededCopies(Address(address), size_bytes, nodes, layout.target_copies(copies))


def _added(before: NeededCopies, after: NeededCopies) -> NeededCopies:
    """Return the copies of a chunk that `after` adds to `before`. There are none unless its target rises."""
    return after._replace(
        nodes=[node for node in after.nodes if after.target > before.target and node not in before.nodes]
    )


def _pending_bytes(current: Sequence[NeededCopies], held: Held) -> dict[NodeId, int]:
    """Return the bytes that repair has yet to send to each of the nodes that have responded."""
    return {node: size for node, size in missing_bytes(current, held).items() if node in held}


def _plus(added: Mapping[NodeId, int], pending: Mapping[NodeId, int]) -> dict[NodeId, int]:
    """Add the `pending` bytes of each node in `added`. A node that gains no copies is no reason for a refusal."""
    return {node: size + pending.get(node, 0) for node, size in added.items()}
