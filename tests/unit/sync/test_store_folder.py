"""Uploading many files: concurrency is bounded, one failure does not stop the others, and a second run sends the
rest.
"""

import asyncio
import os
import shutil
import tempfile
import time
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock, call

import pytest
from blake3 import blake3
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from dfs_core.client import Found, KeyEntry, Root, is_unchanged, retrieve_folder, store_roots
from dfs_core.client.concurrent_work import as_async, run_concurrently
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files import upload_sources
from dfs_core.client.operations.restore import removed_below, restore_all
from dfs_core.encoding.control_messages import GetHistory, StoreFile, StoreFiles, VersionPage
from dfs_core.errors import FileUnusable, InvalidInput, NoMajority, NotFound
from dfs_core.limits import MIB
from dfs_core.sync import folder_uploader
from dfs_core.sync import store as many
from dfs_core.sync.batch_listing_and_hashing import BATCHES_IN_FLIGHT
from tests.support.virtual_time import advance
from tests.unit.client.conftest import Watcher, fill, names, put_all, write

LONG_AGO_NS = 1_600_000_000_000_000_000


def sent_keys(world):
    """The keys of all files that the node was sent."""
    together = [file.key for request in world.asked(StoreFiles) for file in request.files]
    return [request.key for request in world.asked(StoreFile)] + together


def make_tree(folder: Path, count: int) -> dict[str, bytes]:
    files = {f"{number % 7}/f{number}": b"%d" % number * (number % 50) for number in range(count)}
    for name, data in files.items():
        write(folder / name, data)
    return files


async def test_a_folder_tree_is_stored_under_its_names_with_few_files_at_once(client, world, tmp_path):
    files = make_tree(tmp_path / "tree", 300)  # four batches
    (tmp_path / "tree" / "0" / "dangling").symlink_to("nowhere")
    may_end = world.hold(StoreFiles)
    watcher = Watcher()
    running = asyncio.create_task(store_roots(client, [Root(str(tmp_path / "tree"), "t", True)], watcher))
    await advance(1)
    assert len(world.asked(StoreFiles)) == BATCHES_IN_FLIGHT
    may_end.set()
    await running
    assert sorted(watcher.done) == sorted(await names(client))
    assert {key: await client.retrieve(key) for key in watcher.done} == {f"t/{name}": files[name] for name in files}
    assert watcher.bytes == sum(map(len, files.values()))
    assert [Path(problem.name).name for problem in watcher.problems] == ["dangling"]


async def test_a_watcher_learns_that_a_file_has_started_before_its_bytes_move(client, tmp_path):
    fill(tmp_path / "tree", "a")
    watcher = Mock()
    await store_roots(client, Root(str(tmp_path / "tree"), "t", True), watcher)
    assert watcher.mock_calls[0] == call.started("t/a")
    watcher = Mock()
    await retrieve_folder(client, "t", tmp_path / "copy", watcher, leave_base=True)
    assert watcher.mock_calls[0] == call.started("t/a")


async def test_files_that_have_grown_do_not_make_a_batch_too_large(client, world, tmp_path, monkeypatch):
    fill(tmp_path / "tree", "a", "b", "c")
    open_now, sizes = folder_uploader.open_file_blocking, {"a": 6 * MIB, "b": 4 * MIB, "c": 2 * MIB}

    def open_grown(path, expected):
        os.truncate(path, sizes[Path(path).name])
        return open_now(path)

    monkeypatch.setattr(folder_uploader, "open_file_blocking", open_grown)
    await store_roots(client, [Root(str(tmp_path / "tree"), "t", True)], Watcher())
    assert [[file.key for file in request.files] for request in world.asked(StoreFiles)] == [["t/a", "t/c"]]
    assert [request.key for request in world.asked(StoreFile)] == ["t/b"]


async def test_a_file_that_changes_while_its_batch_is_read_is_stored_alone(client, world, tmp_path, monkeypatch):
    for name in "ab":
        write(tmp_path / "tree" / name, b"1" * 3 * MIB)
    open_now = folder_uploader.open_file_blocking

    def then_it_changes(path, expected):
        source = open_now(path)  # it has read the first block
        Path(path).write_bytes(b"2" * 3 * MIB)
        return source

    monkeypatch.setattr(folder_uploader, "open_file_blocking", then_it_changes)
    await store_roots(client, [Root(str(tmp_path / "tree"), "t", True)], Watcher())
    assert world.asked(StoreFiles) == []
    assert [await client.retrieve(f"t/{name}") for name in "ab"] == [b"2" * 3 * MIB] * 2


