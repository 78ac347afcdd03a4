"""`ls`, `find`, `history`, `mv` and `restore` beyond the transcripts: terminals, paging, --at and older nodes."""

import json
import re
import shlex
import time

import pytest

from dfs_core.cli.run import STALE
from dfs_core.client import Client, PeerUnreachable
from dfs_core.clock import SystemClock
from dfs_core.encoding.control_messages import FindKeys, GetHistory, KeyEntry, KeyPage, ListKeys, VersionPage
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.files.state import KeyIndex, PastListing
from tests.support.virtual_time import advance
from tests.unit.tui.app_driver import dashboard
from tests.unit.tui.worlds import HandClock, RealSource

EVIL = "red\x1b[31m\u202etxt.exe\nnext"
WEEK_S = 7 * 86_400


async def store(world, *keys, data=b"x"):
    for key in keys:
        await world.client.store(key, data)


async def test_keys_are_escaped_on_a_terminal_and_unchanged_in_a_pipe(at, world):
    await store(world, EVIL)
    assert (await at("ls")).out == EVIL + "\n"
    assert (await at("ls", "-0")).out == (await at("find", "txt", "-0")).out == EVIL + "\0"
    for words in (("ls",), ("ls", "-l"), ("find", "txt"), ("stat", EVIL), ("rm", EVIL)):
        shown = (await at(*words, terminal=True)).out
        assert "\x1b" not in shown and "\u202e" not in shown
        assert "red\\x1b[31m\\u202etxt.exe\\nnext" in shown


def entry(key: str, version: int = 1) -> KeyEntry:
    return KeyEntry(key, version, 0, 0, 0, 0, 0)


@pytest.mark.parametrize(
    ("words", "lines"),
    [
        (("ls",), ["a", "b"]),
        (("ls", "-l"), ["KEY", "a", "b"]),
        (("ls", "--json"), ["a", "b"]),
        (("find", "x"), ["a", "b"]),
        (("history", "k"), ["VERSION", "2", "1"]),
    ],
)
async def test_listings_of_several_pages_are_read_to_their_end_and_marked_once_if_they_may_be_stale(
    at, world, words, lines
):
    def page(request):
        key, after = ("b", "") if request.after else ("a", "a")
        wants_names = getattr(request, "names", False)
        return KeyPage([], after, True, names=key) if wants_names else KeyPage([entry(key)], after, True)

    def versions(request: GetHistory) -> VersionPage:
        return VersionPage([entry("k", 1)], 0, True) if request.before else VersionPage([entry("k", 2)], 2, True)

    world.answers |= {ListKeys: page, FindKeys: page, GetHistory: versions}
    ended = await at(*words)
    found = [line for line in ended.out.splitlines() if line]
    column = 0 if words[0] == "history" else -1
    assert [json.loads(line)["key"] if "--json" in words else line.split()[column] for line in found] == lines
    assert (ended.code, ended.err) == (0, f"dfs-core: {STALE}\n")


async def test_a_move_succeeds_although_the_node_is_lost_right_after_it(at, world, monkeypatch):
    async def lost(*_, **__):
        raise PeerUnreachable("the node", "it was killed")

    await store(world, "a")
    with monkeypatch.context() as patch:
        patch.setattr(Client, "page_keys", lost)
        ended = await at("mv", "a", "b")
    assert (ended.code, ended.out) == (0, "moved a to b\n")


async def test_a_folder_is_found_in_either_unicode_normal_form(at, world):
    await store(world, "U\u0308ber/d/a")
    assert (await at("du", "\u00dcber")).out.splitlines()[1].split()[:6] == ["1", "B", "1", "B", "0%", "1"]
    assert (await at("mv", "-r", "\u00dcber", "new")).code == 0
    assert (await at("ls")).out == "new/d/a\n"


async def test_restoring_removals_of_several_days_names_the_option_for_the_latest(at, world, monkeypatch):
    async def remove() -> None:
        await store(world, "d/old", "d/new")
        with monkeypatch.context() as clock:
            clock.setattr(SystemClock, "wall", lambda _: time.time() - WEEK_S)
            await at("rm", "d/old")
        await at("rm", "d/new")

    await remove()
    restored = await at("restore", "-r", "d")
    assert restored.out == "restored 2 keys below d/\n"
    option = re.search(r"'(--since \S+)' restores only the latest", restored.err)
    assert option
    await remove()
    latest = await at("restore", "-r", "d", *option[1].split())
    assert (latest.out, latest.err) == ("restored 1 key below d/\n", "")


async def test_a_restore_keeps_and_names_the_files_that_a_wrong_clock_has_dated_in_the_future(at, world, monkeypatch):
    await store(world, "d/old")
    await advance(2)
    then = time.strftime("%Y-%m-%dT%H:%M:%S", time.localtime(time.time()))
    for key, ahead_s in (("d/almost right", 290), ("d/sub/photo", 310)):
        with monkeypatch.context() as clock:
            clock.setattr(world.node.context.clock, "ahead_s", ahead_s)
            await store(world, key)
    for option in (["--dry-run"], []):
        restored = await at("restore", "-r", "d", "--at", then, "--delete", *option)
        assert restored.code == 0 and "d/sub/photo is kept: it is dated" in restored.err
    assert (await at("ls", "-R")).out == "d/old\nd/sub/photo\n"


