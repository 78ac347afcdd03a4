"""Receipts, with which a remote client continues an interrupted upload without sending its bytes again.

A receipt lists the chunks of one section of an upload, encrypted like a manifest page. The client keeps it, so no node
has to remember the upload, and any full node can redeem it for as long as the chunks exist (`aborted_uploads.py`). A
redeemed section is read and stored like bytes from the client, who confirms the hash of the whole file as always.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress

import msgspec

from dfs_core.encoding.delta_messages import BASE_UNUSABLE, SectionStored
from dfs_core.errors import DfsError, Refused
from dfs_core.limits import CHUNK_BYTES_MAX
from dfs_core.model.content.manifest import Page, decode_page, encode_page
from dfs_core.model.ids import VersionId, split_addresses
from dfs_core.replication.files.reader import FileReader
from dfs_core.replication.files.writer import FileWriter, SentSection
from dfs_core.transport.exchange import Exchange

# A receipt is encrypted for a key that no file can have, so it cannot pass for a part of a manifest. This is hashed.
_KEY, _VERSION, _PART = "\0receipt", VersionId(bytes(VersionId.size)), 1


class Receipts:
    """Issues and redeems receipts."""

    def __init__(self, writer: FileWriter, reader: FileReader) -> None:
        self._writer, self._reader = writer, reader

    @asynccontextmanager
    async def issuing(self, exchange: Exchange) -> AsyncIterator[Callable[[SentSection], None]]:
        """Yield a callback for `WriteRequest.sent`. Each section is reported to the client once it has settled."""
        sections: asyncio.Queue[SentSection] = asyncio.Queue()

        async def issue() -> None:
            with suppress(DfsError):  # the upload fails with the same error
                while section := await sections.get():
                    # A failed section is reported too: the client must send more before the upload raises its error.
                    receipt = b"" if await section.batch.wait_finished() else self._receipt_for(section)
                    await exchange.event(SectionStored(section.start, section.length, section.hash, receipt))

        task = asyncio.create_task(issue(), name="receipts")
        try:
            yield sections.put_nowait
        finally:
            task.cancel()

    def _receipt_for(self, section: SentSection) -> bytes:
        page = Page(section.epoch, tuple(section.batch.refs))
        plain = msgspec.msgpack.encode((encode_page(page), b"".join(page.addresses)))
        return self._writer.seal_part(plain, _KEY, _VERSION, _PART, section.epoch)

    async def redeem(self, receipt: memoryview) -> bytes:
        """Return the content of a section. Raises Refused if the receipt is invalid or a chunk cannot be read."""
        try:
            plain = self._reader.open_sealed(bytes(receipt), _KEY, _VERSION, _PART)
            encoded, addresses = msgspec.msgpack.decode(plain, type=tuple[bytes, bytes])
            page = decode_page(encoded, split_addresses(addresses))
            assert sum(ref.length for ref in page.refs) <= CHUNK_BYTES_MAX
            return b"".join([await self._reader.read_chunk(ref, page.epoch) for ref in page.refs])
        except DfsError as error:
            raise Refused(BASE_UNUSABLE, f"the data of the interrupted upload cannot be read: {error}") from error
