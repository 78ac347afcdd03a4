"""The workload of the cluster simulation, and its consistency checker.

Each `SimClient` sends random requests to random nodes. The shared `History` records every write and checks every read
against the writes that were acknowledged before it.
"""

import asyncio
from collections.abc import Sequence
from contextlib import aclosing
from dataclasses import dataclass, field
from random import Random

from dfs_core.encoding.control_messages import FileStored
from dfs_core.errors import (
    DfsError,
    FileChanged,
    KeyNotFound,
    NoMajority,
    NotEnoughCopies,
    NotFound,
    OutcomeUnknown,
    Refused,
)
from dfs_core.limits import CHUNK_BYTES_MIN
from dfs_core.model.ids import VersionId
from dfs_core.replication.chunks.counted_copies import HOLDER_LEFT
from dfs_core.replication.files.batch_writer import NewFile, write_batch
from dfs_core.replication.files.previous_version import REUSE_BYTES_MIN
from dfs_core.replication.files.reader import OpenVersion
from dfs_core.replication.files.version_operations import KeyRemover
from dfs_core.replication.files.writer import BytesSource, WriteRequest
from dfs_core.server.startup.full_node_parts import FullParts
from tests.soak.simulation.cluster import NodeDied, SimCluster, SimNode
from tests.soak.simulation.contents import edited, new_content

OPEN, DONE, VOID = "open", "done", "void"


@dataclass(eq=False)
class Attempt:
    """One attempt to write a key, or to remove it if `content` is None.

    `status` is OPEN while the outcome is unknown, DONE if the change was committed, and VOID if it never will be.
    `began` and `ended` are logical times from `History.now`.
    """

    key: str
    content: bytes | None
    version_id: bytes
    began: int
    ended: int = 0
    status: str = OPEN
    version: int = 0
    reason: str = ""
    purged: bool | None = False  # None if the outcome of the purge is unknown

    def __repr__(self) -> str:
        what = "remove" if self.content is None else f"{len(self.content)} bytes"
        return f"{self.key}: {what}, version {self.version}, {self.status} {self.began}–{self.ended} {self.reason}"


@dataclass
class History:
    """A record of all write attempts and observed versions. Raises AssertionError if a response contradicts it."""

    attempts: list[Attempt] = field(default_factory=list)
    clock: int = 0
    _by_id: dict[bytes, Attempt] = field(default_factory=dict)
    _seen: dict[str, list[tuple[int, int]]] = field(default_factory=dict)  # key → (logical time, version)

    def now(self) -> int:
        """Advance the logical clock and return its new value."""
        self.clock += 1
        return self.clock

    def begin(self, key: str, content: bytes | None, version_id: bytes) -> Attempt:
        attempt = Attempt(key, content, version_id, self.now())
        self.attempts.append(attempt)
        self._by_id[version_id] = attempt
        return attempt

    def end(self, attempt: Attempt, status: str, version: int = 0, reason: str = "") -> None:
        """Record the outcome that the client received for `attempt`. `version` is 0 if the response had none."""
        assert attempt.status in (OPEN, status), f"{attempt} got a second, different outcome: {status}"
        assert attempt.status != DONE or not version or attempt.version == version, (
            f"{attempt} was also acknowledged as version {version}"
        )
        attempt.status, attempt.ended, attempt.reason = status, attempt.ended or self.now(), reason
        if status == DONE and version:
            attempt.version = version
            self._seen.setdefault(attempt.key, []).append((attempt.ended, version))

    def newest_seen(self, key: str, began: int) -> int:
        """Return the newest version of `key` that any client had seen before the logical time `began`, or 0."""
        return max((version for seen_at, version in self._seen.get(key, ()) if seen_at < began), default=0)

    def check_found(self, key: str, began: int, version: int, version_id: bytes, *, stale: bool) -> Attempt:
        """Check that a read that started at `began` may return this version of `key`. Return the attempt that wrote
        it.
        """
        attempt = self._by_id.get(version_id)
        assert attempt is not None, f"{key} version {version} was not written by any client"
        assert attempt.key == key and attempt.content is not None, f"{key} version {version} shows {attempt}"
        assert attempt.status != VOID, f"a failed upload is visible: {attempt}"
        assert attempt.version in (0, version), f"{attempt} is shown as version {version}"
        if not stale:
            newest = self.newest_seen(key, began)
            assert version >= newest, f"{key} shows version {version} after version {newest} was seen"
            self._seen.setdefault(key, []).append((self.now(), version))
        return attempt

    def check_missing(self, key: str, began: int, *, stale: bool) -> None:
        """Check that a read that started at `began` may miss `key`: a removal must account for any version seen
        before.
        """
        newest = 0 if stale else self.newest_seen(key, began)
        if not newest:
            return
        writer = next((each for each in self.attempts if each.key == key and each.version == newest), None)
        for other in self.attempts:
            if other.key == key and other.content is None and other.status != VOID:
                ended_before = other.status == DONE and writer is not None and other.ended < writer.began
                if not ended_before:
                    return
        raise AssertionError(f"{key} is missing after version {newest} was seen, but no client removed it")

    def editable(self) -> dict[str, bytes]:
        """Return the last acknowledged content of each key, if it is large enough to be a base for deltas."""
        latest = {attempt.key: attempt.content for attempt in self.with_status(DONE)}
        return {key: content for key, content in latest.items() if content and len(content) >= REUSE_BYTES_MIN}

    def with_status(self, status: str) -> list[Attempt]:
        return [attempt for attempt in self.attempts if attempt.status == status]


