"""A sync transfers many new files in batches, which saves memory and changes nothing else."""

import asyncio
import gc
import re
import shutil
import tracemalloc
from pathlib import Path
from random import Random
from unittest.mock import ANY

import pytest

from dfs_core.disk.mounts import Mount
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import QuotaExceeded, Unconfirmed
from dfs_core.sync.observe import new_files
from dfs_core.sync.plan import missing_disks
from dfs_core.sync.record.recorder import Recorder
from dfs_core.sync.sync import Synchroniser
from tests.support.file_histories import FileHistory, described
from tests.support.sync_machines import Machine
from tests.support.virtual_time import advance_until
from tests.unit.client.conftest import Watcher, fill, on_disk, write

from .test_folder_sync import BOTH, DOWN, UP, in_store, sync_options, synchronise

NAMES = [f"d/{number:02}" for number in range(12)]


@pytest.fixture(autouse=True)
def small_batches(monkeypatch):
    monkeypatch.setattr(new_files, "BATCH_FILES", 3)


class TotalsWatcher(Watcher):
    def begins(self, total: int, files: int) -> None:
        self.notes.append(f"begins {total} {files}")


def _line(entry: KeyEntry) -> str:
    return f"{entry.key} {entry.mode:o} {entry.hash}"


async def lived(world, place, seed):
    """Let two machines change and sync a folder. Return all that their users can see, and the number of batches."""
    random, history, key = Random(seed), FileHistory(seed), world.key(place.name)
    folders, seen, batches = [place / "a", place / "b"], [], []
    for folder in folders:
        folder.mkdir(parents=True)
    for _ in range(7):
        folder = random.choice(folders)
        if random.random() < 0.7:
            history.add_files(folder)
        changes = [history.change(folder) for _ in range(random.choice((0, 1, 2, 4)))]
        direction, delete = random.choice((UP, DOWN, BOTH, BOTH, BOTH)), random.random() < 0.7
        confirmed = random.choice((0, 0, 0, 1000))
        for dry_run in (True, False):
            if direction is DOWN and not await world.names(f"{place.name}/"):
                continue
            options = sync_options(direction, delete=delete, confirmed=confirmed, dry_run=dry_run)
            sync = Synchroniser(world.client, folder, key, options, watcher := TotalsWatcher())
            sync.on_batch = batches.append
            try:
                end = (await sync.run()).same, sync.kept_count
            except Unconfirmed as question:
                end = question.count, str(question)
            done = list(map(str, watcher.done))
            seen += [f"{folder} {changes} {direction} {delete=} {confirmed=} {dry_run=}: {end}"]
            seen += [*(done if dry_run else sorted(done)), *sorted(watcher.notes)]
            seen += sorted(problem.text for problem in watcher.problems)
        seen += described(folder)
        seen += map(_line, (await world.client.page_keys(f"{key}/", folders=True, hashes=True)).entries)
    return [re.sub(r"\d\d:\d\d(:\d\d)?", "TIME", line.replace(place.name, "")) for line in seen], len(batches)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(2))
async def test_batches_change_no_result_report_or_question(world, tmp_path, monkeypatch, seed):
    monkeypatch.setattr("time.strftime", lambda *_: "20261224-180000")  # for the names of conflict copies
    with_batches, count = await lived(world, tmp_path / "@1", seed)
    monkeypatch.setattr(new_files, "BATCH_FILES", 1000)
    assert (with_batches, 0) == await lived(world, tmp_path / "@2", seed)
    assert count


@pytest.mark.slow
@pytest.mark.parametrize("direction", [UP, DOWN])
async def test_a_file_takes_little_memory_before_and_after_its_batch(world, folder, monkeypatch, direction):
    monkeypatch.setattr(new_files, "BATCH_FILES", 40)
    for number in range(400):
        (folder / f"{number:04}").touch()
    if direction is DOWN:
        await synchronise(world, folder)
        folder /= "copy"
    sync, held = Synchroniser(world.client, folder, world.key("k"), sync_options(direction), watcher := Watcher()), []
    watcher.synced = lambda done, sent: None
    own = [tracemalloc.Filter(inclusive=True, filename_pattern="*/sync/*")]

    def measure(_):
        if sync.planned.new_files.file_count in (359, 0):  # at the first and the last batch
            held.append(sum(trace.size for trace in tracemalloc.take_snapshot().filter_traces(own).traces))

    sync.on_batch = measure
    tracemalloc.start()
    try:
        await sync.run()
    finally:
        tracemalloc.stop()
    assert len(held) == 2 and max(held) < 400 * 250, held


async def test_a_rename_is_found_among_batches(world, folder):
    fill(folder, "a", "stays", "stays too")
    await synchronise(world, folder, BOTH, delete=True)
    fill(folder, *NAMES)
    (folder / "a").rename(folder / "d/07 renamed")
    acts = (await synchronise(world, folder, BOTH, delete=True)).acts
    assert acts == ["rename d/07 renamed", *(f"store {name}" for name in NAMES)]


