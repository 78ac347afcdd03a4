"""Commands say when they pause a link, and the owner learns of it once something else is at its path."""

import asyncio
import subprocess
import time
from datetime import UTC, datetime
from pathlib import Path

import pytest

from dfs_core.client import Client
from dfs_core.client.api.link_pauses import reporting_paused_links
from dfs_core.encoding.control_messages import RemoveKeys
from dfs_core.encoding.link_messages import ListPausedLinks
from dfs_core.problems.kinds import without_names
from dfs_core.sync.comparison_policy import Direction, sync_policy
from dfs_core.sync.sync import Synchroniser
from dfs_core.sync.sync_options import SyncOptions
from tests.cluster.problems.table import listed_on
from tests.cluster.problems.test_synced_folders import as_operator
from tests.support.virtual_time import advance
from tests.unit.client.conftest import Watcher

pytestmark = pytest.mark.slow


async def share(world, box, path="b/plan"):
    await world.client.store(f"{box}/stays", b"1")
    await world.client.store(f"{box}/b/plan", b"shared")
    return (await world.client.share_path(f"{box}/{path}", 3600)).link


# The shared path, and the commands. Only the last may pause the link.
@pytest.mark.parametrize(
    ("path", "commands", "pauses"),
    [
        ("b/plan", "mv BOX/b/plan BOX/x", True),
        ("b/", "mv BOX/b/plan BOX/x", True),
        ("b/plan", "mv -r BOX/b BOX/x", True),
        ("b/", "mv -r BOX BOX-x", True),
        ("b/plan", "rm BOX/b/plan", True),
        ("b/plan", "rm BOX/b/plan BOX/missing", True),
        ("b/", "rm -r BOX/b", True),
        ("b/", "cp BOX/stays BOX/b/c; rm BOX/b/c; rm --purge BOX/b/plan", True),
        ("b/plan", "restore -r BOX --at BEFORE --delete", True),
        ("b/plan", "sync DIR BOX --delete --yes --quiet", True),
        ("b/plan", "sync DIR BOX --delete --yes --json", True),
        ("b/plan", "sync DIR BOX --delete --dry-run", False),
        ("b/plan", "sync DIR BOX --down --delete --yes", False),
        ("b/plan", "cp BOX/b/plan BOX/x", False),
        ("b/plan", "mv BOX/stays BOX/b/plan", False),
        ("b/", "mv BOX/b/plan BOX/b/renamed", False),
        ("b/", "rm BOX/b/plan; cp BOX/stays BOX/b/c; rm BOX/b/c", False),
    ],
)
async def test_a_command_names_the_link_that_it_pauses(world, box, tmp_path, path, commands, pauses):
    await world.client.store(f"{box}/stays", b"1")
    await advance(2)
    before = datetime.fromtimestamp(time.time() - 1, UTC).isoformat()
    link = await share(world, box, path)
    (tmp_path / "stays").write_bytes(b"1")
    for command in commands.split("; "):
        words = command.replace("BOX", box).replace("BEFORE", before).replace("DIR", str(tmp_path)).split()
        code, output = await world.run(*words)
    assert code == (3 if "missing" in commands else 0), output
    assert output.count(f"paused the link to {link.path} ") == pauses, output
    assert output.count("paused") == pauses


@pytest.mark.needs("git")
async def test_put_names_the_link_to_a_file_that_git_has_removed(world, box, tmp_path):
    await git(tmp_path, "init", "-q")
    await git(tmp_path, "-c", "user.name=a", "-c", "user.email=a@b", "commit", "-qm", "1", "--allow-empty")
    await git(tmp_path, "branch", "side")
    assert (await world.run("put", "-r", str(tmp_path), box))[0] == 0
    (key,) = [entry.key async for entry in world.client.keys(box) if entry.key.endswith(".git/refs/heads/side")]
    await world.client.share_path(key, 3600)
    await git(tmp_path, "branch", "-qD", "side")
    assert f"paused the link to {key} " in (await world.run("put", "-r", str(tmp_path), box))[1]


async def git(directory, *arguments):
    await asyncio.to_thread(subprocess.run, ["git", *arguments], cwd=directory, check=True)


async def test_the_pause_of_another_client_is_not_reported(world, box):
    await share(world, box)
    world.meanwhile[RemoveKeys] = lambda: world.client.remove(f"{box}/b/plan")
    code, output = await world.run("rm", f"{box}/stays")
    assert code == 0 and "paused" not in output
    assert f"{box}/b/plan" in [link.path for link in await world.client.list_paused_links()]


async def test_an_interrupted_command_reports_its_pause(world, box):
    link = await share(world, box)
    reported = []
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(3), reporting_paused_links(world.client.list_paused_links, reported.append):
            await world.client.remove(link.path)
            await asyncio.Event().wait()
    assert [each.statement for each in reported] == [f"paused the link to {link.path}"]


async def test_only_a_command_that_removes_lists_the_links_and_only_twice(world, box):
    for number in range(20):
        await world.client.store(f"{box}/a/{number}", b"1")
    for command, listings in [("cp", 0), ("mv", 2)]:
        world.requests.clear()
        assert (await world.run(command, "-r", f"{box}/a", f"{box}/{command}"))[0] == 0
        assert sum(isinstance(each, ListPausedLinks) for each in world.requests) == listings


async def test_the_sync_of_an_operator_who_cannot_list_the_link_tells_its_watcher(own_world, tmp_path):
    desk = tmp_path / "desk"
    (desk / "b").mkdir(parents=True)
    (desk / "b/plan").write_text("shared")
    target = await as_operator(own_world, "laptop")
    async with await Client.connect_tls(Path(target.operator_dir), target.connect) as laptop:
        options = SyncOptions(sync_policy(Direction.BOTH, delete=True))
        sync = Synchroniser(laptop, desk, "box", options, Watcher())
        await sync.run()
        await own_world.client.share_path("box/b/plan", 3600)
        (desk / "b").rename(tmp_path / "old")
        (desk / "b").mkdir()
        (desk / "b/plan").write_text("another edition")
        await sync.run()
        assert await laptop.list_links() == []
    assert sync.watcher.notes == ["paused the link to box/b/plan → the cluster's owner can resume or end a link"]


@pytest.mark.parametrize("end", ["removal", "purge", "expiry", "revoke"])
async def test_the_suggestion_lasts_while_something_else_is_at_the_path(own_world, end):
    client = own_world.client
    await client.store("secret/plan", b"shared")
    link = (await client.share_path("secret/", 60)).link
    await client.remove("secret/plan")
    assert not await listed_on(own_world.node, "shared_link_paused")
    await client.store("secret/plan", b"private")
    (problem,) = await listed_on(own_world.node, "shared_link_paused")
    assert "secret" in problem.text and "secret" not in repr(without_names(problem))
    assert f"dfs-core access resume {link.id}" in (await own_world.run("status"))[1]
    if end == "expiry":
        await advance(61)
    elif end == "revoke":
        await client.end_link(link.id)
    else:
        await client.remove("secret/plan", purge=end == "purge")
    assert not await listed_on(own_world.node, "shared_link_paused")
