"""`ls -t`, `-S` and `-r` sort a long listing in packed runs."""

import re
import tracemalloc
from datetime import datetime

import pytest

from dfs_core.cli import sorted_listing
from dfs_core.cli.key_patterns import Item
from dfs_core.client import KeyEntry


def item(number):
    key = f"photos/{number:06}"
    return Item(key, KeyEntry(key, number, number % 7, number % 11, 0, 0, 0)) if number % 13 else Item(f"{key}/")


async def pages(count):
    for start in range(0, count, 50):
        yield [item(number) for number in range(start, start + 50)]


RANKS = {
    "name": lambda one: 0,
    "size": lambda one: (1, -one.entry.size) if one.entry else (0,),
    "time": lambda one: (1, -one.entry.mtime_ns, -one.entry.version) if one.entry else (0,),
}


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize("order", RANKS)
async def test_the_order_holds_across_runs(monkeypatch, order, reverse):
    monkeypatch.setattr(sorted_listing, "RUN_ITEMS", 300)
    listed = [one async for page in sorted_listing.sorted_pages(pages(700), order, reverse=reverse) for one in page]
    assert listed == sorted(map(item, range(700)), key=RANKS[order])[:: -1 if reverse else 1]


async def test_lists_show_a_files_own_time_and_histories_that_of_the_change(own_world):
    for key, year in (("b", 2023), ("old", 1969), ("c", 2020)):
        await own_world.client.store(key, b"x", mtime_ns=int(datetime(year, 6, 1).timestamp()) * 10**9)
    await own_world.client.move("old", "a")

    async def years(*command: str) -> list[int]:
        return [*map(int, re.findall(r"(\d{4})-\d\d-", (await own_world.run(*command))[1]))]

    assert await years("ls", "-lt") == [2023, 2020, 1969]
    assert await years("ls", "--folders") == [1969, 2023, 2020]
    await own_world.client.remove("b")
    for command in (["history"], ["history", "a"], ["ls", "--deleted"]):
        assert min(await years(*command)) > 2023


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
