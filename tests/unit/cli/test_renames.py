"""The commands that show and restore earlier states follow a file across renames."""

import json
import re
import shlex
from unittest.mock import patch

import pytest

from dfs_core.client import KeyNotFound
from dfs_core.encoding.commands import PurgePlanned
from dfs_core.encoding.control_messages import RemoveKeys
from dfs_core.model.ids import FOLDER_PART
from tests.support.trash_listing import list_deleted

from .moments import now

pytestmark = pytest.mark.asyncio(loop_scope="module")


async def test_versions_from_before_a_rename_are_shown_and_read_by_the_new_name(world):
    old, new, client = world.key("old"), world.key("new"), world.client
    first = (await client.store(old, b"first")).version
    then = await now()
    await client.store(old, b"second")
    await client.move(old, new)
    for command in ("history", "stat"):
        shown = (await world.run(command, new))[1]
        assert f"renamed from {old}" in shown and shown.count(f"as {old}") == 2
    assert f"the file was moved to {new}" in (await world.run("history", old))[1]
    assert "it was renamed" in (await world.run("stat", old))[1]
    assert await client.retrieve(new, at=then) == await client.retrieve(old, version=first) == b"first"
    assert (await world.run("restore", new, "--version", str(first)))[0] == 0
    assert await client.retrieve(new) == b"first" and await world.names() == ["new"]


async def test_purging_an_old_folder_leaves_the_renamed_files_their_history(world):
    await world.put("old/a", "old/a", "old/b")
    await world.client.move(world.key("old/a"), world.key("new/a"))
    code, said = await world.run("rm", "-r", "--purge", world.key("old"))
    assert code == 0 and "purged 1 key\n" in said and f"--purge {shlex.quote(world.key('new/a'))}" in said
    assert len([entry async for entry in world.client.history(world.key("new/a"))]) == 3
    await world.run("rm", "-r", "--purge", world.key("new"))
    with pytest.raises(KeyNotFound):
        await world.client.page_history(world.key("old/a"))


async def test_diff_shows_renames_with_changes_swaps_and_moves_across_the_border_of_the_folder(world):
    await world.put("in/edited", "in/one", "in/two", "in/leaves", "enters", "in/saved")
    then = await now()
    await world.put("in/edited", "in/saved.tmp", data=b"longer")
    moves = (
        "in/edited in/new, in/one t, in/two in/one, t in/two, in/leaves left, enters in/entered, in/saved.tmp in/saved"
    )
    for move in moves.split(", "):
        await world.client.move(*map(world.key, move.split()))
    shown = (await world.run("diff", world.key("in"), "--from", then.isoformat()))[1]
    assert shown.replace(world.key(), "").splitlines()[:-1] == [
        "R enters -> in/entered",
        "R in/edited -> in/new (1 B -> 6 B)",
        "R in/two -> in/one",
        "M in/saved (1 B -> 6 B)",
        "R in/one -> in/two",
        "R in/leaves -> left",
    ]


async def test_only_deleted_files_are_listed_and_restored(world):
    await world.put("old/a", f"old/{FOLDER_PART}", "gone/a", "gone/b", "note")
    await world.client.move(world.key("old/a"), world.key("new/a"))
    for name in (f"old/{FOLDER_PART}", "gone/a", "gone/b", "note"):
        await world.client.remove(world.key(name))
    listed = map(json.loads, (await world.run("ls", "--deleted", "--json", world.key()))[1].splitlines())
    assert [(one["key"], one["files"]) for one in listed] == [(world.key("note"), 1), (world.key("gone/"), 2)]
    first = await world.client.page_deleted(world.key(), limit=1)
    second = await world.client.page_deleted(world.key(), first.before)
    assert [*first.entries, *second.entries] == (await list_deleted(world.client, world.key(), flat=False)).entries[:2]
    code, said = await world.run("restore", "-r", world.folder, "--since", "2h")
    assert code == 0 and "left out 1 old name" in said and "dfs-core restore KEY" in said
    assert await world.names() == ["gone/a", "gone/b", "new/a", "note"]
    assert not (await world.client.page_keys(world.key("old/"), folders=True)).entries


