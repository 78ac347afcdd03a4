"""A vault's directory with known files, and the means to run the reader on a copy of it and to change that copy."""

import os
import shutil
import stat
from dataclasses import dataclass
from pathlib import Path
from unittest.mock import patch

import msgpack

from dfs_core.crypto.recovery import RecoverySheet, open_root, seal_root
from dfs_core.model.ids import Address
from dfs_core.replication.workers import snapshot_base
from tests.support.chunks_on_disk import chunks_on_disk
from tests.support.contents import inserted, noise, text
from tests.support.virtual_time import advance, advance_until
from tests.world import CHUNK, World

MTIME_NS = 1_234_567_890_123_456_789
MODES = {"private/notes": 0o400, "private/‛folder": stat.S_IFDIR | 0o500, "empty/‛folder": stat.S_IFDIR | 0o750}
MODES |= {"link": stat.S_IFLNK | 0o777, "docs/photo": 0o4755}
FIRST = {
    "docs/photo": noise(2 * CHUNK + 7, 1),
    "docs/report": noise(CHUNK + 5, 2),
    "docs/text": text(3 * CHUNK),
    "docs2": b"beside the folder",
    "draft": noise(5000, 3),
    "edited": noise(CHUNK, 4),
    "link": b"docs//photo",
    "log": b"before the rotation",
    "nothing": b"",
    "private/notes": b"secret",
    "purged": b"must stay purged",
    "removed": b"only in the first snapshot",
}
CHANGED = {
    "docs/report": noise(CHUNK + 5, 5),
    "edited": inserted(FIRST["edited"], 100),
    "log": noise(5000, 6),
    "purged": noise(5000, 7),
    "recent": noise(5000, 8),
}
RENAMED = {"final": noise(5000, 9), "log.1": FIRST["log"]}
FILES = {key: content for key, content in (FIRST | CHANGED | RENAMED).items() if key not in ("draft", "removed")}


@dataclass
class StoredCluster:
    """`roots` has the addresses of a whole snapshot with FIRST, and of a segment with FILES."""

    vault: Path
    sheet: RecoverySheet
    roots: list[str]
    chunks: dict[str, list[str]]  # of the current versions, by key

    def copy(self, place: Path) -> "StoredCluster":
        shutil.copytree(self.vault, place, ignore=shutil.ignore_patterns("*.sock", "held.sqlite*"))
        return StoredCluster(place, self.sheet, self.roots, self.chunks)

    def root(self, number: int) -> dict:
        sealed = chunks_on_disk(self.vault)[self.roots[number - 1]].read_bytes()
        return msgpack.unpackb(open_root(sealed, secrets=self.sheet.secrets, cluster=self.sheet.cluster, number=number))

    def add_chunk(self, sealed: bytes) -> str:
        address = str(Address.of(sealed))
        path = self.vault / "chunks" / address[:3] / address
        path.parent.mkdir(exist_ok=True)
        path.write_bytes(sealed)
        return address

    def add_root(self, root: dict, number: int = 3, later: int = 1000, secrets=None) -> str:
        """Store a root whose log index is higher by `later`."""
        plain, secrets = msgpack.packb(root | {"taken_at": root["taken_at"] + later}), secrets or self.sheet.secrets
        sealing = {"secrets": secrets, "epoch": secrets.current, "cluster": self.sheet.cluster}
        return self.add_chunk(seal_root(plain, **sealing, number=number))

    def flip(self, address: str, at: int = 100) -> None:
        chunk = chunks_on_disk(self.vault)[address]
        data = bytearray(chunk.read_bytes())
        data[at] ^= 4
        chunk.write_bytes(data)

    def unpack(self) -> None:
        """Turn the packs into chunk files, as they are in a bucket."""
        for chunk in chunks_on_disk(self.vault).values():
            self.add_chunk(chunk.read_bytes())
        shutil.rmtree(self.vault / "packs")

    def lose(self, address: str) -> None:
        if (self.vault / "packs").exists():
            self.unpack()
        chunks_on_disk(self.vault)[address].unlink()


async def take_snapshot(world: World) -> str:
    """Take a snapshot, wait until the vault has it with all files, and return the address of its root."""
    catalog = world.node.full.catalog
    await advance(10)
    await world.client.take_snapshot()
    kept = catalog.snapshots()[-1]
    await advance_until(lambda: kept.number in [each.number for each in catalog.receipts().values()])
    return kept.root.hex()


async def stored_cluster(place: Path) -> StoredCluster:
    async with World.running(place) as world:
        client, catalog = world.client, world.node.full.catalog

        async def store(files: dict[str, bytes]) -> None:
            for key, content in files.items():
                await client.store(key, content, mode=MODES.get(key, 0), mtime_ns=MTIME_NS)

        world.resume("resync", "rebalance")
        world.on_disk.add("n2")
        await world.join("vault")
        await world.join("witness")
        await store(FIRST | {"private/‛folder": b"", "empty/‛folder": b"", "‛uploads/bucket~1/00001": b"part"})
        roots = [await take_snapshot(world)]
        await client.remove("removed")
        await client.remove("purged", purge=True)
        await client.move("log", "log.1")
        await store({"recent": b"an earlier version in the same segment", "draft": RENAMED["final"]})
        await client.move("draft", "final")
        await store(CHANGED)
        with patch.object(snapshot_base, "WHOLE_BELOW_BYTES", 0):
            roots.append(await take_snapshot(world))
        chunks = {key: [each.hex() for each, _ in catalog.chunks_of(catalog.current(key).version_id)] for key in FILES}
        return StoredCluster(place / "n2", RecoverySheet.parse(world.founded.recovery_sheet), roots, chunks)


def files_in(top: Path) -> dict[str, bytes]:
    """Return the content of each file and the text of each symlink."""
    paths = (path for path in top.rglob("*") if path.is_symlink() or path.is_file())
    return {str(it.relative_to(top)): read_link(it) if it.is_symlink() else it.read_bytes() for it in paths}


def read_link(path: Path) -> bytes:
    return os.readlink(bytes(path))  # noqa: PTH115  # a Path would change the text