async def test_the_restore_command_suggested_by_sync_restores_only_the_missing_files(at, world, tmp_path, monkeypatch):
    folder = tmp_path / "tree"
    folder.mkdir()
    for name in ("a", "b", "c"):
        (folder / name).write_text(name)
    await store(world, "my photos/unwanted")
    with monkeypatch.context() as clock:
        clock.setattr(SystemClock, "wall", lambda _: time.time() - WEEK_S)
        await at("rm", "my photos/unwanted")
    synchronise = ("sync", str(folder), "my photos", "--both", "--delete")
    assert (await at(*synchronise)).code == 0
    await at("rm", "-r", "my photos")
    asked = await at(*synchronise)
    command = re.search(r"to the cluster instead, run: dfs-core (restore .*)", asked.err)
    assert asked.code == 16 and command, asked.err
    assert (await at(*shlex.split(command[1]))).code == 0
    assert (await at("ls")).out.splitlines() == [f"my photos/{name}" for name in ("a", "b", "c")]


JOURNALS = {
    "notes.db": ["notes.db-wal", "notes.db-shm", "notes.db-journal"],
    "repo/.git/HEAD": ["repo/.git/index.lock", "repo/.git/refs/heads/main.lock"],
    "a.odt": [".~lock.a.odt#"],
    "Sums.xlsx": ["~$Sums.xlsx"],
    "Long letter.docx": ["~$ng letter.docx"],
    "a.txt": [".a.txt.swp", ".#a.txt", "#a.txt#"],
    "secrets.kdbx": ["secrets.kdbx.lock", ".secrets.kdbx.lock"],
    "repo/Cargo": [],
}


async def test_restoring_a_folder_leaves_out_the_journals_and_lock_files_of_existing_files(at, world):
    journals = [name for names in JOURNALS.values() for name in names]
    lost = ["letter", "repo/Cargo.lock", "repo/poetry.lock", "travel-journal"]
    await world.put(*JOURNALS, *journals, *lost)
    await world.client.remove([world.key(name) for name in (*journals, *lost)])
    ended = await at("restore", "-r", world.key(), "--since", "1h")
    assert await world.names() == sorted([*JOURNALS, *lost])
    assert all(f"left out {world.key(name)}: " in ended.err for name in journals)
    assert "'dfs-core restore KEY'" in ended.err
    assert (await at("restore", "-r", world.key(), "--since", "1h")).code == 3
    assert (await at("restore", world.key(journals[0]))).code == 0


async def test_a_journal_is_restored_only_with_the_version_of_its_database_that_it_belongs_to(at, world):
    await world.put("closed", "closed-wal", "open-wal", "open", "closed")
    await world.client.remove(world.key("closed-wal"))
    await advance(0.002)  # removals in the same millisecond count as one
    await world.client.remove(world.folder, prefix=True)
    await at("restore", "-r", world.key())
    assert await world.names() == ["closed", "open", "open-wal"]


async def test_the_dashboard_leaves_out_old_journals_when_it_restores_a_folder(world):
    await world.put("db", "db-wal", "letter")
    deleted = (await world.client.remove([world.key("db-wal"), world.key("letter")])).removed
    bridge, past = Bridge(RealSource(world.client), HandClock()), PastListing(0, KeyIndex(), deleted=True)
    await bridge.files.load_past(past)
    await bridge.files.restore_from(deleted, [world.key()], past)
    assert await world.names() == ["db", "letter"]


async def test_restoring_a_version_of_a_database_names_the_journal_beside_it(at, world):
    first = await world.client.store(world.key("a.db"), b"old")
    await world.put("a.db", "a.db-wal", "a.db-notes")
    ended = await at("restore", first.key, "--version", str(first.version))
    assert ended.err.count("may belong") == 1 and f"{first.key}-wal may belong to another version" in ended.err


async def test_the_command_that_the_dashboard_shows_for_a_move_has_the_same_result(at, world):
    """This starts a dashboard. Its `mv` merges two folders, where `dfs-core mv -r` with these slashes would nest."""
    async with dashboard(folders=True, keys=0) as drive:
        for key in ("0/d/a", "0/e/b"):
            drive.cluster.hold(key, 1, "")
            await store(world, key)
        await drive.press("4")
        await drive.until(lambda: len(drive.app.bridge.keys.entries) == 2)
        bridge, lines = drive.app.bridge, []
        begin = bridge.begin
        bridge.begin = lambda line, *rest: lines.append(line) or begin(line, *rest)
        drive.app.commands.begin("mv 0/d/ to 0/e/")
        await drive.press("enter")
        await drive.until(lambda: len(drive.app.screen_stack) > 1)
        await drive.press("y")
        await drive.until(lambda: "0/d/a" not in drive.cluster.keys)
        assert (await at(*shlex.split(lines[0])[1:])).code == 0
        assert (await at("ls")).out.split() == sorted(drive.cluster.keys)
