"""Every `dfs-core` command that the dashboard prints or copies runs on a real node.

Each case lets the dashboard act, puts the cluster back, and runs the command that the dashboard has shown for it.
The names need quoting and begin with a dash, and no node is the default, so a command must also select the right one.
"""

import asyncio
import os
import re
import subprocess
import sys
import time
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest
from msgspec.structs import replace

from dfs_core.client import Freeable
from dfs_core.client.operations.lost_files import LostFiles
from dfs_core.encoding.synced_folder_messages import ReportFolder
from dfs_core.local import folder_service
from dfs_core.sync.service.config import load_folders
from dfs_core.sync.service.state import FolderState
from dfs_core.util.format import shell_word
from dfs_tui.app.clipboard import items_of
from dfs_tui.app.config import default_settings_text
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.cluster import events
from dfs_tui.cluster.connect import attached
from dfs_tui.cluster.source import SystemClock
from dfs_tui.files.quota_actions import set_quota
from dfs_tui.files.state import PastListing
from dfs_tui.follow_up.actions import end_steps
from dfs_tui.home.actions import dismiss_suggestion
from dfs_tui.local_pane import tasks as local_tasks
from dfs_tui.local_pane.state import Comparison
from dfs_tui.nodes.state import NodeRow, NodeState
from dfs_tui.nodes.upkeep_actions import rename_node
from dfs_tui.peers import actions as peers
from dfs_tui.peers.state import peer_links
from dfs_tui.repair import actions as repair
from dfs_tui.repair.giving_up import give_up_all
from dfs_tui.settings import tasks as settings
from dfs_tui.sharing import actions as sharing
from dfs_tui.sharing import shared_address_actions
from dfs_tui.sharing.own_gateways import OwnGateways
from dfs_tui.sharing.share_actions import make_link
from dfs_tui.sharing.state import NewAccessKey, Permission, Route
from dfs_tui.space import actions as space
from dfs_tui.sync import tasks as sync
from dfs_tui.sync.state import FolderChoices, FolderWithState
from dfs_tui.transfers.download import retrieve_line
from dfs_tui.transfers.state import DownloadRequest, UploadRequest
from dfs_tui.transfers.upload import store_line
from dfs_tui.transfers.upload_plan import PlannedUpload
from dfs_tui.widgets.shell_commands import with_node_options
from tests.unit.tui.app_driver import dashboard
from tests.unit.tui.printed_commands.templates import (
    FIELD,
    assert_all_were_run,
    fixed,
    not_run,
    templates,
    templates_in,
)
from tests.unit.tui.worlds import RealSource, index_of, view_of

FOLDER = "-it's $HOME"
KEY, OTHER = f"{FOLDER}/a; dfs-core b.txt", f"{FOLDER}/other.txt"
# The shell only splits the line; the commands then run in this process, which is much faster.
_SPLIT = "dfs-core() { printf '%s\\0' \"$@\" >&3; printf '\\1' >&3; }; exec 3>&1; "


