"""A client of the node that all tests of a file share."""

import os
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import AsyncMock, MagicMock, patch

import msgspec
import pytest
import pytest_asyncio

from dfs_core.client import Client, IfExists, Root, retrieve_folder, store_roots
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.tree import STAT_CACHE_NAME, STATE_DIR, Walked, needs_entry, walk
from dfs_core.encoding.control_messages import FileFollows, SmallFile
from dfs_core.model.history.file_version import stored_mode
from dfs_core.sync.plan import ignore_file_saves
from dfs_core.sync.store import recording_directories
from dfs_core.transport.fd_passing import PassedFiles
from tests.world import own_world, world, world_of_file

__all__ = ("own_world", "world", "world_of_file")


@pytest.fixture(autouse=True)
def own_record(tmp_path_factory, monkeypatch):
    """Give each test its own client state databases."""
    home = tmp_path_factory.mktemp("home")
    monkeypatch.setenv("DFS_HOME", str(home))
    return home / STATE_DIR / STAT_CACHE_NAME


@pytest.fixture
def folder(tmp_path):
    """An empty directory."""
    (tmp_path / "tree").mkdir()
    return tmp_path / "tree"


_ticks = iter(range(1_600_000_000, 2**31))


def write(path, data=b"content", *, when_ns=0):
    """Write a file with a distinct mtime, since real files are rarely written twice within one clock tick."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(data if isinstance(data, bytes) else data.encode())
    when_ns = when_ns or next(_ticks) * 10**9 + 5
    os.utime(path, ns=(when_ns, when_ns))
    return path


def fill(folder, *names):
    """Files that contain their names."""
    for name in names:
        write(folder / name, name)


class Watcher:
    """Records the notifications about uploaded, downloaded and synced files."""

    def __init__(self) -> None:
        self.done = []  # keys, or steps of `sync`
        self.same: list[str] = []
        self.came = []
        self.problems = []
        self.notes: list[str] = []
        self.bytes = 0

    def stored(self, found, outcome):
        self.done.append(outcome.key)

    def unchanged(self, found, entry):
        self.same.append(entry.key)

    def retrieved(self, outcome):
        self.came.append(outcome)

    def restored(self, outcome):
        self.done.append(outcome.key)

    def synced(self, done, sent):
        self.done.append(done)

    def failed(self, problem):
        self.problems.append(problem)

    def noted(self, path: str, text: str) -> None:
        self.notes.append(text)

    def begins(self, total: int, files: int) -> None: ...

    def moved(self, count: int) -> None:
        self.bytes += count

    @property
    def acts(self) -> list[str]:
        return sorted(f"{one.act} {one.key.partition('k/')[2]}" for one in self.done)


async def store_all(world, folder):
    """`store -r` to the key prefix `k`."""
    await store_roots(world.client, Root(str(folder), world.key("k"), folder=True), watcher := Watcher())
    return watcher


async def retrieve_all(world, folder, if_exists=IfExists.FAIL):
    """`retrieve -r` of the key prefix `k`."""
    watcher = Watcher()
    await retrieve_folder(world.client, world.key("k"), folder, watcher, if_exists=if_exists, keep_same=True)
    return watcher


async def store_singly(world, folder, *, leaves_base=False):
    """Store each changed file by itself and remove nothing, like `store -r` up to 0.10.0."""
    stored = {entry.key: entry.mtime_ns async for entry in world.client.keys(world.key("k/"))}
    async with recording_directories(world.client, Watcher(), [str(folder)] * leaves_base) as watcher:
        for found in walk(Root(str(folder), world.key("k"), folder=True), Walked(folders=True)):
            is_file, facts = not is_folder_key(found.key), found.facts
            if stored.get(found.key) != facts.st_mtime_ns if is_file else needs_entry(found):
                data, mode = Path(found.path).read_bytes() if is_file else b"", stored_mode(facts.st_mode)
                watcher.stored(found, await world.client.store(found.key, data, mtime_ns=facts.st_mtime_ns, mode=mode))


def refusing(code: int) -> MagicMock:
    """A call that the system refuses with this error."""
    return MagicMock(side_effect=OSError(code, os.strerror(code)))


def on_disk(folder):
    """Each file below `folder`, with its content."""
    return {str(path.relative_to(folder)): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


both_ways = pytest.mark.parametrize("client", [True, False], ids=["lent", "sent"], indirect=True)
"""Once with a node that takes open files, and once with one that is sent their bytes."""


@pytest_asyncio.fixture(loop_scope="module")
async def client(world, request):
    """A client whose node has no keys."""
    await world.use_large_chunks()
    takes_files = getattr(request, "param", True)
    with nullcontext() if takes_files else patch.object(PassedFiles, "receive", AsyncMock()):
        async with await Client.connect(world.control) as client:
            yield client
    await world.empty()


@pytest.fixture
def put(client):
    """`await put(key, data)` stores a version as it is given."""

    async def put(key, data, *, mtime_ns=0, mode=0):
        await client.store(key, data, mtime_ns=mtime_ns, mode=mode)
        return (await client.stat(key)).entry

    return put


async def names(client: Client) -> list[str]:
    return [entry.key async for entry in client.keys("")]


def damage(world):
    """Make downloads fail the hash check."""
    replace = msgspec.structs.replace
    world.changes[FileFollows] = lambda reply: replace(reply, entry=replace(reply.entry, hash="ab" * 32))


def at_second(world, kind, act):
    """Do something before the second request of this type is answered."""

    async def wait_for_it() -> None:
        world.meanwhile[kind] = act

    world.meanwhile[kind] = wait_for_it


async def put_all(client, files, *, mtime_ns=0, mode=0):
    made = [SmallFile(key, os.urandom(16), mtime_ns, mode, data) for key, data in files.items()]
    for start in range(0, len(made), 512):
        assert not [one for one in await client.store_files(made[start : start + 512]) if isinstance(one, Exception)]


@pytest.fixture(autouse=True)
def ignore_files_rest_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let a sync use a changed ignore file without waiting for an editor to finish."""
    monkeypatch.setattr(ignore_file_saves, "REST_S", 0.0)
    monkeypatch.setattr(ignore_file_saves, "EMPTY_REST_S", 0.0)
