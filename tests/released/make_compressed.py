"""Create compressed.tar.xz: two home directories that release 0.10.0 leaves after a clean shutdown.

    python -m tests.released.make_compressed

`compressed` contains what feature level 9 (catalog format 10) introduced: frames, deltas against compressed and plain
bases, a base whose own version is gone, access keys with rules, and a version that was stored together with its lock.

`upgraded` is a cluster that 0.9.0 created, so compression is off. 0.10.0 has written the content of renamed.tar.xz to
it (catalog format 9), including a synced folder with the state of its last sync.
"""

import asyncio
import tempfile
from pathlib import Path

from dfs_core.client import Client, FileVersion, KeyStatement, VersionLock
from dfs_core.limits import CHUNK_BYTES_MIN as CHUNK
from dfs_core.local import LocalCluster
from tests.support.contents import inserted, noise, text

from . import make_renamed
from .program import program, run_here_or_there
from .recording import BASE_PORT, catalog_format, copy, pack

TEXT, NOISE, PURGED = text(2 * CHUNK + 9000), noise(40_000), text(40_000, 1)
FILES = {  # the versions of each key, oldest first, with their numbers of bases
    "text": [(TEXT, 0), (inserted(TEXT, 10, text(6000, 2)), 2), (TEXT[:-1], 2)],
    "noise": [(NOISE, 0), (inserted(NOISE, 20_000), 1)],
    "without its first version": [(inserted(PURGED, 100), 1)],
}
COMPOSED = ("composed", FILES["noise"][-1][0] + FILES["text"][-1][0])
ACCESS_KEYS = {
    "drop": {"write_only": True, "bucket": "other"},
    "several": {"buckets": ["other", "third"]},
    "imported": {"policies": [(KeyStatement(True, ("putobject",), ("*",)),)]},
}
LOCKED = "bucket/locked"
CATALOG_FORMAT = 10


async def make_compressed(directory: Path) -> None:
    cluster = LocalCluster(directory / "compressed" / "local")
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
            await client.compose(LOCKED, [FileVersion("noise", stored["noise"].version)], lock=VersionLock(hold=True))
            for name, permissions in ACCESS_KEYS.items():
                await client.create_access(name, key_id=name, secret="secret", **permissions)
    finally:
        await cluster.down()
    assert catalog_format(cluster) == CATALOG_FORMAT
    copy(directory / "compressed", directory / "kept" / "compressed")


async def make_upgraded(directory: Path) -> None:
    old = LocalCluster(directory / "first", environment={"PYTHONPATH": str(program("0.9.0"))})
    try:
        await old.up(3, base_port=BASE_PORT)
    finally:
        await old.down()
    await make_renamed.make(directory, "upgraded")
    (directory / "kept/upgraded/client/synced/runner.program").unlink()  # it has the path of the checkout


def made() -> str:
    with tempfile.TemporaryDirectory(prefix="dfs-") as name:
        asyncio.run(make_compressed(Path(name)))
        asyncio.run(make_upgraded(Path(name)))
        pack(Path(name) / "kept", Path(__file__).with_name("compressed.tar.xz"))
    return ""


if __name__ == "__main__":
    run_here_or_there("tests.released.make_compressed", made, "0.10.0")
