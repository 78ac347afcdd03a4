"""Excluded files stay on their machine, whatever a sync does to the ignore files and directories around them."""

import asyncio
import errno
import os
import re
import shutil
from types import SimpleNamespace

import pytest

from dfs_core.client.exclusions import ignore_file_syntax
from dfs_core.client.exclusions.excludes import Excluded
from dfs_core.client.local_files.download_destination import IfExists
from dfs_core.client.local_files.partial_files import PartialFile, partial_name
from dfs_core.client.tree import Root
from dfs_core.errors import Unconfirmed
from dfs_core.sync.check import check_folder
from dfs_core.sync.comparison_policy import Direction, SymlinkPolicy
from dfs_core.sync.delete_confirmation import DeleteConfirmation
from dfs_core.sync.plan import ignore_file_saves
from dfs_core.sync.retrieve import retrieve_folder
from dfs_core.sync.store import files_to_store
from dfs_core.sync.sync import Synchroniser
from tests.support.sync_machines import Machine as Service
from tests.support.virtual_time import advance_until
from tests.unit.client.conftest import Watcher, damage, fill, on_disk, refusing, retrieve_all, store_all, write

from .test_folder_sync import in_store, put, sync_options, synchronise
from .test_watch import watching


class Machine:
    """A directory that is synced in both directions with the key prefix `k`."""

    def __init__(self, world, path):
        self.world, self.path = world, path
        path.mkdir(exist_ok=True)
        self.restart()

    def __truediv__(self, name):
        return self.path / name

    def restart(self):
        options = sync_options(Direction.BOTH, delete=True)
        self.synchroniser = Synchroniser(self.world.client, self.path, self.world.key("k"), options, Watcher())

    async def sync(self, *names):
        """Sync as after events for `names`, or everything."""
        self.synchroniser.watcher = watcher = Watcher()
        await self.synchroniser.run({self.world.key(f"k/{name}") for name in names})
        return watcher

    def files(self):
        """The names of the files, with the hash removed from those of kept ignore files."""
        return {name[:-9] if ".kept-" in name else name for name in on_disk(self.path)}


@pytest.fixture
def a(world, tmp_path):
    return Machine(world, tmp_path / "a")


@pytest.fixture
def b(world, tmp_path):
    return Machine(world, tmp_path / "b")


async def share_project(a, b, ignore_file="p/.dfsignore", patterns=".env\nmodules/\n"):
    """Both machines get the project `p`, and only `b` has excluded files in it."""
    fill(a.path, "other", "p/main", "p/src/code")
    write(a / ignore_file, patterns)
    await a.sync()
    await b.sync()
    for name in ("p/.env", "p/modules/m", "p/private/.env"):
        write(b / name, "secret")
    (b / "p/private").chmod(0o700)
    await b.sync()


async def settle(world, *machines):
    """Sync until nothing is left to do, and check that no excluded file was ever stored."""
    for machine in (*machines, *machines):
        await machine.sync()
    for machine in machines:
        watcher = await machine.sync()
        assert (watcher.acts, watcher.problems) == ([], [])
    assert b"secret" not in (await in_store(world)).values()


@pytest.mark.parametrize("ignore_file", ["p/.dfsignore", ".dfsignore"])
async def test_excluded_files_follow_a_renamed_directory(world, a, b, ignore_file):
    await share_project(a, b, ignore_file)
    (a / "p").rename(a / "q")
    await settle(world, a, b)
    assert b.files() - a.files() == {"q/.env", "q/modules/m", "q/private/.env"}
    assert (b / "q/private").stat().st_mode & 0o777 == 0o700
    assert not any(path.exists() for path in (a / "p", b / "p", a / "q/private"))


async def test_excluded_files_follow_a_directory_whose_keys_move_one_by_one(world, a, b):
    await share_project(a, b)
    for name in ("main", ".dfsignore", "src/code"):
        await world.client.move(world.key(f"k/p/{name}"), world.key(f"k/q/{name}"))
        await b.sync(f"p/{name}", f"q/{name}")
    await settle(world, a, b)
    assert b.files() - a.files() == {"q/.env", "q/modules/m", "q/private/.env"}
    assert not (b / "p").exists()


async def test_excluded_files_follow_a_renamed_directory_with_their_patterns(world, a, b):
    await share_project(a, b, ".dfsignore", "/p/**/.env\nmodules/\n")
    (a / "p").rename(a / "q")
    await settle(world, a, b)
    assert b.files() - a.files() == {"q/.env", "q/private/.env", "q/modules/m"}


async def test_excluded_files_do_not_follow_files_into_an_older_directory(world, a, b):
    fill(a.path, "q/own")
    await share_project(a, b, ".dfsignore")
    for name in ("main", "src"):
        (a / "p" / name).rename(a / "q" / name)
    (a / "p").rmdir()
    await settle(world, a, b)
    assert b.files() - a.files() == {"p/.env", "p/modules/m", "p/private/.env"}


