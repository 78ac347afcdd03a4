"""Keys are removed, renamed, restored and compared.

An undo restores exactly the previous state, and never overwrites what another client has stored since.
"""

import asyncio

import pytest

from dfs_core.client import PeerUnreachable
from dfs_core.client.operations import removal
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.cluster.events import ActivityAdvanced
from dfs_tui.cluster.source import SourceError, SystemClock
from tests.unit.tui.generated import cluster as demo_cluster
from tests.unit.tui.generated.cluster import GeneratedCluster
from tests.unit.tui.generated.source import GeneratedClient, GeneratedSource
from tests.unit.tui.values import version_of
from tests.unit.tui.worlds import notes


@pytest.fixture
def source():
    return GeneratedSource(GeneratedCluster(seed=7, keys_wanted=0, busy=False), SystemClock())


@pytest.fixture
def bridge(source):
    return Bridge(source, SystemClock())


def put(source, **sizes):
    """Store files, which differ in their sizes."""
    for key, size in sizes.items():
        source.cluster.hold(key, size, "")


def now(source):
    return {key: known.entry.size for key, known in sorted(source.cluster.keys.items())}


def stored(bridge, source, key):
    """The current version was stored by this dashboard."""
    bridge.steps.record_upload(key, {key: source.cluster.keys[key].entry.version})


def said(bridge):
    return notes(bridge)[-1]


def unanswered(act=None):
    """The node does this, or nothing, and is gone before it answers."""

    async def done(*what, **how):
        if act is not None:
            await act(*what, **how)
        raise PeerUnreachable("n1", "it has gone")

    return done


async def refused(*_, **__):
    raise SourceError("no majority")


def take(monkeypatch, source, taken):
    """Somebody else stores a file under this name just before each change of it."""
    for name in ("copy", "mark_removed", "remove", "restore", "move"):
        act = getattr(GeneratedClient, name)

        async def late(client, key, *what, act=act, **how):
            if taken in (key, *what[:1]):
                put(source, **{taken: 9})
            return await act(client, key, *what, **how)

        monkeypatch.setattr(GeneratedClient, name, late)


async def test_undoing_a_deletion_restores_the_deleted_file_and_no_later_one(bridge, source):
    put(source, report=1)
    await bridge.files.remove(["report"])
    put(source, report=2)
    stored(bridge, source, "report")
    await bridge.steps.undo()
    assert now(source) == {}
    await bridge.steps.undo()
    assert now(source) == {"report": 1}
    await bridge.files.remove(["report"])
    put(source, report=3)  # another client stores another one, and deletes it again
    source.cluster.remove("report")
    await bridge.steps.undo()
    assert now(source) == {"report": 1}


async def test_all_steps_on_the_same_names_are_undone_and_redone(bridge, source):
    put(source, a=1, z=2, t=3)
    states = [now(source)]
    for change in (
        bridge.files.move_or_copy({"b": ("a", ["a"])}, moves=True),
        bridge.files.move_or_copy({"c": ("b", ["b"])}, moves=True),
        bridge.files.move_or_copy({"t": ("c", ["c"])}, moves=False, replaces=["t"]),
        bridge.files.move_or_copy({"t": ("z", ["z"])}, moves=False, replaces=["t"]),
        bridge.files.remove(["t"]),
        bridge.files.move_or_copy({"t": ("z", ["z"])}, moves=True, replaces=["t"]),
        bridge.files.restore("t", source.cluster.past.of("t")[-1].version),
        bridge.files.remove(["c", "t"]),
    ):
        await change
        states.append(now(source))
    for _ in range(2):
        for state in reversed(states[:-1]):
            await bridge.steps.undo()
            assert now(source) == state, said(bridge)
        for state in states[1:]:
            await bridge.steps.redo()
            assert now(source) == state, said(bridge)


async def test_an_upload_is_not_undone_if_another_client_has_changed_the_file_since(bridge, source):
    put(source, a=1, gone=1)
    stored(bridge, source, "a")
    put(source, a=2)
    await bridge.steps.undo()
    assert said(bridge) == "The upload of a was not undone: a has changed in the meantime and was skipped"
    stored(bridge, source, "gone")
    source.cluster.remove("gone")
    await bridge.steps.undo()
    assert said(bridge) == "The upload of gone is already undone: no file had to be changed"
    assert (now(source), bridge.steps.next_undo()) == ({"a": 2}, ())


