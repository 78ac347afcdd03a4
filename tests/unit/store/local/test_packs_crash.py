"""A crash at any step of storing, deleting or moving packed chunks is safe, and each safeguard is needed for that.

The method is the same as in `test_files_crash`. Packs and their list of deletions are made so small that each scenario
fills them.
"""

from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from dfs_core.limits import PACKED_BYTES_MAX
from dfs_core.store.local import pack_deletions, packs
from dfs_core.store.local.local_backend import FileChunkStore
from dfs_core.store.local.pack_format import RECORD_BYTES
from dfs_core.store.local.pack_index import PackIndex
from tests.support.crash_disk import RecordingDisk, states_after
from tests.support.crashing_store import CHUNKS, HONEY, MILK, TEA, Story, Witness, breaches

RECORD = RECORD_BYTES + len(CHUNKS[TEA])


@pytest.fixture(autouse=True)
def small(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(packs, "PACK_BYTES", 3 * RECORD)
    monkeypatch.setattr(packs, "MOVED_BYTES", 1)
    monkeypatch.setattr(packs, "LONG_STEP_CHUNKS", 0)
    monkeypatch.setattr(pack_deletions, "PREALLOCATED_SLOTS", 2)
    monkeypatch.setattr(FileChunkStore, "compact_soon", lambda store: None)  # the stories do it


async def put_one_after_another(witness: Witness) -> None:
    await witness.put(TEA)
    await witness.put(MILK)


async def put_together(witness: Witness) -> None:
    await witness.put(TEA, MILK)


async def replace_a_damaged_copy(witness: Witness) -> None:
    await witness.store.put(TEA, b"mud", verify=False)
    await witness.put(TEA)


async def delete_one(witness: Witness) -> None:
    await witness.delete(HONEY)


async def delete_and_delete(witness: Witness) -> None:
    """The second deletion is added to the list that the first one has begun."""
    await witness.put(TEA)
    await witness.delete(HONEY)
    await witness.delete(TEA)


async def delete_and_put_again(witness: Witness) -> None:
    await witness.delete(HONEY)
    await witness.put(HONEY)


async def delete_more_than_has_room(witness: Witness) -> None:
    await witness.put(TEA, MILK)
    await witness.delete(TEA)
    await witness.delete(MILK, HONEY)


async def close(witness: Witness) -> None:
    await witness.put(TEA)
    await witness.store.close()


async def move_one(witness: Witness) -> None:
    await witness.put(TEA, MILK)
    await witness.delete(TEA)
    await witness.store.compact()


async def move_one_and_delete_it(witness: Witness) -> None:
    await witness.put(TEA, MILK)
    await witness.delete(TEA)
    await witness.store.compact()
    await witness.delete(MILK)


async def cut_a_pack_off_and_delete_what_was_moved(witness: Witness) -> None:
    await witness.delete(HONEY)
    await witness.put(TEA, MILK, HONEY)  # a full pack
    await witness.delete(TEA)
    for _ in range(3):  # the old pack of HONEY goes, this one is chosen, HONEY is moved
        await witness.store.compact_step()
    await witness.delete(HONEY)


STORIES: list[Story] = [put_one_after_another, put_together, replace_a_damaged_copy, delete_one, delete_and_put_again]
STORIES += [delete_more_than_has_room, close, move_one, move_one_and_delete_it]
STORIES += [cut_a_pack_off_and_delete_what_was_moved]


@pytest.mark.slow
@pytest.mark.parametrize("story", STORIES, ids=lambda story: story.__name__)
async def test_a_crash_at_any_step_breaks_no_promise(tmp_path, story):
    assert await breaches(tmp_path, story, RecordingDisk(), PACKED_BYTES_MAX) == []


async def test_a_crash_while_writing_the_first_pack_of_an_older_data_dir_is_safe(tmp_path):
    assert await breaches(tmp_path, put_together, RecordingDisk(), PACKED_BYTES_MAX, before_bytes=-1) == []


async def move_what_is_old(witness: Witness) -> None:
    await witness.store.put(TEA, CHUNKS[TEA])  # not promised yet
    for _ in range(2):
        await witness.store.compact_step()


async def test_relaxed_durability_never_risks_an_old_chunk(tmp_path, monkeypatch):
    monkeypatch.setattr(packs, "_GARBAGE", -1)  # the oldest pack is moved, though nothing in it is deleted
    disk = RecordingDisk()
    assert await breaches(tmp_path, move_what_is_old, disk, PACKED_BYTES_MAX, durability="relaxed") == []
    assert any(step.kind == "unlink" and Path(step.path).parent.name == "packs" for step in disk.steps)


class NoFileSync(RecordingDisk):
    """Syncs no file whose name ends so."""

    def __init__(self, ending: str = "", folder: str = "packs") -> None:
        super().__init__()
        self._ending, self._folder = ending, folder

    def fsync(self, file: int) -> None:
        path = Path(self._open[file])
        if path.parent.name != self._folder or path.name.endswith("deleted") != (self._ending == "deleted"):
            super().fsync(file)


class NoFolderSync(RecordingDisk):
    def __init__(self, name: str) -> None:
        super().__init__()
        self._name = name

    def fsync_directory(self, path: str) -> None:
        if Path(path).name != self._name:
            super().fsync_directory(path)


class NoSyncOfCuts(RecordingDisk):
    """A pack that was cut off is not synced; those that were written are."""

    _cut = ""

    def truncate(self, path: str, size: int) -> None:
        super().truncate(path, size)
        self._cut = path

    def fsync(self, file: int) -> None:
        if self._open[file] != self._cut:
            super().fsync(file)


class NoSyncOfEnds(RecordingDisk):
    """The folder is not synced after a file was deleted."""

    _deleted = False

    def unlink(self, path: str) -> None:
        super().unlink(path)
        self._deleted = True

    def fsync_directory(self, path: str) -> None:
        if not self._deleted:
            super().fsync_directory(path)
        self._deleted = False


def nothing_twice(index: PackIndex) -> Iterator[bytes]:
    yield from ()


ABLATIONS: list[tuple[str, Callable[[], RecordingDisk], tuple[Any, str, Any] | None, Story, str]] = [
    ("the sync of a pack", NoFileSync, None, put_together, "answered and is None"),
    ("the sync of the name of a pack", lambda: NoFolderSync("packs"), None, put_together, "answered and is None"),
    ("the sync of a deletion", lambda: NoFileSync("deleted"), None, delete_and_delete, "was deleted and is back"),
    (
        "the sync of a new list of deletions",
        lambda: NoFileSync("deleted", "tmp"),
        None,
        delete_more_than_has_room,
        "was deleted and is back",
    ),
    (
        "the sync of a pack that was cut off",
        NoSyncOfCuts,
        None,
        cut_a_pack_off_and_delete_what_was_moved,
        "was deleted and is back",
    ),
    ("the sync after an empty pack was deleted", NoSyncOfEnds, None, move_one_and_delete_it, "was deleted and is back"),
    (
        "the check of what was written last",
        RecordingDisk,
        (packs, "_is_complete", lambda *_: True),
        put_one_after_another,
        "is a part",
    ),
    (
        "deleting the old copies of chunks that were being moved",
        RecordingDisk,
        (PackIndex, "duplicates", nothing_twice),
        move_one,
        "are counted",
    ),
]


@pytest.mark.parametrize(("what", "disk", "patch", "story", "breach"), ABLATIONS, ids=[what for what, *_ in ABLATIONS])
@pytest.mark.ablation
async def test_without_each_safeguard_some_crash_breaks_a_promise(
    tmp_path, monkeypatch, what, disk, patch, story, breach
):
    if patch is not None:
        monkeypatch.setattr(*patch)
    found = await breaches(tmp_path, story, disk(), PACKED_BYTES_MAX, enough=breach)
    assert any(breach in each for each in found), f"a crash should need {what}; found {found}"


async def test_chunks_found_after_a_crash_are_synced_before_they_count(tmp_path):
    """A killed process may have written and not synced. The kernel still has the bytes; a power cut would take them."""
    root = tmp_path / "disk"
    root.mkdir()
    killed = RecordingDisk()
    store = await FileChunkStore.open(root, disk=killed)
    await store.put(TEA, CHUNKS[TEA])
    assert killed.steps[-1].kind == "sync"
    restarted = RecordingDisk()
    again = await FileChunkStore.open(root, disk=restarted)
    assert await again.has(TEA)
    (pack,) = (path for path in (root / "packs").iterdir() if not path.suffix and path.name != "deleted")
    for tree in states_after(root, {}, [*killed.steps[:-1], *restarted.steps]):
        assert tree[str(pack)] == pack.read_bytes()