async def test_excluded_files_of_a_deleted_directory_stay_excluded_without_the_sync_base(world, a, b, own_record):
    await share_project(a, b)
    shutil.rmtree(a / "p")
    await a.sync()
    assert "To sync the excluded files, delete" in (await b.sync("p/.dfsignore", "p/main", "p/src/code")).notes[0]
    shutil.rmtree(own_record.parent)
    b.restart()
    (b / "p").chmod(0o700)
    await settle(world, b, a)
    assert b.files() - a.files() == {"p/.dfsignore.kept", "p/.env", "p/modules/m", "p/private/.env"}
    assert not (a / "p").exists()
    for name in ("modules", "private"):
        shutil.rmtree(b / "p" / name)
    (b / "p/.env").unlink()
    await b.sync("p/.env")
    assert not (b / "p").exists(), "the kept ignore file goes with the last file that it excludes"


@pytest.mark.parametrize("case", ["edited on b", "interrupted rm -r", "replaced", "emptied"])
async def test_a_directory_that_outlives_its_deletion_keeps_its_rules(world, a, b, case):
    await share_project(a, b)
    if case == "interrupted rm -r":
        await world.client.remove(world.key("k/p/.dfsignore"))
        await settle(world, b, a)
        return
    if case == "edited on b":
        write(b / "p/main", "edited")
        await b.sync()
    shutil.rmtree(a / "p")
    if case == "replaced":
        write(a / "p/.dfsignore", "unrelated\n")
    elif case == "emptied":
        (a / "p").mkdir()
    await settle(world, a, b)
    assert on_disk(b / "p")[".env"] == b"secret"


@pytest.mark.parametrize("case", ["a file disappears", "cancelled"])
async def test_a_replaced_directory_keeps_its_rules_if_the_pass_ends_after_the_uploads(world, a, b, case):
    await share_project(a, b)
    shutil.rmtree(a / "p")
    fill(a.path, "p/new", "temporary")
    if case == "cancelled":
        task = asyncio.create_task(a.synchroniser.run())
        a.synchroniser.watcher.synced = lambda done, sent: done.key.endswith("p/new") and task.cancel()
        with pytest.raises(asyncio.CancelledError):
            await task
    else:
        a.synchroniser.on_plan = lambda steps: (a / "temporary").unlink(missing_ok=True)
    await settle(world, a, b)
    assert on_disk(b / "p")[".env"] == b"secret"


@pytest.mark.parametrize(
    ("ignore_file", "patterns"), [("p/.dfsignore", ".env\nmodules/\n"), (".dfsignore", "/p/**/.env\n/p/modules/\n")]
)
async def test_a_directory_with_only_excluded_files_gives_way_to_a_file(world, a, b, ignore_file, patterns):
    await share_project(a, b, ignore_file, patterns)
    write(b / "p/[ä] #\\/.env", "secret")
    shutil.rmtree(a / "p")
    write(a / "p", "file")
    await a.sync()
    assert any("renamed to p-excluded" in note for note in (await b.sync("p")).notes)
    await settle(world, a, b)
    assert (a / "p").read_text() == (b / "p").read_text() == "file"
    assert {path.name for path in a.path.iterdir()} - {".dfsignore"} == {"other", "p"}
    assert list(on_disk(b / "p-excluded").values()).count(b"secret") == 4


async def test_a_directory_without_excluded_files_leaves_nothing_when_a_file_replaces_it(world, a, b):
    fill(a.path, "other", "p/main", "p/.dfsignore")
    await settle(world, a, b)
    shutil.rmtree(a / "p")
    write(a / "p", "file")
    await a.sync()
    assert (await b.sync("p")).notes == []
    assert {path.name for path in b.path.iterdir()} == {"other", "p"}


async def test_temporary_files_that_no_download_can_use_are_deleted(world, a, b):
    fill(a.path, "other", "p/deep/main")
    await settle(world, a, b)
    shutil.rmtree(a / "p")
    write(a / "pending")
    await a.sync()
    renamed, pending, _ = (
        write(b / folder / partial_name(name, "0" * 64))
        for folder, name in (("", "renamed"), ("", "pending"), ("p/deep", "film"))
    )
    running = PartialFile.create(b / "running")
    damage(world)
    await b.sync()
    assert [path.exists() for path in (renamed, b / "p", pending, running.path)] == [False, False, True, True]
    running.discard()
    world.changes.clear()
    await settle(world, b, a)
    assert not (a / "p").exists()


async def test_an_ignore_file_stays_if_it_cannot_be_kept(world, a, b, monkeypatch):
    await share_project(a, b)
    shutil.rmtree(a / "p")
    await a.sync()
    with monkeypatch.context() as patched:
        patched.setattr(os, "fsync", refusing(errno.ENOSPC))
        assert "No space left" in (await b.sync()).problems[0].text
    assert (b / "p/.dfsignore").exists()
    await settle(world, b, a)


