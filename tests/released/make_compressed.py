"""Create compressed.tar.xz: a node of release 0.10.0 with compressed chunks and deltas, after a clean shutdown.

    python -m tests.released.make_compressed

It contains what feature level 9 introduced: frames, deltas against compressed and plain bases, and a base whose own
version is gone. This script runs the current version. Never run it again once 0.10.0 is released.
"""

import asyncio
import tempfile
from pathlib import Path

from dfs_core.client import Client, FileVersion
from dfs_core.limits import CHUNK_BYTES_MIN as CHUNK
from dfs_core.local import LocalCluster
from tests.support.contents import inserted, noise, text

from .make_buckets import BASE_PORT, pack
from .make_renamed import copy

TEXT, NOISE, PURGED = text(2 * CHUNK + 9000), noise(40_000), text(40_000, 1)
FILES = {  # the versions of each key, oldest first, with their numbers of bases
    "text": [(TEXT, 0), (inserted(TEXT, 10, text(6000, 2)), 2), (TEXT[:-1], 2)],
    "noise": [(NOISE, 0), (inserted(NOISE, 20_000), 1)],
    "without its first version": [(inserted(PURGED, 100), 1)],
}
COMPOSED = ("composed", FILES["noise"][-1][0] + FILES["text"][-1][0])


async def make(directory: Path) -> None:
    cluster = LocalCluster(directory / "home" / "local")
    await cluster.up(1, base_port=BASE_PORT)
    try:
        async with await Client.connect(cluster.node("n1").control) as client:
            await client.change_setting("chunk_bytes", CHUNK)
            await client.change_setting("grace_ms", 0)
            first = await client.store("without its first version", PURGED)
            stored = {key: await client.store(key, content) for key in FILES for content, _ in FILES[key]}
            await client.compose(COMPOSED[0], [FileVersion(key, stored[key].version) for key in ("noise", "text")])
            await client.forget(first.key, first.version)
            await client.collect()
    finally:
        await cluster.down()
    copy(directory / "home", directory / "kept" / "compressed")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory(prefix="dfs-") as name:
        asyncio.run(make(Path(name)))
        pack(Path(name) / "kept", Path(__file__).with_name("compressed.tar.xz"))
