"""Answer the requests for MD5s, so that the cluster reads each content for its MD5 only once.

The node looks into its own table, then asks the other full nodes, and only then reads the file. Requests for the same
content share that work. It continues if they end: a large file on a distant node may take longer than rclone waits, and
each of rclone's attempts would otherwise start again.
"""

from __future__ import annotations

import asyncio
import hashlib
from contextlib import aclosing, suppress

from blake3 import blake3

from dfs_core.encoding.md5_messages import AskMd5, GetMd5, Md5Found
from dfs_core.errors import DfsError, IntegrityError, StoreError
from dfs_core.limits import MIB
from dfs_core.model.ids import NodeId
from dfs_core.replication.files.reader import FileReader, OpenVersion
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.dispatch import answers
from dfs_core.server.files.key_lookup import Lookup
from dfs_core.server.md5s.edits import is_edited
from dfs_core.server.md5s.table import Md5Table
from dfs_core.store.node_state import NodeState
from dfs_core.transport.exchange import Exchange
from dfs_core.util.shield import shield

ASK_TIMEOUT_S = 1.0
SAVE_DELAY_S = 1.0  # the MD5s of this time share one fsync
SMALL_BYTES_MAX = 8 * MIB  # such files do not queue behind larger ones
SMALL_READS_MAX = 8  # as many as rclone compares at once
LARGE_READS_MAX = 2


class Md5Service:
    """Computes and keeps MD5s. Each full node has one instance."""

    def __init__(self, context: FullContext, state: NodeState, reader: FileReader, lookup: Lookup) -> None:
        self._context, self._reader, self._lookup = context, reader, lookup
        self.table = Md5Table(state, reader, context.cluster)
        self._small_reads, self._large_reads = asyncio.Semaphore(SMALL_READS_MAX), asyncio.Semaphore(LARGE_READS_MAX)
        self._searches: dict[bytes, asyncio.Task[bytes]] = {}  # by content hash
        self._unsaved: dict[bytes, tuple[bytes, bytes]] = {}  # token and MD5, by content hash
        self._has_unsaved = asyncio.Event()

    @answers(GetMd5)
    async def _get(self, exchange: Exchange, request: GetMd5) -> None:
        opened = await self._lookup.find(request.key, version=request.version)
        # This comes first, or the reply would reveal that another file has the same content.
        if request.if_edited and not await asyncio.to_thread(is_edited, self._reader, opened):
            await exchange.respond(Md5Found())
        else:
            await exchange.respond(Md5Found(await self._md5(opened)))

    @answers(AskMd5)
    async def _answer_peer(self, exchange: Exchange, request: AskMd5) -> None:
        await exchange.respond(Md5Found(await self._kept(request.content_hash)))

    async def _md5(self, opened: OpenVersion) -> bytes:
        content_hash = opened.head.content_hash
        while search := self._searches.get(content_hash):
            with suppress(DfsError):  # the error may concern, and name, another file with this content
                return await shield(search)
        search = self._searches[content_hash] = asyncio.create_task(self._search(opened))
        search.add_done_callback(lambda _: search.cancelled() or search.exception())  # no request may be left to get it
        return await shield(search)

    async def _search(self, opened: OpenVersion) -> bytes:
        content_hash = opened.head.content_hash
        try:
            if md5 := await self._kept(content_hash):
                return md5
            md5 = await self._from_peers(content_hash) or await self._compute(opened)
            self._unsaved[content_hash] = opened.version.content_token, md5
            self._has_unsaved.set()
            return md5
        finally:
            del self._searches[content_hash]

    async def _kept(self, content_hash: bytes) -> bytes:
        if unsaved := self._unsaved.get(content_hash):
            return unsaved[1]
        with suppress(StoreError):
            return await asyncio.to_thread(self.table.get, content_hash)
        return b""

    async def _from_peers(self, content_hash: bytes) -> bytes:
        peers, layout = self._context.peers, self._context.members.layout

        async def ask(node: NodeId) -> bytes:
            with suppress(DfsError):  # also if its release keeps no MD5s
                return (await peers.call(node, AskMd5(content_hash), timeout_s=ASK_TIMEOUT_S)).md5
            return b""

        replies = await asyncio.gather(*(ask(node) for node in peers.alive() if layout.has_role(node, "full")))
        return next(filter(None, replies), b"")

    async def _compute(self, opened: OpenVersion) -> bytes:
        md5, check = hashlib.md5(usedforsecurity=False), blake3()

        def update(block: memoryview) -> None:
            md5.update(block)
            check.update(block)

        reads = self._small_reads if opened.head.size <= SMALL_BYTES_MAX else self._large_reads
        async with reads, aclosing(self._reader.stream(opened, 0, None)) as blocks:
            async for block in blocks:
                await asyncio.to_thread(update, block)
                del block  # its memory counts as free once the next one is requested
        if check.digest() != opened.head.content_hash:
            raise IntegrityError(f"the content of {opened.version.key!r} does not match its hash")
        return md5.digest()

    async def run(self) -> None:
        """Save new MD5s, until cancelled."""
        while True:
            await self._has_unsaved.wait()
            await self._context.clock.sleep(SAVE_DELAY_S)
            self._has_unsaved.clear()
            await self._save()

    async def close(self) -> None:
        """End the searches, and save the MD5s that were found."""
        searches = list(self._searches.values())
        for search in searches:
            search.cancel()
        await asyncio.gather(*searches, return_exceptions=True)
        await self._save()

    async def _save(self) -> None:
        if saving := dict(self._unsaved):
            with suppress(StoreError):  # on a full disk, the files are read again
                await asyncio.to_thread(self.table.add, dict(saving.values()))
            self._unsaved = {each: found for each, found in self._unsaved.items() if each not in saving}
