"""Measure how many copies the files of a folder really have, by querying the nodes about a sample of their chunks.

The result is exact for a small folder. Copies are added and deleted in the order of their addresses, which are hashes,
so the first files of a large folder are a fair sample.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Collection, Sequence
from typing import NamedTuple

import msgspec

from dfs_core.catalog.folder_copies_queries import key_ranges
from dfs_core.catalog.physical_size import PhysicalSize
from dfs_core.catalog.query import CatalogReader
from dfs_core.encoding.space_messages import FolderCopies
from dfs_core.errors import StoreFull
from dfs_core.model.copies.placement import holders
from dfs_core.model.ids import Address, NodeId, split_addresses
from dfs_core.replication.chunks.chunk_manager import ChunkManager

SAMPLE_CHUNKS = 4096  # for all folders of one request together
CHUNKS_PER_FILE = 16  # at least; more in a folder with few files

Sample = dict[Address, float]  # for how many bytes of chunks each chunk stands


class FolderUsage(NamedTuple):
    """Folders with their actual disk usage."""

    folders: list[FolderCopies]
    uncounted: list[NodeId]  # the nodes whose copies could not be counted
    awaited: list[NodeId]  # the nodes that are full, and on which missing copies belong


async def with_actual_bytes(
    folders: Sequence[FolderCopies], catalog: CatalogReader, chunks: ChunkManager, *, counting: bool
) -> FolderUsage:
    """Measure the actual disk usage of `folders`.

    `counting` means that the catalog has not yet applied a changed number to all chunks.
    """
    samples = await asyncio.to_thread(_samples, catalog, [each.path for each in folders])
    try:
        physical = await asyncio.to_thread(_physical_sizes, catalog, [each.path for each in folders])
    except StoreFull:  # sorting very many files needs a temporary file, but lowering their copies must still work
        physical = {each.path: PhysicalSize(each.bytes, 0) for each in folders}
    addresses, layout = sorted({address for sample in samples.values() for address in sample}), chunks.layout()
    held = await chunks.held_by(addresses, layout.possible_holders & chunks.reachable(), 0)
    found = Counter(address for each in held.values() for address in each)
    targets = await chunks.target_copies.for_chunks(addresses)
    full, awaited = chunks.space.full_nodes() & held.keys(), set[NodeId]()
    catalogs = sum(each.holds_secrets and each.state != "out" for each in layout.members)  # each has all small files

    def measured(folder: FolderCopies) -> FolderCopies:
        sample, (chunk_bytes, inline_bytes) = samples[folder.path], physical[folder.path]
        in_catalogs, possible = inline_bytes * catalogs, layout.target_copies(folder.copies)
        scale, actual, shared, surplus, blocked = chunk_bytes / (sum(sample.values()) or 1), 0.0, 0.0, 0.0, 0.0
        for address, size in sample.items():
            own = len(placed := holders(address.digest, layout, folder.copies))
            if (missing := layout.target_copies(folder.copies) - found[address]) > 0:
                lacking = [node for node in placed if node in full and address not in held[node]]
                awaited.update(lacking)
                blocked += scale * size * min(missing, len(lacking))
            needed = own if counting else len(holders(address.digest, layout, targets.get(address, 0)))
            actual += scale * size * found[address]
            shared += scale * size * max(0, min(found[address], needed) - own)
            surplus += scale * size * max(0, found[address] - max(own, needed))
        return msgspec.structs.replace(
            folder,
            disk_bytes=chunk_bytes * possible + in_catalogs,
            actual_bytes=round(actual) + in_catalogs,
            chunk_bytes=chunk_bytes,
            possible_copies=possible,
            shared_bytes=round(shared),
            surplus_bytes=round(surplus),
            blocked_bytes=round(blocked),
        )

    uncounted = sorted(layout.possible_holders - held.keys()) if addresses else []
    return await asyncio.to_thread(lambda: FolderUsage([*map(measured, folders)], uncounted, sorted(awaited)))


def _physical_sizes(catalog: CatalogReader, paths: Collection[str]) -> dict[str, PhysicalSize]:
    """Measure the files to which the number of each of `paths` applies. Does blocking I/O."""
    ranges: dict[str, list[tuple[str, str]]] = {path: [] for path in paths}
    for path, first, end in key_ranges({*paths, *catalog.folder_copies()} - {""}):
        if path in ranges:
            ranges[path].append((first, end))
    return {path: catalog.physical_size_of(each) for path, each in ranges.items()}


def _samples(catalog: CatalogReader, paths: Collection[str]) -> dict[str, Sample]:
    """Choose some chunks of the files to which the number of each of `paths` applies. Does blocking I/O."""
    chunks_max = max(CHUNKS_PER_FILE, SAMPLE_CHUNKS // len(paths))
    files: dict[str, list[tuple[bytes, int]]] = {path: [] for path in paths}
    for path, first, end in key_ranges({*paths, *catalog.folder_copies()} - {""}):
        if path in files:
            files[path] += catalog.sample_versions(first, end, chunks_max // CHUNKS_PER_FILE - len(files[path]))
    samples: dict[str, Sample] = {path: {} for path in paths}
    for path, versions in files.items():
        for version_id, _ in versions:
            for page in filter(None, catalog.first_pages([version_id])):  # None if it was deleted just now
                chosen = [*zip(split_addresses(page.addresses), page.sizes(), strict=True)]
                size = sum(chunk_bytes for _, chunk_bytes in chosen)
                del chosen[chunks_max // len(versions) :]
                scale = size / sum(chunk_bytes for _, chunk_bytes in chosen)
                for digest, chunk_bytes in chosen:
                    samples[path][Address(digest)] = scale * chunk_bytes
    return samples
