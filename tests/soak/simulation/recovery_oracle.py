"""Decide from the surviving disks which files a recovery owes, and check that it returns or names each of them.

A recovery must return, or name with a way to get it, every file whose chunks and catalog entry are on a machine that it
can reach, except what was removed, purged or given up. The oracle reads every catalog file and every snapshot on these
machines, and takes the order of versions from its own record of the owner's changes. It uses dfs only to decrypt and
decode: never a pointer, receipt, arrival time or version number, and no code that chooses or compares snapshots.
"""

import asyncio
import shutil
from collections.abc import Collection, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from typing import NamedTuple

from dfs_core.catalog.query import CatalogReader
from dfs_core.crypto.recovery import ROOT_MARKER, RecoverySheet, number_of_root
from dfs_core.errors import ChunkNotFound
from dfs_core.model.ids import Address
from dfs_core.replication.files.reader import FileReader
from dfs_core.replication.snapshot_content import open_snapshot_root, unpack_snapshot
from tests.soak.simulation.cluster import SimNode
from tests.soak.simulation.loop import VirtualLoop
from tests.soak.simulation.simulation import SurvivingChunks

SNAPSHOT_NUMBERS = range(1, 1000)


class Change(NamedTuple):
    """A file as the owner has stored it. A removal has no content, and nor has an entry whose chunks are missing."""

    key: str
    content: bytes | None


class _RecordingChunks(SurvivingChunks):
    def __init__(self, machines: Sequence[SimNode]) -> None:
        super().__init__([machine.store.chunks for machine in machines])
        self.fetched: list[bytes] = []

    async def fetch(self, address: Address, *, verify: bool = True) -> bytes:
        data = await super().fetch(address)
        self.fetched.append(address.digest)
        return data


class DiskReader:
    """Lists the files in the catalogs and snapshots on some machines, without their nodes."""

    def __init__(self, folder: Path) -> None:
        self._paths = (folder / f"oracle {number}.sqlite" for number in count())
        self._unpacked: dict[Address, tuple[Path, list[bytes]]] = {}  # by root, with the chunks that this took
        self._contents: dict[bytes, bytes] = {}  # by version id

    def files(self, sheet: RecoverySheet, machines: Sequence[SimNode], *, as_remedy=False) -> set[Change] | None:
        """Return the current files of all catalogs, or None if there is no catalog.

        `as_remedy` reads what the alarm's remedy does: only the catalog files, but with earlier versions.

        The simulation stands still meanwhile, so the disks are those of one moment, and its schedule is not changed.
        """

        def read() -> set[Change] | None:
            with asyncio.Runner(loop_factory=VirtualLoop) as runner:
                return runner.run(self._files(sheet, machines, as_remedy))

        with ThreadPoolExecutor(1) as thread:
            return thread.submit(read).result()

    async def _files(self, sheet: RecoverySheet, machines: Sequence[SimNode], as_remedy: bool) -> set[Change] | None:
        catalogs = [path for machine in machines for path in self._copies_of_catalogs(machine)]
        if not as_remedy:
            catalogs += await self._snapshots(sheet, machines)
        chunks = _RecordingChunks(machines)
        found = {
            file for path in catalogs for file in await self._files_in(path, sheet, chunks, 100 if as_remedy else 1)
        }
        return found if catalogs else None

    def _copies_of_catalogs(self, machine: SimNode) -> Iterator[Path]:
        for path in sorted(machine.data_dir.rglob("catalog*.sqlite")):
            if "tmp" not in path.relative_to(machine.data_dir).parts:
                copy = shutil.copyfile(path, next(self._paths))
                with suppress(FileNotFoundError):
                    shutil.copyfile(f"{path}-wal", f"{copy}-wal")
                yield copy

    async def _snapshots(self, sheet: RecoverySheet, machines: Sequence[SimNode]) -> list[Path]:
        stored = (each for machine in machines for each in machine.store.chunks.items())
        roots = {address: data for address, data in stored if data.startswith(ROOT_MARKER)}
        found = []
        for address, sealed in roots.items():
            chunks = _RecordingChunks(machines)
            if address not in self._unpacked or await chunks.lacking(self._unpacked[address][1]):
                number = number_of_root(sealed, SNAPSHOT_NUMBERS, secrets=sheet.secrets, cluster=sheet.cluster)
                root = open_snapshot_root(sealed, secrets=sheet.secrets, cluster=sheet.cluster, number=number)
                path = next(self._paths)
                try:
                    await unpack_snapshot(root, chunks.fetch, path, cluster=sheet.cluster)
                except ChunkNotFound:
                    continue
                self._unpacked[address] = path, chunks.fetched
            found.append(self._unpacked[address][0])
        return found

    async def _files_in(self, path: Path, sheet: RecoverySheet, chunks: SurvivingChunks, depth: int) -> list[Change]:
        found = []
        with closing(CatalogReader(path)) as catalog:
            reader = FileReader(cluster=sheet.cluster, secrets=lambda: sheet.secrets, chunks=chunks, catalog=catalog)
            rows = (row for key in catalog.names("", "", 1000) for row in catalog.history(key, depth, heads=True))
            for version in (row for row in rows if not row.removed):
                if await chunks.lacking([address for address, _ in catalog.chunks_of(version.version_id)]):
                    found.append(Change(version.key, None))
                    continue
                if version.version_id not in self._contents:
                    parts = reader.stream(await reader.open(version), 0, None)
                    self._contents[version.version_id] = b"".join([bytes(part) async for part in parts])
                found.append(Change(version.key, self._contents[version.version_id]))
        return found


