"""Measure the physical size of files: one copy of their distinct chunks, and their content that is in the catalog.

Compression, deltas and deduplication make it smaller than the logical size, which is the sum of the file sizes. Padding
and encryption make it slightly larger.
"""

from __future__ import annotations

import sys
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from dfs_core.catalog import size_index
from dfs_core.catalog.listing import key_range, prefix_upper_bound, select_versions
from dfs_core.catalog.running_sum import RunningSum
from dfs_core.catalog.size_index import ADDRESS_START_BYTES
from dfs_core.db.connection import SqliteConnection
from dfs_core.encoding.commands import ManifestPage
from dfs_core.model.ids import UPLOADS, Address, split_addresses

# The addresses that one measurement remembers, in about 50 MB. Further chunks count once for each use.
TRACKED_CHUNKS_MAX = 500_000
READ_MAX = 150_000  # the keys and chunks that `of_folders` reads for exact sizes, in about a second
_QUERY_COST = 50  # a query takes as long as reading this many more
_FILE = "iif(page_count > 0, version_id, NULL) AS id, {folder} AS folder, size"
_PAGE = "page.number, addresses, chunk_bytes, tail_bytes, page.sealed"


class PhysicalSize(NamedTuple):
    """The size of one copy of some files' chunks, and of the small files among them, which have no chunks."""

    chunk_bytes: int
    inline_bytes: int


def repeated_by_renames() -> RunningSum:
    """Return a running sum of the sizes of the versions that repeat a retained one under a new name."""
    query = (
        "SELECT coalesce(sum(new.size), 0) FROM {tables} CROSS JOIN version AS old"
        " WHERE old.key = move.key AND old.number = move.source"
        " AND new.key = move.target AND new.number = move.arrival AND new.page_count > 0"
    )
    return RunningSum(
        query.format(tables="move CROSS JOIN version AS new"),
        query.format(tables="version AS new CROSS JOIN move") + " AND new.log_index > ?",
    )


def of_all_versions(connection: SqliteConnection, repeated: RunningSum, deleted: int) -> tuple[int, int]:
    """Return the logical and the physical size of all retained versions.

    `repeated` is from `repeated_by_renames`, and `deleted` is passed to it.
    """
    counters = dict(connection.execute("SELECT name, value FROM counter"))
    inline = size_index.inline_bytes(connection)
    logical = counters.get("history_bytes", 0)
    if counters.get("move"):  # a rename repeats a version, which is no saving
        logical -= repeated.of(connection, deleted)
    return logical, counters.get("chunk_bytes", 0) - _bytes_outside_versions(connection) + inline


def _bytes_outside_versions(connection: SqliteConnection) -> int:
    """Return the size of the chunks that only catalog snapshots and uploads in progress refer to."""
    uses = Counter(root for (root,) in connection.execute("SELECT root FROM snapshot"))
    owners = "SELECT snapshot_id FROM snapshot UNION SELECT version_id FROM upload"
    for (addresses,) in connection.execute(f"SELECT addresses FROM page WHERE version_id IN ({owners})"):
        uses.update(split_addresses(addresses))
    query = "SELECT bytes FROM reference WHERE address = ? AND count BETWEEN 1 AND ?"
    return sum(size for use in uses.items() for (size,) in connection.execute(query, use))


def of_key_ranges(connection: SqliteConnection, ranges: Iterable[tuple[str, str]]) -> PhysicalSize:
    """Return the physical size of the current files in these ranges of keys, each a first key and an end."""
    seen: set[bytes] = set()
    chunk_bytes = inline_bytes = 0
    for keys in ranges:
        files = f"{select_versions(_FILE.format(folder=0))}key >= ? AND key < ?"
        for _, chunk, size in _contents(connection, files, keys):
            if not chunk:
                inline_bytes += size
            elif chunk not in seen:
                chunk_bytes += size
                if len(seen) < TRACKED_CHUNKS_MAX:
                    seen.add(chunk)
    return PhysicalSize(chunk_bytes, inline_bytes)


