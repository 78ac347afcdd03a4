"""Clients of a simulated cluster: each asks random nodes for random things, and writes down what it is told."""

import asyncio
from collections.abc import Sequence
from contextlib import aclosing
from dataclasses import dataclass, field
from random import Random

from dfs_core.encoding.control_messages import FileStored
from dfs_core.errors import DfsError, FileChanged, KeyNotFound, NoMajority, NotEnoughCopies, NotFound, Refused
from dfs_core.limits import CHUNK_BYTES_MIN
from dfs_core.model.ids import VersionId
from dfs_core.replication.files.batch_writer import NewFile, write_batch
from dfs_core.replication.files.reader import OpenVersion
from dfs_core.replication.files.version_operations import FileCopier, KeyRemover
from dfs_core.replication.files.writer import BytesSource, UploadRequest
from dfs_core.server.full_node import FullParts
from tests.simulation.cluster import NodeDied, SimCluster, SimNode

OPEN, DONE, VOID = "open", "done", "void"


@dataclass(eq=False)
class Attempt:
    """One try to change a key. `content` None: to remove it."""

    key: str
    content: bytes | None
    version_id: bytes
    began: int
    ended: int = 0
    fate: str = OPEN
    version: int = 0
    why: str = ""
    purged: bool | None = False  # None: it may be

    def __repr__(self) -> str:
        what = "remove" if self.content is None else f"{len(self.content)} bytes"
        return f"{self.key}: {what}, version {self.version}, {self.fate} {self.began}–{self.ended} {self.why}"


@dataclass
class History:
    """All attempts, and what reads have shown. Raises AssertionError where an answer contradicts it."""

    attempts: list[Attempt] = field(default_factory=list)
    moment: int = 0
    _by_id: dict[bytes, Attempt] = field(default_factory=dict)
    _seen: dict[str, list[tuple[int, int]]] = field(default_factory=dict)  # key → (moment, version)

    def now(self) -> int:
        """A moment later than all before."""
        self.moment += 1
        return self.moment

    def begin(self, key: str, content: bytes | None, version_id: bytes) -> Attempt:
        attempt = Attempt(key, content, version_id, self.now())
        self.attempts.append(attempt)
        self._by_id[version_id] = attempt
        return attempt

    def end(self, attempt: Attempt, fate: str, version: int = 0, why: str = "") -> None:
        """The client is told what became of it; `version` 0 where it is not told."""
        assert attempt.fate in (OPEN, fate), f"{attempt} is told twice, otherwise: {fate}"
        assert attempt.fate != DONE or not version or attempt.version == version, f"{attempt} is version {version} too"
        attempt.fate, attempt.ended, attempt.why = fate, attempt.ended or self.now(), why
        if fate == DONE and version:
            attempt.version = version
            self._seen.setdefault(attempt.key, []).append((attempt.ended, version))

    def least(self, key: str, began: int) -> int:
        """The newest version of `key` that anybody had been told of before the moment `began`; 0: none."""
        return max((version for moment, version in self._seen.get(key, ()) if moment < began), default=0)

    def check_found(self, key: str, began: int, version: int, version_id: bytes, *, stale: bool) -> Attempt:
        """A read that began at `began` shows this version of `key`. Returns the attempt that made it."""
        attempt = self._by_id.get(version_id)
        assert attempt is not None, f"{key} version {version} was stored by nobody"
        assert attempt.key == key and attempt.content is not None, f"{key} version {version} shows {attempt}"
        assert attempt.fate != VOID, f"a store that was void is there: {attempt}"
        assert attempt.version in (0, version), f"{attempt} is shown as version {version}"
        if not stale:
            least = self.least(key, began)
            assert version >= least, f"{key} shows version {version} after version {least} was told"
            self._seen.setdefault(key, []).append((self.now(), version))
        return attempt

    def check_missing(self, key: str, began: int, *, stale: bool) -> None:
        """A read that began at `began` shows no `key`: somebody must have removed what was there."""
        least = 0 if stale else self.least(key, began)
        if not least:
            return
        maker = next((each for each in self.attempts if each.key == key and each.version == least), None)
        for other in self.attempts:
            if other.key == key and other.content is None and other.fate != VOID:
                over_before = other.fate == DONE and maker is not None and other.ended < maker.began
                if not over_before:
                    return
        raise AssertionError(f"{key} is missing after version {least} was told, and nobody removed it")

    def of(self, fate: str) -> list[Attempt]:
        return [attempt for attempt in self.attempts if attempt.fate == fate]