@pytest.mark.parametrize("did", ["copied", "replaced", "removed"])
async def test_what_is_stored_at_the_moment_of_an_undo_stays(did, bridge, source, monkeypatch):
    put(source, a=1, other=5)
    if did != "copied":
        put(source, b=2)
    if did == "removed":
        await bridge.files.remove(["b", "other"])
    else:
        await bridge.files.move_or_copy({"b": ("a", ["a"]), "c": ("other", ["other"])}, moves=False, replaces=["b"])
    take(monkeypatch, source, "b")
    await bridge.steps.undo()
    assert now(source) == {"a": 1, "b": 9, "other": 5}
    assert "in part: b has changed in the meantime and was skipped" in said(bridge)


@pytest.mark.parametrize("taken", ["a", "b"])
async def test_a_moved_file_keeps_a_name_if_one_is_taken_at_the_moment_of_an_undo(taken, bridge, source, monkeypatch):
    put(source, a=1)
    await bridge.files.move_or_copy({"b": ("a", ["a"])}, moves=True)
    take(monkeypatch, source, taken)
    await bridge.steps.undo()
    assert said(bridge) == f"The move of a was not undone: {taken} has changed in the meantime and was skipped"
    assert now(source) == {"b": 1} | {taken: 9}
    assert bridge.steps.next_redo() is None, "it would remove a, which may be the only name of the moved file"


async def test_a_move_is_not_undone_over_newer_files(bridge, source):
    put(source, moved=1, taken=2, changed=3)
    await bridge.files.move_or_copy({f"new {key}": (key, [key]) for key in now(source)}, moves=True)
    put(source, **{"taken": 7, "new changed": 7})
    await bridge.steps.undo()
    assert "Undid the move of 3 files, in part: new changed and taken have changed in the meantime" in said(bridge)
    assert now(source) == {"moved": 1, "new changed": 7, "new taken": 2, "taken": 7}


async def test_a_step_whose_keys_were_deleted_permanently_is_dropped(bridge, source):
    put(source, a=1, b=2)
    await bridge.files.remove(["a"])
    await bridge.files.remove(["b"])
    del source.cluster.past.versions["b"]
    await bridge.steps.undo()
    assert "The deletion of b was not undone" in said(bridge)
    await bridge.steps.undo()
    assert now(source) == {"a": 1}


async def test_a_repeated_undo_does_not_mistake_another_clients_file_for_the_restored_one(bridge, source, monkeypatch):
    put(source, k=1)
    await bridge.files.remove(["k"])
    with monkeypatch.context() as patch:
        patch.setattr(GeneratedClient, "copy", unanswered())
        await bridge.steps.undo()
    put(source, k=2)
    await bridge.steps.undo()
    assert said(bridge) == "The deletion of k was not undone: k has changed in the meantime and was skipped"
    assert now(source) == {"k": 2}


async def test_only_the_step_that_was_confirmed_is_redone(bridge, source):
    put(source, a=1, b=2)
    await bridge.files.remove(["b"])
    await bridge.files.remove(["a"])
    await bridge.steps.undo()
    asked = bridge.steps.next_redo()
    await bridge.steps.undo()
    await bridge.steps.redo(asked)
    assert now(source) == {"a": 1, "b": 2}
    assert "The deletion of a was not redone" in said(bridge)
    await bridge.files.move_or_copy({"c": ("a", ["a"])}, moves=False)  # now there is nothing to do again
    await bridge.steps.redo(asked)
    assert now(source) == {"a": 1, "b": 2, "c": 1}


@pytest.mark.parametrize("did", ["copied", "restored", "removed"])
async def test_an_undo_brings_back_no_older_version_if_the_right_one_is_no_longer_kept(did, bridge, source):
    put(source, k=1, other=3)
    put(source, k=2)
    if did == "copied":
        await bridge.files.move_or_copy({"k": ("other", ["other"])}, moves=False, replaces=["k"])
    elif did == "restored":
        await bridge.files.restore("k", source.cluster.past.of("k")[-1].version)
    else:
        await bridge.files.remove(["k"])
    after = now(source)
    del source.cluster.past.versions["k"][1]
    await bridge.steps.undo()
    right = "the removed version of k" if did == "removed" else "the replaced version of k"
    assert said(bridge).endswith(f"was not undone: {right} is no longer kept")
    assert now(source) == after


@pytest.mark.parametrize("happened", [True, False])
@pytest.mark.parametrize("presses", ["zZ", "zzZZ", "zZzz"])
async def test_a_moved_file_keeps_a_name_after_an_undo_whose_response_was_lost(
    presses, happened, bridge, source, monkeypatch
):
    put(source, a=1)
    await bridge.files.move_or_copy({"b": ("a", ["a"])}, moves=True)
    with monkeypatch.context() as patch:
        patch.setattr(GeneratedClient, "move", unanswered(GeneratedClient.move if happened else None))
        await bridge.steps.undo()
    assert said(bridge).startswith("It is not known whether the move of a was undone")
    for press in presses[1:]:
        if press == "z" and bridge.steps.next_undo():
            await bridge.steps.undo()
        elif press == "Z" and bridge.steps.next_redo():
            await bridge.steps.redo()
        assert len(now(source)) == 1, "the file has exactly one name at every step"