UNCOVERINGS = {
    "edited": lambda one: write(one / "p/.dfsignore", "# nothing\n"),
    "deleted": lambda one: (one / "p/.dfsignore").unlink(),
    "moved": lambda one: (one / "p/.dfsignore").rename(one / "p/src/.dfsignore"),
    "renamed": lambda one: (one / "p/.dfsignore").rename(one / "p/rules.txt"),
    "overruled": lambda one: write(one / "p/src/.dfsignore", "!.env\n"),
}
ARRIVALS = {
    "sync": Machine.sync,
    "sync after events": lambda one: one.sync("p/.dfsignore", "p/src/.dfsignore", "p/rules.txt"),
    "sync down": lambda one: synchronise(one.world, one.path, Direction.DOWN, delete=True),
    "get -r": lambda one: retrieve_all(one.world, one.path, IfExists.REPLACE),
}


@pytest.mark.parametrize(
    ("how", "command"),
    [
        *((how, "sync after events") for how in UNCOVERINGS),
        *((how, command) for how in ("edited", "overruled") for command in ARRIVALS if "events" not in command),
    ],
)
async def test_a_pattern_that_is_removed_elsewhere_applies_until_the_user_lifts_it(world, a, b, how, command):
    await share_project(a, b)
    write(b / "p/src/.env", "secret")
    write(a / "p/src/deep/.env", "mine")
    UNCOVERINGS[how](a)
    await a.sync()
    assert (b"mine" in (await in_store(world)).values()) == (how != "moved")
    (notice,) = (await ARRIVALS[command](b)).notes
    (copy,) = b.path.rglob(".dfsignore.kept-*")
    assert notice.endswith(f" the excluded files, delete {copy}")
    b.restart()
    await settle(world, b, a)
    copy.unlink()
    await b.sync()
    assert b"secret" in (await in_store(world)).values()


@pytest.mark.parametrize(("how", "command"), [("edited", "sync"), ("edited", "get -r"), ("overruled", "sync")])
async def test_a_kept_copy_outlasts_the_absence_of_its_files(world, a, b, tmp_path, how, command):
    await share_project(a, b)
    write(b / "p/src/.env", "secret")
    UNCOVERINGS[how](a)
    await a.sync()
    await ARRIVALS[command](b)
    private = [path for path in b.path.rglob("*") if path.name in (".env", "modules")]
    for number, path in enumerate(private):
        path.rename(tmp_path / str(number))
    await b.sync()
    for number, path in enumerate(private):
        (tmp_path / str(number)).rename(path)
    await settle(world, b)


@pytest.mark.parametrize("command", ["sync", "get -r"])
async def test_a_kept_copy_leaves_the_other_patterns_to_the_user_and_goes_when_its_own_are_back(world, a, b, command):
    await share_project(a, b, patterns="*.log\n.env\nmodules/\n")
    write(a / "p/.dfsignore", "*.log\nmodules/\n")
    await a.sync()
    await ARRIVALS[command](b)
    await b.sync()
    write(b / "p/my.log", "wanted")
    write(b / "p/.dfsignore", "modules/\n")
    await settle(world, b)
    assert b"wanted" in (await in_store(world)).values()

    write(b / "p/.dfsignore", "modules/\n.env\n")
    await settle(world, b)
    assert not [*b.path.rglob(".dfsignore.kept-*")]


async def test_a_kept_copy_has_a_pattern_that_the_arriving_file_overrules(world, a, b):
    await share_project(a, b, patterns="!/.env\n.env\nmodules/\n")
    write(a / "p/.dfsignore", ".env\n!/.env\nmodules/\n")
    await settle(world, a, b)


@pytest.mark.parametrize("command", ARRIVALS)
async def test_an_arriving_ignore_file_that_uncovers_no_local_file_leaves_no_copy(world, a, b, command):
    await share_project(a, b, patterns=".env\nmodules/\n*.log\n")
    write(b / "p/src/.env", "secret")
    os.mkfifo(b / "p/pipe")
    write(a / "p/.dfsignore", "modules/\n.env\n*.bak\n")
    write(a / "p/src/.dfsignore", "!wanted.bak\n")
    fill(a.path, "p/build.log", "p/src/wanted.bak")
    await a.sync()
    assert not (await ARRIVALS[command](b)).problems
    assert b.files() - a.files() <= {"p/.env", "p/src/.env", "p/modules/m", "p/private/.env", "p/pipe"}
    assert a.files() <= b.files()


async def test_a_download_into_a_subdirectory_overrules_no_pattern_above_it(world, a, b):
    await share_project(a, b)
    write(b / "p/src/.env", "secret")
    await put(world, "p/src/.dfsignore", b"!.env\n")
    await retrieve_folder(world.client, world.key("k/p/src"), b / "p/src", Watcher(), keep_same=True)
    assert (b / "p/src/.dfsignore").exists()
    await settle(world, b)


async def test_a_removed_pattern_applies_beside_an_include_option(world, a, b):
    await share_project(a, b, patterns=".env\nmodules/\n")
    write(a / "p/.dfsignore", ".env\n")
    await a.sync()
    b.synchroniser.options = b.synchroniser.options._replace(excluded=Excluded(includes=("*.txt",)))
    await settle(world, b)


