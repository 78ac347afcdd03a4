"""One machine of `events.py` with its own folder in the cluster, and the laws that concern it alone.

Twins get the same files, actions and events. Only the sizes of their files differ, so that no twin repairs a lost
chunk of another, and no folder looks like a renamed copy of another.
"""

import contextlib
from collections.abc import AsyncIterator, Callable, Collection, Iterable
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

import msgspec

from dfs_core.client.filename_key_mapping import original_name
from dfs_core.client.operations.folder_transfer import transfer_folder
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import DfsError
from dfs_core.limits import INLINE_BYTES_MAX
from dfs_core.sync.service import renamed_folder
from dfs_core.sync.service.config import NodeTarget, SyncedFolder, load_folders
from dfs_core.sync.service.state import Question
from tests.soak.sync_model.computer import Computer
from tests.soak.sync_model.ledger import Ledger
from tests.soak.sync_model.trees import Item, read_tree
from tests.soak.sync_model.user import User
from tests.world import World

Files = dict[str, bytes]  # the token of each file, by its path in the folder


class Outcome(NamedTuple):
    """All that must be equal among twins. Conflict copies appear without their time."""

    disk: list[tuple[str, bytes]]
    stored: list[tuple[str, bytes]]
    questions: list[tuple[str, int]]
    failed_files: int


class _AtSnapshot(NamedTuple):
    folder: str
    banned: set[bytes]
    agreed: dict[bytes, int]
    held: Files


