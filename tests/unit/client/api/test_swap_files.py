"""A purge takes its document's deleted swap files and conflict copies. `test_purged_swap_files.py` has the real vim."""

from datetime import UTC, datetime, timedelta
from functools import partial
from unicodedata import normalize

import pytest

from dfs_core.client import Refused, SwapFile
from dfs_core.client.operations.execution import Outcome
from dfs_core.client.operations.removal import plan_removal
from dfs_core.encoding.control_messages import KeysRemoved
from dfs_core.limits import KEY_BYTES_MAX

LONG = "x" * 250
MARK = ".conflict-20270104-120000-desk"


def of_vim(path, text=b"text"):
    """The first block of a swap file for the document at `path`, and a text."""
    return b"b0VIM 9.0".ljust(108, b"\0") + f"~anna/{path}".encode().ljust(3988, b"\0") + text


async def delete(world, *names, data=b"text"):
    """Store and remove files, as a sync does while an editor is open."""
    await world.put(*names, data=data)
    await world.client.remove([world.key(name) for name in names])


async def deleted(world):
    entries = (await world.client.page_keys(world.key(), removed=True)).entries
    return {entry.key.removeprefix(world.key()) for entry in entries if not entry.renamed_to}


async def contents(world, name):
    rows = [row async for row in world.client.history(world.key(name)) if not row.removed]
    return [await world.client.retrieve(row.key, version=row.version) for row in rows]


async def execute(world, plan):
    outcome = Outcome()
    await plan.execute(lambda use: use(world.client), outcome)
    return outcome


@pytest.fixture(params=["python", "plan"])
def purge(request, world):
    """Purge a file or folder as a Python program does, or as the command line does."""

    async def purge(name, *, prefix=False):
        keys = [world.key(name)]
        if request.param == "python":
            await world.client.remove(keys, prefix=prefix, purge=True)
        else:
            plan = await plan_removal(world.client, *(([], keys) if prefix else (keys, [])), purge=True)
            assert not (await execute(world, plan)).errors

    return purge


@pytest.mark.parametrize(
    ("document", "taken", "spared"),
    [
        (
            "a.txt",
            ".a.txt.swp .a.txt.swo .a.txt.swa .a.txt.swx .a.txt.kate-swp #a.txt#"
            " .a.txt.conflict-20270104-120000-desk.swp",
            ".a.txt.svg .a.txt.swq a.txt.swp .a.swp .a.txt.old.swp .A.txt.swp #a.txt sub/.a.txt.swp .a.txt.swp/a",
        ),
        (".a", ".a.swp ..a.kate-swp #.a#", "..a.swp .a.kate-swp #a# .a.sql"),
        ("é", normalize("NFD", ".é.swp"), ".e.swp"),
        (
            "a.txt",
            f"a{MARK}.txt a{MARK}-2.txt a{MARK}{MARK}.txt",
            f"a{MARK}.pdf a{MARK} ab{MARK}.txt a.conflict-notes.txt sub/a{MARK}.txt a.txt~",
        ),
        (".é", normalize("NFD", f".é{MARK}"), f".é{MARK}.txt"),
    ],
    ids=["plain", "hidden", "accent", "conflict copies", "hidden conflict copy"],
)
async def test_a_purge_takes_the_deleted_files_that_editors_name_after_the_document(
    world, purge, document, taken, spared
):
    await world.put(document)
    await delete(world, *taken.split(), *spared.split())
    await purge(document)
    assert await deleted(world) == set(spared.split())


async def test_a_conflict_copy_belongs_to_the_file_that_had_the_name_when_it_was_made(world, purge):
    first, second, kept = (f"a{MARK}-{number}.txt" for number in (2, 3, 4))
    await world.put("a.txt", first, kept)
    await world.client.move(world.key("a.txt"), world.key("b.txt"))
    await world.client.move(world.key(kept), world.key("rescued"))
    await delete(world, first, data=b"edited after the rename")
    await world.put("a.txt")
    await delete(world, second)
    await purge("b.txt")
    assert await deleted(world) == {second}
    assert await world.names() == ["a.txt", "rescued"]


async def test_a_purge_names_a_conflict_copy_that_is_not_deleted_and_spares_it(world):
    await world.put("a.txt", "z.txt", f"a{MARK}.txt")
    await delete(world, f"z{MARK}.txt")
    plan = await plan_removal(world.client, [world.key("a.txt"), world.key("z.txt")], purge=True)
    assert plan.swap_files == [
        SwapFile(world.key(f"{stem}{MARK}.txt"), world.key(f"{stem}.txt"), stem == "a", is_conflict_copy=True)
        for stem in "az"
    ]
    await execute(world, plan)
    assert (await world.names(), await deleted(world)) == ([f"a{MARK}.txt"], set())


