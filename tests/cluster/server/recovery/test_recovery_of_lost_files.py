"""`recovery files --lost` fetches only what the cluster has lost, and its commands change only the files it names."""

import asyncio
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from dfs_core.cli.commands import recovery_store_command
from dfs_core.client.filename_key_mapping import folder_key
from tests.cluster.server.recovery.test_lost_files import (
    chunks_of,
    content,
    destroy,
    snapshot,
    store,
    with_vault,
    world,
)
from tests.support.virtual_time import advance
from tests.world import World

__all__ = ["world"]

ODD_NAMES = ["-r/it's $HOME; *", ".hidden", "ä ‛xF6/new\nline", "ignored/.dfsignore", "ignored/file"]


class Theft:
    """A cluster with a vault, whose snapshot has the files from before some damage."""

    def __init__(self, world: World, vault) -> None:
        self.world, self.client, self.vault = world, world.client, vault

    async def take_snapshot(self) -> None:
        await snapshot(self.world)
        await advance(1)

    async def fetch(self, *more: str) -> tuple[int, str]:
        source = ("sheet.txt", "--from", self.vault.ready_line["listen"], "--at", "2100-01-01")
        return await self.world.run("recovery", "files", *source, "--lost", "--to", "back", *more)

    async def shell(self, command: str) -> str:
        """Run a printed command in a real shell, and return its output."""
        environment = os.environ | {
            "DFS_DATA_DIR": str(self.world.place / "n1"),
            "DFS_HOME": str(Path("home").absolute()),
        }
        environment["PATH"] = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
        done = await asyncio.to_thread(
            subprocess.run, ["sh", "-c", command], env=environment, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    async def versions(self) -> dict[str, int]:
        return {entry.key: entry.version for entry in (await self.client.page_keys(folders=True)).entries}

    async def changed_by(self, command: str) -> set[str]:
        before = await self.versions()
        await self.shell(command)
        return {key for key, _ in before.items() ^ (await self.versions()).items()}

    async def overwrite_for_good(self, key: str) -> None:
        old = (await self.client.stat(key)).entry
        await store(self.world, key, version="new")
        await self.client.forget(key, old.version)


@pytest.fixture
async def theft(world):
    return Theft(world, await with_vault(world))


def written() -> dict[str, bytes]:
    return {str(path.relative_to("back")): path.read_bytes() for path in Path("back").rglob("*") if path.is_file()}


def commands(output: str, word: str) -> list[str]:
    return re.findall(rf"(?m)^(?:cd .*)?dfs-core {word} .*", output)


async def test_only_lost_files_are_written_and_only_those_with_a_free_name_are_stored(theft):
    world, client = theft.world, theft.client
    taken = ["docs/overwritten", "docs/purged and reused", "now a folder", "now a file/inside"]
    in_history = ["docs/2026/deleted", "docs/2026/edited", "docs/2026/q1/renamed", "docs2/edited", "top"]
    await store(world, "docs/purged", "docs/same", "docs/stored again", "docs/stored again and edited")
    await store(world, *taken, *in_history)
    await theft.take_snapshot()
    await theft.overwrite_for_good("docs/overwritten")
    await client.remove(["docs/purged", "docs/stored again", "docs/stored again and edited", *taken[1:]], purge=True)
    await store(world, "docs/stored again", "docs/stored again and edited")
    await store(world, "docs/purged and reused", "now a folder/inside", "now a file", version="new")
    await store(world, "docs/2026/edited", "docs2/edited", "top", "docs/stored again and edited", version="new")
    await client.remove("docs/2026/deleted")
    await client.move("docs/2026/q1/renamed", "elsewhere/renamed")
    before = await theft.versions()

    code, output = await theft.fetch()
    assert code == 0, output
    assert await theft.versions() == before, "it stores nothing"
    assert written() == {"docs/purged": content("docs/purged")} | {f".name-taken/{key}": content(key) for key in taken}
    assert sorted(re.findall("its name is taken: (.*);", output)) == sorted(taken)
    assert "purged on purpose" in output and "undoes your own changes too" in output
    (put,) = commands(output, "put")
    assert await theft.changed_by(put) == {"docs/purged"}

    restores = commands(output, "restore")
    assert [command.split()[-1] for command in restores] == ["docs/2026", "docs2"]
    assert await theft.changed_by(restores[0]) == set()
    assert await theft.changed_by(restores[0].replace(" --dry-run", "")) == set(in_history[:3])
    numbered = re.findall(r"in the history as version (\d+): (.*)", output)
    assert {key for _, key in numbered} == {"top", "docs/stored again and edited"}
    for number, key in numbered:
        await client.restore(key, int(number))
    for key in ("docs/purged", *in_history[:3], *(key for _, key in numbered)):
        assert await client.retrieve(key) == content(key)


@pytest.mark.parametrize("names_max", [recovery_store_command.NAMES_MAX, 2], ids=["few names", "very many names"])
async def test_the_printed_commands_work_with_odd_names_and_keep_the_permissions_of_folders(
    theft, monkeypatch, names_max
):
    monkeypatch.setattr(recovery_store_command, "NAMES_MAX", names_max)
    purged = [*ODD_NAMES, "private/purged", "shared/purged", "unwanted"]
    await store(theft.world, *purged, "taken", "shared/stays", "-r/edited")
    await theft.client.store("ignored/.dfsignore", b"file\n")
    for folder in ("private", "private/empty", "shared"):
        await theft.client.store(folder_key(folder), b"", mode=0o40700)
    await theft.take_snapshot()
    await theft.client.remove([*purged, folder_key("private"), folder_key("private/empty")], purge=True)
    await theft.client.store(folder_key("shared"), b"", mode=0o40770)
    await theft.overwrite_for_good("taken")
    await store(theft.world, "-r/edited", version="new")
    umask = os.umask(0o077)
    try:
        code, output = await theft.fetch("--data-dir", os.path.relpath(theft.world.place / "n1"))
    finally:
        os.umask(umask)
    assert code == 0, output
    Path("back/unwanted").unlink()
    changed = await theft.changed_by(*commands(output, "put"))
    assert changed == {*purged[:-1], folder_key("private"), folder_key("private/empty")}
    assert (await theft.client.stat(folder_key("private"))).entry.mode == 0o40700
    assert "-r/edited" in await theft.shell(*commands(output, "restore"))


async def test_the_put_changes_only_the_lost_files_of_a_half_purged_repository(theft):
    def ref(digit: str) -> bytes:
        return digit.encode() * 40 + b"\n"

    lost = {"HEAD": b"ref: refs/heads/main\n", "objects/ab/lost": b"object", "refs/heads/lost": ref("1")}
    lost["packed-refs"] = b"2" * 40 + b" refs/heads/main\n"
    kept = {"config": b"", "refs/heads/main": ref("3"), "MERGE_HEAD": ref("4")}
    for name, data in (lost | kept).items():
        await theft.client.store(f"project/.git/{name}", data)
    await theft.client.store(folder_key("project/.git/refs/tags"), b"", mode=0o40755)
    await theft.take_snapshot()
    purged = {f"project/.git/{name}" for name in lost}
    await theft.client.remove([*purged], purge=True)
    (put,) = commands((await theft.fetch())[1], "put")
    assert await theft.changed_by(put) == purged
    assert await theft.changed_by(put) == set(), "it can be repeated"


async def test_the_put_takes_no_deleted_name_for_its_destination(theft):
    purged = [".hidden/file", "visible/file"]
    await store(theft.world, *purged)
    await theft.take_snapshot()
    await theft.client.remove(purged, purge=True)
    (put,) = commands((await theft.fetch())[1], "put")
    shutil.rmtree("back/.hidden")
    before = await theft.versions()
    refusal = await theft.shell(f"{put} 2>&1 || true")
    assert await theft.versions() == before
    put_of_others = re.search("to store the others: (.*)", refusal)[1]
    assert await theft.changed_by(f"cd back && {put_of_others}") == {"visible/file"}


async def test_only_selects_whole_names_and_bounds_the_restore(theft):
    keys = ["a/b/purged", "a/b/edited", "a/b2/purged", "a/b2/edited", "a/c/edited", "a/alone", "a/b.txt"]
    await store(theft.world, *keys)
    await theft.take_snapshot()
    await theft.client.remove(["a/b/purged", "a/b2/purged", "a/b.txt"], purge=True)
    await store(theft.world, "a/b/edited", "a/b2/edited", "a/c/edited", "a/alone", version="new")
    code, output = await theft.fetch("--only=a/b/", "--only=a/b/purged", "--only=a/c", "--only=a/alone")
    assert code == 0 and list(written()) == ["a/b/purged"] and output.count("lost: a/b/purged") == 1
    assert [command.split()[-1] for command in commands(output, "restore")] == ["a/b", "a/c"]
    assert re.search(r"as version \d+: a/alone", output)


async def test_files_are_compared_across_the_pages_of_both_listings(theft):
    keys = [f"many/{number:04}" for number in range(2100)]
    await asyncio.gather(*(theft.client.store(key, key.encode()) for key in keys))
    await theft.take_snapshot()
    purged, deleted = [keys[0], keys[999], keys[1000], keys[-1]], [keys[1], keys[1999], keys[2000]]
    await theft.client.remove(purged, purge=True)
    await theft.client.remove(deleted)
    code, output = await theft.fetch()
    assert code == 0 and sorted(written()) == purged and "the history still has 3 files" in output


async def test_an_unreadable_version_counts_as_lost_and_an_incomplete_snapshot_does_not(theft):
    world = theft.world
    await store(world, "current", "earlier", "not on the vault", "nowhere")
    await store(world, "not on the vault", version="new")
    await theft.take_snapshot()
    unreadable = [*chunks_of(world, "current"), *chunks_of(world, "earlier")]
    on_vault = world.chunks[theft.vault.node_id].chunks
    old_disk = Path("old vault/chunks")
    for address in unreadable:
        (old_disk / str(address)[:3]).mkdir(parents=True, exist_ok=True)
        (old_disk / str(address)[:3] / str(address)).write_bytes(on_vault[address])
    await store(world, "earlier", version="new")
    destroy(world, [*unreadable, *chunks_of(world, "nowhere")])
    on_vault.pop(*chunks_of(world, "not on the vault"))
    code, output = await theft.fetch("--from", "old vault")
    assert code == 4 and "could not be recovered" in output and "not on the vault" not in output, output
    assert written() == {"current": content("current"), ".name-taken/earlier": content("earlier")}
    await theft.shell(*commands(output, "put"))
    assert await theft.client.retrieve("current") == content("current")


async def test_no_put_is_printed_for_a_directory_that_has_other_files(theft):
    await store(theft.world, "first", "second")
    await theft.take_snapshot()
    await theft.client.remove(["first", "second"], purge=True)
    await theft.fetch()
    code, output = await theft.fetch()
    assert code == 0 and "2 files already written" in output and commands(output, "put")
    await store(theft.world, "first", version="the owner's new work")
    code, output = await theft.fetch()
    assert code == 5 and "do not store back" in output and not commands(output, "put")
    shutil.rmtree("back")
    assert await theft.changed_by(*commands((await theft.fetch())[1], "put")) == {"second"}


async def test_nothing_is_written_unless_the_cluster_of_the_sheet_confirms_what_it_has(theft, tmp_path):
    await theft.take_snapshot()
    await theft.client.remove("old", purge=True)
    code, output = await theft.fetch("--control", "no such socket")
    assert code == 13 and "--lost compares with the running cluster" in output
    async with World.running(tmp_path / "other") as other:
        code, output = await theft.fetch("--control", str(other.control))
    assert code == 12 and "another cluster" in output
    with theft.world.without_leader():
        code, output = await theft.fetch()
    assert code == 7, output
    assert not Path("back").exists()