async def trash(world):
    return [entry.key for entry in (await world.client.page_deleted(world.key(), flat=True)).entries]


@pytest.mark.parametrize("purged", [False, True])
async def test_a_deleted_file_stays_behind_when_another_passes_through_its_name(world, purged):
    report, final, client = world.key("report"), world.key("final"), world.client
    await client.store(report, b"deleted")
    await client.remove(report)
    await world.put("draft")
    await client.move(world.key("draft"), report)
    await client.move(report, final)
    if purged:
        await client.remove(final, purge=True)
    assert await trash(world) == [report]
    assert (await world.run("restore", "-r", world.folder, "--since", "1h"))[0] == 0
    assert await client.retrieve(report) == b"deleted"


async def test_a_replaced_file_is_in_the_trash_once_the_other_moves_back(world):
    keep, junk, client = world.key("keep"), world.key("junk"), world.client
    await client.store(keep, b"valuable")
    await world.put("junk")
    await client.move(junk, keep)
    await client.move(keep, junk)
    assert await trash(world) == [keep]
    await client.restore(keep)
    await client.remove(junk, purge=True)
    assert await client.retrieve(keep) == b"valuable"
    assert len([entry async for entry in client.history(keep) if not entry.removed]) == 2


async def test_a_purge_names_the_versions_that_it_leaves_and_those_under_other_names(world):
    old, new = world.key("old"), world.key("new")
    await world.put("old")
    await world.client.move(old, new)
    await world.client.restore(old)
    code, said = await world.run("rm", "--purge", old)
    assert code == 0 and f"versions stored as {old} remain" in said
    code, said = await world.run(*shlex.split(said.rpartition("dfs-core ")[2]))
    assert code == 0 and f"purged {new}" in said and f"was once named {old}" in said
    with pytest.raises(KeyNotFound):
        await world.client.page_history(old)


@pytest.mark.parametrize("moves", ["secret keep", "secret t, keep secret, t keep"])
async def test_a_purge_does_not_advise_a_command_that_deletes_another_file(world, moves):
    await world.put("secret")
    await world.put("keep", data=b"valuable")
    then = await now()
    for move in moves.split(", "):
        await world.client.move(*map(world.key, move.split()))
    for name in ("secret", "keep"):
        await world.client.restore(world.key(name), at=then)
    code, said = await world.run("rm", "--purge", world.key("secret"))
    assert code == 0 and f"Purging {world.key('keep')} would also delete other content" in said
    assert "rm --purge" not in said and await world.client.retrieve(world.key("keep")) == b"valuable"


@pytest.mark.parametrize("options", [["--delete"], []])
@pytest.mark.parametrize("moves", ["a t, b a, t b", "a t, b a, c b, t c", "a b", "b c, a b"])
async def test_files_that_took_each_others_names_get_their_own_history_back(world, moves, options):
    client = world.client
    own = {name: [(await client.store(world.key(name), f"{name}{n}".encode())).version for n in "01"] for name in "abc"}
    then = await now()
    for move in moves.split(", "):
        await client.move(*map(world.key, move.split()))
    assert (await world.run("restore", "-r", world.folder, "--at", then.isoformat(), *options))[0] == 0
    assert await world.names() == ["a", "b", "c"]
    for name in "abc":
        assert await client.retrieve(world.key(name)) == f"{name}1".encode()
        listed = (await world.run("rm", "--purge", "--dry-run", world.key(name)))[1]
        numbers = {int(one) for found in re.findall(r"versions? ([\d, ]+), stored", listed) for one in found.split(",")}
        assert numbers & {*own["a"], *own["b"], *own["c"]} == {*own[name]}
        assert (await world.run("rm", "--purge", world.key(name)))[0] == 0
    assert not (await client.page_keys(world.key(), removed=True)).entries


