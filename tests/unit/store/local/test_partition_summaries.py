"""The saved summaries of a local chunk store equal a full scan, and only changed partitions are listed at a start."""

import os
import shutil
from pathlib import Path

import pytest

from dfs_core.model.ids import PARTITION_COUNT, Address, sum_of
from dfs_core.store.durable_io import Disk
from dfs_core.store.local import partition_summaries
from dfs_core.store.local.chunk_files import ChunkFiles
from dfs_core.store.local.partition_summaries import SUMS_NAME, DirectoryState
from tests.support.crash_disk import RecordingDisk, make_tree, read_tree, states_after

# Two chunks in each of the first three partitions.
CHUNKS = [Address(bytes([0, partition << 4]) + bytes([number]) * 30) for partition in range(3) for number in (1, 2)]


@pytest.fixture(autouse=True)
def listed(monkeypatch):
    """Treat the store as a large one, of which a start examines no more than it must. Return the listed partitions."""
    monkeypatch.setattr(partition_summaries, "STEP_ENTRIES", 1)
    monkeypatch.setattr(partition_summaries, "SAMPLE_FILES", 0)
    partitions: list[int] = []
    addresses_in = ChunkFiles.addresses_in
    monkeypatch.setattr(
        ChunkFiles, "addresses_in", lambda self, each: partitions.append(each) or addresses_in(self, each)
    )
    return partitions


def opened(root: Path, disk: Disk | None = None, durability="durable") -> ChunkFiles:
    root.mkdir(exist_ok=True)
    files = ChunkFiles(root, capacity_bytes=None, durability=durability, disk=disk or Disk())
    files.open()
    return files


def filled(root: Path, chunks=CHUNKS, **options) -> ChunkFiles:
    files = opened(root, **options)
    for address in chunks:
        files.put(address, b"x" * address.digest[-1], verify=False)
    return files


def path_of(root: Path, address: Address) -> Path:
    return root / "chunks" / str(address)[:3] / str(address)


def summarized(files: ChunkFiles):
    sums, unknown, first = {}, set[int](), 0
    while first < PARTITION_COUNT:
        found = files.summarize(range(first, PARTITION_COUNT))
        sums, unknown, first = sums | dict(found.sums), unknown | found.unknown, found.end
    return sums, unknown


def assert_equal_to_a_full_scan(files: ChunkFiles, root: Path) -> None:
    scanned = {int(each.name, 16): [file.name for file in each.iterdir()] for each in (root / "chunks").iterdir()}
    sums = {partition: sum_of(map(bytes.fromhex, names)) for partition, names in scanned.items() if names}
    assert summarized(files) == (sums, set())
    sizes = [file.stat().st_size for file in root.glob("chunks/*/*")]
    assert (files.usage().chunks, files.usage().stored_bytes) == (len(sizes), sum(sizes))


class NoFlush(Disk):
    def fsync_tree(self, directory: str) -> None:
        """Flushing all disks of the machine would be slow."""


def test_after_a_crash_at_any_write_the_summaries_equal_a_full_scan(tmp_path, monkeypatch, listed):
    def state_by_entries(path: str) -> DirectoryState:  # the replayed states are copies, with times of their own
        names = frozenset(each.name for each in Path(path).glob("*"))
        return DirectoryState(1, hash(names)) if Path(path).is_dir() else DirectoryState()

    monkeypatch.setattr(partition_summaries, "directory_state", state_by_entries)
    root, disk = tmp_path / "disk", RecordingDisk()
    filled(root, CHUNKS[:3]).close()
    start = read_tree(root)
    monkeypatch.setattr(partition_summaries, "Disk", lambda: disk)
    files = opened(root, disk)
    files.put(CHUNKS[3], b"new", verify=False)
    files.put(CHUNKS[4], b"in a new directory", verify=False)
    files.delete(CHUNKS[2])
    monkeypatch.setattr(partition_summaries, "Disk", Disk)
    assert [step.kind for step in disk.steps if step.path.endswith(SUMS_NAME)] == ["write"] * 6, "and no fsync"

    steps = range(len(disk.steps) + 1)
    trees = {frozenset(tree.items()) for length in steps for tree in states_after(root, start, disk.steps[:length])}
    trees = {frozenset(each for each in tree if "/tmp/" not in each[0].removeprefix(str(root))) for tree in trees}
    for number, tree in enumerate(trees):
        make_tree(dict(tree), root, copy := tmp_path / str(number))
        assert_equal_to_a_full_scan(opened(copy, NoFlush()), copy)
    assert set(listed) == {1, 2}, "the first partition was not being written"