class User:
    """Somebody who uses the dashboard on `world`, and pastes its commands into a shell."""

    def __init__(self, world, directory: Path):
        self.world, self.client, self.directory = world, world.client, directory
        self.bridge = Bridge(RealSource(world.client), SystemClock())
        self.node_options = ("--data-dir", str(world.place / "n1"))
        self.lines = []

    async def run(self, line, *, more="", selects=True, given=""):
        """Run `line`, completed by `more`, and return the output."""
        script = _SPLIT + with_node_options(line + more, self.node_options if selects else ())
        split = subprocess.run(["bash", "-c", script], capture_output=True, text=True, check=True)  # noqa: ASYNC221
        assert split.stdout, line
        for command in split.stdout.split("\1")[:-1]:
            code, output = await self.world.run(*command.split("\0")[:-1], folder="no such node", given=given)
            assert code == 0, f"{line}: {output}"
        self.lines.append(line)
        return output

    @asynccontextmanager
    async def running(self, line, until, *, more="", selects=True):
        """Run `line` as a process of its own, and enter the block once it has printed `until`."""
        script = "less() { cat; }; exec " + with_node_options(line + more, self.node_options if selects else ())
        variables = {**os.environ, "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "DFS_MDNS": "off"}
        process = await asyncio.create_subprocess_exec(
            "bash", "-c", script, env=variables, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
        )
        try:
            async with asyncio.timeout(60):
                await process.stdout.readuntil(until.encode())
            self.lines.append(line)
            yield
        finally:
            with suppress(ProcessLookupError):
                process.terminate()
            await process.communicate()

    async def shown_for(self, action):
        """Let the dashboard do `action`, and return the command that the Activity view shows for it."""
        await action
        self.bridge.pump()
        entry = [*self.bridge.activity.entries.values()][-1]
        assert not entry.failed, entry
        return entry.line

    async def repeat(self, action, **how):
        return await self.run(await self.shown_for(action), **how)

    async def reset(self):
        """Leave only KEY and OTHER in the cluster."""
        await self.world.empty()
        for key in (KEY, OTHER):
            await self.client.store(key, b"content")

    async def keys(self):
        return {entry.key async for entry in self.client.keys("")}


async def _clipboard(user):
    (entry,) = [entry async for entry in user.client.keys(KEY)]
    await user.client.create_access("phone", all_buckets=True)
    rows = (entry, replace(entry, key=f"{FOLDER}/"), *await user.client.list_access())
    for item in (item for row in rows for item in items_of(row) if item.id.startswith("dfs-core")):
        await user.run(item.id)
    assert (user.directory / KEY.rpartition("/")[2]).read_bytes() == b"content"
    (example,) = re.findall(r"sh -c '(dfs-core .*)'", default_settings_text())
    async with user.running(example.format(key=shell_word(KEY)), "content"):
        pass


async def _files(user):
    files = user.bridge.files
    await user.repeat(files.verify([KEY]))
    await user.repeat(give_up_all(user.bridge, LostFiles()))
    await user.repeat(files.set_copies(FOLDER, 1))
    await user.repeat(files.set_copies(FOLDER, 0))
    await user.repeat(set_quota(user.bridge, FOLDER, 1 << 30))
    await user.repeat(set_quota(user.bridge, FOLDER, None))
    for act in (
        lambda: files.remove([KEY, OTHER]),
        lambda: files.move_or_copy({"-new": (KEY, [KEY])}, moves=True),
        lambda: files.move_or_copy({"-new": (f"{FOLDER}/", [KEY, OTHER])}, moves=False),
        lambda: files.move_or_copy({"-new/1": (KEY, [KEY]), "-new/2": (OTHER, [OTHER])}, moves=True),
    ):
        line, expected = await user.shown_for(act()), await user.keys()
        await user.reset()
        await user.run(line)
        assert await user.keys() == expected, line
        await user.reset()
    await files.create_folder("-empty")
    line = await user.shown_for(files.remove([], ["-empty/"]))
    await files.create_folder("-empty")
    await user.run(line)
    assert not (await user.client.page_keys("-empty/", folders=True)).entries


async def _restore(user):
    old = [entry async for entry in user.client.keys("")]
    await asyncio.sleep(1.0)  # the log's clock differs a little from this one
    past = PastListing(time.time(), index_of(*old))
    await asyncio.sleep(1.0)
    for act in (
        lambda: user.bridge.files.restore(KEY, old[0].version),
        lambda: user.bridge.files.restore_from([KEY, OTHER], [], past),
        lambda: user.bridge.files.restore_from([KEY, OTHER], [f"{FOLDER}/"], past),
    ):
        await user.client.store(KEY, b"changed")
        line = await user.shown_for(act())
        await user.client.store(KEY, b"changed")
        await user.run(line)
        assert await user.client.retrieve(KEY) == b"content", line


async def _transfers(user):
    paths = [str(user.directory / name) for name in ("one file", "it's")]
    for path in paths:
        Path(path).write_text("local")
    for chosen, origin in ((paths[:1], paths[0]), (paths, "")):
        keys = [f"-up/{Path(path).name}" for path in chosen]
        made = PlannedUpload(tuple(chosen), "-up/", keys[0], frozenset(keys))
        await user.run(store_line(UploadRequest(made, origin, "-up/")))
        assert made.keys <= await user.keys()
    await user.run(retrieve_line(DownloadRequest(KEY, 7, f"{user.directory}/got it")))
    await user.run(retrieve_line(DownloadRequest(f"{FOLDER}/", 14, f"{user.directory}/all/")))
    copy = user.directory / "all" / FOLDER
    assert (user.directory / "got it").read_bytes() == (copy / "other.txt").read_bytes() == b"content"
    await user.repeat(local_tasks.compare(user.bridge, Comparison(str(copy), f"{FOLDER}/"), str))
    (copy / "new").write_text("new")
    await user.run(local_tasks.SyncRequest("both").line(local_tasks.FolderPair(str(copy), f"{FOLDER}/")))
    assert f"{FOLDER}/new" in await user.keys()


async def _synced_folders(user):
    path = user.directory / FOLDER
    path.mkdir(exist_ok=True)
    choices = FolderChoices(str(path), excludes=("*.tmp",))
    found = await sync.check_folder(choices, lambda: sync.node_target(user.node_options[1], ""))
    add = await user.shown_for(sync.add(user.bridge, found))
    one = FolderWithState(load_folders()[0], FolderState(load_folders()[0].id))
    remove = await user.shown_for(sync.remove(user.bridge, one))
    await user.run(add)
    one = one._replace(folder=load_folders()[0])
    assert one.folder.excludes == choices.excludes
    await user.repeat(sync.move(user.bridge, one.folder, str(path)))
    await user.repeat(sync.pause(user.bridge, one))
    await user.repeat(sync.send_request(user.bridge, one, "run"))
    await user.run(remove)
    assert not load_folders()
    report = ReportFolder("1", str(path), FOLDER)
    await user.world.ask(report)
    forget = await user.shown_for(settings.forget_folder(user.bridge, *await user.client.remembered_folders()))
    await user.world.ask(report)
    await user.run(forget)
    assert not await user.client.remembered_folders()


async def _cluster(user):
    node = str(user.world.node.node_id)
    await user.repeat(rename_node(user.bridge, NodeRow(node, "n1", NodeState.UP, node), "attic"))
    await user.repeat(dismiss_suggestion(user.bridge, "no_vault"))
    await user.repeat(end_steps(user.bridge, ["theft", "lost_changes"], "the steps are ended"))
    await user.repeat(repair.limit_repair(user.bridge, 1 << 20))
    await user.repeat(space.free(user.bridge, [Freeable("deleted", 0, 0)]))
    await user.repeat(space.free(user.bridge, [Freeable("removed", 0, 0)], folder="-my photos"))
    await user.world.join()
    report = events.NodeReported("n1", await user.client.status())
    link = peer_links(view_of(events.LinkOpened("n1"), report))[0]
    ban = await user.shown_for(peers.ban(user.bridge, link, (60.0, "1m")))
    allow = await user.shown_for(peers.allow(user.bridge, link))
    await user.run(ban)
    await user.run(allow)  # fails unless the node is banned


async def _settings(user):
    await user.repeat(settings.change_setting(user.bridge, "out_ms", 1_200_000, "20 min"))
    add = await user.shown_for(settings.add_receiver(user.bridge, "mail", "true"))
    (receiver,) = (await user.client.alerts()).receivers
    await user.repeat(settings.try_receiver(user.bridge, receiver))
    remove = await user.shown_for(settings.remove_receiver(user.bridge, receiver))
    await user.run(add, given="true\n")
    await user.run(remove)  # fails unless the same receiver was added again
    await user.client.set_worker("audit", "pause")
    mute = await user.shown_for(settings.mute_alerts(user.bridge, "worker_paused", "1d"))
    unmute = await user.shown_for(settings.unmute_alerts(user.bridge, "worker_paused"))
    await user.run(mute)
    await user.run(unmute)  # fails unless it was muted again


async def _access_keys(user):
    create = await user.shown_for(sharing.create_access(user.bridge, NewAccessKey("-my nas", Permission.ADD, "box")))
    (made,) = await user.client.list_access()
    await user.shown_for(sharing.revoke_access(user.bridge, made))
    await user.run(create)
    (again,) = await user.client.list_access()
    assert (again.name, again.can, again.bucket) == (made.name, made.can, made.bucket)
    await user.client.store("linked/a", b"shared")
    link = (await user.client.create_link(again.access_key_id, "linked/", 3600)).link
    await user.client.remove("linked/a")
    await user.client.store("linked/b", b"other")
    await user.repeat(sharing.resume_link(user.bridge, link))
    await user.client.revoke_access(again.access_key_id)


async def _shared_address(user):
    await user.repeat(shared_address_actions.set_shared_address(user.bridge, "192.0.2.100", "files.example.org"))
    await user.repeat(shared_address_actions.replace_authority(user.bridge))
    await user.repeat(shared_address_actions.set_shared_address(user.bridge, "", ""))


async def _incomplete(user):
    """Run the commands that a sentence only names, or that keep running, with the arguments that a user would add."""
    listen = "--listen 127.0.0.1:0"
    await user.run("dfs-core folder add", more=" all")
    await user.run(
        "dfs-core lock", more=" --reader ."
    )  # tests/cluster/server/cluster_lock/test_locking.py has the machines for the rest
    await user.run("dfs-core init", more=f" --data-dir DIRECTORY {listen}", selects=False)
    invitation = (await user.client.invite("operator")).line
    await user.run("dfs-core join", more=f" {shell_word(invitation)} --data-dir operator", selects=False)
    async with (
        user.running("dfs-core node --data-dir DIRECTORY", "ready", selects=False),
        user.running("dfs-core sync --watch", "watched/", more=" all watched"),
        user.running(f"dfs-core serve drive {listen}", "http://"),
        user.running(f"dfs-core serve s3 {listen}", "http://"),
    ):
        await user.repeat(make_link(user.bridge, OwnGateways(), KEY, Route(endpoint="http://127.0.0.1:1"), 60))


async def _fixed(user):
    """Run the remaining commands that are always printed the same."""
    for line in not_run(fixed("shell"), user.lines):
        await user.run(line)


@pytest.mark.asyncio(loop_scope="module")
@pytest.mark.real_time
async def test_every_shell_command_of_the_dashboard_runs(own_world, tmp_path, monkeypatch):
    """Takes seconds: it runs about fifty commands."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DFS_HOME", str(own_world.place / "home"))
    monkeypatch.setattr(folder_service, "ensure_running", lambda: "")  # a test must not install a service
    monkeypatch.setattr(folder_service, "end", lambda: None)
    user = User(own_world, tmp_path)
    for case in (
        _access_keys,
        _shared_address,
        _clipboard,
        _files,
        _restore,
        _transfers,
        _synced_folders,
        _settings,
        _incomplete,
        _fixed,
        _cluster,
    ):
        await user.reset()
        await case(user)
    assert_all_were_run("shell", user.lines)


@pytest.mark.asyncio(loop_scope="module")
async def test_a_copied_command_selects_the_cluster_on_screen(world):
    await world.client.store("a.txt", b"a")
    clock, directory = SystemClock(), str(world.place / "n1")
    async with dashboard(source=attached(clock, data_dir=directory), clock=clock) as drive:
        await drive.press("4")
        await drive.sees("a.txt")
        await drive.press("y")
        await drive.choose("Command")
        assert drive.app.clipboard == f"dfs-core get --data-dir {shell_word(directory)} a.txt"


def test_the_source_spells_out_the_name_of_each_command():
    assert [one for one in templates() if one.startswith(f"dfs-core {FIELD}")] == [], "it would match any command"


def test_a_new_command_in_the_source_counts_as_not_run():
    source = """a, b = f"dfs-core retrieve {key} .", "Run 'dfs-core gc' or ':up 4', then :undo it" """
    ran = ["dfs-core retrieve a.txt", ":undo"]
    assert not_run(templates_in(source), ran) == [":up 4", "dfs-core gc", "dfs-core retrieve {} ."]
