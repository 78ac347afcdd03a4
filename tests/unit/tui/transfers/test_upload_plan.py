"""Uploads of the dashboard on a real node: they store what `put -r` stores, and what their preview has counted."""

import os
import sqlite3
import stat
import subprocess
import unicodedata
from contextlib import closing
from unittest import mock

import pytest

from dfs_core.client import retrieve_folder, root_of, store_roots
from dfs_core.client.exclusions.excludes import Excluded
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.cluster.source import SystemClock
from dfs_tui.transfers.upload import store_line
from dfs_tui.transfers.upload_plan import Conflict, PlannedUpload
from dfs_tui.transfers.upload_preview import INSTANT_BYTES_MAX, Preview
from dfs_tui.widgets.path_completion import free_name
from tests.support.damaged_files import unlistable
from tests.unit.tui.worlds import RealSource, request_of

COMPOSED, DECOMPOSED = (unicodedata.normalize(form, "Müller") for form in ("NFC", "NFD"))
LONG = "long" * 70


class Silent:
    def __getattr__(self, name):
        return lambda *_: None


def write(folder, *names):
    for name in names:
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text("abc")


async def upload(world, request):
    """Run `request` in a dashboard that has listed no key, and return its job and the bridge."""
    bridge = Bridge(RealSource(world.client), SystemClock())
    await bridge.own_transfers.store(request)
    bridge.pump()
    (row,) = bridge.transfers.values()
    return row.job, bridge


async def previewed(world, *paths, typed="", excluded=Excluded(), **choices):  # noqa: B008 - immutable
    preview = Preview(PlannedUpload(tuple(map(str, paths)), typed, **choices), excluded)
    await preview.run(world.client)
    return preview


# Each tree is a generator: it builds the directory for the first upload, and then changes it for the second.


def odd_names(tree):
    write(tree, "-a b\n", os.fsdecode(b"gr\xf6\xdfe/\xff"), "a.b", "a/b", "‛x41")
    yield
    (tree / "a.b").write_text("changed")


def decomposed_names(tree):
    write(tree, f"{COMPOSED}.txt", f"{COMPOSED}/a")
    yield
    (tree / f"{COMPOSED}.txt").rename(tree / f"{DECOMPOSED}.txt")
    (tree / COMPOSED).rename(tree / DECOMPOSED)
    write(tree, f"{DECOMPOSED}/new")


def symlinks_and_special_files(tree):
    write(tree, "file")
    for name, target in (("link", "file"), ("dangling", "nothing"), ("loop", ".")):
        (tree / name).symlink_to(target)
    os.mkfifo(tree / "pipe")
    yield
    (tree / "file").write_text("changed")


def patterns(tree):
    write(tree, "a.tmp", "keep.tmp", "secret/pay", "other")
    (tree / ".dfsignore").write_text("*.tmp\n!keep.tmp\n/secret/\n")
    yield
    (tree / "secret").rename(tree / "moved")


def repository(tree):
    def git(*arguments):
        identity = ["-c", "user.name=t", "-c", "user.email=t@example.org"]
        subprocess.run(["git", "-C", tree, *identity, *arguments], check=True, capture_output=True)

    write(tree, "file")
    git("init", "--template=")
    git("add", ".")
    git("commit", "-m", "first")
    yield
    git("gc")
    write(tree, ".git/index.lock")


def database(tree):
    with closing(sqlite3.connect(tree / "notes.db")) as notes:
        notes.executescript("PRAGMA journal_mode = WAL; CREATE TABLE note (text)")
        yield
        notes.executescript("INSERT INTO note VALUES ('new')")
        yield


def unreadable_directory(tree):
    with unlistable(tree / "shut"):
        write(tree, "open", "shut/file")
        yield


def undecodable_ignore_file(tree):
    write(tree, "open", "shut/büro")
    (tree / "shut/.dfsignore").write_bytes("büro\n".encode("cp1252"))
    yield


def empty_directories_and_modes(tree):
    write(tree, "private/file", "script")
    (tree / "empty").mkdir()
    (tree / "private").chmod(0o700)
    yield
    (tree / "script").chmod(0o755)
    (tree / "empty").chmod(0o700)


def nothing(tree):
    yield


def own_data(tree):
    write(tree, "file", "node/secrets", f".{'0' * 32}.dfs-partial")
    (tree / "node/marker").write_text("dfsF1")
    yield


def own_mount(tree):
    write(tree, "file", "mount/inside")
    with mock.patch("dfs_core.client.tree.is_own_mount", lambda path: path == f"{tree}/mount"):
        yield
        yield


