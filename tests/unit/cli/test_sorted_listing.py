"""`ls -t`, `-S` and `-r` sort a long listing in packed runs."""

import tracemalloc

import pytest

from dfs_core.cli import sorted_listing
from dfs_core.cli.key_patterns import Item
from dfs_core.client import KeyEntry


def item(number):
    key = f"photos/{number:06}"
    return Item(key, KeyEntry(key, number, number % 7, 0, 0, number % 11, 0)) if number % 13 else Item(f"{key}/")


async def pages(count):
    for start in range(0, count, 50):
        yield [item(number) for number in range(start, start + 50)]


RANKS = {
    "name": lambda one: 0,
    "size": lambda one: (1, -one.entry.size) if one.entry else (0,),
    "time": lambda one: (1, -one.entry.stored_ms, -one.entry.version) if one.entry else (0,),
}


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize("order", RANKS)
async def test_the_order_holds_across_runs(monkeypatch, order, reverse):
    monkeypatch.setattr(sorted_listing, "RUN_ITEMS", 300)
    listed = [one async for page in sorted_listing.sorted_pages(pages(700), order, reverse=reverse) for one in page]
    assert listed == sorted(map(item, range(700)), key=RANKS[order])[:: -1 if reverse else 1]


@pytest.mark.slow
async def test_a_sorted_key_takes_little_memory(monkeypatch):
    monkeypatch.setattr(sorted_listing, "RUN_ITEMS", 2000)
    peaks = []
    for count in (6000, 16_000):
        tracemalloc.start()
        try:
            async for _ in sorted_listing.sorted_pages(pages(count), "time", reverse=False):
                pass
            peaks.append(tracemalloc.get_traced_memory()[1])
        finally:
            tracemalloc.stop()
    assert (peaks[1] - peaks[0]) / 10_000 < 150, peaks
