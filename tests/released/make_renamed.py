"""Create renamed.tar.xz: the home directory that release 0.9.0 leaves after a clean shutdown.

    python -m tests.released.make_renamed

It contains what 0.9.0 introduced: the history of a renamed file (feature level 8), version numbers that were skipped
because all data directories were restored from copies (catalog format 9), and a sync base with content hashes.
"""

import asyncio
import tempfile
from pathlib import Path

from dfs_core.client import Client
from dfs_core.local import LocalCluster

from .make_synced import sync_documents
from .program import run_here_or_there
from .recording import BASE_PORT, catalog_format, copy, pack

OLD_NAME, NEW_NAME = "Letters/draft", "Letters/final"
VERSIONS = (b"the first draft", bytes(range(256)) * 100)
CATALOG_FORMAT = 9


async def make(directory: Path, state: str = "renamed") -> None:
    """Create `state` in `directory`/kept. If a cluster exists in `directory`/first, its nodes are used."""
    first, home = LocalCluster(directory / "first"), directory / "home"
    await first.up(3, base_port=BASE_PORT)
    async with await Client.connect(first.node("n1").control) as client:
        for content in VERSIONS:
            await client.store(OLD_NAME, content)
        await client.move(OLD_NAME, NEW_NAME)
    await asyncio.sleep(3)  # each node saves the feature levels of its peers
    await first.down()
    copy(directory / "first", home / "local")
    cluster = LocalCluster(home / "local")
    await cluster.up(3)
    await sync_documents(home)
    await cluster.down()
    assert catalog_format(cluster) == CATALOG_FORMAT
    copy(home, directory / "kept" / state)


def made() -> str:
    with tempfile.TemporaryDirectory(prefix="dfs-") as name:
        asyncio.run(make(Path(name)))
        pack(Path(name) / "kept", Path(__file__).with_name("renamed.tar.xz"))
    return ""


if __name__ == "__main__":
    run_here_or_there("tests.released.make_renamed", made, "0.9.0")