async def test_the_guard_counts_the_new_files_of_all_batches(world, folder):
    """Replacing nine files by as many new ones is no accident. Replacing twelve is."""
    for old, new, asks in ((9, NAMES, False), (12, [f"e/{name}" for name in NAMES], True)):
        fill(folder, *(f"old {number}" for number in range(old - len(on_disk(folder)))))
        await synchronise(world, folder, delete=True)
        before = on_disk(folder)
        for name in before:
            (folder / name).unlink()
        fill(folder, *new)
        if asks:
            with pytest.raises(Unconfirmed):
                await synchronise(world, folder, delete=True)
        else:
            await synchronise(world, folder, delete=True)
        assert await in_store(world) == on_disk(folder) | (before if asks else {})


@pytest.mark.parametrize("is_killed", [False, True], ids=["cancelled", "killed"])
@pytest.mark.parametrize("downloads", [False, True], ids=["up", "down"])
async def test_the_next_run_continues_an_interrupted_batch(world, folder, tmp_path, monkeypatch, downloads, is_killed):
    fill(folder, *NAMES)
    files = on_disk(folder)
    if downloads:
        await synchronise(world, folder)
        folder = tmp_path / "copy"
    sync = Synchroniser(world.client, folder, world.key("k"), sync_options(BOTH, delete=True), watcher := Watcher())
    task = asyncio.create_task(sync.run())
    with monkeypatch.context() as patch:

        def interrupt(done, sent):
            if done.key.endswith("d/05"):
                task.cancel()
                if is_killed:
                    patch.setattr(Recorder, "save", lambda self: None)

        watcher.synced = interrupt
        await asyncio.wait([task])
    assert task.cancelled()
    (folder / "d/02").unlink()  # of a batch that has ended, so that the sync base has it
    del files["d/02"]
    assert "remove d/02" in (await synchronise(world, folder, BOTH, delete=True)).acts
    assert on_disk(folder) == await in_store(world) == files
    assert len((await world.client.page_history(world.key("k/d/05"))).entries) == 1


async def test_a_quota_refuses_single_files_of_batches_until_removals_make_room(own_world, folder):
    world = own_world
    write(folder / "old", bytes(30))
    fill(folder, "a", "b")
    await synchronise(world, folder)
    await world.client.set_quota(world.key("k"), 2 + 4 * len(NAMES))
    fill(folder, *NAMES)
    sync = Synchroniser(world.client, folder, world.key("k"), sync_options(delete=True), watcher := Watcher())
    with pytest.raises(QuotaExceeded):
        await sync.run()
    assert (len(watcher.done), len(watcher.problems)) == (4, 8)
    await world.client.set_quota(world.key("k"), 2 + 4 * len(NAMES) + 10)  # for two more files
    (folder / "old").unlink()
    await synchronise(world, folder, delete=True)
    assert await in_store(world) == on_disk(folder)


async def test_a_synced_folder_counts_its_batches_as_pending(world, folder, tmp_path, monkeypatch):
    fill(folder, *NAMES)
    machine, release, begin = Machine(world, tmp_path / "list"), asyncio.Event(), Recorder.advance_checkpoint

    async def after_a_batch(self, client, **options):
        await release.wait()
        await begin(self, client, **options)

    monkeypatch.setattr(Recorder, "advance_checkpoint", after_a_batch)
    machine.add(folder)
    async with machine.running(lambda state: state.pending_files == len(NAMES) - 4) as state:
        assert state.pending_bytes == 4 * state.pending_files
        release.set()
        state = await advance_until(machine.state, lambda state: state.state == "same")
    assert (state.files, state.pending_files) == (len(NAMES), 0)
    assert await in_store(world) == on_disk(folder)


async def held_with_plan(world, folder, key, direction):
    """Sync, and return the number of files that matched and the memory that the sync held when its plan was ready."""
    sync, held = Synchroniser(world.client, folder, key, sync_options(direction), Watcher()), []
    own = [tracemalloc.Filter(inclusive=True, filename_pattern="*/sync/*")]

    def measure(_):
        gc.collect()
        snapshot = tracemalloc.take_snapshot()
        tracemalloc.stop()
        held.append(sum(trace.size for trace in snapshot.filter_traces(own).traces))

    sync.on_plan = measure
    tracemalloc.start()
    try:
        return (await sync.run()).same, held[0]
    finally:
        tracemalloc.stop()


