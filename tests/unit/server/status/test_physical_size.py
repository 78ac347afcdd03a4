"""The logical size, the physical size and the saving in `status`, `du` and `copies`."""

import json
import os
from unittest.mock import patch

from dfs_core.encoding.space_messages import DataSize
from dfs_core.limits import SEAL_OVERHEAD_BYTES
from dfs_core.server.status import data_size
from tests.support.virtual_time import advance_until
from tests.world import CHUNK

SEALED = CHUNK + SEAL_OVERHEAD_BYTES


async def du(world, *arguments) -> dict[str, tuple[int, ...]]:
    _, shown = await world.run("du", "--json", *arguments)
    rows = map(json.loads, shown.splitlines())
    return {row["folder"]: tuple(row[name] for name in row if name.endswith("bytes")) for row in rows}


async def test_shared_chunks_count_once_in_each_folder_and_once_in_the_cluster(own_world):
    client, shared = own_world.client, os.urandom(2 * CHUNK)
    for key in ("a/1", "a/deep/2", "b/3", "top"):
        await client.store(key, shared)
    await client.store("b/small", os.urandom(CHUNK))
    await client.store("b/small", b"x" * 100)
    await client.move("top", "renamed")

    assert await du(own_world, "--depth", "2") == {
        "": (8 * CHUNK + 100, 2 * SEALED + 100, 8 * CHUNK - 2 * SEALED),
        "a/": (4 * CHUNK, 2 * SEALED, 4 * CHUNK - 2 * SEALED),
        "a/deep/": (2 * CHUNK, 2 * SEALED, 0),
        "b/": (2 * CHUNK + 100, 2 * SEALED + 100, 0),
    }
    assert (await client.copies("a")).folders[0].actual_bytes == 2 * SEALED
    assert (await client.copies("a")).folders[0].disk_bytes == 2 * SEALED
    assert (await client.status()).data == DataSize(9 * CHUNK + 100, 3 * SEALED + 100, 9 * CHUNK - 3 * SEALED)
    assert "physical, 66% saved" in (await own_world.run("status"))[1]

    with patch.object(data_size, "AT_ONCE_VERSIONS_MAX", 0):  # a large catalog is measured in the background
        await client.store("more", b"y" * 50)
        await advance_until(client.status, lambda status: status.data.physical_bytes == 3 * SEALED + 150)


async def test_small_files_use_the_disks_of_full_nodes_only(own_world):
    await own_world.join("vault")
    await own_world.client.store("notes/small", os.urandom(3000))
    (folder,) = (await own_world.client.copies("notes")).folders
    assert (folder.possible_copies, folder.disk_bytes, folder.actual_bytes) == (2, 3000, 3000)


async def test_compressed_chunks_and_the_bases_of_deltas_count_with_their_stored_size(own_world):
    client, text = own_world.client, os.urandom(2 * CHUNK).hex().encode()
    await client.store("text/log", text)
    await client.store("text/log", text[:100] + b"changed" + text[107:])
    await client.free(["versions"])
    addresses = {chunk.address for chunk in (await client.stat("text/log", chunk_list=True)).chunks}
    held = own_world.chunks[own_world.node.node_id].chunks
    stored = sum(len(chunk) for address, chunk in held.items() if str(address) in addresses)
    assert len(addresses) > len(text) // CHUNK, "a base remains"
    assert stored < 0.7 * len(text)

    sizes = (len(text), stored, len(text) - stored)
    assert (await client.status()).data == DataSize(*sizes)
    assert await du(own_world, "text") == {"text/": sizes}
    (folder,) = (await client.copies("text")).folders
    assert (folder.disk_bytes, folder.actual_bytes) == (stored, stored)