@dataclass
class RecoveryOracle:
    """The owner's changes, and those of them that have survived the last emergency.

    Record a change before it is made, since it may take effect although its command fails.
    """

    disks: DiskReader
    _changes: list[Change] = field(default_factory=list)
    _given_up: set[Change] = field(default_factory=set)
    _surviving: set[Change] = field(default_factory=set)

    def record(self, key: str, content: bytes | None) -> None:
        self._changes.append(Change(key, content))

    def record_free(self) -> None:
        """Record that all versions except the current ones are purged."""
        self._given_up |= set(self._changes).difference({each.key: each for each in self._changes}.values())

    def give_up(self, keys: Collection[str]) -> None:
        """Record that the owner does without the versions of `keys` that the cluster has named so far."""
        self._given_up |= {each for each in self._surviving if each.key in keys}

    def copy(self) -> "RecoveryOracle":
        """Return an oracle that knows of no later change."""
        return RecoveryOracle(self.disks, list(self._changes), set(self._given_up))

    def look_at(self, sheet: RecoverySheet, machines: Sequence[SimNode], *, is_new_emergency: bool = False) -> None:
        """Note the files on `machines`. They stay owed until the next emergency, even if dfs deletes them."""
        found = self.disks.files(sheet, machines) or set()
        self._surviving = found if is_new_emergency else self._surviving | found

    @property
    def has_incomplete_files(self) -> bool:
        """Whether a catalog has listed a file that lacked chunks."""
        return any(each.content is None for each in self._surviving)

    def owed(self) -> dict[str, list[bytes]]:
        """Return the contents that will do for each file: its newest surviving version, and those stored later."""
        found: dict[str, list[bytes]] = {}
        seen: set[Change] = set()  # if a content returns to its key, a catalog may list it from the first time
        for change in self._changes:
            if change.content is None:
                found.pop(change.key, None)
            elif change in self._surviving and change not in self._given_up and change not in seen:
                found[change.key] = [change.content]
            elif change.key in found:
                found[change.key].append(change.content)
            seen.add(change)
        return found

    def unmet(self, sheet: RecoverySheet, machines: Sequence[SimNode], returned: Mapping, named: set) -> list[str]:
        """Return the owed files that are neither among the `returned` ones, nor `named` with a way that works."""
        lacking = {key: contents for key, contents in self.owed().items() if returned.get(key) not in contents}
        offered = self.disks.files(sheet, machines, as_remedy=True) if lacking.keys() & named else set()
        fetched = {key for key, content in offered if key in named and content in lacking.get(key, ())}
        return sorted(lacking.keys() - fetched)
