"""The sync daemon: how it syncs the listed folders, and what status it reports for them."""

import asyncio
import errno
import platform
import shutil
import threading
from pathlib import Path

import msgspec
import pytest

from dfs_core.encoding.control_messages import FileStored, GetStatus, StoreFileWith
from dfs_core.errors import InvalidInput, NoMajority, NotFound, OutcomeUnknown
from dfs_core.sync.service import daemon, worker
from dfs_core.sync.service.add import add, examine, new_synced_folder
from dfs_core.sync.service.cluster_change import change_cluster, examine_for_cluster
from dfs_core.sync.service.config import NodeTarget, find, load_folders
from dfs_core.sync.service.state import write_state
from dfs_core.sync.service.status_text import details, summary
from tests.support.sync_machines import Machine
from tests.support.virtual_time import advance, advance_until
from tests.unit.client.conftest import on_disk, refusing, write

ANSWERS = ("accept", "undo")
MACHINE = platform.node().partition(".")[0]


@pytest.fixture
def machine(world, tmp_path):
    return Machine(world, tmp_path / "list")


def is_same(state):
    return state.state == "same"


async def test_a_listed_folder_stays_in_sync_through_restarts_and_a_lost_node(machine, world, folder, caplog):
    machine.add(folder, excludes=("*.tmp",))
    (folder / "a").write_text("a")
    (folder / "b.tmp").write_text("b")
    async with machine.running(is_same) as state:
        assert (state.files, state.excluded, state.pending_files, state.recent[0].name) == (1, 1, 0, "a")
        assert await world.names() == ["k/a"]
    (folder / "a").unlink()
    (folder / "c").write_text("c")
    async with machine.running(lambda state: is_same(state) and state.recent[0].act == "remove"):
        assert await world.names() == ["k/c"]
        async with world.stopped():
            state = await advance_until(machine.state, lambda state: state.state == "trouble")
            assert "node" in state.problem
            (folder / "d").write_text("d")
        await advance_until(machine.state, lambda state: is_same(state) and state.recent[0].name == "d")
    assert await world.names() == ["k/c", "k/d"]
    assert f"{folder} is not being synced: {state.problem}" in caplog.messages


async def test_what_looks_like_a_missing_disk_waits_for_an_answer_while_all_else_goes_on(machine, world, folder):
    machine.add(folder)
    for name in "abc":
        (folder / name).write_text(name)
    async with machine.running(is_same):
        for act, new, left in (("keep", "d", "abcd"), ("remove", "e", "e")):
            gone = on_disk(folder)
            for name in gone:
                (folder / name).unlink()
            state = await advance_until(machine.state, lambda state: state.state == "waits")
            assert [(one.count, one.wish[:6]) for one in state.questions] == [(len(gone), "remove")]
            said = " ".join(details(load_folders(machine.place)[0], state))
            assert "--yes" not in said
            assert all(f"'dfs-core folder resume '{machine.world.key('k')}' --{answer}'" in said for answer in ANSWERS)
            await advance_until(world.client.status, lambda status: MACHINE in {one.waits_on for one in status.folders})
            (folder / new).write_text(new)
            await advance_until(machine.state, lambda state, new=new: state.recent[0].name == new)
            assert len(await world.names()) == len(gone) + 1
            machine.wish(act)
            await advance_until(machine.state, is_same)
            assert "".join(sorted(on_disk(folder))) == left
            assert await world.names() == [f"k/{name}" for name in left]


async def test_a_folder_that_is_gone_is_neither_made_nor_emptied_and_may_come_back(machine, world, folder, tmp_path):
    machine.add(folder)
    (folder / "a").write_text("a")
    async with machine.running(is_same):
        folder.rename(tmp_path / "away")
        state = await advance_until(machine.state, lambda state: state.state == "waits")
        assert "is missing" in state.questions[0].text
        assert not folder.exists() and await world.names() == ["k/a"]
        (tmp_path / "away").rename(folder)
        await advance_until(machine.state, is_same)
        shutil.rmtree(folder)
        await advance_until(machine.state, lambda state: state.state == "waits")
        machine.wish("keep")
        await advance_until(machine.state, is_same)
    assert on_disk(folder) == {"a": b"a"}