@pytest.mark.slow
async def test_an_unchanged_file_takes_little_memory(world, tmp_path, monkeypatch):
    """In the first sync of a stored folder, and in the next, to which the files are too young."""
    monkeypatch.setattr(new_files, "BATCH_FILES", 50)
    held = []
    for count in (100, 400):
        folder, key = tmp_path / f"{count}", world.key(f"{count}")
        fill(folder, *(f"{number:04}" for number in range(count)))
        await Synchroniser(world.client, folder, key, sync_options(UP), Watcher()).run()
        copy = shutil.copytree(folder, tmp_path / f"copy of {count}")
        results = [await held_with_plan(world, copy, key, direction) for direction in (BOTH, UP)]
        assert [same for same, _ in results] == [count, count]
        held.append([size for _, size in results])
    per_file = [(large - small) // 300 for small, large in zip(*held, strict=True)]
    assert max(per_file) < 200, per_file


async def test_packed_matching_files_are_recorded_and_edited_ones_are_found(world, folder, tmp_path):
    fill(folder, *NAMES)
    await synchronise(world, folder)
    copy = shutil.copytree(folder, tmp_path / "copy")
    (copy / "d/04").write_bytes(b"edit")
    shutil.copystat(folder / "d/04", copy / "d/04")
    assert (await synchronise(world, copy, BOTH, delete=True)).acts == ["conflict d/04", "retrieve d/04", ANY]
    for name in ("d/00", "d/11"):  # of the first and the last batch
        (copy / name).unlink()
    assert (await synchronise(world, copy, BOTH, delete=True)).acts == ["remove d/00", "remove d/11"]


async def test_packed_matching_files_are_not_recorded_for_a_disk_that_may_be_another(world, folder, tmp_path):
    """Otherwise the files that only this disk has would look deleted when the right one is back."""
    fill(folder, *(f"{number:02}" for number in range(50)))
    await synchronise(world, folder, BOTH, delete=True)
    fill(tmp_path / "other", *NAMES)
    await synchronise(world, tmp_path / "other")
    files = await in_store(world)
    folder.rename(tmp_path / "right")
    (tmp_path / "other").rename(folder)
    with pytest.raises(Unconfirmed):
        await synchronise(world, folder, BOTH, delete=True)
    folder.rename(tmp_path / "other")
    (tmp_path / "right").rename(folder)
    await synchronise(world, folder, BOTH, delete=True)
    assert on_disk(folder) == await in_store(world) == files


@pytest.mark.slow
@pytest.mark.parametrize("direction", [UP, DOWN])
async def test_a_file_that_only_the_destination_has_takes_little_memory(world, tmp_path, monkeypatch, direction):
    monkeypatch.setattr(new_files, "BATCH_FILES", 50)
    held = []
    for count in (100, 400):
        folder, key = tmp_path / f"{count}", world.key(f"{count}")
        fill(folder, *(f"{number:04}" for number in range(count)))
        if direction is UP:
            await Synchroniser(world.client, folder, key, sync_options(UP), Watcher()).run()
            for path in folder.iterdir():
                path.unlink()
            fill(folder, "new")
        else:
            await world.client.store(f"{key}/new", b"new")
        held.append((await held_with_plan(world, folder, key, direction))[1])
    assert (held[1] - held[0]) // 300 < 200, held


async def test_packed_kept_files_are_counted_and_one_of_them_saves_an_upload(world, folder):
    fill(folder, *NAMES)
    await synchronise(world, folder)
    (folder / "d/07").rename(folder / "renamed")
    shutil.rmtree(folder / "d")
    sync, sources = Synchroniser(world.client, folder, world.key("k"), sync_options(), Watcher()), []
    sync.on_plan = lambda steps: sources.extend(step.source.step.pair.key for step in steps if step.source)
    await sync.run()
    assert (sources, sync.kept_count) == ([world.key("k/d/07")], len(NAMES))
    assert await in_store(world) == {name: name.encode() for name in NAMES} | {"renamed": b"d/07"}


async def test_a_packed_kept_file_gives_way_to_a_directory_as_a_conflict_copy(world, folder):
    fill(folder, *NAMES)
    await world.client.store(world.key("k/d/07/inside"), b"inside")
    assert (await synchronise(world, folder, DOWN)).acts == ["conflict d/07", "retrieve d/07/inside"]
    assert sorted(on_disk(folder).values()) == [*map(str.encode, NAMES), b"inside"]


async def test_a_quota_follows_a_renamed_directory_of_packed_kept_files(own_world, folder):
    """Most files of a directory must reappear. A few do not suffice, even if the others are packed."""
    world = own_world
    for size, name in enumerate(NAMES, start=1):
        write(folder / name, bytes(size))
    await synchronise(world, folder)
    await world.client.set_quota(world.key("k/d"), 1000)
    moved = (folder / "d").rename(folder.with_name("moved"))
    for target, names, follows in (("few", ("00", "01", "02"), False), ("most", [name[2:] for name in NAMES], True)):
        (folder / target).mkdir()
        for name in names:
            shutil.copy2(moved / name, folder / target)
        await synchronise(world, folder)
        assert (world.key(f"k/{target}") in [quota.path for quota in await world.client.quotas()]) is follows


async def test_packed_kept_files_show_that_a_disk_still_hides_them(world, folder, monkeypatch):
    mounts = [Mount(Path("/"), "")]
    monkeypatch.setattr(missing_disks, "mounts_of", lambda _: mounts)
    fill(folder, *NAMES, "stays")
    await synchronise(world, folder)
    await world.client.store(world.key("k/d/0"), b"never synced, and the first of its directory")
    mounts.append(Mount(folder / "d", ""))
    shutil.rmtree(folder / "d")
    assert (await synchronise(world, folder)).problems == []
    assert "was mounted after" in (await synchronise(world, folder, delete=True)).problems[0].text
    assert len(await in_store(world)) == len(NAMES) + 2
