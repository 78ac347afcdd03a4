"""Local files: listing, comparing, opening, and disks that hang."""

import asyncio
import os
import subprocess
import sys
import threading

import pytest

from dfs_core.client import IfExists
from dfs_tui.cluster import local_fs
from dfs_tui.cluster.local_fs import with_deadline
from dfs_tui.cluster.source import SourceError
from dfs_tui.transfers import open_with
from dfs_tui.transfers.drop_parser import paths_in
from tests.support.virtual_time import advance_until
from tests.unit.tui.app_driver import make_tree
from tests.unit.tui.worlds import hang_until


@pytest.mark.parametrize(
    ("typed", "message"), [("x" * 300, "too long"), ("a\0b", "NUL character"), ("~nobody-here/a", "home directory")]
)
async def test_a_mistake_in_a_typed_path_gets_a_plain_message(typed, message):
    assert not await local_fs.is_directory(typed)
    assert await local_fs.list_directory(typed) == ()
    with pytest.raises(SourceError, match=message):
        await local_fs.find_target(typed, "a", IfExists.NUMBER)


async def test_a_listing_marks_folders_with_a_slash_and_an_unreadable_folder_is_empty(tmp_path):
    make_tree(tmp_path)
    (tmp_path / "x.md").touch()
    assert sorted(await local_fs.list_directory(str(tmp_path))) == ["pics/", "x.md"]
    assert await local_fs.list_directory(str(tmp_path / "nothing")) == ()


def test_a_drop_contains_only_absolute_paths_of_which_one_exists(tmp_path, monkeypatch):
    folder = make_tree(tmp_path)
    monkeypatch.chdir(tmp_path)
    for text in (f"'{folder}/a b.raw' '{folder}/no such'", f"{folder}/a b.raw\n{folder}/no such"):
        assert paths_in(text, local_fs.exists) == (f"{folder}/a b.raw", f"{folder}/no such")
    for text in ("pics", "/\ud800", f"{folder}/no {folder}/such", f"{folder} is full"):
        assert paths_in(text, local_fs.exists) == ()


async def test_a_target_is_in_the_typed_folder_or_the_typed_path(tmp_path):
    (tmp_path / "a.raw").touch()
    target, number = local_fs.prepare_target, IfExists.NUMBER
    assert await target(str(tmp_path), "a.raw", number) == str(tmp_path / "a.raw"), "numbered when it is written"
    assert await target(f"{tmp_path}/new/deep/", "a.raw", number) == str(tmp_path / "new/deep/a.raw")
    assert (tmp_path / "new/deep").is_dir()
    assert await target(str(tmp_path / "other.raw"), "a.raw", IfExists.SKIP) == str(tmp_path / "other.raw")
    assert await target(str(tmp_path), "new", number) == str(tmp_path / "new-2"), "a file beside the folder"
    assert await target(str(tmp_path), "new", number, folder=True) == str(tmp_path / "new-2")
    assert await target(str(tmp_path), "new", number, folder=True) == str(tmp_path / "new-3"), "new-2 was created"
    assert await target(str(tmp_path), "new", IfExists.REPLACE, folder=True) == str(tmp_path / "new")


async def test_only_an_entry_of_the_same_type_is_replaced(tmp_path):
    (tmp_path / "sub").mkdir()
    (tmp_path / "file").touch()
    os.mkfifo(tmp_path / "fifo")
    for name, folder, why in (
        ("sub", False, "a directory already exists there"),
        ("fifo", False, "a special file already exists there"),
        ("file", True, "a file already exists there"),
        ("file/x/y", False, "a part of this path is a file"),
    ):
        with pytest.raises(SourceError, match=why):
            above, _, leaf = f"{tmp_path}/{name}".rpartition("/")
            await local_fs.prepare_target(f"{above}/", leaf, IfExists.REPLACE, folder=folder)


async def test_a_small_file_gets_a_number_if_its_name_is_taken(tmp_path):
    path = tmp_path / "a.txt"
    path.write_text("mine")
    assert await local_fs.write_file(str(path), "größe") == str(tmp_path / "a-2.txt")
    assert (tmp_path / "a-2.txt").read_bytes() == "größe".encode()
    assert path.read_text() == "mine"
    with pytest.raises(SourceError, match="No such file"):
        await local_fs.write_file(str(tmp_path / "none" / "a"), "new")


async def test_folders_files_and_missing_paths_are_distinguished(tmp_path):
    (tmp_path / "file").touch()
    found = [
        await local_fs.is_directory(place) for place in (str(tmp_path), "~/", f"{tmp_path}/file", f"{tmp_path}/gone/")
    ]
    assert found == [True, True, False, False]


async def test_a_disk_that_hangs_is_reported_without_waiting(tmp_path, monkeypatch):
    (tmp_path / "file").touch()
    answers, with_deadline = threading.Event(), local_fs.with_deadline
    monkeypatch.setattr(
        local_fs, "with_deadline", lambda timeout_s, _: with_deadline(timeout_s, lambda: hang_until(answers))
    )
    try:
        assert await local_fs.list_directory(str(tmp_path)) == ()
        with pytest.raises(SourceError, match="did not answer"):
            await local_fs.write_file(str(tmp_path / "new"), "")
    finally:
        answers.set()


def test_a_name_that_is_not_utf8_is_restored():
    odd = os.fsdecode(b"gr\xf6\xdfe")
    folder = leaf = "gr‛xF6‛xDFe"
    assert local_fs.local_names(f"~/in ‛xF6/{folder}/", "~/in ‛xF6/", leaf) == (f"~/in ‛xF6/{odd}/", odd)


