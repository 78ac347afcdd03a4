"""Sort a listing of any length with little memory: it is kept in sorted, compressed runs, which are then merged."""

from __future__ import annotations

import heapq
import zlib
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from itertools import islice

import msgspec

from dfs_core.cli.key_patterns import Item
from dfs_core.encoding.control_messages import KeyEntry

RUN_ITEMS = 10_000  # also the size of the resulting pages
_BLOCK_ITEMS = 200  # the merge has one block of each run unpacked

_Row = tuple[tuple[int, ...], str, KeyEntry | None]  # the rank, and the fields of an `Item`
_DECODER = msgspec.msgpack.Decoder(list[_Row])


async def sorted_pages(pages: AsyncIterator[list[Item]], order: str, *, reverse: bool) -> AsyncIterator[list[Item]]:
    """Yield the items of `pages`, which are in the order of their names, sorted by "name", "time" or "size"."""
    runs: list[list[bytes]] = []
    rows: list[_Row] = []
    position = 0
    async for page in pages:
        for item in page:
            rows.append(((*_rank(item, order), position), item.key, item.entry))
            position += 1
            if len(rows) == RUN_ITEMS:
                runs.append(_packed(sorted(rows, reverse=reverse)))
                rows = []
    merged = heapq.merge(*map(_unpacked, runs), sorted(rows, reverse=reverse), reverse=reverse)
    while items := [Item(key, entry) for _, key, entry in islice(merged, RUN_ITEMS)]:
        yield items


def _rank(item: Item, order: str) -> tuple[int, ...]:
    """Folders have no time or size, so they precede the files."""
    if order == "name" or item.entry is None:
        return (0,)
    return (1, -item.entry.size) if order == "size" else (1, -item.entry.mtime_ns, -item.entry.version)


def _packed(rows: Sequence[_Row]) -> list[bytes]:
    blocks = (rows[start : start + _BLOCK_ITEMS] for start in range(0, len(rows), _BLOCK_ITEMS))
    return [zlib.compress(msgspec.msgpack.encode(block), level=1) for block in blocks]


def _unpacked(run: Iterable[bytes]) -> Iterator[_Row]:
    for block in run:
        yield from _DECODER.decode(zlib.decompress(block))
