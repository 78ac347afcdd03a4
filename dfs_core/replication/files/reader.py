"""Reading versions: the manifest, then chunks, fetched in parallel and returned in order.

Chunks are authenticated when they are decrypted, so the result is what was stored, or an error. The client checks the
hash of the complete file, which is in the head.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from dfs_core.catalog.query import CatalogReader
from dfs_core.crypto.seal import content_tokens, open_chunk, open_manifest_part
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.commands import ManifestPage
from dfs_core.errors import (
    MAYBE_STALE,
    IntegrityError,
    InvalidInput,
    KeyNotFound,
    NotFound,
    SealBroken,
    VersionNotFound,
)
from dfs_core.model.chunking import check_range
from dfs_core.model.ids import Address, ClusterId, VersionId, split_addresses
from dfs_core.model.manifest import ChunkRef, Head, Page, check_lengths, decode_head, decode_page
from dfs_core.model.version import Version
from dfs_core.replication.chunks.budget import Budget, Windows
from dfs_core.store.blocking_io import InlineRunner


class ChunkSource(Protocol):
    """Provides encrypted chunks."""

    async def fetch(self, address: Address, *, verify: bool = True) -> bytes | bytearray:
        """`verify`: compare the chunk with its address. ChunkNotFound, ChunkCorrupt, PeerError."""
        ...


HEADS_KEPT, _HEAD_KEPT_BYTES = 2048, 2048  # at most 4 MiB

FetchMany = Callable[[Mapping[Address, int]], Awaitable[Mapping[Address, bytes | memoryview]]]


@dataclass(frozen=True, slots=True)
class OpenVersion:
    """A version with its decrypted head. `stale`: no leader confirmed that the catalog is up to date."""

    version: Version
    head: Head
    stale: bool


class _Part(NamedTuple):
    """The bytes `start` to `end` of a chunk."""

    ref: ChunkRef
    epoch: int
    start: int
    end: int


class FileReader:
    """Reads files through one node. Supports concurrent retrieves."""

    def __init__(
        self,
        *,
        cluster: ClusterId,
        secrets: Callable[[], ClusterSecrets],
        chunks: ChunkSource,
        catalog: CatalogReader,
        windows: Windows | None = None,
        fetch_many: FetchMany | None = None,
    ) -> None:
        """`fetch_many`: as `Chunks.fetch_many`, if the source has it."""
        self.catalog, self.fetch_many = catalog, fetch_many
        self._cluster, self._secrets, self._chunks = cluster, secrets, chunks
        self._windows = windows or Windows()
        self.window = Budget(self._windows.retrieves)  # data read ahead by all retrieves
        self._short = InlineRunner()
        self._heads: dict[bytes, Head] = {}  # small ones that were opened lately, by version id: they never change

    async def find(self, key: str, number: int, *, stale: bool) -> OpenVersion:
        """The current version of `key`, or version `number` unless 0. KeyNotFound, VersionNotFound."""
        if number:
            version = await self._short.run(self.catalog.version, key, number)
            if version is None:
                raise VersionNotFound(key, number)
            if version.removed:
                raise NotFound(f"version {number} of {key!r} is its removal; it has no content")
        else:
            version = await self._short.run(self.catalog.current, key)
            if version is None:
                raise KeyNotFound(key, MAYBE_STALE) if stale else KeyNotFound(key)
        return await self.open(version, stale=stale)

    async def currents(self, keys: Sequence[str]) -> Sequence[Version | None]:
        """The current versions of several keys; None: there is none."""
        return await self._short.run(self.catalog.currents, keys)

    async def find_content(self, content_hash: bytes, *, stale: bool) -> OpenVersion:
        """A version whose content has this BLAKE3 hash. NotFound."""
        for token in content_tokens(content_hash, self._secrets()):
            version = await asyncio.to_thread(self.catalog.by_content, token)
            if version is not None:
                return await self.open(version, stale=stale)
        raise NotFound(f"no stored file has the hash b3:{content_hash.hex()}")

    async def open(self, version: Version, *, stale: bool = False) -> OpenVersion:
        """Decrypt a version's head. SealBroken, IntegrityError: it is damaged."""
        head = self._heads.get(version.version_id)
        if head is None:
            head = self.head_of(version)
            if len(version.head) <= _HEAD_KEPT_BYTES:
                if len(self._heads) >= HEADS_KEPT:
                    self._heads.clear()
                self._heads[version.version_id] = head
        return OpenVersion(version, head, stale)

    def head_of(self, version: Version) -> Head:
        """As `open`. Needs processor time only: call it in a thread for many versions."""
        plain = self.open_part(version, version.head, 0)
        try:
            return decode_head(plain)
        except InvalidInput as error:
            raise IntegrityError(f"the manifest of {version.key!r} is damaged: {error}") from error

    def open_part(self, version: Version, sealed: bytes, part: int) -> bytes:
        """Decrypt a part of a version's manifest."""
        return open_manifest_part(
            sealed,
            secrets=self._secrets(),
            cluster_id=self._cluster,
            key=version.key,
            version_id=VersionId(version.version_id),
            part=part,
        )

    async def page(self, opened: OpenVersion, number: int) -> tuple[Page, ManifestPage]:
        """Manifest page `number` (from 1), decrypted and checked; and its form in the catalog."""
        pages = await asyncio.to_thread(self.catalog.pages, opened.version.version_id, number, 1)
        if not pages or pages[0].number != number:
            raise IntegrityError(f"page {number} of {opened.version.key!r}'s manifest is missing from the catalog")
        return self.open_page(opened, pages[0]), pages[0]

    def open_page(self, opened: OpenVersion, found: ManifestPage) -> Page:
        """Decrypt and check a manifest page from the catalog. IntegrityError."""
        number = found.number
        try:
            page = decode_page(self.open_part(opened.version, found.sealed, number), split_addresses(found.addresses))
            check_lengths(opened.head, number - 1, page)
        except InvalidInput as error:
            raise IntegrityError(f"the manifest of {opened.version.key!r} is damaged: {error}") from error
        return page

    async def stream(self, opened: OpenVersion, start: int, end: int | None) -> AsyncGenerator[memoryview, None]:
        """The bytes `start` to `end` (exclusive; None: the end), chunk by chunk, reading ahead.

        Each chunk occupies the window until the next one is requested. Use `contextlib.aclosing` to leave early.
        InvalidInput: the range is outside the file. Errors of `Chunks.fetch` are raised in the place of the data.
        """
        start, end = check_range(start, end, opened.head.size)
        if opened.head.inline is not None:
            if end > start:
                yield memoryview(opened.head.inline)[start:end]
            return
        parts = self._parts(opened, start, end)
        following = await anext(parts, None)
        ahead: deque[tuple[asyncio.Task[memoryview], int]] = deque()
        held = 0  # used bytes of the window: those in `ahead`, and those that the caller has now
        try:
            while following is not None or ahead:
                while following is not None and self._may_hold(following.ref.length, held):
                    held += following.ref.length
                    ahead.append((asyncio.create_task(self._read(following)), following.ref.length))
                    following = await anext(parts, None)
                task, length = ahead.popleft()
                yield await task
                held -= length
                self.window.give_back(length)
        finally:
            for task, _ in ahead:
                task.cancel()
            self.window.give_back(held)
            await asyncio.gather(*(task for task, _ in ahead), return_exceptions=True)

    def _may_hold(self, length: int, held: int) -> bool:
        """Reserve space for another chunk. Each retrieve always gets space for one.

        A client that has stopped reading therefore keeps its data but does not block others.
        """
        if not held:
            self.window.overdraw(length)
            return True
        return held < self._windows.retrieve and self.window.try_take(length)

    async def _parts(self, opened: OpenVersion, start: int, end: int) -> AsyncIterator[_Part]:
        """The parts of chunks in the range, in order, reading one manifest page at a time."""
        page: Page | None = None
        page_number = 0
        for piece in opened.head.pieces(start, end):
            if page is None or piece.page + 1 != page_number:
                page_number = piece.page + 1
                page, _ = await self.page(opened, page_number)
            yield _Part(page.refs[piece.place], page.epoch, piece.start, piece.end)

    async def _read(self, part: _Part) -> memoryview:
        return (await self.read_chunk(part.ref, part.epoch))[part.start : part.end]

    async def read_chunk(self, ref: ChunkRef, epoch: int) -> memoryview:
        """The content of a chunk. Errors as for `ChunkSource.fetch`."""
        address = Address(ref.address)
        try:
            return await asyncio.to_thread(self.decrypt, ref, epoch, await self._chunks.fetch(address, verify=False))
        except SealBroken:  # damaged: get another copy, and let this one be replaced
            return await asyncio.to_thread(self.decrypt, ref, epoch, await self._chunks.fetch(address))

    def decrypt(self, ref: ChunkRef, epoch: int, sealed: bytes | bytearray | memoryview) -> memoryview:
        """The content of an encrypted chunk. SealBroken: it is damaged."""
        return open_chunk(sealed, secret=ref.secret, epoch=epoch, cluster_id=self._cluster, length=ref.length)