KEYS = tuple(f"{folder}/{name}" for folder in ("a", "b") for name in "12345")
BATCH_BYTES = 3 * CHUNK_BYTES_MIN  # limit for a batch of files, unless its first file is larger
RESPONSE_TIMEOUT_S = 90.0  # under any faults: the timeouts of a commit, a send and a settle, plus a margin
SIZES = (0, 40, 4096, 5000, CHUNK_BYTES_MIN, CHUNK_BYTES_MIN + 1, 3 * CHUNK_BYTES_MIN, 260_000)


EDIT_PROBABILITY = 0.8  # share of the uploads to a key with a large file that store an edited copy of it
ABORT_PROBABILITY = 0.15  # share of uploads that fail because the file changed while it was read


async def _refuse(_: bytes) -> None:
    raise FileChanged("it was changed while it was read")


class SimClient:
    """A simulated client that sends random requests to random full nodes and checks the responses."""

    def __init__(self, name: str, cluster: SimCluster, history: History, random: Random, contents: list[bytes]) -> None:
        """`contents` is shared by all clients, so that several of them store the same bytes."""
        self.name, self._cluster, self._history, self._random = name, cluster, history, random
        self._contents = contents
        self._churned = 0
        self.stopping = False

    async def work(self) -> None:
        """Send random requests, with short pauses, until `stopping` is set.

        Raises AssertionError if a response contradicts the history or does not arrive in time.
        """
        kinds = (self.store, self.store_batch, self.retrieve, self.list_keys)
        kinds += (self.remove, self.copy, self.churn, self.reclaim_space)
        while not self.stopping:
            node = self._random.choice(self._cluster.full_nodes)
            work = self._random.choices(kinds, (5, 2, 5, 2, 1, 2, 3, 3))[0]
            try:
                async with asyncio.timeout(RESPONSE_TIMEOUT_S):
                    await work(node)
            except TimeoutError:
                raise AssertionError(f"{work.__name__} through node {node.number} got no response") from None
            except NodeDied:
                self._note("died")
            await asyncio.sleep(self._random.expovariate(6.0))

    # -- writes

    async def store(self, node: SimNode) -> None:
        await self._store(node, self._key_to_store())

    def _key_to_store(self) -> str:
        """Return a random key, preferring those whose file can be edited."""
        editable = self._history.editable()
        return self._random.choices(KEYS, [8 if key in editable else 1 for key in KEYS])[0]

    async def reclaim_space(self, node: SimNode) -> None:
        """Make `node` delete the chunks of aborted uploads now, although other uploads may have the same content."""
        await self._cluster.ask(node, node.ready.full.gc.make_room(node.node_id))

    async def churn(self, node: SimNode) -> None:
        """Store a key that no other client uses, then purge it, so that its chunks become garbage.

        Some files are first edited and copied to a shared key. After the purge, only the copy refers to their bases.
        """
        self._churned += 1
        attempt = await self._store(node, f"churn/{self.name}/{self._churned}")
        if attempt.status != DONE:
            return
        versions = [attempt]
        if attempt.key in self._history.editable() and self._random.random() < 0.6:
            versions.append(await self._store(node, attempt.key))
            await self._copy(node, attempt.key, self._random.choice(KEYS), move=False)
        if all(each.status != OPEN for each in versions):  # an open upload could bring the key back
            await self._purge(node, versions)

    async def _purge(self, node: SimNode, versions: Sequence[Attempt]) -> None:
        full, purged = node.ready.full, None
        remover = KeyRemover(full.context, full.writer)
        try:
            await self._cluster.ask(node, remover.remove([versions[0].key], purge=True))
        except (NoMajority, Refused):
            purged = False
        except DfsError:
            pass
        else:
            purged = True
        finally:
            for attempt in versions:
                attempt.purged = purged
        self._note(f"purge {versions}")

    async def store_batch(self, node: SimNode) -> None:
        """Store several keys in one batch, as `store -r` does. A key may occur more than once."""
        writer = node.ready.full.writer
        attempts, files = [], []
        remaining = BATCH_BYTES
        for _ in range(self._random.randint(1, 5)):
            key = self._key_to_store()
            content = self._content(key)
            remaining -= len(content)
            if files and remaining < 0:
                break
            version_id = VersionId(self._random.randbytes(VersionId.size))
            request = WriteRequest(key, version_id, len(content), 0, 0o644)
            attempts.append(self._history.begin(key, content, version_id.digest))
            files.append(NewFile(request, memoryview(bytearray(content)), lambda *_: None))
        results: Sequence[FileStored | Exception]
        try:
            results = await self._cluster.ask(node, write_batch(writer, files))
        except (DfsError, NodeDied) as error:
            results = [error] * len(files)
        for attempt, result in zip(attempts, results, strict=True):
            if isinstance(result, FileStored):
                self._history.end(attempt, DONE, result.version)
            else:
                await self._failed(attempt, result)
            self._note(f"store together {attempt}")

    async def _store(self, node: SimNode, key: str) -> Attempt:
        content = self._content(key)
        version_id = VersionId(self._random.randbytes(VersionId.size))
        size = len(content) if self._random.random() < 0.8 else -1
        confirm = _refuse if self._random.random() < ABORT_PROBABILITY else None
        request = WriteRequest(key, version_id, size, 0, 0o644, confirm=confirm)
        full = node.ready.full
        attempt = self._history.begin(key, content, version_id.digest)
        try:
            stored = await self._cluster.ask(node, full.writer.store(request, BytesSource(content), lambda *_: None))
        except (DfsError, NodeDied) as error:
            await self._failed(attempt, error)
        else:
            self._history.end(attempt, DONE, stored.version)
        self._note(f"store {attempt}")
        return attempt

    def _content(self, key: str) -> bytes:
        """Return the file in `key`, usually edited, or content that was used before, or new content."""
        previous = self._history.editable().get(key)
        if previous and self._random.random() < EDIT_PROBABILITY:
            content = previous if self._random.random() < 0.1 else edited(self._random, previous)[: max(SIZES)]
        elif self._random.random() < 0.3:
            return self._random.choice(self._contents)
        else:
            content = new_content(self._random, self._random.choice(SIZES))
        self._contents.append(content)
        return content

    async def copy(self, node: SimNode) -> None:
        source, target = self._random.sample(KEYS, 2)
        await self._copy(node, source, target, move=self._random.random() < 0.4)

    async def _copy(self, node: SimNode, source: str, target: str, *, move: bool) -> None:
        version_id = VersionId(self._random.randbytes(VersionId.size))
        began = self._history.now()
        full = node.ready.full
        try:
            opened = await self._cluster.ask(node, full.lookup.find_for_change(source))
        except (KeyNotFound, NoMajority, OutcomeUnknown):
            return
        origin = self._history.check_found(source, began, opened.version.number, opened.version.version_id, stale=False)
        attempt = self._history.begin(target, origin.content, version_id.digest)
        # The removal has no id of its own. It succeeds or fails together with the new version.
        removal = self._history.begin(source, None, b"moved" + version_id.digest) if move else None
        copier = full.copier
        try:
            stored = await self._cluster.ask(node, copier.copy(opened, target, version_id, move=move))
        except (DfsError, NodeDied) as error:
            await self._failed(attempt, error)
        else:
            self._history.end(attempt, DONE, stored.version)
        if removal is not None and attempt.status in (DONE, VOID):
            self._history.end(removal, attempt.status)
        self._note(f"copy {attempt}")

    async def _failed(self, attempt: Attempt, error: Exception) -> None:
        """Record a failed write. If `error` leaves the outcome unknown, usually ask the cluster to settle it."""
        if isinstance(error, Refused) and error.reason == HOLDER_LEFT:
            return  # the version is listed, but was not acknowledged
        if isinstance(error, NotEnoughCopies | NoMajority | Refused | FileChanged):
            self._history.end(attempt, VOID, reason=repr(error))
        elif self._random.random() < 0.6:
            await self.settle(attempt)

    async def settle(self, attempt: Attempt) -> bool:
        """Request the final outcome of `attempt` from a random node and record it. Return False if the request
        fails.
        """
        node = self._random.choice(self._cluster.full_nodes)
        try:
            settling = node.ready.full.consensus.settle(attempt.version_id, self._random.randbytes(VersionId.size))
            outcome = await self._cluster.ask(node, settling)
        except (DfsError, NodeDied):
            return False
        if outcome.reason:
            self._history.end(attempt, VOID, reason=f"settled: {outcome.reason}")
        else:
            self._history.end(attempt, DONE, outcome.version)
        return True

    async def remove(self, node: SimNode) -> None:
        key, full = self._random.choice(KEYS), node.ready.full
        remover = KeyRemover(full.context, full.writer)
        attempt = self._history.begin(key, None, self._random.randbytes(16))
        try:
            removed, _ = await self._cluster.ask(node, remover.remove([key]))
        except (NoMajority, Refused) as error:
            self._history.end(attempt, VOID, reason=repr(error))
        except DfsError:
            pass
        else:
            self._history.end(attempt, DONE if removed else VOID)
        self._note(f"remove {attempt}")

    # -- reads

    async def retrieve(self, node: SimNode) -> None:
        key, began, full = self._random.choice(KEYS), self._history.now(), node.ready.full
        try:
            opened = await self._cluster.ask(node, full.lookup.find(key))
        except KeyNotFound:
            # The error does not show whether the read was stale, so only `list_keys` checks missing keys.
            self._note(f"no {key}")
            return
        version = opened.version
        attempt = self._history.check_found(key, began, version.number, version.version_id, stale=opened.stale)
        assert attempt.content is not None
        start, end = 0, len(attempt.content)
        if end and self._random.random() < 0.3:
            start = self._random.randrange(end)
            end = self._random.randint(start, end)
        try:
            content = await self._cluster.ask(node, read_range(full, opened, start, end))
        except DfsError as error:
            assert not isinstance(error, NotFound), f"{attempt}: {error}"
            self._note(f"unreadable {key}")
            return
        assert content == attempt.content[start:end], f"{attempt}: bytes {start} to {end} are wrong"
        self._note(f"read {attempt}")

    async def list_keys(self, node: SimNode) -> None:
        full, began = node.ready.full, self._history.now()
        fresh = await self._cluster.ask(node, full.consensus.catch_up())
        listed = await self._cluster.ask(node, asyncio.to_thread(full.catalog.list))
        for version in listed:
            self._history.check_found(version.key, began, version.number, version.version_id, stale=not fresh)
        for key in sorted(set(KEYS) - {version.key for version in listed}):
            self._history.check_missing(key, began, stale=not fresh)
        self._note(f"list {fresh} {len(listed)}")

    def _note(self, text: str) -> None:
        self._cluster.loop.note(f"{self.name} {text}")


async def read_range(full: FullParts, opened: OpenVersion, start: int = 0, end: int | None = None) -> bytes:
    async with aclosing(full.reader.stream(opened, start, end)) as parts:
        return b"".join([bytes(part) async for part in parts])
