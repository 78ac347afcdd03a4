"""Make a file as durable as an upload would, when it is copied or moved to a key with a higher number of copies.

The new version shares the chunks of its source, which may be on fewer nodes than the new key requires. The node
therefore checks that the additional copies fit, and brings each chunk to the new key's write quorum before the commit.
Copies beyond the quorum are made in the background, as after an upload.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from itertools import islice

from dfs_core.advice import FOLLOW_HEALTH, FREE_SPACE, with_advice
from dfs_core.catalog.query import CatalogReader
from dfs_core.errors import ChunksCondemned, NotEnoughCopies
from dfs_core.limits import PAGE_CHUNKS_MAX
from dfs_core.model.file_version import Version
from dfs_core.model.ids import Address, split_addresses
from dfs_core.replication.chunks.gc_race_recovery import recount_copies
from dfs_core.replication.files.writer import FileWriter
from dfs_core.util.format import format_size

REMEMBERED_CHUNKS_MAX = 200_000  # bounds memory; beyond this, a chunk that several files share is counted for each

Reserve = Callable[[int, int, int], Awaitable[None]]


class AddedCopies:
    """Adds chunk copies for a file that is copied or moved to a key with a higher target number of copies.

    It checks that there is space for all additional copies, and makes as many as the new key's write quorum requires.
    """

    def __init__(self, catalog: CatalogReader, writer: FileWriter, reserve: Reserve) -> None:
        """`reserve(size, quorum, copies)` raises NotEnoughCopies if an upload of `size` bytes would not fit."""
        self._catalog, self._writer, self._reserve = catalog, writer, reserve

    async def raised_to(self, sources: Sequence[Version], key: str) -> int:
        """Return the target number of copies of `key` if it is higher than that of any one of `sources`, or else 0.

        Sources that are stored inline have no chunks, and are ignored.
        """
        chunked = [source.key for source in sources if source.chunks]
        if not chunked:
            return 0
        copies, *before = await self._writer.chunks.target_copies.of_each([key, *chunked])
        return copies if copies > min(before) else 0

    async def check_space(self, files: Iterable[tuple[Version, int]], target: str) -> None:
        """Raise NotEnoughCopies unless there is space to give each version in `files` its new number of copies.

        `files` is read in a thread. `target` names the key or folder in the error message.
        """
        added_bytes, copies = await asyncio.to_thread(self._added_bytes, files)
        if not added_bytes:
            return
        size = added_bytes // self._writer.chunks.layout().target_copies(copies)  # an upload that uses as much space
        try:
            await self._reserve(size, self._writer.write_quorum(copies=copies), copies)
        except NotEnoughCopies as error:
            problem = f"{target} needs {copies} copies, and the additional {format_size(added_bytes)} do not fit"
            error.args = (with_advice(problem, FREE_SPACE()),)
            raise

    async def surely_fits(self, size: int, copies: int) -> bool:
        """Return whether files of `size` bytes would fit with `copies` copies even if none of them were stored yet."""
        try:
            await self._reserve(size, self._writer.write_quorum(copies=copies), copies)
        except NotEnoughCopies:
            return False
        return True

    def _added_bytes(self, files: Iterable[tuple[Version, int]]) -> tuple[int, int]:
        """Return the disk space of the additional copies, and the highest number of copies. Does blocking I/O."""
        layout, added_bytes, highest = self._catalog.layout(), 0, 0
        counted: dict[bytes, int] = {}
        for version, copies in files:
            chunks = self._catalog.chunks_of(version.version_id) if version.chunks else iter(())
            while sizes := dict(islice(chunks, PAGE_CHUNKS_MAX)):
                known = self._catalog.copies_of(sizes)
                for address, size in sizes.items():
                    before = counted.get(address) or known.get(address, 0)
                    if (more := layout.target_copies(copies) - layout.target_copies(before)) > 0:
                        added_bytes, highest = added_bytes + more * size, max(highest, copies)
                        if len(counted) < REMEMBERED_CHUNKS_MAX:
                            counted[address] = copies
        return added_bytes, highest

    async def reach_quorum(self, owner: object, packed: bytes, copies: int) -> int:
        """Bring the chunks with the addresses `packed` to the write quorum for a target of `copies` copies.

        The chunks are pinned for `owner`, since the new copies are surplus until the commit. The caller must unpin
        them. Returns the log index as of which the copies were counted. Raises NotEnoughCopies if too few can be made.
        """
        chunks, needed = self._writer.chunks, self._writer.write_quorum(copies=copies)
        addresses = [Address(address) for address in dict.fromkeys(split_addresses(packed))]
        chunks.pins.pin(owner, addresses)
        await chunks.pins.wait_for_deletion(addresses)
        try:
            return await recount_copies(addresses, needed, chunks=chunks, window=self._writer.window, copies=copies)
        except ChunksCondemned:
            error = NotEnoughCopies(needed, 0, {})
            problem = f"the new key needs {needed} durable copies, but no reachable node has all of the file's content"
            error.args = (with_advice(problem, FOLLOW_HEALTH()),)
            raise error from None