@pytest.mark.parametrize("direction", ["both", "up", "down"])
async def test_only_deletions_made_while_a_folder_was_listed_are_propagated(machine, world, folder, direction):
    reach = NodeTarget(control=str(world.control))
    (folder / "own").write_text("own")
    await world.put("k/a", "k/b", "k/c", "k/theirs")

    async def add_again() -> None:
        wanted = new_synced_folder(folder, world.key("k"), direction=direction, reach=reach, may_merge=True)
        add((await examine(world.client, wanted, machine.place)).folder, machine.place)

    await add_again()
    async with machine.running():
        await advance_until(machine.state, is_same)
    assert "k/theirs" in await world.names() and (folder / "own").exists()
    for name in "abc":
        (folder / name).write_text("x")
    async with machine.running(lambda state: is_same(state) and state.files >= 3):
        machine.change(lambda folders: folders.clear())
    await world.client.remove([world.key("k/a")])
    (folder / "b").unlink()
    await add_again()
    # A new two-way folder asks before it uploads the deleted file again.
    async with machine.running((lambda state: state.state == "waits") if direction == "both" else is_same):
        assert (folder / "a").exists() and "k/b" in await world.names()


def fill_three(folder, name):
    """The fewest files whose deletion needs a confirmation."""
    for number in range(3):
        (folder / f"{name}{number}").write_text(name * (number + 1))


def empty(folder):
    for path in list(folder.iterdir()):
        path.unlink()


async def test_an_answer_is_given_once_whatever_happens_to_the_state_and_the_clock(machine, world, folder, monkeypatch):
    machine.add(folder)
    fill_three(folder, "a")
    async with machine.running(is_same):
        for name, at_ms in (("b", 2_000), ("c", 1_000)):
            monkeypatch.setattr("dfs_core.sync.service.config.now_ms", lambda at_ms=at_ms: at_ms)
            empty(folder)
            await advance_until(machine.state, lambda state: state.state == "waits")
            machine.wish("remove")
            await advance_until(machine.state, is_same)
            assert await world.names() == []
            fill_three(folder, name)
            await advance_until(machine.state, lambda state: state.files == 3)
    empty(folder)
    (machine.place / "tree.state").write_text("")
    async with machine.running():
        await advance_until(machine.state, lambda state: state.state == "waits")
    assert await world.names() == ["k/c0", "k/c1", "k/c2"]


async def test_requesting_a_comparison_confirms_no_deletion(machine, world, folder):
    machine.add(folder)
    fill_three(folder, "a")
    async with machine.running(is_same):
        empty(folder)
        before = await advance_until(machine.state, lambda state: state.state == "waits")
        machine.wish("run")
        await advance_until(machine.state, lambda state: state.wish_ms > before.wish_ms and state.state != "working")
        assert await world.names() == ["k/a0", "k/a1", "k/a2"]


@pytest.mark.parametrize("act", ["remove", "keep"])
async def test_an_answer_that_waits_for_the_cluster_is_for_the_shown_files_only(machine, world, folder, act):
    machine.add(folder)
    names = [str(number) for number in range(20)]
    for name in names:
        (folder / name).write_text(name)

    def unmount(count: int) -> None:
        for name in names[:count]:
            (folder / name).unlink(missing_ok=True)

    async with machine.running():
        await advance_until(machine.state, is_same)
    unmount(19)
    async with machine.running(lambda state: state.questions and state.questions[0].count == 19):
        with world.without_leader():
            machine.wish(act)
            await advance_until(machine.state, lambda state: state.state == "trouble")
            unmount(20)
        state = await advance_until(machine.state, lambda state: state.state != "trouble" and state.wish_ms)
        if act == "remove":
            assert [one.count for one in state.questions] == [20] and len(await world.names()) == 20
            machine.wish(act)
        await advance_until(machine.state, is_same)
    assert len(on_disk(folder)) == len(await world.names()) == (0 if act == "remove" else 20)