@pytest.mark.parametrize("download", [lambda one: one.sync("p/.gitignore"), ARRIVALS["get -r"]], ids=["sync", "get -r"])
async def test_a_pattern_stays_if_the_file_behind_a_linked_ignore_file_loses_it(world, a, b, download):
    for machine in (a, b):
        options = machine.synchroniser.options
        machine.synchroniser.options = options._replace(policy=options.policy._replace(links=SymlinkPolicy.KEEP))
    write(a / "p/.gitignore", ".env\n")
    (a / "p/.dfsignore").symlink_to(".gitignore")
    await settle(world, a, b)
    write(b / "p/.env", "secret")
    write(a / "p/.gitignore", "*.tmp\n")
    await a.sync()
    await download(b)
    assert (b / "p/.dfsignore").read_text() == "*.tmp\n"
    await settle(world, b)


@pytest.mark.parametrize("events", [(), ("p/.env",)])
async def test_an_arriving_ignore_file_applies_before_anything_is_uploaded(world, a, b, events):
    fill(b.path, "p/main")
    await b.sync()
    await put(world, "p/.dfsignore", b".env\n")
    write(b / "p/.env", "secret")
    write(b / "p/new")
    damage(world)
    failed = await b.sync(*events)
    assert (failed.acts, len(failed.problems)) == ([], 1)
    world.changes.clear()
    assert (await b.sync(*events)).acts == ["retrieve p/.dfsignore", "store p/new"]


async def test_both_versions_of_an_ignore_file_in_conflict_apply(world, a, b):
    await share_project(a, b)
    write(a / "p/.dfsignore", "!.env\n")
    write(b / "p/.dfsignore", ".env\nmodules/\nmore\n")
    await settle(world, a, b)
    assert len([name for name in a.files() if name.startswith("p/.dfsignore")]) == 2


@pytest.mark.parametrize("how", ["emptied", "cut off", "renamed away"])
@pytest.mark.parametrize("patterns", [".env\nmodules/\n", "modules/\n.*\n"], ids=["synced", "excludes itself"])
async def test_a_half_saved_ignore_file_exposes_nothing(world, b, monkeypatch, how, patterns):
    fill(b.path, "p/main")
    write(b / "p/.env", "secret")
    path = write(b / "p/.dfsignore", patterns)
    await b.sync()
    if how == "renamed away":
        path.unlink()
    else:
        path.write_text("" if how == "emptied" else patterns[:3])
    sleep = asyncio.sleep

    async def finish_saving(seconds):
        if seconds > 30:
            path.write_text(patterns)
            monkeypatch.setattr(ignore_file_saves, "REST_S", 0.0)
        await sleep(0 if seconds > 30 else seconds)

    monkeypatch.setattr(ignore_file_saves, "REST_S", 60.0)
    monkeypatch.setattr(ignore_file_saves, "EMPTY_REST_S", 60.0)
    monkeypatch.setattr(asyncio, "sleep", finish_saving)
    assert (await b.sync("p/.env")).problems == []
    assert path.read_text() == patterns
    assert set((await in_store(world)).values()) <= {b"p/main", patterns.encode()}


async def test_an_ignore_file_that_is_open_for_writing_exposes_nothing(world, folder):
    write(folder / ".env", "secret")
    path = write(folder / ".dfsignore", ".env\n")
    async with watching(world, folder, Direction.UP) as watcher:
        await watcher.until("store k/.dfsignore")
        with path.open("w") as file:
            await advance_until(
                lambda: bool(watcher.sync.scope.open_keys)
            )  # only `REST_S` protects the time before that
            write(folder / ".env", "secret")
            await advance_until(lambda: bool(watcher.problems))
            assert "is still being changed" in watcher.problems[0].text
            file.write(".env\nmore\n")
        await watcher.until("store k/.dfsignore")
    assert await world.names() == ["k/.dfsignore"]


async def test_an_invalid_line_stops_uploads_and_deletes_nothing_until_it_is_corrected(world, tmp_path):
    machine = Machine(world, tmp_path / "a")
    fill(machine.path, "old")
    await machine.sync()
    fill(machine.path, "private", "new")
    write(machine / ".dfsignore", "priv[ate\n")
    for names in ((".dfsignore",), ("private",), ()):
        await machine.sync(*names)
        assert set(await in_store(world)) == {"old"}
    write(machine / ".dfsignore", "./private\n")
    await machine.sync()
    assert set(await in_store(world)) == {".dfsignore", "old", "new"}


@pytest.mark.parametrize("answer", ["no question", "confirm", "bring back"])
async def test_a_restored_ignore_file_exposes_nothing_on_any_machine(world, a, b, answer):
    names = [".dfsignore", *([] if answer == "no question" else "123")]
    fill(a.path, *names[1:], "same")
    write(a / ".dfsignore", "*.tmp")
    await settle(world, a, b)
    shutil.copytree(a.path, backup := a.path.with_name("backup"))
    for name in names:
        write(a / name, ".env\nprivate/\n")
    await settle(world, a, b)
    for path in (a / ".env", a / "private/deep/key", b / "d/.env"):
        write(path, "secret")
    shutil.copytree(backup, a.path, dirs_exist_ok=True)
    if answer != "no question":
        with pytest.raises(Unconfirmed) as question:
            await a.sync()
        confirmation, brings_back = DeleteConfirmation([question.value.about]), answer == "bring back"
        a.synchroniser.options = a.synchroniser.options._replace(confirmation=confirmation, brings_back=brings_back)
        await a.sync()
        a.restart()
    await settle(world, a, b)
    assert (b / ".dfsignore").read_text() == (".env\nprivate/\n" if answer == "bring back" else "*.tmp")
    assert (".dfsignore.kept" in a.files()) == (answer != "bring back")
    for kept in a.path.glob(".dfsignore.kept-*"):
        kept.unlink()
        await a.sync()
        assert b"secret" in (await in_store(world)).values()