TREES = [
    odd_names,
    decomposed_names,
    symlinks_and_special_files,
    patterns,
    pytest.param(repository, marks=pytest.mark.needs("git")),
    database,
    unreadable_directory,
    undecodable_ignore_file,
    empty_directories_and_modes,
    nothing,
    own_data,
    own_mount,
]


async def contents(world, folder):
    """Return the hash, the mode and the number of versions of each key below `folder`."""
    prefix = world.key(f"{folder}/")
    entries = (await world.client.page_keys(prefix, hashes=True, folders=True)).entries
    return {
        entry.key.removeprefix(prefix): (
            entry.hash,
            entry.mode,
            len((await world.client.page_history(entry.key)).entries),
        )
        for entry in entries
    }


async def assert_drop_equals_put(world, tree):
    before = await contents(world, "drop")
    await store_roots(world.client, root_of(tree, prefix=world.key("put"), recursive=True), Silent())
    request = await request_of(world.client, tree, typed=world.key("drop/"))
    job, _ = await upload(world, request)
    after = await contents(world, "drop")
    assert after == await contents(world, "put")
    assert (job.files_done, job.bytes_done) == (request.plan.file_count, request.plan.size_bytes)
    added = [key for key in after if key not in before and not is_folder_key(key)]
    assert request.plan.file_count - request.plan.existing == len(added)


@pytest.mark.real_time
@pytest.mark.parametrize("build", TREES)
async def test_a_drop_stores_what_put_stores_and_its_preview_counts_that(world, tmp_path, build):
    (tree := tmp_path / "tree").mkdir()
    with closing(build(tree)) as steps:
        for _ in range(2):
            next(steps, None)
            await assert_drop_equals_put(world, tree)
    assert await contents(world, "drop")


async def test_a_single_dropped_file_finds_its_key_in_the_other_normal_form_as_put_does(world, tmp_path):
    write(tmp_path, DECOMPOSED)
    await world.put(f"put/{COMPOSED}", f"drop/{COMPOSED}")
    await assert_drop_equals_put(world, tmp_path / DECOMPOSED)


async def test_a_dropped_download_keeps_its_real_names_and_follows_no_symlink_from_the_cluster(world, tmp_path):
    for folder in ("put", "drop"):
        for name in (LONG, "plain"):
            await world.client.store(world.key(f"{folder}/tree/{name}"), b"x", mode=0o644, mtime_ns=10**18)
        await world.client.store(world.key(f"{folder}/tree/link"), b"plain", mode=stat.S_IFLNK | 0o777, mtime_ns=10**18)
    await retrieve_folder(world.client, world.key("put/tree"), tmp_path / "tree", Silent())
    await assert_drop_equals_put(world, tmp_path / "tree")
    assert {*await contents(world, "drop")} == {f"tree/{LONG}", "tree/link", "tree/plain"}
    assert (await previewed(world, tmp_path / "tree/link")).why_nothing


@pytest.mark.parametrize(
    ("path", "typed", "key"),
    [
        ("pics/a", "holiday", "holiday"),
        ("pics/a", "photos/", "photos/a"),
        ("pics", "photos", "photos/pics/a"),
        ("pics", "photos/ ", "photos/pics/a"),
    ],
)
async def test_a_file_gets_a_name_or_a_folder_and_a_folder_keeps_its_structure(world, tmp_path, path, typed, key):
    write(tmp_path, "pics/a")
    await upload(world, await request_of(world.client, tmp_path / path, typed=f" /{world.key(typed)}"))
    assert await world.names() == [key]


@pytest.mark.parametrize(
    ("choices", "versions"),
    [
        ({}, {"same": 1, "changed": 2, "changed-2": 1}),
        ({"conflict": Conflict.VERSION}, {"same": 2, "changed": 2, "changed-2": 1}),
        ({"keeps_existing": True}, {"same": 1, "changed": 1, "changed-2": 1}),
        ({"conflict": Conflict.RENAME}, {"same": 1, "same-2": 1, "changed": 1, "changed-2": 1, "changed-3": 1}),
    ],
)
async def test_the_choice_for_existing_keys_is_counted_followed_and_undone(world, tmp_path, choices, versions):
    write(tmp_path, "d/same", "d/changed")
    await upload(world, await request_of(world.client, tmp_path / "d", typed=world.key()))
    before = await contents(world, "d")
    (tmp_path / "d/changed").write_text("other")
    write(tmp_path, "d/changed-2")
    request = await request_of(world.client, tmp_path / "d", typed=world.key(), **choices)
    job, bridge = await upload(world, request)
    assert {key: facts[2] for key, facts in (await contents(world, "d")).items()} == versions
    assert (job.state, job.files_done, request.plan.existing) == ("done", request.plan.file_count, 2)
    assert store_line(request).startswith("dfs-core") == (not choices)
    await bridge.steps.undo()
    assert {key: facts[0] for key, facts in (await contents(world, "d")).items()} == {
        key: facts[0] for key, facts in before.items()
    }