@pytest.mark.parametrize("happened", [True, False])
async def test_a_move_whose_outcome_is_unknown_is_undone_and_no_earlier_step(happened, bridge, source, monkeypatch):
    put(source, a=1, x=2)
    await bridge.files.move_or_copy({"y": ("x", ["x"])}, moves=False)
    monkeypatch.setattr(GeneratedClient, "move", unanswered(GeneratedClient.move if happened else None))
    await bridge.files.move_or_copy({"b": ("a", ["a"])}, moves=True)
    assert said(bridge).startswith("It is not known whether a was moved to b; z restores the old file but")
    await bridge.steps.undo()
    assert now(source) == {"a": 1, "x": 2, "y": 2} | ({"b": 1} if happened else {})
    if happened:
        assert bridge.steps.next_redo().new_files, "nothing shows that b is the moved file: removing a is asked about"


@pytest.mark.parametrize("did", ["copied", "restored"])
async def test_an_unknown_outcome_of_a_copy_or_restore_is_reported(did, bridge, source, monkeypatch):
    put(source, a=1)
    for name in ("copy", "restore"):
        monkeypatch.setattr(GeneratedClient, name, unanswered())
    if did == "copied":
        await bridge.files.move_or_copy({"b": ("a", ["a"])}, moves=False)
    else:
        await bridge.files.restore("a", source.cluster.keys["a"].entry.version)
    assert said(bridge).startswith(f"It is not known whether a was {did}")


async def test_a_removal_whose_response_is_lost_can_be_undone(bridge, source, monkeypatch):
    put(source, a=1, b=2)
    remove = GeneratedClient.remove
    monkeypatch.setattr(GeneratedClient, "remove", unanswered(lambda client, keys: remove(client, keys[:1])))
    await bridge.files.remove(["a", "b"])
    assert now(source) == {"b": 2}
    assert said(bridge).startswith("It is not known whether a and b were removed; z undoes")
    await bridge.steps.undo()
    assert (now(source), bridge.steps.next_undo()) == ({"a": 1, "b": 2}, ())


async def test_a_restored_version_whose_response_was_lost_does_not_stop_the_undo_before(bridge, source, monkeypatch):
    def same_for_same_size(key, version):
        return next(str(entry.size) for entry in source.cluster.past.of(key) if entry.version == version)

    monkeypatch.setattr(demo_cluster, "content_hash", same_for_same_size)
    put(source, a=1, b=2)
    await bridge.files.move_or_copy({"b": ("a", ["a"])}, moves=False, replaces=["b"])
    await bridge.files.remove(["b"])
    with monkeypatch.context() as patch:
        patch.setattr(GeneratedClient, "copy", unanswered(GeneratedClient.copy))
        await bridge.steps.undo()
    await bridge.steps.undo()
    assert now(source) == {"a": 1, "b": 1}
    await bridge.steps.undo()
    assert now(source) == {"a": 1, "b": 2}


@pytest.mark.parametrize("steps", [1, 2])
async def test_only_one_undo_runs_at_a_time(steps, bridge, source):
    put(source, a=1)
    for old, new in [("a", "b"), ("b", "c")][:steps]:
        await bridge.files.move_or_copy({new: (old, [old])}, moves=True)
    await asyncio.gather(bridge.steps.undo(), bridge.steps.undo())
    assert now(source) == {"ab"[steps - 1]: 1}
    await bridge.steps.undo()
    assert now(source) == {"a": 1}


@pytest.mark.parametrize("did", ["removed", "stored", "moved"])
async def test_an_undo_or_redo_that_failed_can_be_tried_again(did, bridge, source, monkeypatch):
    put(source, a=1, b=2)
    before = {"b": 2} if did == "stored" else now(source)
    if did == "removed":
        await bridge.files.remove(["a", "b"])
    elif did == "stored":
        stored(bridge, source, "a")
    else:
        await bridge.files.move_or_copy({"new": ("a", ["a"])}, moves=True)
    changed = now(source)
    for name, old, new in (("undo", changed, before), ("redo", before, changed)):
        act = getattr(bridge.steps, name)
        with monkeypatch.context() as patch:
            for request in ("copy", "mark_removed", "move"):
                patch.setattr(GeneratedClient, request, refused)
            await act()
        assert now(source) == old
        assert said(bridge).endswith("no majority")
        await act()
        assert now(source) == new
        assert bool(bridge.steps.next_undo()) == (name == "redo")
        bridge.pump()
        assert [*bridge.activity.entries.values()][-1].line == f":{name}"