@pytest.mark.parametrize("restored", ["new mtime", "missing"])
async def test_an_ignore_file_in_a_confirmed_restore_exposes_nothing_on_any_machine(world, a, b, restored):
    fill(a.path, *"1234")
    if restored == "new mtime":
        write(a / ".dfsignore", "*.tmp")
    await settle(world, a, b)
    shutil.copytree(a.path, backup := a.path.with_name("backup"))
    for name in (".dfsignore", *"1234"):
        write(a / name, ".env\nprivate/\n")
    await settle(world, a, b)
    for path in (a / "private/key", b / ".env"):
        write(path, "secret")
    (a / ".dfsignore").unlink()
    copy = shutil.copy if restored == "new mtime" else shutil.copy2
    shutil.copytree(backup, a.path, dirs_exist_ok=True, copy_function=copy)
    with pytest.raises(Unconfirmed, match="went back") as question:
        await a.sync()
    a.synchroniser.options = a.synchroniser.options._replace(confirmation=DeleteConfirmation([question.value.about]))
    await a.sync()
    a.restart()
    await settle(world, a, b)
    assert (await in_store(world)).get(".dfsignore") == (b"*.tmp" if restored == "new mtime" else None)
    assert ".dfsignore.kept" in a.files() & b.files()
    next(b.path.glob(".dfsignore.kept-*")).unlink()
    await b.sync()
    assert (await in_store(world))[".env"] == b"secret"


@pytest.mark.parametrize("restored", ["new mtime", "missing"])
@pytest.mark.parametrize("other", ["edited", "deleted"])
async def test_an_ignore_file_in_a_small_restore_exposes_nothing_on_any_machine(world, a, b, restored, other):
    fill(a.path, *"1234", "p/main", "p/letter", *([] if restored == "missing" else ["p/.dfsignore"]))
    await settle(world, a, b)
    shutil.copytree(a / "p", backup := a.path.with_name("backup"))
    write(a / "p/.dfsignore", ".env\n")
    write(a / "p/letter", "a mistake")
    if other == "deleted":
        (a / "p/letter").unlink()
    await settle(world, a, b)
    for machine in (a, b):
        write(machine / "p/.env", "secret")
    (a / "p/.dfsignore").unlink()
    shutil.copytree(backup, a / "p", dirs_exist_ok=True, copy_function=shutil.copy)
    await a.sync("p/.dfsignore", "p/letter")
    await settle(world, b, a)
    assert on_disk(backup).items() <= on_disk(b / "p").items()
    assert "p/.dfsignore.kept" in a.files() & b.files()


@pytest.mark.slow
async def test_a_restore_is_recognised_among_many_new_files(world, a):
    fill(a.path, *"1234", "p/main", "p/zebra")
    await a.sync()
    shutil.copytree(a / "p", backup := a.path.with_name("backup"))
    write(a / "p/.dfsignore", ".env\n")
    (a / "p/zebra").unlink()
    await settle(world, a)
    write(a / "p/.env", "secret")
    (a / "p/.dfsignore").unlink()
    shutil.copytree(backup, a / "p", dirs_exist_ok=True, copy_function=shutil.copy)
    fill(a.path, *(f"p/new/{number}" for number in range(110)))
    await settle(world, a)
    assert {"p/zebra", "p/.env"} & (await in_store(world)).keys() == {"p/zebra"}


async def test_a_restored_ignore_file_is_not_called_gone(world, a, b):
    os.utime(write(a / ".dfsignore", "*.tmp"), (1000, 1000))
    await settle(world, a, b)
    write(a / ".dfsignore", ".env\n")
    await settle(world, a, b)
    write(b / ".env", "secret")
    os.utime(write(a / ".dfsignore", "*.tmp"), (1000, 1000))
    await a.sync()
    (note,) = (await b.sync()).notes
    assert "replaced" in note


async def test_removing_a_new_pattern_is_no_restore(world, a):
    fill(a.path, *"1234", "letter")
    write(a / ".dfsignore", "*.tmp\n")
    await a.sync()
    write(a / ".dfsignore", "film\n")
    await a.sync()
    fill(a.path, "film")
    await put(world, "film", b"film")  # the file that loses its exclusion is in the history
    await world.client.remove(world.key("k/film"))
    write(a / ".dfsignore", "*.tmp\n")
    write(a / "letter", "edited")
    assert (await a.sync()).acts == ["store .dfsignore", "store film", "store letter"]


