"""Protect ("pin") the chunks of uploads in progress, so that they are not deleted before the log references them.

Two kinds of deletion check the pins on all full nodes first:

- Deleting unused chunks (`condemnation.py`).
- Deleting surplus copies, if any folder has its own number of copies (`workers/resync.py`).
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Collection, Iterable, Sequence
from itertools import compress
from typing import TYPE_CHECKING

from dfs_core.encoding.space_messages import AskRelied
from dfs_core.errors import DfsError
from dfs_core.model.ids import Address, NodeId, split_addresses

if TYPE_CHECKING:
    from dfs_core.replication.chunks.chunk_manager import ChunkManager

# How long uploads wait for an approved deletion: enough for its deletion record to reach the log of every node that
# accepts uploads, or for a surplus copy to be deleted.
DELETION_WAIT_S = 3.0
PIN_QUERY_TIMEOUT_S = 2.0  # shorter than the wait above, so that an approval is still valid when it arrives
PIN_QUERY_CHUNKS_MAX = 256  # a node refuses more


class ChunkPins:
    """Keeps uploads and deletions of the same chunk apart.

    It tracks the chunks that uploads on this node are using ("pinned"), and the chunks whose deletion this node has
    recently approved.
    """

    def __init__(self) -> None:
        self._pinned: dict[object, set[Address]] = {}
        self._uploads: dict[object, bytes] = {}  # version ids, by owner
        # The chunks approved for deletion, and until when uploads must wait.
        self._deleting_until: OrderedDict[Address, float] = OrderedDict()

    def pin(self, owner: object, addresses: Iterable[Address]) -> None:
        """Pin `addresses` on behalf of `owner`, an upload or one of its batches, until `unpin(owner)` is called."""
        self._pinned.setdefault(owner, set()).update(addresses)

    def pin_upload(self, owner: object, version_id: bytes) -> None:
        """Protect the manifest pages that the upload `version_id` records in the log, until `unpin(owner)`."""
        self._uploads[owner] = version_id

    def pinned_uploads(self) -> list[bytes]:
        """Return the version ids that were passed to `pin_upload` and are still pinned."""
        return list(self._uploads.values())

    async def wait_for_deletion(self, addresses: Collection[Address]) -> None:
        """Wait until recently approved deletions of these chunks have had time to finish.

        An upload calls this before it queries the holders, so that it does not count a copy that is about to be
        deleted.
        """
        until = max((self._deleting_until.get(address, 0.0) for address in addresses), default=0.0)
        await asyncio.sleep(max(0.0, until - asyncio.get_running_loop().time()))

    def unpin(self, owner: object) -> None:
        """Remove all pins of `owner`, because the log now references its chunks or the upload has ended."""
        self._pinned.pop(owner, None)
        self._uploads.pop(owner, None)

    def approve_deletion(self, addresses: Sequence[Address]) -> list[bool]:
        """Approve the deletion of the chunks that no upload has pinned, and return one flag for each of `addresses`.

        A new upload of an approved chunk then waits for `DELETION_WAIT_S`, to let the deletion finish.
        """
        now = asyncio.get_running_loop().time()
        free = [not self.is_pinned(address) for address in addresses]
        while self._deleting_until and next(iter(self._deleting_until.values())) <= now:
            self._deleting_until.popitem(last=False)
        for address in compress(addresses, free):
            self._deleting_until[address] = now + DELETION_WAIT_S
            self._deleting_until.move_to_end(address)
        return free

    def is_pinned(self, address: Address) -> bool:
        """Return whether an upload on this node is using the chunk."""
        return any(address in pinned for pinned in self._pinned.values())


async def approve_locally(chunks: ChunkManager, request: AskRelied) -> list[bool]:
    """Return for each chunk in `request` whether this full node approves deleting it, or its surplus copies."""
    addresses = [Address(each) for each in split_addresses(request.addresses)]
    free = chunks.pins.approve_deletion(addresses)
    if not request.copies:
        return free
    # Read the catalog only after `approve_deletion`: an upload that ended before it is in the catalog by now, and a
    # later upload queries the holders again.
    targets, default = await chunks.target_copies.for_chunks(addresses), chunks.layout().copies
    enough = (
        targets.get(each, default) <= (copies or default)
        for each, copies in zip(addresses, request.copies, strict=True)
    )
    return [is_free and is_enough for is_free, is_enough in zip(free, enough, strict=True)]


def uploading_nodes(chunks: ChunkManager, *, only_reachable: bool) -> list[NodeId]:
    """Return the full nodes that may have an upload in progress.

    With `only_reachable`, unreachable nodes are left out unless they are expected to reconnect soon.
    """
    reachable = chunks.peers.alive() | chunks.peers.returning() | {chunks.node}
    members = chunks.layout().members
    full = [each for each in members if each.holds_secrets and each.listed]
    return [each.node for each in full if each.node in reachable or not (only_reachable or each.state == "out")]


async def approve_on_all_nodes(
    chunks: ChunkManager, request: AskRelied, *, ignore_errors: bool = False, only_reachable: bool = False
) -> list[bool]:
    """Return for each chunk in `request` whether all full nodes approve its deletion.

    With `only_reachable`, unreachable nodes are skipped unless they are expected to reconnect soon. Raises DfsError if
    any other node cannot be queried, unless `ignore_errors` is set, in which case that node counts as approving.
    """
    full = uploading_nodes(chunks, only_reachable=only_reachable)
    answers = await asyncio.gather(*(_query_node(chunks, node, request, ignore_errors) for node in full))
    return [all(flags) for flags in zip(*answers, strict=True)]


async def _query_node(chunks: ChunkManager, node: NodeId, request: AskRelied, ignore_errors: bool) -> Sequence[int]:
    if node == chunks.node:
        return await approve_locally(chunks, request)
    try:
        reply = await chunks.peers.call(node, request, timeout_s=PIN_QUERY_TIMEOUT_S)
    except DfsError:
        if not ignore_errors:
            raise
        return [1] * (len(request.addresses) // Address.size)
    return reply.free