@pytest.mark.parametrize("moment", ["before the request", "before the log entry"])
async def test_a_purge_deletes_no_version_that_its_plan_does_not_list(own_world, moment):
    world, full = own_world, own_world.node.full
    await world.put("a", "other")
    propose_all = full.consensus.propose_all

    async def arrive():
        await world.client.move(world.key("other"), world.key("a"))

    async def propose_late(commands):
        if isinstance(commands[0], PurgePlanned):
            await arrive()
        return await propose_all(commands)

    with patch.object(full.consensus, "propose_all", propose_all if "request" in moment else propose_late):
        if "request" in moment:
            world.meanwhile[RemoveKeys] = arrive
        code, said = await world.run("rm", "--purge", world.key("a"))
    assert code and "was changed in the meantime" in said
    assert len([entry async for entry in world.client.history(world.key("a"))]) == 3


async def test_the_advice_after_a_move_onto_a_file_gives_both_files_their_name_and_history_back(world):
    secret, keep = world.key("secret"), world.key("keep")
    await world.put("secret", "secret")
    await world.put("keep", "keep", data=b"valuable")
    said = (await world.run("mv", secret, keep))[1]
    for command in said.partition("to undo the move: ")[2].split(" && "):
        assert (await world.run(*shlex.split(command)[1:]))[0] == 0
    assert await world.client.retrieve(secret) == b"x"
    assert "remain" not in (await world.run("rm", "--purge", secret))[1]
    assert [entry.size async for entry in world.client.history(keep) if not entry.removed] == [8, 8, 8]


async def run_last_command(world, said):
    assert (await world.run(*shlex.split(said.rpartition("dfs-core ")[2].splitlines()[0])))[0] == 0


@pytest.mark.parametrize("others", [[], ["media/films/other"]])
async def test_restoring_a_folder_says_how_to_undo_a_move_out_of_it(world, others):
    await world.put("films/a", *others)
    command = ("restore", "-r", world.key("films"), "--at", (await now()).isoformat(), "--delete")
    await world.run("mv", "-r", world.key("films"), world.key("media/films"))
    for options in (["--dry-run"], []):
        said = (await world.run(*command, *options))[1]
        assert f"was moved to {world.key('media/films/')}" in said and ("mv -r" in said) == (not others)
    assert await world.names() == ["films/a", "media/films/a", *others]
    await run_last_command(world, said)
    assert await world.names() == ["films/a", *others]


async def test_restoring_a_folder_says_how_to_get_back_the_files_that_were_moved_into_it(world):
    await world.put("m1/x", "m1/y", data=b"first")
    await world.put("m2/x", "m2/z")
    command = ("restore", "-r", world.key("m2"), "--at", (await now()).isoformat(), "--delete")
    await world.run("mv", "-r", world.key("m1"), world.key("m2"))
    for options in (["--dry-run"], []):
        said = (await world.run(*command, *options))[1]
        assert f"{world.key('m1')}/ was moved to {world.key('m2')}/ (2 files: x, y)" in said
    assert await world.names() == ["m2/x", "m2/z"]
    await run_last_command(world, said)
    assert await world.names() == ["m1/x", "m1/y", "m2/x", "m2/z"]
    assert [await world.client.retrieve(world.key(name)) for name in ("m1/x", "m2/x")] == [b"first", b"x"]


async def test_an_old_name_says_what_happened_to_its_file_after_the_move(world):
    old, new = world.key("proj"), world.key("work/proj")
    await world.put("proj/a")
    await world.run("mv", "-r", old, new)
    for change, words in (
        (lambda: world.put("work/proj/a", data=b"other"), "and changed or replaced there"),
        (
            lambda: world.run("rm", "-r", world.key("work")),
            f"and deleted there; this command restores it: dfs-core restore -r '{new}'",
        ),
    ):
        await change()
        for command in ("restore", "retrieve"):
            assert f"{old}/a was moved to {new}/a, {words}" in (await world.run(command, "-r", old))[1]


@pytest.mark.parametrize("others", [[], ["new/other"]])
async def test_a_purge_of_a_moved_folder_has_one_note_for_all_its_files(world, others):
    await world.put("big/a", "big/sub/b", *others)
    await world.run("mv", "-r", world.key("big"), world.key("new"))
    said = (await world.run("rm", "-r", "--purge", world.key("big")))[1]
    assert said.count("remain") == 1 and ("check it first" in said) == bool(others)
    await run_last_command(world, said)
    assert await world.names() == []