async def test_bringing_back_newer_files_deletes_none_that_the_cluster_excludes(world, a):
    fill(a.path, *"123", ".env", "private/key", "deleted")
    await a.sync()
    shutil.copytree(a.path, backup := a.path.with_name("backup"))
    for name in (".env", "private/key", "deleted"):
        (a / name).unlink()
    await a.sync()
    for name in (".dfsignore", *"123"):
        write(a / name, ".env\nprivate/\n")
    await a.sync()
    (a / ".dfsignore").unlink()
    shutil.copytree(backup, a.path, dirs_exist_ok=True)
    with pytest.raises(Unconfirmed):
        await a.sync()
    a.synchroniser.options = sync_options(Direction.BOTH, delete=False, brings_back=True)
    await a.sync()
    a.restart()
    await settle(world, a)
    assert set(await in_store(world)) == {".dfsignore", *"123"}
    assert a.files() == {".dfsignore", *"123", ".env", "private/key"}


@pytest.mark.parametrize("patterns", [".*\n*.key", "/*\n!/letter", ".dfsignore\n*.key"])
async def test_an_ignore_file_that_matches_itself_applies_on_all_machines(world, a, b, patterns):
    fill(a.path, "letter")
    write(a / ".dfsignore", patterns)
    fill(b.path, "server.key")
    await a.sync()
    await b.sync()
    assert set(await in_store(world)) == {".dfsignore", "letter"}


@pytest.mark.parametrize(
    ("lines", "warning"),
    [
        ("private/\n!private/plan", "line 2: this has no effect"),
        (".dfsignore", "always uploaded"),
        ("Private", "write private"),
        ("a/private/plan", "write private/plan"),
        ("private/plan/", "write private/plan"),
        (r".*\.log$", "another program"),
        ("private/*\n!private/plan\n.*\nmissing\nPRIVATE/pay\n~$*", ""),
    ],
)
async def test_a_line_that_cannot_work_is_reported(a, lines, warning):
    fill(a.path, "private/plan", "private/pay")
    write(a / ".dfsignore", lines)
    assert [warning in note for note in (await a.sync()).notes] == [True] * bool(warning)


MOVES = {
    "parent": lambda top: (top / "work").rename(top / "old"),
    "itself": lambda top: (top / "work/private").rename(top / "work/hidden"),
}


def root_of(machine):
    return Root(str(machine.path), machine.world.key("k"), folder=True)


async def check(machine):
    watcher = Watcher()
    callbacks = SimpleNamespace(same=lambda _: None, differs=lambda _: None, failed=watcher.failed, noted=watcher.noted)
    await check_folder(machine.world.client, root_of(machine), callbacks)
    return watcher


async def store_dry_run(machine):
    watcher = Watcher()
    async for _ in files_to_store(
        machine.world.client, [root_of(machine)], watcher, keep_links=False, excluded=Excluded()
    ):
        pass
    return watcher


BACKUPS = {
    "store": lambda one: store_all(one.world, one.path),
    "sync up": lambda one: synchronise(one.world, one.path, Direction.UP, delete=True),
}
UPLOADS = {"sync": Machine.sync, **BACKUPS}
PREVIEWS = (check, store_dry_run, lambda one: synchronise(one.world, one.path, Direction.UP, dry_run=True))


async def stored_pay(world):
    return [name for name in await in_store(world) if name.endswith("pay")]


@pytest.mark.parametrize("command", UPLOADS)
async def test_what_leaves_an_excluded_place_is_stored(world, a, command):
    fill(a.path, "Downloads/tax", "Downloads/trip/1", "tmp/album/2", "p/main", "p/w/3.key", "private/4", "p/note")
    write(a / ".dfsignore", "Downloads/*\ntmp/**\n/private\np/note")
    write(a / "p/.dfsignore", "*.key")
    await UPLOADS[command](a)
    before = await in_store(world)
    for name in ("Downloads/tax", "Downloads/trip", "tmp/album", "p/w", "p/note"):
        shutil.move(a / name, a.path)
    shutil.copytree(a / "private", a / "p/private")
    done = await UPLOADS[command](a)
    assert (done.notes, done.problems) == ([], [])
    assert (await in_store(world)).keys() - before == {"tax", "trip/1", "album/2", "w/3.key", "note", "p/private/4"}


@pytest.mark.parametrize("command", UPLOADS)
@pytest.mark.parametrize("move", MOVES)
async def test_a_pattern_follows_a_directory_that_it_names_until_the_user_lifts_that(world, a, move, command):
    fill(a.path, "other", "work/plan", "work/private/pay")
    write(a / ".dfsignore", "work/private")
    await UPLOADS[command](a)
    renamed = MOVES[move](a.path)
    fill(a.path, "work/private/new")  # the old name is used again
    for run in (UPLOADS[command], UPLOADS[command], *PREVIEWS):
        (notice,) = (await run(a)).notes
        assert renamed.name in notice
    renamed.rename(a / "again")
    await UPLOADS[command](a)
    assert not await stored_pay(world)
    copies = list(a.path.rglob(".dfsignore.kept-*"))
    assert bool(copies) == (command not in BACKUPS)
    for path in copies or [a / ".dfsignore"]:
        path.unlink()
    assert (await UPLOADS[command](a)).notes == []
    assert await stored_pay(world)


