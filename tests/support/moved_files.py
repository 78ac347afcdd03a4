"""Many files that are moved at once, and the check that each has exactly one name."""

import asyncio
import os

from dfs_core.client import Client, SmallFile


async def store_numbered(client: Client, folder: str, count: int) -> dict[str, bytes]:
    """Store `count` files in `folder`, some of them with a chunk. Return their contents by name."""
    contents = {f"{number:03}": os.urandom(5000 if number % 10 == 1 else 50) for number in range(count)}
    await client.store_files(
        [SmallFile(f"{folder}/{name}", os.urandom(16), 1, 0, data) for name, data in contents.items()]
    )
    return contents


def start_moves(client: Client, names, source: str, target: str) -> list[asyncio.Task]:
    return [asyncio.create_task(client.move(f"{source}/{name}", f"{target}/{name}")) for name in names]


async def folders_of(client: Client, contents: dict[str, bytes], prefix: str = "") -> dict[str, str]:
    """Return the folder of each file by its name. Each must have exactly one key below `prefix`, and its content."""
    entries = [entry async for entry in client.keys(prefix)]
    paths = [entry.key.removeprefix(prefix).split("/") for entry in entries]
    assert sorted(name for _, name in paths) == sorted(contents)
    found = await client.retrieve_files(entries)
    assert [each.content for each in found] == [contents[name] for _, name in paths]
    return {name: folder for folder, name in paths}