@pytest.mark.real_time
async def test_the_number_of_hanging_file_tasks_is_limited(monkeypatch):
    monkeypatch.setattr(local_fs, "THREADS_MAX", 20)  # threads of the tests before may still be ending
    goes_on, before, said = threading.Event(), threading.enumerate(), []
    for _ in range(21):
        with pytest.raises(SourceError) as raised:
            await with_deadline(0.0, goes_on.wait)
        said.append(str(raised.value))
    assert "within" in said[0]
    assert "does not answer; avoid paths on it" in said[-1]
    goes_on.set()
    for thread in set(threading.enumerate()) - set(before):
        thread.join(20.0)
    assert await with_deadline(20.0, lambda: 7) == 7


def test_the_program_can_end_while_a_disk_hangs():
    program = (
        "import asyncio, threading\n"
        "from dfs_tui.cluster.source import SourceError\n"
        "from dfs_tui.cluster.local_fs import with_deadline\n"
        "try:\n    asyncio.run(with_deadline(0.01, threading.Event().wait))\n"
        "except SourceError:\n    print('left alone')\n"
    )
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=120, check=True)
    assert done.stdout == "left alone\n"


@pytest.fixture
def desktop(tmp_path, monkeypatch):
    """A folder for an opener, with nothing else on the path; there is a file `f` to open."""
    folder = tmp_path / "bin"
    folder.mkdir()
    monkeypatch.setenv("PATH", f"{folder}:/usr/bin:/bin")
    monkeypatch.setenv("DISPLAY", ":7")
    monkeypatch.setattr(open_with, "WAIT_S", 60.0)  # what ends is seen to end, however busy this machine is
    (tmp_path / "f").touch()
    return folder


def say(folder, script):
    """Set the script that the opener runs when it is called."""
    path = folder / open_with.program()
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)


@pytest.mark.real_time
async def test_the_opener_gets_the_exact_path_without_shell_or_terminal(desktop, tmp_path, monkeypatch):
    asked: list[dict[str, object]] = []
    begin = subprocess.Popen

    def seen(words, **how):
        asked.append(how)
        return begin(words, **how)

    monkeypatch.setattr(subprocess, "Popen", seen)
    got = tmp_path / "got"
    nobody = 'read x || echo "nothing typed"; (: < /dev/tty) || echo "no terminal"'
    say(desktop, f'exec > {got}; printf "%s\\n" "$#" "$1"; {nobody}')
    path = tmp_path / "a; touch harm 'b' $(id) `id`.txt"
    path.write_text("x")
    await open_with.open_file(str(path))
    assert got.read_text().splitlines() == ["1", str(path), "nothing typed", "no terminal"]
    assert asked[0]["start_new_session"], "else it ends with the terminal"
    assert not asked[0].get("shell")


@pytest.mark.parametrize(
    ("script", "said"),
    [
        ("echo nothing opens that >&2; exit 4", "nothing opens that"),
        ("exit 3", "no program opens files of this kind"),
        ("exit 9", "exit code 9"),
    ],
)
@pytest.mark.real_time
async def test_the_error_of_an_opener_is_quoted_in_one_line(desktop, tmp_path, script, said):
    say(desktop, script)
    with pytest.raises(SourceError) as raised:
        await open_with.open_file(str(tmp_path / "f"))
    assert str(raised.value) == f"{open_with.program()}: {said}"


@pytest.mark.real_time
async def test_an_opener_that_keeps_running_is_not_waited_for(desktop, tmp_path, monkeypatch):
    monkeypatch.setattr(open_with, "WAIT_S", 0.02)
    os.mkfifo(tmp_path / "until")
    say(desktop, f"read x < {tmp_path}/until; echo done > {tmp_path}/ended")
    await open_with.open_file(str(tmp_path / "f"))
    assert not (tmp_path / "ended").exists()
    await asyncio.to_thread((tmp_path / "until").write_text, "now\n")
    await advance_until((tmp_path / "ended").exists)


async def test_without_file_opener_or_desktop_the_reason_is_reported(desktop, tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(desktop))
    with pytest.raises(SourceError, match=f"{open_with.program()} is not installed"):
        await open_with.open_file(str(tmp_path / "f"))
    say(desktop, "exit 0")
    with pytest.raises(SourceError, match="no longer exists"):
        await open_with.open_file(str(tmp_path / "gone"))
    monkeypatch.setattr(sys, "platform", "linux")
    monkeypatch.delenv("DISPLAY")
    monkeypatch.delenv("WAYLAND_DISPLAY", raising=False)
    say(desktop, "exit 0")
    with pytest.raises(SourceError, match="no desktop here"):
        await open_with.open_file(str(tmp_path / "f"))


@pytest.mark.parametrize(
    ("name", "mode", "runs"),
    [("a.pdf", 0o644, False), ("a.desktop", 0o644, True), ("A.Command", 0o600, True), ("tool", 0o755, True)],
)
async def test_programs_are_recognised_by_suffix_or_permissions(tmp_path, name, mode, runs):
    (tmp_path / name).touch()
    (tmp_path / name).chmod(mode)
    assert await open_with.may_run(str(tmp_path / name)) is runs


def test_each_system_has_its_opener(monkeypatch):
    for platform, program in (("darwin", "open"), ("linux", "xdg-open"), ("freebsd14", "xdg-open")):
        monkeypatch.setattr(sys, "platform", platform)
        assert open_with.program() == program