async def test_a_backup_follows_a_directory_whose_ignore_file_moves_later(world, a):
    fill(a.path, "p/work/plan", "p/work/pay")
    write(a / "p/.dfsignore", "work/pay")
    await store_all(world, a.path)
    for old, new in (("p/work", "p/old"), ("p", "q")):
        (a / old).rename(a / new)
        await store_all(world, a.path)
    assert not await stored_pay(world)


async def test_a_kept_copy_for_a_moved_file_stays_in_force_and_is_always_reported(world, a, tmp_path):
    fill(a.path, "other", "d/pay")
    copy = write(a / "d/.dfsignore.kept-1a2b3c4d", "/pay")  # as release 0.11.0 has made them
    for run in (*PREVIEWS, *UPLOADS.values()):
        (notice,) = (await run(a)).notes
        assert "exclude /pay" in notice and notice.endswith(f"delete {copy}")
    service = Service(world, tmp_path / "service")
    service.add(a.path)
    async with service.running():
        await advance_until(service.state, lambda state: state.state == "same" and notice in state.notes)
        assert service.state().kept_copies == {str(copy): notice}
        assert not await stored_pay(world)
        copy.unlink()
        await advance_until(service.state, lambda state: state.state == "same" and not state.notes)
        assert not service.state().kept_copies
    assert await stored_pay(world)


@pytest.mark.parametrize("command", UPLOADS)
@pytest.mark.parametrize(
    ("ignore_file", "lines"),
    [
        (".dfsignore", "p/w/secret/*\n!p/w/secret/open"),
        (".dfsignore", "/*/w/**/*.key"),
        ("p/.dfsignore", "**/w/secret/*.key"),
    ],
)
async def test_patterns_move_with_a_directory_and_apply_to_its_later_files(world, a, ignore_file, lines, command):
    fill(a.path, "p/other", "p/w/plan")
    (a / "p/w/secret").mkdir()
    write(a / ignore_file, lines)
    await UPLOADS[command](a)
    (a / "p/w").rename(a / "w2")
    assert len((await UPLOADS[command](a)).notes) == 1
    await UPLOADS[command](a)
    fill(a.path, "w2/secret/new.key", "w2/secret/open")
    await UPLOADS[command](a)
    assert {name for name in await in_store(world) if "w2" in name} == {"w2/plan", "w2/secret/open"}


async def test_moved_patterns_include_nothing_that_the_new_place_excludes(world, a):
    fill(a.path, "w/plan", "p/other")
    write(a / ".dfsignore", "w/*\n!w/plan\n!w/*.txt\np/**/*.txt")
    await a.sync()
    (a / "w").rename(a / "p/w")
    await a.sync()
    fill(a.path, "p/w/pay.txt")
    await a.sync()
    assert set(await in_store(world)) == {".dfsignore", "p/other", "p/w/plan"}


async def test_patterns_move_on_all_machines_until_the_ignore_file_has_them(world, a, b):
    fill(a.path, "other", "w/plan")
    write(a / ".dfsignore", "w/*.key")
    await settle(world, a, b)
    (a / "w").rename(a / "w2")
    await settle(world, a, b)
    fill(b.path, "w2/new.key")
    await b.sync()
    assert "w2/new.key" not in await in_store(world)
    write(a / ".dfsignore", "w2/*.key")
    await settle(world, a, b)
    assert a.files() | b.files() == {".dfsignore", "other", "w2/plan", "w2/new.key"}


def restore_older_rules(machine):
    write(machine / ".dfsignore", "*.tmp")
    os.utime(machine / ".dfsignore", (1e9, 1e9))


EXPOSURES = {"move": lambda one: MOVES["parent"](one.path), "restore": restore_older_rules}


async def expose(machine, how, command="store"):
    """Upload a directory, and then take the exclusion from its file `pay`."""
    fill(machine.path, "other", "work/plan", "work/pay")
    write(machine / ".dfsignore", "work/pay*")
    await UPLOADS[command](machine)
    EXPOSURES[how](machine)


@pytest.mark.parametrize("command", BACKUPS)
async def test_a_backup_keeps_the_newer_patterns_of_a_restored_ignore_file(world, a, command):
    await expose(a, "restore", command)
    before = on_disk(a.path)
    for run in (BACKUPS[command], BACKUPS[command], *PREVIEWS):
        (notice,) = (await run(a)).notes
        assert "went back" in notice
    assert not await stored_pay(world)
    assert on_disk(a.path) == before
    (a / ".dfsignore").touch()
    await BACKUPS[command](a)
    assert await stored_pay(world)


UNDECODABLE = "*pay\nbüro\n".encode("cp1252")