def of_folders(connection: SqliteConnection, prefix: str, at_ms: int = 0) -> dict[str, int]:
    """Return the physical size of the folder `prefix`, including its subfolders, and of each folder directly in it.

    If there is too much to read, only the smallest folders are read, and the savings of the others are estimated.
    """
    tally = None if at_ms else size_index.subfolders(connection, prefix, sampled=True)
    if tally is None:
        return _read_folders(connection, prefix, at_ms)
    costs = {name: one.keys + one.chunks for name, one in tally.totals.items() if prefix or name != UPLOADS}
    if sum(costs.values()) <= READ_MAX:
        return _read_folders(connection, prefix, at_ms)
    samples: dict[str, Counter[tuple[bytes, int]]] = defaultdict(Counter)
    for (folder, start, size), uses in tally.sample.items():
        if folder in costs:
            samples[prefix][start, size] += uses
            if folder != prefix:
                samples[folder][start, size] += uses
    sizes, whole, allowance = {}, size_index.SizeTotals(), READ_MAX
    for folder in sorted(costs, key=costs.__getitem__):
        whole.add(*tally.totals[folder].values)
        allowance -= costs[folder] + _QUERY_COST
        if folder != prefix and allowance >= 0:
            sizes[folder] = sum(of_key_ranges(connection, [(folder, prefix_upper_bound(folder) or "")]))
        elif folder != prefix:
            sizes[folder] = _estimate(tally.totals[folder], samples[folder])
    return {**sizes, prefix: max([_estimate(whole, samples[prefix]), *sizes.values()])}


def _estimate(totals: size_index.SizeTotals, sample: Counter[tuple[bytes, int]]) -> int:
    """Return a physical size, assuming that all chunks are repeated as much as the sampled ones."""
    distinct = sum(size for _, size in sample)
    used = sum(size * uses for (_, size), uses in sample.items())
    return totals.inline_bytes + (totals.chunk_bytes * distinct // used if used else totals.chunk_bytes)


def _read_folders(connection: SqliteConnection, prefix: str, at_ms: int) -> dict[str, int]:
    where, values = key_range(prefix, "")
    subfolder = f"substr(key, 1, {len(prefix)} + instr(substr(key, {len(prefix) + 1}), '/'))"
    files = f"{select_versions(_FILE.format(folder=subfolder), at_ms=at_ms)}{where}"
    sizes, total = Counter[str](), 0
    first_folder: dict[bytes, str] = {}  # by chunk
    other_folders: set[tuple[bytes, str]] = set()
    for folder, chunk, size in _contents(connection, files, values):
        if folder == UPLOADS and not prefix:
            continue
        first = first_folder.get(chunk)
        if first is None:
            total += size
            sizes[folder] += size
            if chunk and len(first_folder) < TRACKED_CHUNKS_MAX:
                first_folder[chunk] = sys.intern(folder)
        elif first != folder and (chunk, folder) not in other_folders:
            sizes[folder] += size
            if len(other_folders) < TRACKED_CHUNKS_MAX:
                other_folders.add((chunk, sys.intern(folder)))
    return {**sizes, prefix: total}


def _contents(connection: SqliteConnection, files: str, values: tuple[str, ...]) -> Iterator[tuple[str, bytes, int]]:
    """Yield (folder, start of the address, size) for each chunk of the files that the query `files` selects.

    The address is empty for the content of a folder's files without chunks.
    """
    # Grouping adds up the small files, and sorts the others, so that the manifests are read sequentially.
    query = (
        f"WITH file AS MATERIALIZED (SELECT id, folder, sum(size) AS size FROM ({files}) GROUP BY id, folder)"
        f" SELECT folder, size, {_PAGE} FROM file LEFT JOIN page ON page.version_id = file.id"
    )
    for folder, size, number, addresses, chunk_bytes, tail_bytes, sealed in connection.execute(query, values):
        if addresses is None:
            yield folder, b"", size
            continue
        start = 0
        for stored in ManifestPage(number, addresses, chunk_bytes, tail_bytes, sealed).sizes():
            yield folder, addresses[start : start + ADDRESS_START_BYTES], stored
            start += Address.size
