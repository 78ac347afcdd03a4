"""Keep the list of chunks that ended uploads have left in the catalog across restarts.

The chunks of multipart parts, and those in the manifest pages of a cancelled upload, were referenced for a while. In
the catalog they look like the chunks of deleted files, which keep their grace period, so only the node that ended the
upload can tell them apart. If the list is lost, they wait for that period or for `dfs-core free`.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Collection, Mapping
from itertools import islice

import msgspec

from dfs_core.errors import StoreError
from dfs_core.store.node_state import NodeState

DOCUMENT = "leftovers"
CHUNKS_MAX = 65_536  # 2.5 MB in state.sqlite, for 256 GiB of data
_log = logging.getLogger(__name__)


class SavedLeftovers:
    """The sizes of chunks by address, in a document of the node's state. Errors of that file are only logged."""

    def __init__(self, state: NodeState) -> None:
        """Read the list. Does blocking I/O."""
        self._state, self._writing = state, asyncio.Lock()
        self.chunks: dict[bytes, int] = {}
        try:
            if saved := state.get(DOCUMENT):
                self.chunks = msgspec.msgpack.decode(saved, type=dict[bytes, int])
        except (StoreError, msgspec.DecodeError) as error:
            _log.warning("cannot read the list of chunks that ended uploads have left: %s", error)

    async def add(self, chunks: Mapping[bytes, int]) -> None:
        """Add as many of `chunks` as fit. They are durable on return."""
        if added := dict(islice(chunks.items(), CHUNKS_MAX - len(self.chunks))):
            self.chunks |= added
            await self._write()

    async def remove(self, addresses: Collection[bytes]) -> None:
        """Remove those of `addresses` that are in the list."""
        if [address for address in addresses if self.chunks.pop(address, None)]:
            await self._write()

    async def _write(self) -> None:
        async with self._writing:
            try:
                await asyncio.to_thread(self._state.put, DOCUMENT, msgspec.msgpack.encode(self.chunks))
            except StoreError as error:  # deleting must work on a full disk
                _log.info("cannot save the list of chunks that ended uploads have left: %s", error)