@pytest.mark.parametrize("command", UPLOADS)
@pytest.mark.parametrize("name", [".dfsignore", "work/.dfsignore", "work/.dfsignore.kept-1a2b3c4d"])
async def test_an_undecodable_ignore_file_stops_its_directory_and_is_reported(world, a, name, command):
    fill(a.path, "other", "work/plan", "work/deep/pay")
    write(a / name, UNDECODABLE)
    for run in (*PREVIEWS, UPLOADS[command]):
        (problem,) = (await run(a)).problems
        assert f"{a / name}: line 2: this line is not UTF-8 text" in str(problem.error)
    assert set(await in_store(world)) == ({"other"} if "/" in name else set())


async def test_an_undecodable_ignore_file_from_another_machine_is_a_problem_in_status(world, a, tmp_path):
    service = Service(world, tmp_path / "service")
    service.add(a.path)
    fill(a.path, "work/pay")
    await world.client.store(world.key("k/work/.dfsignore"), UNDECODABLE)

    async def problems():
        return [one.details for one in (await world.client.status()).problems if one.kind == "folder_failing"]

    async with service.running():
        (text,) = await advance_until(problems, bool, pause_s=10)
        assert "a .dfsignore stops its directory: line 2: this line is not UTF-8 text" in text
        write(a / "work/.dfsignore", "*pay\nbüro\n")
        await advance_until(problems, lambda found: not found, pause_s=10)
    assert not await stored_pay(world)


DOWNLOADS = {
    "sync": Machine.sync,
    "sync after an event": lambda one: one.sync("work/.dfsignore"),
    "sync down": lambda one: synchronise(one.world, one.path, Direction.DOWN, delete=True),
    "get": lambda one: retrieve_all(one.world, one.path),
    "get and replace": lambda one: retrieve_all(one.world, one.path, IfExists.REPLACE),
}


@pytest.mark.parametrize("command", DOWNLOADS)
async def test_no_stored_version_replaces_an_undecodable_ignore_file(world, a, command):
    write(a / "work/.dfsignore", "*.tmp")
    await a.sync()
    write(a / "work/.dfsignore", UNDECODABLE)
    fill(a.path, "work/pay")
    await world.client.store(world.key("k/work/.dfsignore"), b"*.bak")
    await DOWNLOADS[command](a)
    await a.sync()
    assert (a / "work/.dfsignore").read_bytes() == UNDECODABLE
    assert not await stored_pay(world)


@pytest.mark.parametrize("command", UPLOADS)
async def test_an_older_ignore_file_in_place_of_a_stored_undecodable_one_exposes_nothing(world, a, command):
    fill(a.path, "work/pay")
    write(a / ".dfsignore", UNDECODABLE)
    with pytest.MonkeyPatch.context() as patch:  # release 0.17.0 has accepted and stored this file
        patch.setattr(ignore_file_syntax, "UNDECODED", re.compile("(?!)"))
        await UPLOADS[command](a)
    restore_older_rules(a)
    for _ in range(2):
        watcher = await UPLOADS[command](a)
        assert watcher.notes or watcher.problems
        assert not await stored_pay(world)
    for kept in a.path.glob(".dfsignore.kept-*"):
        kept.unlink()
    if command in BACKUPS:
        (a / ".dfsignore").touch()
    await UPLOADS[command](a)
    assert await stored_pay(world), "the advice lifts the exclusion"


@pytest.mark.parametrize(("how", "differing"), [("move", {"old/plan", "work/plan"}), ("restore", {".dfsignore"})])
async def test_check_lists_no_file_that_an_upload_would_keep_excluded(world, a, how, differing):
    await expose(a, how)
    before, found = a.files(), []
    watcher = SimpleNamespace(same=lambda _: None, differs=found.append, failed=found.append)
    await check_folder(world.client, root_of(a), watcher)
    assert {one.key for one in found} == {world.key(f"k/{name}") for name in differing}
    assert a.files() == before


async def test_a_rename_exposes_no_file_that_was_created_since_the_last_sync(world, a):
    fill(a.path, "other", "work/plan")
    write(a / ".dfsignore", "work/private")
    await a.sync()
    fill(a.path, "work/private/pay")
    MOVES["parent"](a.path)
    await a.sync()
    assert set(await in_store(world)) == {".dfsignore", "other", "old/plan"}


async def test_a_finished_download_loses_its_exclusion(world, a):
    fill(a.path, "film.part", "album.part/song")
    write(a / ".dfsignore", "*.part")
    await a.sync()
    for name in ("film", "album"):
        (a / f"{name}.part").rename(a / name)
    await a.sync()
    assert set(await in_store(world)) == {".dfsignore", "film", "album/song"}


@pytest.mark.parametrize("syncs_between", [False, True])
async def test_a_pattern_that_follows_a_renamed_directory_exposes_nothing_elsewhere(world, a, b, syncs_between):
    await share_project(a, b, ".dfsignore", ".env\np/modules")
    (a / "p").rename(a / "q")
    for machine in (a, b) if syncs_between else ():
        await machine.sync()
    write(a / ".dfsignore", ".env\nq/modules")
    for machine in (a, b, b):
        await machine.sync()
    assert not [name for name in await in_store(world) if "modules" in name]