@pytest.mark.parametrize("target", ["new", "taken"])
async def test_a_moved_file_has_a_name_at_any_moment_of_an_undo(target, bridge, source, monkeypatch):
    put(source, moved=11, taken=22)
    await bridge.files.move_or_copy({target: ("moved", ["moved"])}, moves=True, replaces=[target])
    seen = []
    for name in ("copy", "mark_removed", "move"):
        act = getattr(GeneratedClient, name)

        async def watched(*what, act=act, **how):
            done = await act(*what, **how)
            seen.append(now(source).values())
            return done

        monkeypatch.setattr(GeneratedClient, name, watched)
    await bridge.steps.undo()
    assert seen and all(11 in sizes for sizes in seen), "whatever interrupts it, the file can be read"
    assert now(source) == {"moved": 11, "taken": 22}


async def test_a_folder_that_was_moved_in_part_says_so(bridge, source, monkeypatch):
    keys = ["photos/1", "photos/2", "photos/3"]
    put(source, **dict.fromkeys(keys, 1))
    move = GeneratedClient.move

    async def refuse_first(client, name, *more, **how):
        return await (refused if name == keys[0] else move)(client, name, *more, **how)

    monkeypatch.setattr(GeneratedClient, "move", refuse_first)
    await bridge.files.move_or_copy({"old": ("photos/", keys)}, moves=True)
    assert said(bridge) == "photos/ was moved to old only in part (z undoes that): 1 of 3 failed: no majority"
    assert [*now(source)] == ["old/2", "old/3", "photos/1"]
    await bridge.steps.undo()
    assert [*now(source)] == keys


async def test_many_keys_are_removed_and_restored_in_groups_also_if_one_fails(bridge, source, monkeypatch):
    monkeypatch.setattr(removal, "KEYS_PER_REQUEST", 100)
    keys = [f"many/{number}" for number in range(250)]
    put(source, **dict.fromkeys(keys, 1))
    progress, remove = [], GeneratedClient.remove
    bridge.tap = lambda event: progress.append(event.text) if isinstance(event, ActivityAdvanced) else None

    async def refuse_last(client, group):
        return await (refused if keys[-1] in group else remove)(client, group)

    for act, text in (
        (remove, "Removed 250 files; z restores them"),
        (refuse_last, "Only 200 of 250 files were removed; z restores them: no majority"),
    ):
        monkeypatch.setattr(GeneratedClient, "remove", act)
        progress.clear()
        await bridge.files.remove(keys)
        assert {"100 of 250 files removed", "200 of 250 files removed"} < set(progress)
        assert said(bridge) == text
        await bridge.steps.undo()
        assert progress[-1].endswith("files undone")
        assert source.cluster.keys.keys() == set(keys)


async def test_what_is_no_longer_kept_can_neither_be_removed_nor_restored(bridge):
    await bridge.files.remove(["never"])
    await bridge.files.restore("never", 9)
    assert notes(bridge) == [
        "never was already removed",
        "never was not restored: version 9 of never is not kept any more",
    ]
    assert bridge.steps.next_undo() == ()


async def test_versions_and_removals_can_be_compared(bridge, source):
    put(source, a=1)
    put(source, a=2)
    new, old = source.cluster.past.of("a")
    for one, other in ((old, new), (new, version_of(10**6, 0, 0.0, removed=True))):
        assert (await bridge.files.compare("a", one, other)).text
    files = bridge.files
    for question in (files.compare("never", old, new), files.history("never"), files.inspect("never")):
        assert await question == "no such key: never"


async def test_an_undo_that_fails_in_part_counts_only_the_files_that_are_back(bridge, source, monkeypatch):
    keys = [f"many/{number}" for number in range(250)]
    put(source, **dict.fromkeys(keys, 1))
    await bridge.files.remove(keys)
    progress, copy, broken = [], GeneratedClient.copy, set(keys[:120])
    bridge.tap = lambda event: progress.append(event.text) if isinstance(event, ActivityAdvanced) else None

    async def refuse_some(client, key, *what, **how):
        return await (refused if key in broken else copy)(client, key, *what, **how)

    monkeypatch.setattr(GeneratedClient, "copy", refuse_some)
    await bridge.steps.undo()
    assert progress[::65] == ["0 of 250 files undone", "130 of 250 files undone"]
    assert said(bridge) == "The deletion of 250 files was undone only in part: 120 of 250 failed: no majority"
    broken -= set(keys[20:])
    await bridge.steps.undo()
    assert said(bridge).startswith("The rest of the deletion of 250 files was undone only in part: 20 of 120 failed")