async def test_a_folder_is_not_reported_in_sync_while_changes_are_debounced(machine, folder):
    machine.add(folder, direction="up")
    write(folder / "old")  # an empty directory would get a folder entry, which causes an event
    async with machine.running(is_same):
        (folder / "a").write_text("a")
        state = await advance_until(machine.state, lambda state: state.state == "working")
        assert (state.pending_files, summary(state)) == (0, "comparing")


async def test_a_download_only_folder_waits_for_files_and_can_be_recreated(machine, world, folder):
    machine.add(folder, direction="down")
    async with machine.running(is_same):
        await world.put("k/a")
        await advance_until(machine.state, lambda state: state.files == 1)
    shutil.rmtree(folder)
    async with machine.running(lambda state: state.state == "waits") as state:
        said = " ".join(details(load_folders(machine.place)[0], state))
        assert "--undo" in said and "restore" not in said
        machine.wish("keep")
        await advance_until(machine.state, is_same)
    assert on_disk(folder) == {"a": b"x"}


async def test_a_folder_resumes_soon_after_the_cluster_has_a_leader_again(machine, world, folder, monkeypatch):
    machine.add(folder)
    monkeypatch.setattr(worker, "ERROR_RETRY_S", (3600.0,))

    def fail_once(_: object) -> None:
        del world.answers[GetStatus]
        raise InvalidInput("once")

    async with machine.running(is_same):
        with world.without_leader():
            (folder / "a").write_text("a")
            await advance_until(machine.state, lambda state: state.state == "trouble")
        await advance_until(machine.state, lambda state: is_same(state) and state.files == 1)
        monkeypatch.setattr(worker, "ERROR_RETRY_S", (1.0, 3600.0))
        async with world.stopped():
            await advance_until(machine.state, lambda state: state.state == "trouble")
            await advance(10)  # it tries again and again
            world.answers[GetStatus] = fail_once
        await advance_until(machine.state, is_same)


@pytest.mark.parametrize("next_", ["is stored", "is refused at first", "comes from others"])
async def test_an_upload_whose_response_was_lost_causes_no_conflict_later(machine, world, folder, monkeypatch, next_):
    others = next_ == "comes from others"
    machine.add(folder)
    is_refused = next_ == "is refused at first"
    # Only the next process tries it again.
    monkeypatch.setattr(worker, "UNAVAILABLE_RETRY_S", (1.0, 3600.0) if is_refused else (3600.0,))
    (folder / "a").write_text("first")

    def lose_answer(stored):
        world.changes.clear()
        (folder / "a").write_text("sent" if others else "changed at once")
        if is_refused:
            world.refuse(StoreFileWith, NoMajority([]))
        raise OutcomeUnknown("ab")

    async with machine.running(is_same):
        world.changes[FileStored] = lose_answer
        (folder / "a").write_text("sent")
        await advance_until(
            machine.state, lambda state: state.state == "trouble" and (not is_refused or "majority" in state.problem)
        )
        world.answers.clear()
    if others:
        await world.put("k/a", data=b"theirs")
    async with machine.running():
        await advance_until(
            machine.state, lambda state: is_same(state) and state.recent[0].act in ("store", "retrieve")
        )
    assert on_disk(folder) == {"a": b"theirs" if others else b"changed at once"}
    assert await world.client.retrieve(world.key("k/a")) == (folder / "a").read_bytes()


async def test_an_unrecorded_download_does_not_conflict_with_the_next_version(machine, world, folder):
    machine.add(folder)
    (folder / "a").write_text("first")
    async with machine.running():
        await advance_until(machine.state, is_same)
    for content in (b"second", b"the third"):
        await world.put("k/a", data=content)
    (folder / "a").write_text("second")  # as after a power cut, or with a full disk
    async with machine.running():
        await advance_until(machine.state, lambda state: is_same(state) and state.recent[0].act == "retrieve")
    assert on_disk(folder) == {"a": b"the third"}