async def test_a_renamed_database_gets_a_free_key_and_leaves_the_journal_of_the_existing_one(world, tmp_path):
    await world.put("d/notes.db", "d/notes.db-wal", "d/notes-2.db")
    (tmp_path / "d").mkdir()
    with closing(sqlite3.connect(tmp_path / "d/notes.db")) as notes:
        notes.execute("CREATE TABLE note (text)")
    await upload(world, await request_of(world.client, tmp_path / "d", typed=world.key(), conflict=Conflict.RENAME))
    assert await world.names() == ["d/notes-2.db", "d/notes-3.db", "d/notes.db", "d/notes.db-wal"]


async def test_what_cannot_be_stored_is_named_and_does_not_fail_the_others(world, tmp_path):
    (tree := tmp_path / "tree").mkdir()
    next(symlinks_and_special_files(tree))
    next(own_data(tree))
    preview = await previewed(world, tree, tmp_path / "missing", typed=world.key())
    reasons = {one.path.rpartition("/")[2][-8:]: one.why for one in preview.skipped}
    assert set(reasons) == {"pipe", "dangling", "loop", "missing", "node", "-partial"}
    assert (reasons["node"], reasons["pipe"]) == ("belongs to dfs itself", "not a regular file")
    assert preview.copied_links == 1
    job, _ = await upload(world, await request_of(world.client, tree, tmp_path / "missing", typed=world.key()))
    assert (job.state, job.files_done, job.files_skipped) == ("done", 2, 6)


async def test_a_mistake_is_named_before_anything_is_stored(world, tmp_path):
    write(tmp_path, "x/a", "y/a")
    assert "two paths would be stored as a" in (await previewed(world, tmp_path / "x/a", tmp_path / "y/a")).problem()
    assert "parts" in (await previewed(world, tmp_path / "x", typed="a/../b")).problem()
    assert "invalid exclude" in (await previewed(world, tmp_path / "x", excluded=Excluded(("!",)))).problem()
    assert (await previewed(world, tmp_path / "x/a/b")).problem().endswith("x/a/b: Not a directory")
    for path in ("/", f"{tmp_path}/{LONG}", f"{tmp_path}/\0", f"{tmp_path}/\ud800"):
        assert "--" not in (await previewed(world, path)).skipped[0].why
    left_out = frozenset({str(tmp_path / "x/a")})
    assert (await previewed(world, tmp_path / "x", left_out=left_out)).problem() == "all files are excluded"


async def test_only_a_single_small_new_file_is_stored_without_a_dialog(world, tmp_path):
    write(tmp_path, "d/small", "taken", "large")
    os.truncate(tmp_path / "large", INSTANT_BYTES_MAX)
    await world.put("taken")
    small = await previewed(world, tmp_path / "d/small", typed=world.key())
    assert [small.needs_dialog(room) for room in (-1, 3, 2)] == [False, False, True]
    for name in ("d", "taken", "large", "missing"):
        assert (await previewed(world, tmp_path / name, typed=world.key())).needs_dialog(-1)


@pytest.mark.parametrize(
    ("wanted", "taken", "name"),
    [
        ("a.raw", set(), "a.raw"),
        ("a.raw", {"a.raw"}, "a-2.raw"),
        ("a.raw", {"a.raw", "a-2.raw"}, "a-3.raw"),
        ("README", {"README"}, "README-2"),
        (".profile", {".profile"}, ".profile-2"),
        ("a.tar.gz", {"a.tar.gz"}, "a.tar-2.gz"),
    ],
)
def test_a_taken_name_gets_a_number(wanted, taken, name):
    assert free_name(wanted, taken) == name


async def test_the_preview_names_a_chosen_file_that_may_not_be_read(world, tmp_path, monkeypatch):
    for name in ("open", "shut", "deselected"):
        (tmp_path / name).touch(0o600 if name == "open" else 0)
    if os.geteuid() == 0:  # permissions would not stop root
        monkeypatch.setattr(os, "access", lambda path, mode: mode == os.F_OK or path.endswith("open"))
    preview = Preview(PlannedUpload((str(tmp_path),), world.key(), left_out=frozenset({str(tmp_path / "deselected")})))
    await preview.run(world.client)
    assert [(one.path, one.unread) for one in preview.skipped] == [(str(tmp_path / "shut"), True)]
