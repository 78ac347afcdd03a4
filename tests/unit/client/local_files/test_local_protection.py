"""A download takes neither a file from under the program that writes to it, nor the last free space."""

import os
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from dfs_core.limits import KIB
from tests.soak.sync_model.commands import run_command
from tests.unit.client.conftest import fill, on_disk, write


@pytest.mark.needs("linux")
@pytest.mark.parametrize(
    ("command", "is_deleted"),
    [("sync both --delete", False), ("sync both --delete", True), ("retrieve --replace", False)],
)
async def test_a_file_that_is_open_for_writing_is_not_replaced(world, folder, command, is_deleted):
    fill(folder, "log", "read", "other")
    await run_command(world.client, "sync both", folder, world.key("k"))
    await world.client.store(world.key("k/read"), b"new")
    await (world.client.remove(world.key("k/log")) if is_deleted else world.client.store(world.key("k/log"), b"new"))
    with (folder / "log").open("ab") as log, (folder / "read").open("rb"):
        (problem,) = (await run_command(world.client, command, folder, world.key("k"))).problems
        log.write(b" goes on")
    assert f"(process {os.getpid()})" in problem.text
    assert on_disk(folder) == {"log": b"log goes on", "read": b"new", "other": b"other"}


@pytest.mark.parametrize("has_own_mtime", [False, True])
async def test_an_open_file_is_not_renamed_on_a_guess(world, folder, has_own_mtime):
    for name, seconds in (("alice", 1000), ("bob", 1000 + has_own_mtime)):
        os.utime(write(folder / name, "same"), (seconds, seconds))
    fill(folder, *"1234")
    await run_command(world.client, "sync both", folder, world.key("k"))
    await world.client.remove(world.key("k/alice"))
    await world.client.move(world.key("k/bob"), world.key("k/bob2"))
    with (folder / "alice").open("a") as alice, (folder / "bob").open("a") as bob:
        await run_command(world.client, "sync both --delete", folder, world.key("k"))
        alice.write(" alice")
        bob.write(" bob")
    files = on_disk(folder)
    assert (files["alice"], files["bob2" if has_own_mtime else "bob"]) == (b"same alice", b"same bob")


async def test_a_sync_leaves_a_reserve_and_names_the_files_that_do_not_fit(world, tmp_path):
    a, b = tmp_path / "a", tmp_path / "b"
    for name in range(12):
        write(a / str(name), os.urandom(40 * KIB))
    await run_command(world.client, "store", a, world.key("k"))

    def space(_):
        used = sum(path.stat().st_size for path in b.glob("[0-9]*"))
        return SimpleNamespace(f_frsize=KIB, f_blocks=400, f_bavail=400 - used // KIB)

    with patch.object(os, "fstatvfs", space):
        problems = (await run_command(world.client, "sync both --delete", b, world.key("k"))).problems
    assert (len(on_disk(b)), ["does not fit" in one.text for one in problems]) == (9, [True] * 3)
    await run_command(world.client, "sync both --delete", b, world.key("k"))
    assert on_disk(b) == on_disk(a)