KEYS = tuple(f"{folder}/{name}" for folder in ("a", "b") for name in "12345")
GROUP_BYTES = 3 * CHUNK_BYTES_MIN  # of files that are stored together, unless one is larger
ANSWER_WITHIN_S = 90.0  # whatever happens: a commit's timeout, a send's, a settling's, with room
SIZES = (0, 40, 4096, 5000, CHUNK_BYTES_MIN, CHUNK_BYTES_MIN + 1, 3 * CHUNK_BYTES_MIN, 260_000)


FAILS = 0.15  # of the stores: the file was changed while it was read


async def _refuse(_: bytes) -> None:
    raise FileChanged("it was changed while it was read")


class SimClient:
    """One client. `work` goes on until `stopping` is set."""

    def __init__(self, name: str, cluster: SimCluster, history: History, random: Random, contents: list[bytes]) -> None:
        """`contents` are shared by all clients, so that the same one is stored by several."""
        self.name, self._cluster, self._history, self._random = name, cluster, history, random
        self._contents = contents
        self._churned = 0
        self.stopping = False

    async def work(self) -> None:
        """Ask, think, ask again. AssertionError: an answer contradicts what was told before, or none came."""
        kinds = (self.store, self.store_group, self.retrieve, self.list_keys)
        kinds += (self.remove, self.copy, self.churn, self.need_room)
        while not self.stopping:
            place = self._random.choice(self._cluster.full_nodes)
            work = self._random.choices(kinds, (5, 2, 5, 2, 1, 2, 3, 3))[0]
            try:
                async with asyncio.timeout(ANSWER_WITHIN_S):
                    await work(place)
            except TimeoutError:
                raise AssertionError(f"{work.__name__} through node {place.number} had no answer") from None
            except NodeDied:
                self._note("died")
            await asyncio.sleep(self._random.expovariate(6.0))

    # -- changes

    async def store(self, place: SimNode) -> None:
        await self._store(place, self._random.choice(KEYS))

    async def need_room(self, place: SimNode) -> None:
        """Have deleted at once what failed stores have left, of which others may store the same content."""
        place.ready.full.aborted_uploads.hurry()

    async def churn(self, place: SimNode) -> None:
        """Store a key that nobody else has, and purge it with all that it refers to."""
        self._churned += 1
        attempt = await self._store(place, f"churn/{self.name}/{self._churned}")
        if attempt.fate != DONE:
            return
        full = place.ready.full
        remover = KeyRemover(full.context, full.writer)
        attempt.purged = None
        try:
            await self._cluster.ask(place, remover.remove([attempt.key], purge=True))
        except (NoMajority, Refused):
            attempt.purged = False
        except DfsError:
            pass
        else:
            attempt.purged = True
        self._note(f"purge {attempt}")

    async def store_group(self, place: SimNode) -> None:
        """Store several keys with one request, as `store -r` does; also one of them twice."""
        writer = place.ready.full.writer
        attempts, files = [], []
        room = GROUP_BYTES
        for key in self._random.choices(KEYS, k=self._random.randint(1, 5)):
            content = self._content()
            room -= len(content)
            if files and room < 0:
                break
            version_id = VersionId(self._random.randbytes(VersionId.size))
            request = UploadRequest(key, version_id, len(content), 0, 0o644)
            attempts.append(self._history.begin(key, content, version_id.digest))
            files.append(NewFile(request, memoryview(bytearray(content)), lambda *_: None))
        results: Sequence[FileStored | Exception]
        try:
            results = await self._cluster.ask(place, write_batch(writer, files))
        except (DfsError, NodeDied) as error:
            results = [error] * len(files)
        for attempt, result in zip(attempts, results, strict=True):
            if isinstance(result, FileStored):
                self._history.end(attempt, DONE, result.version)
            else:
                await self._failed(attempt, result)
            self._note(f"store together {attempt}")

    async def _store(self, place: SimNode, key: str) -> Attempt:
        content = self._content()
        version_id = VersionId(self._random.randbytes(VersionId.size))
        size = len(content) if self._random.random() < 0.8 else -1
        confirm = _refuse if self._random.random() < FAILS else None
        request = UploadRequest(key, version_id, size, 0, 0o644, confirm=confirm)
        full = place.ready.full
        attempt = self._history.begin(key, content, version_id.digest)
        try:
            stored = await self._cluster.ask(place, full.writer.store(request, BytesSource(content), lambda *_: None))
        except (DfsError, NodeDied) as error:
            await self._failed(attempt, error)
        else:
            self._history.end(attempt, DONE, stored.version)
        self._note(f"store {attempt}")
        return attempt

    def _content(self) -> bytes:
        """New bytes, or some that were stored before."""
        if self._random.random() < 0.3:
            return self._random.choice(self._contents)
        content = self._random.randbytes(self._random.choice(SIZES))
        self._contents.append(content)
        return content

    async def copy(self, place: SimNode) -> None:
        source, target = self._random.sample(KEYS, 2)
        move = self._random.random() < 0.4
        version_id = VersionId(self._random.randbytes(VersionId.size))
        began = self._history.now()
        full = place.ready.full
        try:
            opened = await self._cluster.ask(place, full.lookup.find_for_change(source))
        except (KeyNotFound, NoMajority):
            return
        origin = self._history.check_found(source, began, opened.version.number, opened.version.version_id, stale=False)
        attempt = self._history.begin(target, origin.content, version_id.digest)
        # No id of its own: its fate is the new version's.
        removal = self._history.begin(source, None, b"moved" + version_id.digest) if move else None
        copier = FileCopier(reader=full.reader, writer=full.writer)
        try:
            stored = await self._cluster.ask(place, copier.copy(opened, target, version_id, move=move))
        except (DfsError, NodeDied) as error:
            await self._failed(attempt, error)
        else:
            self._history.end(attempt, DONE, stored.version)
        if removal is not None and attempt.fate in (DONE, VOID):
            self._history.end(removal, attempt.fate)
        self._note(f"copy {attempt}")

    async def _failed(self, attempt: Attempt, error: Exception) -> None:
        """Some errors say that nothing was stored; after the others a patient client has it settled."""
        if isinstance(error, NotEnoughCopies | NoMajority | Refused | FileChanged):
            self._history.end(attempt, VOID, why=repr(error))
        elif self._random.random() < 0.6:
            await self.settle(attempt)

    async def settle(self, attempt: Attempt) -> bool:
        """Ask any node for the attempt's fate. False: it could not tell."""
        place = self._random.choice(self._cluster.full_nodes)
        try:
            settling = place.ready.full.consensus.settle(attempt.version_id, self._random.randbytes(VersionId.size))
            outcome = await self._cluster.ask(place, settling)
        except (DfsError, NodeDied):
            return False
        if outcome.reason:
            self._history.end(attempt, VOID, why=f"settled: {outcome.reason}")
        else:
            self._history.end(attempt, DONE, outcome.version)
        return True

    async def remove(self, place: SimNode) -> None:
        key, full = self._random.choice(KEYS), place.ready.full
        remover = KeyRemover(full.context, full.writer)
        attempt = self._history.begin(key, None, self._random.randbytes(16))
        try:
            removed, _ = await self._cluster.ask(place, remover.remove([key]))
        except (NoMajority, Refused) as error:
            self._history.end(attempt, VOID, why=repr(error))
        except DfsError:
            pass
        else:
            self._history.end(attempt, DONE if removed else VOID)
        self._note(f"remove {attempt}")

    # -- reads

    async def retrieve(self, place: SimNode) -> None:
        key, began, full = self._random.choice(KEYS), self._history.now(), place.ready.full
        try:
            opened = await self._cluster.ask(place, full.lookup.find(key))
        except KeyNotFound:
            # An error does not say whether it is stale: only a read of a list does.
            self._note(f"no {key}")
            return
        version = opened.version
        attempt = self._history.check_found(key, began, version.number, version.version_id, stale=opened.stale)
        try:
            content = await self._cluster.ask(place, read_whole(full, opened))
        except DfsError as error:
            assert not isinstance(error, NotFound), f"{attempt}: {error}"
            self._note(f"unreadable {key}")
            return
        assert content == attempt.content, f"{attempt} is read as {len(content)} other bytes"
        self._note(f"read {attempt}")

    async def list_keys(self, place: SimNode) -> None:
        full, began = place.ready.full, self._history.now()
        fresh = await self._cluster.ask(place, full.consensus.catch_up())
        listed = await self._cluster.ask(place, asyncio.to_thread(full.catalog.list))
        for version in listed:
            self._history.check_found(version.key, began, version.number, version.version_id, stale=not fresh)
        for key in sorted(set(KEYS) - {version.key for version in listed}):
            self._history.check_missing(key, began, stale=not fresh)
        self._note(f"list {fresh} {len(listed)}")

    def _note(self, text: str) -> None:
        self._cluster.loop.note(f"{self.name} {text}")


async def read_whole(full: FullParts, opened: OpenVersion) -> bytes:
    async with aclosing(full.reader.stream(opened, 0, None)) as parts:
        return b"".join([bytes(part) async for part in parts])
