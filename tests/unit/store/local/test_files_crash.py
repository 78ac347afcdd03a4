"""A crash at any step of storing chunks as files loses no acknowledged chunk and leaves no partial one.

The steps are recorded. For each prefix of them, and each subset that a file system may have lost, the resulting state
is written to disk and opened. Then each safeguard is removed in turn, and some state must break a guarantee; otherwise
either the safeguard or this test would be useless.
"""

from collections.abc import Callable, Sequence
from pathlib import Path

import pytest

from dfs_core.store.local.local_backend import FileChunkStore
from tests.support.crash_disk import RecordingDisk, Step, Tree, states_after
from tests.support.crashing_store import CHUNKS, HONEY, MILK, TEA, Story, Witness, breaches

FILES = -1  # every chunk is a file


async def put_into_a_new_bucket(witness: Witness) -> None:
    await witness.put(TEA)


async def put_two(witness: Witness) -> None:
    await witness.put(TEA)
    await witness.put(MILK)


async def put_what_an_earlier_process_left(witness: Witness) -> None:
    await witness.put(HONEY)


async def replace_a_damaged_copy(witness: Witness) -> None:
    await witness.store.put(TEA, b"mud", verify=False)
    await witness.put(TEA)


async def delete_and_put_again(witness: Witness) -> None:
    await witness.delete(HONEY)
    await witness.put(HONEY)


async def delete_one(witness: Witness) -> None:
    await witness.delete(HONEY)


async def close(witness: Witness) -> None:
    await witness.put(TEA)
    await witness.store.close()


STORIES: list[Story] = [put_into_a_new_bucket, put_two, put_what_an_earlier_process_left, replace_a_damaged_copy]
STORIES += [delete_and_put_again, delete_one, close]


@pytest.mark.slow
@pytest.mark.parametrize("story", STORIES, ids=lambda story: story.__name__)
async def test_a_crash_at_any_step_breaks_no_promise(tmp_path, story):
    assert await breaches(tmp_path, story, RecordingDisk(), FILES) == []


class NoFileSync(RecordingDisk):
    def fsync(self, file: int) -> None:
        """Forgotten."""


class NoFolderSync(RecordingDisk):
    def __init__(self, folder: str) -> None:
        super().__init__()
        self._folder = folder

    def fsync_directory(self, path: str) -> None:
        if Path(path).parent.name != self._folder and Path(path).name != self._folder:
            super().fsync_directory(path)


class WriteInPlace(RecordingDisk):
    """No temporary file: the bytes are written under the chunk's own name."""

    def create(self, path: str) -> int:
        self._name = path
        folder, name = Path(path).parent.parent / "chunks", Path(path).name[:64]
        if Path(path).parent.name != "tmp" or len(name) < 64:
            return super().create(path)
        if not (folder / name[:3]).exists():
            self.ensure_directory(str(folder / name[:3]))
        self._name = str(folder / name[:3] / name)
        return super().create(self._name)

    def rename(self, source: str, target: str) -> None:
        if not Path(source).exists():
            return
        super().rename(source, target)


ABLATIONS: list[tuple[str, Callable[[], RecordingDisk], Story, str]] = [
    ("the sync of a chunk's bytes", NoFileSync, put_into_a_new_bucket, "is a part"),
    (
        "the sync of a bucket's folder",
        lambda: NoFolderSync(str(TEA)[:3]),
        put_into_a_new_bucket,
        "answered and is None",
    ),
    (
        "the sync of the folder of buckets",
        lambda: NoFolderSync("chunks"),
        put_into_a_new_bucket,
        "answered and is None",
    ),
    ("the sync after a delete", lambda: NoFolderSync(str(HONEY)[:3]), delete_one, "was deleted and is back"),
    ("writing under a temporary name", WriteInPlace, put_into_a_new_bucket, "is a part"),
]


@pytest.mark.parametrize(("what", "disk", "story", "breach"), ABLATIONS, ids=[what for what, *_ in ABLATIONS])
@pytest.mark.ablation
async def test_without_each_safeguard_some_crash_breaks_a_promise(tmp_path, what, disk, story, breach):
    found = await breaches(tmp_path, story, disk(), FILES, enough=breach)
    assert any(breach in each for each in found), f"a crash should need {what}; found {found}"


async def test_an_unsynced_name_found_after_a_crash_is_synced_before_it_counts(tmp_path):
    """A killed process may have renamed and not synced. The kernel still has the name; a power cut would take it."""
    root = tmp_path / "disk"
    root.mkdir()
    killed = RecordingDisk()
    store = await FileChunkStore.open(root, disk=killed, packed_bytes=FILES)
    await store.put(TEA, CHUNKS[TEA])
    steps = killed.steps[:-1]
    assert killed.steps[-1] == Step("sync_folder", f"{root}/chunks/{str(TEA)[:3]}")

    restarted = RecordingDisk()
    again = await FileChunkStore.open(root, disk=restarted)
    assert await again.has(TEA)
    start: Tree = {}
    survivors: Sequence[Tree] = list(states_after(root, start, [*steps, *restarted.steps]))
    name = f"{root}/chunks/{str(TEA)[:3]}/{TEA}"
    assert [tree.get(name) for tree in survivors] == [CHUNKS[TEA]]