async def test_a_pause_and_a_change_of_the_list_take_effect_immediately(machine, world, folder, tmp_path):
    made = machine.add(folder)
    async with machine.running(is_same):
        machine.change(lambda folders: folders.__setitem__(0, msgspec.structs.replace(made, paused=True)))
        other = machine.add(tmp_path / "other", "o")
        await advance_until(lambda: machine.state(1), is_same)  # the daemon has read the list
        (folder / "a").write_text("a")
        (tmp_path / "other/b").write_text("b")
        await advance_until(lambda: machine.state(1), lambda state: state.files == 1)
        assert await world.names() == ["o/b"]
        machine.change(lambda folders: folders.__setitem__(slice(None), [made]))
        await advance_until(machine.state, lambda state: state.files == 1)
        assert await world.names() == ["k/a", "o/b"]
        await advance_until(lambda: not (machine.place / f"{other.id}.state").exists())


@pytest.mark.real_time
async def test_a_slow_write_does_not_replace_the_last_state_of_a_stopped_daemon(machine, folder, monkeypatch):
    began, may_end, written = threading.Event(), threading.Event(), []

    def write_slowly(state, place):
        if is_same(state):
            began.set()
            may_end.wait(30)
        write_state(state, place)
        written.append(state.state)

    monkeypatch.setattr(daemon, "write_state", write_slowly)
    machine.add(folder)
    async with machine.running():
        await advance_until(began.is_set)
        asyncio.get_running_loop().call_later(0.1, may_end.set)
    await advance_until(lambda: "same" in written)
    assert written[-1] != "same"


async def test_unwatchable_directories_are_reported_with_the_remedy(machine, tmp_path, monkeypatch):
    from inotify_simple import INotify

    monkeypatch.setattr(INotify, "add_watch", refusing(errno.ENOSPC))
    machine.add(tmp_path / "tree")
    async with machine.running():
        state = await advance_until(machine.state, lambda state: is_same(state) and state.notes)
    assert "sudo sysctl fs.inotify.max_user_watches" in " ".join(details(load_folders(machine.place)[0], state))


async def test_a_conflict_is_listed_until_somebody_has_chosen(machine, world, folder):
    await world.put("k/letter.txt", data=b"theirs")
    machine.add(folder)
    (folder / "letter.txt").write_text("mine")
    async with machine.running(is_same) as state:
        (copy,) = state.conflicts
        assert Path(copy).read_text() == "mine" and (folder / "letter.txt").read_text() == "theirs"
        assert sum("conflicts with the stored version" in line for line in machine.log) == 1
        Path(copy).replace(folder / "letter.txt")
        await advance_until(machine.state, lambda state: not state.conflicts)
        await advance_until(world.names, lambda names: names == ["k/letter.txt"])


def test_a_folder_is_found_by_its_path_its_key_or_enough_of_its_id(machine, tmp_path):
    machine.add(tmp_path / "beef01", "Documents")
    folders = load_folders(machine.place)
    assert all(find(folders, name) == 0 for name in (str(tmp_path / "beef01"), folders[0].key, "beef"))
    for name in ("b", "", "Music"):
        with pytest.raises(NotFound):
            find(folders, name)


@pytest.mark.slow
@pytest.mark.parametrize("direction", ["both", "up", "down"])
@pytest.mark.parametrize("has_folder", [False, True])
async def test_a_change_of_the_cluster_deletes_nothing(machine, world, own_world, folder, direction, has_folder):
    known = machine.add(folder, direction=direction, excludes=("*.tmp",), cluster=(await world.client.status()).cluster)
    (folder / "old").write_text("old")
    await world.client.store(f"{known.key}/old", b"old")
    async with machine.running(is_same):
        pass
    if has_folder:
        await own_world.client.store(f"{known.key}/theirs", b"theirs")
    found = await examine_for_cluster(own_world.client, known, NodeTarget(control=str(own_world.control)))
    assert bool(found.warning) == has_folder
    change_cluster(found.folder, machine.place)
    (folder / "new.tmp").write_text("excluded")
    for _ in range(2):  # the second run has a sync base
        async with machine.running(lambda state: state.state in ("same", "trouble", "waits")):
            await advance(10)
            assert is_same(machine.state()), machine.state()
    stored = {entry.key.rpartition("/")[2] async for entry in own_world.client.keys("")}
    assert stored == {*["old"] * (direction != "down"), *["theirs"] * has_folder}
    assert (folder / "old").read_text() == "old"
    assert await world.names() == ["k/old"]