@pytest.mark.parametrize("disk_is_gone", [False, True])
async def test_a_deleted_file_is_reported_only_if_its_disk_is_gone(client, tmp_path, monkeypatch, disk_is_gone):
    fill(tmp_path / "tree", "a", "b")
    watcher = Watcher()
    watcher.started = Mock()
    walk = many.walk

    def then_it_vanishes(root, how):
        found = list(walk(root, how))
        (tmp_path / "tree" / "a").unlink(missing_ok=True)
        yield from found

    monkeypatch.setattr(many, "walk", then_it_vanishes)
    if disk_is_gone:
        device = folder_uploader.device_of
        monkeypatch.setattr(folder_uploader, "device_of", lambda path: device(path) + 1)
    await store_roots(client, [Root(str(tmp_path / "tree"), "t", True)], watcher)
    assert watcher.done == ["t/b"]
    assert [type(problem.error) for problem in watcher.problems] == [FileUnusable] * disk_is_gone
    assert call("t/a") not in watcher.started.mock_calls


@pytest.mark.parametrize("walked", [True, False])
async def test_folders_that_are_renamed_meanwhile_are_stored_whole(client, tmp_path, monkeypatch, walked):
    """Before they are listed, or before their files are read."""
    tree, watcher = tmp_path / "tree", Watcher()
    fill(tree, "b/1", "b/2", "c/1", "d")
    (tree / "link").symlink_to("nowhere")
    scan, open_now = disk.entries, upload_sources.open_file_blocking

    def rename(path: Path | str | int, at: str) -> None:
        if str(path).endswith(at) and (tree / "b").exists():
            (tree / "b").rename(tree / "a")

    monkeypatch.setattr(disk, "entries", lambda path: (walked and rename(path, "tree/b"), scan(path))[1])
    for module in (folder_uploader, upload_sources):
        monkeypatch.setattr(
            module, "open_file_blocking", lambda path, _: (walked or rename(path, "b/1"), open_now(path))[1]
        )
    await store_roots(client, [Root(str(tree), "t", True)], watcher)
    assert sorted(watcher.done) == await names(client)
    assert {"t/a/1", "t/a/2", "t/c/1", "t/d"} <= set(watcher.done)
    assert [Path(problem.name).name for problem in watcher.problems] == ["link"]


async def test_a_folder_that_is_moved_away_during_the_upload_is_an_error(client, tmp_path, monkeypatch):
    tree, watcher, open_now = tmp_path / "tree", Watcher(), folder_uploader.open_file_blocking
    fill(tree, "a", "b")
    monkeypatch.setattr(
        folder_uploader,
        "open_file_blocking",
        lambda path, _: (tree.exists() and tree.rename(tmp_path / "x"), open_now(path))[1],
    )
    await store_roots(client, [Root(str(tree), "t", True)], watcher)
    assert [problem.name for problem in watcher.problems] == [str(tree)]


async def test_an_error_that_concerns_all_files_ends_the_run(client, world, tmp_path):
    make_tree(tmp_path / "tree", 300)
    for kind in (StoreFile, StoreFiles):
        world.refuse(kind, NoMajority(["ab" * 32]))
    watcher = Watcher()
    with pytest.raises(NoMajority):
        await store_roots(client, [Root(str(tmp_path / "tree"), "t", True)], watcher)
    assert len(world.asked(StoreFile)) + len(world.asked(StoreFiles)) <= 2 * BATCHES_IN_FLIGHT
    assert watcher.done == []


async def test_a_second_run_sends_only_missing_files(client, world, tmp_path):
    files = make_tree(tmp_path / "tree", 1000)

    class Interrupting(Watcher):
        def stored(self, found, outcome):
            super().stored(found, outcome)
            if len(self.done) == 100:
                running.cancel()

    first, second = Interrupting(), Watcher()
    root = Root(str(tmp_path / "tree"), "t", True)
    running = asyncio.create_task(store_roots(client, [root], first))
    with pytest.raises(asyncio.CancelledError):
        await running
    stored = set(await names(client))
    assert set(first.done) <= stored
    assert len(stored) < len(files)
    world.requests.clear()
    await store_roots(client, [root], second)
    assert stored <= set(second.same), "the node may have stored more since then: it ends what it was sent"
    assert set(sent_keys(world)) == {f"t/{name}" for name in files} - set(second.same)
    assert second.bytes == sum(map(len, files.values()))


async def test_a_stale_listing_does_not_prove_that_a_file_is_stored(client, world, tmp_path):
    make_tree(tmp_path / "tree", 10)
    root = Root(str(tmp_path / "tree"), "t", True)
    await store_roots(client, [root], Watcher())
    world.refuse(StoreFiles, NoMajority(["ab" * 32]))
    watcher = Watcher()
    with world.without_leader(), pytest.raises(NoMajority):
        await store_roots(client, [root], watcher)
    assert watcher.same == []


