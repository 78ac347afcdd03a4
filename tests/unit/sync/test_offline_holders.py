"""A file whose content is only on an offline node holds up no other file, also where a plan depends on that content."""

import os
import sqlite3
from contextlib import closing, suppress
from random import Random
from unittest.mock import MagicMock

import pytest

from dfs_core.client.tree import root_of
from dfs_core.errors import NotEnoughCopies
from dfs_core.limits import MIB
from dfs_core.sync import store
from tests.unit.client.conftest import write

from .test_folder_sync import BOTH, synchronise_key

pytestmark = pytest.mark.slow

LONG_RULES = "".join(f"private {number}\n" for number in range(1000))  # too long to be stored in the catalog
PACKED_REFS = "".join(f"{number:040x} refs/tags/{number}\n" for number in range(1, 200))


def write_stored_files(folder):
    write(folder / "film", Random(0).randbytes(MIB + 1))
    write(folder / "project/.dfsignore", LONG_RULES)
    for name, text in {"HEAD": "ref: refs/heads/main\n", "refs/heads/main": f"{1:040x}\n", "objects/a": "a"}.items():
        write(folder / "repository/.git" / name, text)
    write(folder / "repository/.git/packed-refs", PACKED_REFS)
    with closing(sqlite3.connect(folder / "notes.db")) as database, database:
        database.execute("CREATE TABLE note AS SELECT 'text' AS text")


def change_files(folder):
    """Make changes that can only be judged with the stored contents."""
    write(folder / "cut", (folder / "film").read_bytes() + b"credits")
    write(folder / "project/.dfsignore", "restored\n")
    os.utime(folder / "project/.dfsignore", (1e9, 1e9))
    write(folder / "project/private 1", "private")
    write(folder / "repository/.git/packed-refs", PACKED_REFS.replace("tags", "heads"))
    (folder / "notes.db").unlink()
    write(folder / "notes.db-journal", "")
    write(folder / "letter", "letter")


async def by_sync(client, folder):
    await synchronise_key(client, folder, BOTH, "k", delete=True)


async def by_put(client, folder):
    await store.store_roots(client, root_of(folder, key="k", recursive=True), MagicMock())


@pytest.mark.parametrize("run", [by_sync, by_put])
async def test_the_other_files_are_stored(own_world, folder, run):
    world, client = own_world, own_world.client
    vault = await world.join("vault")
    write_stored_files(folder)
    await run(client, folder)
    for name, size in (("small", 9000), ("as small", 9000), ("large", MIB + 2)):
        await client.store(f"k/new and {name}", Random(name).randbytes(size))
    world.chunks[world.node.node_id].chunks.clear()
    await world.end(vault)
    change_files(folder)

    with suppress(NotEnoughCopies):  # only files that need no chunks can be stored now
        await run(client, folder)

    assert await client.retrieve("k/letter") == b"letter"
    assert "k/project/private 1" not in [entry.key async for entry in client.keys("k/")]
