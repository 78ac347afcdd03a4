"""A file writer and reader on top of `chunk_world`, with a real catalog and a fake log that commits immediately."""

import asyncio
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, create_autospec

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.query import CatalogReader
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.encoding.commands import AnyCommand, Condemn, FoundCluster, Outcome, Refer, encode_batch, encode_command
from dfs_core.encoding.control_messages import FileStored
from dfs_core.encoding.peer_messages import MemberRecord
from dfs_core.errors import DfsError
from dfs_core.limits import CHUNK_BYTES_MIN
from dfs_core.model.consensus.raft_types import COMMAND, Configuration, LogEntry
from dfs_core.model.ids import Address, ClusterId, NodeId, VersionId
from dfs_core.replication.files.client_memory import ByteSource
from dfs_core.replication.files.copy_durability import AddedCopies
from dfs_core.replication.files.reader import FileReader
from dfs_core.replication.files.version_operations import FileCopier, KeyRemover
from dfs_core.replication.files.writer import BytesSource, FileWriter, Leftovers, WriteRequest
from tests.support.context import context

from .chunk_world import World

CLUSTER = ClusterId(b"c" * 16)


class OneVoiceLog:
    """A fake log that applies proposals immediately, records the commands, and can be made to fail."""

    def __init__(self, applier: Applier) -> None:
        self._applier = applier
        self.commands: list[AnyCommand] = []
        self.entries = 0
        self.failure: DfsError | None = None
        self.leads = True
        self.configuration = Configuration.of([bytes([number]) * 32 for number in range(3)])

    async def propose(self, command: AnyCommand) -> Outcome:
        if self.failure is not None:
            raise self.failure
        self.commands.append(command)
        self.entries += 1
        return self.apply(command)

    def apply(self, *commands: AnyCommand, elapsed_ms: int = 0) -> Outcome:
        """An entry that another node has written."""
        data = encode_batch(elapsed_ms, [encode_command(command) for command in commands])
        return self._applier.apply([LogEntry(self._applier.applied_index + 1, 1, COMMAND, data)])[-1].outcome

    async def propose_all(self, commands: Sequence[AnyCommand]) -> list[Outcome]:
        outcomes = [await self.propose(command) for command in commands]
        self.entries -= len(commands) - 1  # a real log puts them into one
        return outcomes


class Files:
    """A writer, a reader and their dependencies."""

    def __init__(self, folder: Path, world: World | None = None, chunk_bytes: int = CHUNK_BYTES_MIN) -> None:
        self.world = world or World()
        self.applier = Applier(folder / "catalog.sqlite")
        self.log = OneVoiceLog(self.applier)
        self.catalog = CatalogReader(folder / "catalog.sqlite")
        self.secrets = ClusterSecrets.generate(os.urandom)
        self.context = context(node=self.world.me, cluster=CLUSTER, consensus=self.log, catalog=self.catalog)
        self.leftovers = create_autospec(Leftovers, instance=True)
        self.writer = FileWriter(
            self.context,
            secrets=lambda: self.secrets,
            chunks=self.world.chunks,
            durable_copies=lambda copies: self.world.layout.durable_copies(copies),
            chunk_bytes=lambda: chunk_bytes,
            leftovers=self.leftovers,
        )
        self.reader = FileReader(
            cluster=CLUSTER,
            secrets=lambda: self.secrets,
            chunks=self.world.chunks.fetcher,
            catalog=self.catalog,
            fetch_many=self.world.chunks.fetcher.fetch_many,
        )
        self.told: list[tuple[int, frozenset[NodeId], int]] = []  # the progress reports of uploads
        self.copier = FileCopier(
            admit=AsyncMock(),
            reader=self.reader,
            writer=self.writer,
            added_copies=AddedCopies(self.writer, AsyncMock()),
        )
        self.remover = KeyRemover(self.context, self.writer)

    async def found(self) -> None:
        founder = MemberRecord(self.world.me.digest, b"cert", "full", "", 1 << 40, "joined", [])
        await self.log.propose(FoundCluster(b"f" * 16, CLUSTER.digest, founder, 3, CHUNK_BYTES_MIN))
        self.log.commands.clear()

    async def store(self, key: str, data: bytes, *, size: int | None = None, min_copies: int = 0) -> FileStored:
        size = len(data) if size is None else size
        return await self.upload(BytesSource(data), size, key=key, min_copies=min_copies)

    async def upload(self, source: ByteSource, size: int = -1, *, key: str = "key", **more: Any) -> FileStored:
        """Store the content of `source`. `size` is the size that the client announces, or -1 if unknown."""
        request = WriteRequest(key, VersionId(os.urandom(16)), size, 1, 0o644, **more)
        return await self.writer.store(request, source, lambda *moved: self.told.append(moved))

    async def settle(self) -> None:
        """Wait for the copies that uploads leave to the background."""
        while self.writer.background:
            await asyncio.gather(*self.writer.background)
            await asyncio.sleep(0)  # `gather` may not yield for tasks that are done, and their callbacks remove them

    async def retrieve(self, key: str, start: int = 0, end: int | None = None, version: int = 0) -> bytes:
        opened = await self.reader.find(key, version, stale=False)
        return b"".join([bytes(part) async for part in self.reader.stream(opened, start, end)])

    def condemn(self, *addresses: Address) -> int:
        """Condemn these chunks in the log and return the index of the deletion record. No holder has seen it yet."""
        named = sorted(addresses)
        command = Condemn(os.urandom(16), b"".join(each.digest for each in named), [1] * len(named))
        return self.log.apply(command).revision

    def refers(self) -> list[Refer]:
        return [command for command in self.log.commands if isinstance(command, Refer)]

    async def close(self) -> None:
        await self.writer.close()
        await self.world.chunks.close()
        self.catalog.close()
        self.applier.close()