async def test_two_folders_whose_names_only_look_the_same_do_not_replace_each_other(client, tmp_path):
    await client.store("Zo\xeb/1", b"ours")
    for name, data in (("Zo\xeb", b"ours"), ("Zoe\u0308", b"theirs")):
        write(tmp_path / name / "1", data)
    await store_roots(client, [Root(str(path), path.name, True) for path in sorted(tmp_path.iterdir())], Watcher())
    assert [await client.retrieve(key) for key in ("Zo\xeb/1", "Zoe\u0308/1")] == [b"ours", b"theirs"]


def found_at(path: Path) -> Found:
    return Found(str(path), "k", path.stat())


def test_a_file_whose_mtime_was_set_back_after_the_upload_counts_as_changed(tmp_path):
    path = tmp_path / "file"
    path.write_bytes(b"one")
    os.utime(path, ns=(LONG_AGO_NS, LONG_AGO_NS))
    facts, stored_ms = path.stat(), int(time.time() * 1000) - 1000
    entry = KeyEntry("k", 1, facts.st_size, facts.st_mtime_ns, facts.st_mode & 0o7777, stored_ms, 1)
    path.write_bytes(b"two")
    os.utime(path, ns=(LONG_AGO_NS, LONG_AGO_NS))
    assert not is_unchanged(found_at(path), entry)


def put_clock_ahead(monkeypatch):
    """By an hour, for the client and not for its node."""
    later = SimpleNamespace(time_ns=lambda: time.time_ns() + 3600 * 10**9)
    monkeypatch.setattr("dfs_core.client.local_files.upload_sources.time", later)


EDITS = ["nothing", "rewrite", "rewrite and set the date back", "swap for a twin", "append", "touch", "chmod", "remove"]


def edit(path: Path, how: str, number: int) -> None:
    """Change a file in a way that its size and date may not show; only the kernel's ctime or inode does."""
    before = path.stat()
    content = b"%06d" % number
    if how == "swap for a twin":
        twin = path.with_name("twin")
        twin.write_bytes(content)
        os.utime(twin, ns=(1, before.st_mtime_ns))
        twin.replace(path)
    elif how == "remove":
        path.unlink()
        path.write_bytes(content)
    elif how == "append":
        with path.open("ab") as file:
            file.write(content)
    elif how == "chmod":
        path.chmod(0o600 | number % 8)
    while how.startswith(("rewrite", "touch")):
        if how != "touch":
            path.write_bytes(content)
        # Dates that differ by less than a file system may have rounded are the same.
        os.utime(path, ns=(1, before.st_mtime_ns + 3 * 10**9 * (how == "touch")))
        if path.stat().st_ctime_ns != before.st_ctime_ns:  # the clock that stamps files has gone on
            break