class Twin:
    """A computer with its user, the owner's actions in its folder, and the record of what may happen to its files."""

    def __init__(self, world: World, name: str, number: int, seed: int, reach: NodeTarget) -> None:
        self.name, self._world, self._padding = name, world, number + 1
        self.area, self._outside = world.key(name), world.key(f"{name} outside")  # a limit includes only the first
        self.is_limited = False
        self.folder = f"{self.area}/k"  # where the owner has put the files, which the machine may not have followed
        home, options = world.place / "machines" / name, {"key": f"{name}/k", "reach": reach}
        self.computer = Computer(world, home, Random(seed), umask=0o022, is_exfat=False, **options)
        self._ledger = Ledger()
        self._user = User(self.computer, self._ledger, Random(seed), home)
        self._tokens: dict[str, bytes] = {}  # by the hash of the content
        self.disk: Files = {}  # this and `stored` are as `look` last saw them
        self.stored: Files = {}
        self.versions: list[KeyEntry] = []  # all that the cluster has of this twin's files, under any name
        self._current: dict[str, KeyEntry] = {}
        self._looked_at: object = None  # without a new entry in the log, the cluster need not be read again
        self._had: set[bytes] = set()  # on the disk at the last check or action
        self._erased: set[bytes] = set()  # purged or expired, so that the machine may delete them
        self._banned: set[bytes] = set()  # those of them that must never be stored again
        self._unsynced: set[bytes] = set()  # the machine has them under a name or version that the cluster has not
        self._agreed: dict[bytes, int] = {}  # the version that both sides last had
        self._held: Files = {}  # the files that the waiting question is about
        self._renamed: Files = {}  # the files on the disk when a waiting question about a rename was first asked
        self._at_snapshot = _AtSnapshot(self.folder, set(), {}, {})

    def __str__(self) -> str:
        state = self.computer.state()
        recent = [f"{one.act} {one.name}" for one in reversed(state.recent[:8])]
        lines = [f"disk {self.disk}", f"{self.folder} {self.stored}", f"{state.state} {state.problem}, after {recent}"]
        lines += [*state.problems, *(question.text for question in state.questions)]
        return "\n".join(f"{self.name}: {line}" for line in lines)

    @property
    def entry(self) -> SyncedFolder:
        return load_folders(self.computer.service.place)[0]

    @property
    def questions(self) -> tuple[Question, ...]:
        return self.computer.state().questions

    @property
    def asks_about_rename(self) -> bool:
        return any(question.renamed_to for question in self.questions)

    def configure(self, **changes: Any) -> None:
        self.computer.service.change(lambda all_: all_.__setitem__(0, msgspec.structs.replace(all_[0], **changes)))

    # -- both sides

    def _read_disk(self) -> Files:
        tree = read_tree(self.computer.folder)
        files = {name: item for name, item in tree.items() if item.tokens and not name.endswith(".dfs-partial")}
        self._tokens |= {item.hash: min(item.tokens) for item in files.values() if item.hash not in self._tokens}
        return {name: min(item.tokens) for name, item in files.items()}

    async def look(self) -> None:
        """Read the disk, and all versions in the cluster."""
        self.disk = self._read_disk()
        moment = self._world.node.full.consensus.applied_index, self._world.node, self.folder
        if moment != self._looked_at:
            self._looked_at = moment
            await self._read_cluster()

    async def _read_cluster(self) -> None:
        client, self.versions = self._world.client, []
        current = (await client.page_keys(self.area, hashes=True)).entries
        removed = (await client.page_keys(self.area, removed=True)).entries
        for key in sorted({entry.key for entry in (*current, *removed)}):
            history = (await client.page_history(key, hashes=True)).entries
            self.versions += (entry for entry in history if not entry.removed)
        prefix = f"{self.folder}/"
        self._current = {one.key.removeprefix(prefix): one for one in current if one.key.startswith(prefix)}
        self.stored = {name: self.token_of(entry) for name, entry in self._current.items()}

    def token_of(self, entry: KeyEntry) -> bytes:
        assert entry.hash in self._tokens, f"own changes: {entry.key} has a content that nobody wrote"
        return self._tokens[entry.hash]

    async def _is_readable(self, versions: Iterable[KeyEntry]) -> bool:
        for entry in versions:
            with contextlib.suppress(DfsError):
                await self._world.client.retrieve(entry.key, version=entry.version)
                return True
        return False

    async def _can_read(self, token: bytes) -> bool:
        return await self._is_readable(entry for entry in self.versions if self.token_of(entry) == token)

    def _release(self, names: Iterable[str]) -> None:
        """Note that somebody has changed these files, so that the question need no longer be about them."""
        for name in names:
            self._held.pop(name, None)
            self._at_snapshot.held.pop(name, None)

    def _permit(self, tokens: set[bytes]) -> None:
        """Note that the user wants these contents stored, even if they were purged."""
        self._banned -= tokens
        self._at_snapshot.banned.difference_update(tokens)

    def _padding_bytes(self, *, has_chunk: bool) -> int:
        return self._padding + INLINE_BYTES_MAX * has_chunk

    # -- the machine's user

    def _act(self, action: Callable[[], object]) -> None:
        before = self._read_disk()
        self._user.act(action)
        after = self._read_disk()
        self._release(name for name in {*before, *after} if before.get(name) != after.get(name))
        changed = {token for name, token in after.items() if before.get(name) != token}
        self._had = (self._had - set(before.values())) | set(after.values())
        self._unsynced |= changed
        self._permit(changed)

    def write(self, name: str, *, has_chunk: bool) -> None:
        self._act(lambda: self._user.write(name, self._padding_bytes(has_chunk=has_chunk)))

    def delete(self, names: Collection[str]) -> None:
        for name in names:
            self._act((self.computer.folder / name).unlink)

    def rename(self, name: str, other: str) -> None:
        (self.computer.folder / other).parent.mkdir(exist_ok=True)
        self._act(lambda: (self.computer.folder / name).rename(self.computer.folder / other))

    async def answer(self, act: str) -> None:
        """Follow a rename, or else answer with `act`."""
        if self.asks_about_rename:
            target = self.questions[0].renamed_to
            await self._allow(self.folder)
            await renamed_folder.follow(self.entry, target, self.computer.service.place)
            self.configure()
        else:
            if act == "keep":
                self._permit(set(self.disk.values()))
            self.computer.service.wish(act)
        self._release([*self._held])
        self._renamed = {}

    # -- the cluster's owner

    async def _allow(self, folder: str) -> None:
        """Add a folder to the limit, before something happens in it that the twins could otherwise not all see."""
        if self.is_limited and folder.startswith(self._outside):
            await self._world.client.add_operator_folders(self.name, folder)

    async def store(self, name: str, *, has_chunk: bool) -> None:
        token = self._ledger.new_token()
        data = token + b"." * self._padding_bytes(has_chunk=has_chunk)
        self._tokens[Item(0, data).hash] = token
        self._release([name])
        await self._world.client.store(f"{self.folder}/{name}", data)

    async def remove(self, names: Collection[str], *, purge: bool) -> None:
        """Remove or purge these files, or without `names` the whole folder."""
        self._release(self.stored.keys() & (names or self.stored))
        keys = [f"{self.folder}/{name}" for name in names] or [self.folder]
        async with self.erasing():
            await self._world.client.remove(keys, prefix=not names, purge=purge)

    async def move(self, name: str, other: str) -> None:
        """Rename a file, or without `other` move it out of the folder."""
        self._release([name, other])
        await self._allow(self.folder)
        target = f"{self.folder}/{other}" if other else f"{self._outside}/{self.stored[name].decode()}"
        await self._world.client.move(f"{self.folder}/{name}", target)

    async def rename_folder(self, name: str, *, leaves_limit: bool) -> None:
        client, old = self._world.client, self.folder
        self.folder = f"{self._outside if leaves_limit else self.area}/{name}"
        async with transfer_folder(client, old, self.folder, move=True):
            for entry in (await client.page_keys(f"{old}/", folders=True)).entries:
                await client.move(entry.key, self.folder + entry.key.removeprefix(old))
        self._release(self.stored)

    @contextlib.asynccontextmanager
    async def erasing(self) -> AsyncIterator[None]:
        """Note the contents whose last versions are purged or expire within the block."""
        await self._allow(self.folder)
        before = self.versions
        yield
        await self.look()
        numbers = {entry.version for entry in self.versions}
        erased = {*map(self.token_of, before)} - {self.token_of(one) for one in before if one.version in numbers}
        self._erased |= erased
        self._banned |= erased - self._unsynced

    def chunk_is_lost(self, token: bytes) -> None:
        self._release([name for name, held in self._held.items() if held == token])

    def snapshot_is_taken(self) -> None:
        self._at_snapshot = _AtSnapshot(self.folder, set(self._banned), dict(self._agreed), dict(self._held))

    async def cluster_is_restored(self) -> None:
        """Forget what happened after the snapshot. The machine may store again what the cluster has lost."""
        then = self._at_snapshot
        self._banned &= then.banned
        self._unsynced |= {token for token, version in self._agreed.items() if then.agreed.get(token) != version}
        self._held = dict(self._held.items() & then.held.items())
        self._renamed = self._renamed if self.folder == then.folder else {}
        self.folder = then.folder
        await self._allow(self.entry.key)  # the snapshot may lack this right

    # -- laws

    async def check_safety(self) -> None:
        """Check the laws that hold at each moment, against the last `look`."""
        in_cluster, on_disk = {*map(self.token_of, self.versions)}, set(self.disk.values())
        back = sorted(in_cluster & self._banned)
        assert not back, f"resurrection: {self.name} has stored {back} again, which was purged or has expired"
        self._erased -= in_cluster
        lost = [token for token in sorted(self._had - on_disk - self._erased) if not await self._can_read(token)]
        assert not lost, f"loss: {self.name} has deleted {lost}, which the cluster has lost"
        self._had = on_disk
        for name in self._held if self.folder == self.entry.key else ():
            is_waiting = (name in self.disk) != (name in self.stored)
            assert is_waiting, f"question: {self.name} has decided about {name} without an answer"

    async def unfinished(self) -> str:
        """Return the law that the machine must still fulfil before it may rest, or "" if there is none."""
        state = self.computer.state()
        if state.state not in ("same", "waits", "trouble") or state.problem:
            return f"convergence: {self.name} is {state.state} {state.problem}"
        if self.asks_about_rename:  # that question is about all files
            return ""
        if not self.computer.has_answered():
            return f"convergence: {self.name} has not carried out its user's request"
        is_still_renamed = 2 * len(self._renamed.items() & self.stored.items()) > len(self._renamed)
        if is_still_renamed or (self._held and not state.questions):
            return f"question: {self.name} no longer asks, although nobody has answered"
        if self.folder != self.entry.key:  # too few files were moved for a rename, so they have just left the folder
            self.folder = self.entry.key
            await self.look()
        different = await self._different()
        deleted = [name for name in different if (name in self.disk) != (name in self.stored)]
        if different != deleted or len(deleted) > sum(question.count for question in state.questions):
            return f"{'held up' if state.questions else 'convergence'}: {self.name} does not sync {different}"
        return ""

    async def _different(self) -> list[str]:
        """Return the files in which the sides differ, except where the cluster has lost the content to compare with."""
        names = []
        for name in sorted({*self.disk, *self.stored}):
            if self.disk.get(name) == self.stored.get(name):
                continue
            if name in self.stored:
                is_lost = not await self._is_readable([self._current[name]])
            else:  # the last copy of a removed file stays, and is reported
                is_lost = self.computer.state().failed_files and not await self._can_read(self.disk[name])
            if not is_lost:
                names.append(name)
        return names

    async def rests(self) -> None:
        """Note the state in which the machine has come to rest."""
        if self.asks_about_rename:
            self._renamed = self._renamed or self.disk
        else:
            self._renamed = {}
            self._held = {name: self.disk.get(name) or self.stored[name] for name in await self._different()}
            same = {name: token for name, token in self.disk.items() if self.stored.get(name) == token}
            self._agreed |= {token: self._current[name].version for name, token in same.items()}
            self._unsynced -= set(same.values())

    def outcome(self) -> Outcome:
        state = self.computer.state()
        questions = [("rename" if one.renamed_to else "deletion", one.count) for one in state.questions]
        return Outcome(_comparable(self.disk), _comparable(self.stored), questions, state.failed_files)


def is_conflict_copy(name: str) -> bool:
    return bool(original_name(Path(name).name))


def _comparable(files: Files) -> list[tuple[str, bytes]]:
    def plain(name: str) -> str:
        original = original_name(Path(name).name)
        return f"{Path(name).with_name(original)} (conflict)" if original else name

    return sorted((plain(name), token) for name, token in files.items())