async def test_conflict_copies_are_found_beyond_one_page_of_a_folder(world, monkeypatch):
    await world.put("a", "z")
    await delete(world, f"a{MARK}", f"a{MARK}-2", f"a{MARK}-3", "m", f"z{MARK}")
    monkeypatch.setattr(world.client, "list_level", partial(world.client.list_level, limit=2))
    await world.client.remove([world.key("a"), world.key("z")], purge=True)
    assert await deleted(world) == {"m"}


async def test_a_file_with_the_longest_key_can_be_purged(world, purge):
    name = "x" * (KEY_BYTES_MAX - len(world.key()))
    await delete(world, name)
    await purge(name)
    assert await deleted(world) == set()


async def test_the_header_of_vim_decides_where_the_name_does_not(world, purge):
    await world.put("a", ".a", f"{LONG}1", f"{LONG}2")
    for name, document in ((".a.svz", "a"), (".a.swp", "a"), (".a.swo", ".a"), (f".{LONG}.swp", f"{LONG}1")):
        await delete(world, name, data=of_vim(document))
    await delete(world, f".{LONG}.swo", data=of_vim(f"{LONG}2"))
    await delete(world, ".a.swn")
    await purge("a")
    await purge(f"{LONG}1")
    assert await deleted(world) == {".a.swo", ".a.swn", f".{LONG}.swo"}


@pytest.mark.parametrize(("name", "spared"), [("old/a", b"second"), ("new/a", b"first")])
async def test_after_a_rename_each_document_takes_only_its_own_versions(world, purge, name, spared):
    """The first document was in `new`, and the second has its name."""
    await world.put("new/a")
    await delete(world, "new/.a.swp", data=b"first")
    await world.client.move(world.key("new/a"), world.key("old/a"))
    await delete(world, "new/.a.swp", data=b"second")
    await world.put("new/a")
    await purge(name)
    assert await contents(world, "new/.a.swp") == [spared]


async def test_the_purge_of_a_folder_takes_the_swap_files_that_its_move_has_left_behind(world, purge):
    await world.put("old/a", "old/b")
    await delete(world, "old/.a.swp", "old/.b.swp")
    await world.client.move(world.key("old/a"), world.key("new/a"))
    await delete(world, "new/.a.swp")
    await purge("new", prefix=True)
    assert await deleted(world) == {"old/.b.swp"}


async def test_a_purge_spares_current_files_and_other_files_that_had_such_a_name(world, purge):
    await world.put("a", "report", "#a#", data=b"kept")
    await delete(world, ".a.swp", data=b"earlier")
    await world.put(".a.swp", data=b"open")
    await world.client.move(world.key("#a#"), world.key("rescued"))
    await world.client.move(world.key("report"), world.key(".a.swo"))
    await world.client.remove(world.key(".a.swo"))
    await purge("a")
    assert await contents(world, ".a.swp") == [b"open", b"earlier"]
    assert await contents(world, "rescued") == [b"kept", b"kept"]
    assert b"kept" in await contents(world, ".a.swo")


async def test_a_swap_file_that_an_editor_makes_again_after_the_plan_stays(world):
    await world.put("a")
    await delete(world, ".a.swp")
    plan = await plan_removal(world.client, [world.key("a")], purge=True)
    await world.put(".a.swp")
    assert [*(await execute(world, plan)).failures] == [world.key(".a.swp")]
    assert await world.names() == [".a.swp"]


async def test_python_gets_the_names_beforehand_and_afterwards(world):
    await world.put("a")
    await delete(world, "#a#")
    both = [world.key("a"), world.key("#a#")]
    assert [entry.key for entry in (await world.client.page_removal(both[0], purge=True)).entries] == both
    assert await world.client.remove(both[0], purge=True) == KeysRemoved(both, [])


async def test_a_locked_document_keeps_its_swap_file(world, purge):
    version = (await world.client.store(world.key("a"), b"x")).version
    await world.client.lock(world.key("a"), version, "governance", datetime.now(UTC) + timedelta(days=1))
    await delete(world, ".a.swp")
    with pytest.raises(Refused):
        await purge("a")
    assert await deleted(world) == {".a.swp"}


async def test_a_swap_file_with_lost_chunks_is_judged_by_its_name(world, purge):
    await world.put("a")
    key = world.key(".a.swp")
    await world.client.store(key, of_vim("a", key.encode() * 1000))
    for chunk in (await world.client.stat(key)).chunks:
        world.lose(chunk.address, str(world.node.node_id))
    await world.client.remove(key)
    await purge("a")
    assert await deleted(world) == set()