@pytest.mark.parametrize("record", ["counts", "is too young", "is lost"])
@settings(max_examples=6, suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(rounds=st.lists(st.lists(st.sampled_from(EDITS), min_size=4, max_size=4), min_size=1, max_size=4))
async def test_after_any_edits_the_stored_tree_equals_the_folder(client, world, record, rounds):
    with tempfile.TemporaryDirectory() as place, pytest.MonkeyPatch.context() as monkeypatch:
        folder = Path(place)
        monkeypatch.setenv("DFS_HOME", str(folder / "home"))
        if record == "counts":  # an hour has gone by between each change and the next run
            put_clock_ahead(monkeypatch)
        files = [folder / "tree" / f"f{number}" for number in range(4)]
        files[0].parent.mkdir()
        for file in files:
            file.write_bytes(b"000000")
        root = Root(str(folder / "tree"), "t", True)
        await store_roots(client, [root], Watcher())
        for number, edits in enumerate(rounds):
            for file, how in zip(files, edits, strict=True):
                edit(file, how, number + 1)
            if record == "is lost":
                shutil.rmtree(folder / "home")
            await store_roots(client, [root], Watcher())
            entries = (await client.page_keys("t/", hashes=True)).entries
            for file, entry in zip(files, entries, strict=True):
                facts = file.stat()
                assert entry.hash == blake3(file.read_bytes()).hexdigest()
                assert (entry.mtime_ns, entry.mode) == (facts.st_mtime_ns, facts.st_mode & 0o7777)
        world.requests.clear()
        again = Watcher()
        await store_roots(client, [root], again)
        assert not sent_keys(world)
        assert len(again.same) == len(files)


async def test_folders_and_links_are_stored_as_such(client, world, tmp_path):
    tree = tmp_path / "tree"
    for name, mode in (("private", 0o700), ("usual", 0o755), ("empty", 0o755)):
        (tree / name).mkdir(parents=True)
        (tree / name).chmod(mode)
        if name != "empty":
            (tree / name / "file").write_bytes(b"x")
    tree.chmod(0o755)
    (tree / "link").symlink_to("usual/file")
    root = Root(str(tree), "t", True)
    watcher = Watcher()
    await store_roots(client, [root], watcher, keep_links=True)
    modes = {entry.key: entry.mode for entry in (await client.page_keys(folders=True)).entries}
    assert modes == {
        "t/empty/‛folder": 0o040755,
        "t/link": 0o120777,
        "t/private/file": (tree / "private" / "file").stat().st_mode & 0o777,
        "t/private/‛folder": 0o040700,
        "t/usual/file": (tree / "usual" / "file").stat().st_mode & 0o777,
    }
    assert await client.retrieve("t/link") == b"usual/file"
    assert sorted(watcher.done) == ["t/link", "t/private/file", "t/usual/file"]
    (tree / "private").chmod(0o755)
    world.requests.clear()
    await store_roots(client, [root], watcher, keep_links=True)
    assert sent_keys(world) == ["t/private/‛folder"]
    assert (await client.stat("t/private/‛folder")).entry.mode == 0o040755


async def test_a_tree_is_not_written_through_a_link(client, put, tmp_path):
    await put("t/link/passwd", b"root::0:0")
    (tmp_path / "outside").mkdir()
    (tmp_path / "out").mkdir()
    (tmp_path / "out" / "link").symlink_to("../outside")
    watcher = Watcher()
    await retrieve_folder(client, "t", tmp_path / "out", watcher)
    assert list((tmp_path / "outside").iterdir()) == []
    assert [type(problem.error) for problem in watcher.problems] == [InvalidInput]


async def test_all_keys_removed_below_a_folder_are_restored_and_failures_reported(client, world):
    removed = [f"d/{number:04}" for number in range(300)]
    await put_all(client, dict.fromkeys((*removed, "d", "da", "d/there"), b"x"))
    await client.remove([*removed, "d", "da"])
    lost = (await client.page_history("d/0007")).entries[:1]  # only the tombstone is left
    world.answers[GetHistory] = lambda request: VersionPage(lost, 0, False) if request.key == "d/0007" else None
    watcher = Watcher()
    waiting, most = 0, 0

    async def restore(key):
        nonlocal waiting, most
        waiting += 1
        most = max(most, waiting)
        try:
            if key == "d/0007":  # after it was listed; a batch leaves it out, so the client reads its history
                await client.remove(key, purge=True)
            return await client.restore(key)
        finally:
            waiting -= 1

    await restore_all(removed_below(client, "d"), watcher, restore)
    assert most > 200, "the leader writes many of them at once"
    assert sorted(watcher.done) == [key for key in removed if key != "d/0007"]
    assert [(problem.name, type(problem.error)) for problem in watcher.problems] == [("d/0007", NotFound)]
    assert set(await names(client)) == {*watcher.done, "d/there"}


async def test_an_error_leaves_the_caller_able_to_wait():
    """Python 3.11.2 takes a timeout for a cancellation if a task group has left one uncounted."""

    async def fail(_: int) -> None:
        await asyncio.sleep(0)
        raise NoMajority([])

    with pytest.raises(NoMajority):
        await run_concurrently(as_async([1]), fail)
    assert not asyncio.current_task().cancelling()
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.01):
            await asyncio.Event().wait()


async def test_a_caller_that_is_cancelled_while_a_file_fails_ends():
    going_on = []

    async def fail(_: int) -> None:
        task.cancel()
        raise NoMajority([])

    async def caller() -> None:
        with suppress(NoMajority):
            await run_concurrently(as_async([1]), fail)
        going_on.append(True)

    task = asyncio.create_task(caller())
    await asyncio.wait([task])
    assert task.cancelled() and not going_on


async def test_a_watcher_may_keep_data_under_the_names_of_the_optional_methods(client, world, tmp_path):
    (tmp_path / "tree/empty").mkdir(parents=True)
    (tmp_path / "tree" / f".{'0' * 32}.dfs-partial").touch()
    (tmp_path / "tree/file").write_text("content")
    os.mkfifo(tmp_path / "tree/pipe")
    watcher = Watcher()
    watcher.started = watcher.noted = watcher.left_out = watcher.stored_folder = 1.5
    await store_roots(client, Root(str(tmp_path / "tree"), "t", True), watcher)
    assert (watcher.done, watcher.problems) == (["t/file"], [])