def test_a_start_lists_nothing_and_knows_the_totals_even_after_a_kill(tmp_path, listed):
    before = filled(tmp_path).usage()
    files = opened(tmp_path, NoFlush())
    assert (files.usage().stored_bytes, files.usage().slack_bytes) == (9, before.slack_bytes)
    assert_equal_to_a_full_scan(files, tmp_path)
    assert listed == []


def test_the_directory_of_an_older_release_gets_its_summaries_after_it_has_opened(tmp_path, listed):
    filled(tmp_path).close()
    (tmp_path / SUMS_NAME).unlink()
    files = opened(tmp_path)
    assert (listed, files.usage().chunks, files.usage().stored_bytes) == ([], 6, 9)
    files.delete(CHUNKS[0])
    assert_equal_to_a_full_scan(files, tmp_path)
    assert_equal_to_a_full_scan(opened(tmp_path, NoFlush()), tmp_path)
    assert listed == [0, 1, 2]


def emptied(root: Path) -> None:
    for each in root.glob("chunks/*/*"):
        each.unlink()


def swapped(root: Path) -> None:
    filled(other := root.with_name("other"), CHUNKS[1::2]).close()
    shutil.rmtree(root / "chunks")
    (other / "chunks").rename(root / "chunks")


def restored_with_its_times(root: Path) -> None:
    (root / "chunks").rename(backup := root.with_name("backup"))
    shutil.copytree(backup, root / "chunks", ignore=shutil.ignore_patterns(str(CHUNKS[2])))


def with_damaged_summaries(root: Path) -> None:
    (root / SUMS_NAME).write_bytes(
        bytes(byte ^ (at % 7 == 0) for at, byte in enumerate((root / SUMS_NAME).read_bytes()))
    )


def with_a_pipe_for_its_summaries(root: Path) -> None:
    (root / SUMS_NAME).unlink()
    os.mkfifo(root / SUMS_NAME)


def next_tick(root: Path) -> None:
    """Wait until the clock of the file system has advanced."""
    (root / "tick").touch()
    before = (root / "tick").stat().st_ctime_ns
    while (root / "tick").stat().st_ctime_ns == before:
        (root / "tick").touch()


@pytest.mark.parametrize(
    "change", [emptied, swapped, restored_with_its_times, with_damaged_summaries, with_a_pipe_for_its_summaries]
)
def test_a_disk_that_has_changed_while_the_node_was_stopped_is_noticed(tmp_path, change):
    filled(root := tmp_path / "disk").close()
    next_tick(root)
    change(root)
    assert_equal_to_a_full_scan(opened(root), root)


def test_a_write_does_not_hide_that_another_program_has_deleted_a_file(tmp_path):
    files = filled(tmp_path, CHUNKS[:1])
    next_tick(tmp_path)
    path_of(tmp_path, CHUNKS[0]).unlink()
    files.put(CHUNKS[1], b"new", verify=False)
    assert_equal_to_a_full_scan(opened(tmp_path, NoFlush()), tmp_path)


def test_damage_in_the_sample_has_all_partitions_listed(tmp_path, monkeypatch):
    filled(tmp_path).close()
    for address in CHUNKS[::4]:
        os.truncate(path_of(tmp_path, address), 0)
    monkeypatch.setattr(partition_summaries, "SAMPLE_FILES", 1)
    assert summarized(opened(tmp_path))[1] == {0, 2}


def test_with_relaxed_durability_a_summary_is_saved_only_when_its_files_are_on_the_disk(tmp_path, monkeypatch, listed):
    files = filled(tmp_path, CHUNKS[:2], durability="relaxed")
    monkeypatch.setattr(partition_summaries, "RELAXED_NS", 1)
    next_tick(tmp_path)
    files.put(CHUNKS[2], b"new", verify=False)
    assert_equal_to_a_full_scan(opened(tmp_path, NoFlush()), tmp_path)
    assert listed == [1]
