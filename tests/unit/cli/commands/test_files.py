"""`store`, `retrieve` and `cat` beyond the transcripts: standard streams, symlinks, errors and progress."""

import asyncio
import errno
import os
import shlex
import stat
import subprocess
import sys
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.support.cli import Cli
from tests.support.virtual_time import advance_until


async def test_an_unreadable_file_does_not_keep_the_others_from_being_stored(at, tmp_path, monkeypatch):
    for name in ("a", "b"):
        (tmp_path / name).write_bytes(b"x")
    monkeypatch.setattr(os, "access", lambda *_, **__: False)  # root may read everything
    assert (await at("store", str(tmp_path / "a"), str(tmp_path / "b"))).code == 0, "only opening a file tells"
    assert (await at("ls")).out == "a\nb\n"


@pytest.mark.parametrize("kind", ["pipe", "file", "null", "refused by kqueue"])
async def test_standard_input_is_stored_under_its_key(at, world, tmp_path, monkeypatch, kind):
    data = b"" if kind == "null" else os.urandom(50_000)
    if kind == "refused by kqueue":
        monkeypatch.setattr(asyncio.get_running_loop(), "add_reader", Mock(side_effect=OSError(errno.EINVAL, "")))
    if kind in ("pipe", "refused by kqueue"):
        reading, writing = os.pipe()
        os.write(writing, data)
        os.close(writing)
        given = os.fdopen(reading, "rb")
    else:
        (tmp_path / "given").write_bytes(data)
        given = (Path("/dev/null") if kind == "null" else tmp_path / "given").open("rb")
    with given:
        monkeypatch.setattr(sys, "stdin", given)
        assert (await at("store", "-", "--key", "from/stdin")).code == 0
    assert await world.client.retrieve("from/stdin") == data


async def test_names_in_results_are_escaped_on_a_terminal(at, tmp_path):
    (tmp_path / "evil\x1b[2J").write_bytes(b"x")
    ended = await at("store", str(tmp_path / "missing\x1b[2J"), str(tmp_path / "evil\x1b[2J"), terminal=True)
    assert "\x1b" not in ended.out + ended.err
    assert "evil\\x1b[2J" in ended.out and "missing\\x1b[2J" in ended.err


async def test_a_stored_symlink_is_written_as_a_link_or_as_text_into_a_pipe(at, world, tmp_path):
    await world.client.store("p/latest", b"v3", mode=stat.S_IFLNK | 0o777)
    for words in (("cat", "p/latest"), ("retrieve", "p/latest", "-o", "-")):
        assert await printed(tmp_path, world.client, *words) == (0, b"v3", b"")
    assert (await at("retrieve", "p/latest", "-o", f"{tmp_path}/")).code == 0
    assert (tmp_path / "latest").readlink() == Path("v3")


async def printed(home, client, *words, pipe="cat"):
    """The exit code and output of a process whose standard output is read by `pipe`."""
    command = Cli(home)
    line = subprocess.list2cmdline(command.command(*words, "--control", (await client.status()).control))
    shell = ["/bin/bash", "-c", f"{line} | {pipe}; exit ${{PIPESTATUS[0]}}"]
    done = await asyncio.to_thread(subprocess.run, shell, env=command.environment, capture_output=True)
    return done.returncode, done.stdout, done.stderr


@pytest.mark.parametrize("name", ["cat", "ls"])
async def test_a_closed_pipe_ends_a_command_quietly(at, world, tmp_path, name):
    """The output is larger than the pipe's buffer."""
    line = b"0" * 999
    if name == "ls":
        await asyncio.gather(*(world.client.store(f"{number:0999}", b"") for number in range(200)))
    else:
        await world.client.store("k", (line + b"\n") * 3_000)
    words = ("cat", "k") if name == "cat" else ("ls",)
    assert await printed(tmp_path, world.client, *words, pipe="head -n 1") == (141, line + b"\n", b"")


async def test_store_says_if_more_copies_follow(own_world):
    await own_world.join("vault")
    await advance_until(own_world.client.status, lambda status: status.copies == 2)
    await own_world.client.set_copies("films", 2)
    (film := own_world.place / "film").write_bytes(bytes(5000))
    assert "2 of 3 copies so far," in (await own_world.run("store", str(film)))[1]
    assert ", 2 copies," in (await own_world.run("store", str(film), "--key", "films/a"))[1]
    await own_world.join("full")
    await own_world.client.change_setting("copies", 4)
    (note := own_world.place / "note").write_text("small")
    shown = (await own_world.run("store", str(note)))[1]
    assert "in the catalog of each full node," in shown and " of 4" not in shown


@pytest.mark.parametrize(
    ("command", "added"),
    [
        ("get d/a -o here/a", {"a-2": b"new"}),
        ("get d/* here --if-exists replace", {"a-2": b"new", "b": b"b"}),
        ("get -r d -o here --if-exists=replace", {"b": b"b"}),
        ("sync here d --down", {"b": b"b"}),
    ],
)
async def test_a_download_that_needs_a_majority_names_one_that_does_not(
    at, world, tmp_path, monkeypatch, command, added
):
    monkeypatch.chdir(tmp_path)
    await world.client.store("d/a", b"old")
    assert (await at("sync", "here", "d", "--down")).code == 0
    await world.client.store("d/a", b"new")
    await world.client.store("d/b", b"b")
    with world.without_leader():
        refused = await at(*command.split())
        assert refused.code == 7
        Path("here/b").unlink(missing_ok=True)
        advised = await at(*shlex.split(refused.err.partition("without a majority: dfs-core ")[2]))
        assert advised.code == 0, advised.err
    assert {path.name: path.read_bytes() for path in Path("here").iterdir()} == {"a": b"old"} | added
    assert (await at(*command.split())).code == 0
    assert Path("here/a").read_bytes() == b"new"
