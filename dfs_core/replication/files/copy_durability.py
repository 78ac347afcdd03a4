"""Make a file as durable as an upload would, when it is copied or moved to a key with a higher number of copies.

The new version shares the chunks of its source, which may be on fewer nodes than the new key requires. The node
therefore checks that the additional copies fit, and brings each chunk to the new key's write quorum before the commit.
Copies beyond the quorum are made in the background, as after an upload.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

from dfs_core.errors import ChunksCondemned, NotEnoughCopies
from dfs_core.model.history.file_version import Version
from dfs_core.model.ids import Address, is_hidden, split_addresses
from dfs_core.problems.advice import FOLLOW_HEALTH, explained
from dfs_core.replication.chunks.gc_race_recovery import recount_copies
from dfs_core.replication.files.writer import FileWriter

CheckSpace = Callable[[Sequence[tuple[bytes, int]], str], Awaitable[None]]


class AddedCopies:
    """Adds chunk copies for a file that is copied or moved to a key with a higher target number of copies.

    It checks that there is space for all additional copies, and makes as many as the new key's write quorum requires.
    """

    def __init__(self, writer: FileWriter, check_space: CheckSpace) -> None:
        """`check_space` is `CopySpace.check_file`."""
        self._writer, self._check_space = writer, check_space

    async def raised_to(self, sources: Sequence[Version], key: str) -> int:
        """Return the target number of copies of `key` if it is higher than that of any one of `sources`, or else 0.

        Sources that are stored inline have no chunks, and are ignored.
        """
        chunked = [source.key for source in sources if source.chunks]
        if not chunked:
            return 0
        copies, *before = await self._writer.chunks.target_copies.of_each([key, *chunked])
        return copies if copies > min(before) else 0

    async def check_space(self, sources: Sequence[Version], key: str, copies: int) -> None:
        """Raise NotEnoughCopies unless there is space to give `sources` the `copies` copies of `key`.

        Hidden keys are not checked: their parts complete an upload, which needs only its write quorum, and a move to
        such a key is a deletion.
        """
        if not any(map(is_hidden, (key, *(source.key for source in sources)))):
            await self._check_space([(source.version_id, copies) for source in sources if source.chunks], key)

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
            # Renaming a folder must not read all of it. Only an upload has the content to replace a damaged chunk.
            return await recount_copies(
                addresses, needed, chunks=chunks, window=self._writer.window, copies=copies, verify=False
            )
        except ChunksCondemned:
            error = NotEnoughCopies(needed, 0, {})
            problem = f"the new key needs {needed} durable copies, but no reachable node has all of the file's content"
            error.reword(explained(problem, FOLLOW_HEALTH()))
            raise error from None
