"""What a mount keeps: its private cache on disk, and its listings after a purge."""

import os
import random
import tempfile

from dfs_core.client import KeyEntry
from dfs_core.mount import disk_cache
from dfs_core.mount.pages import END, PRESENT, VERSIONS, Page, PageTable, Place, Version
from dfs_core.mount.private_cache import PrivateCache

LIMIT = 100_000


async def test_a_private_cache_has_the_newest_values_within_its_limit(tmp_path, monkeypatch):
    path = tmp_path / "cache"
    monkeypatch.setattr(tempfile, "TemporaryFile", lambda **_: path.open("w+b"))
    monkeypatch.setattr(disk_cache, "BACKLOG_BYTES_MAX", 0)  # so that `put` waits
    cache, dice, values = PrivateCache(tmp_path, LIMIT), random.Random(1), {}
    for _ in range(100):
        name = str(dice.randrange(30))
        values.pop(name, None)
        values[name] = dice.randbytes(dice.choice([0, 10, 4096, 20_000]))
        await cache.put([(name, values[name]), ("too large", bytes(LIMIT))])
        found = await cache.get([*values])
        assert all(each in (None, value) for each, value in zip(found, values.values(), strict=True))
        assert found[-3:] == [*values.values()][-3:]
    assert path.stat().st_size <= LIMIT
    path.write_bytes(os.urandom(LIMIT))
    assert await cache.get([name]) == [None]
    await cache.close()


def test_a_purged_file_leaves_the_pages_that_a_mount_uses_without_a_connection():
    table, places = PageTable(), [Place("f/", PRESENT), Place("f/", 5)]
    version = Version("f/a", 1, 1, 0, 0, 1)
    for place in (*places, Place("f/a", VERSIONS)):
        table.add(Page(place, "", END, {"a": version, "b": version}))
    table.note_change(KeyEntry("f/a", 0, 0, 0, 0, 0, 0, removed=True))
    assert [[*table.covering(place, "a").items] for place in places] == [["b"], ["b"]]
    assert table.covering(Place("f/a", VERSIONS), "a") is None
