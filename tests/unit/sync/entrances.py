"""One driver for each way in which a user copies or syncs a directory, for the table of `test_entrances.py`.

A driver does what a user would do: it runs the command, presses the dashboard's keys, or calls the documented function.
It gives no option but `--delete` and those that a scenario names, and it answers no question but the one about a merge.
The commands run with `--quiet`, which must not hide a problem.
"""

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path
from typing import NamedTuple

from dfs_core.client import DfsError, IfExists, retrieve_folder, root_of, store_roots
from dfs_core.client.filename_key_mapping import folder_key
from dfs_core.client.tree import FOLDER_MODE
from dfs_core.sync.service.config import default_config_dir, load_folders
from dfs_core.sync.service.status_text import details
from dfs_tui.cluster.connect import source_at
from dfs_tui.cluster.source import SystemClock
from dfs_tui.local_pane.sync_dialog import SyncDialog
from dfs_tui.widgets.answers import Question
from tests.support.sync_machines import Machine
from tests.support.virtual_time import advance
from tests.unit.cli.command import session
from tests.unit.client.conftest import Watcher
from tests.unit.tui import quick_textual
from tests.unit.tui.app_driver import dashboard
from tests.unit.tui.real_node import dialog_text
from tests.unit.tui.virtual_pilot import virtual_pilot

quick_textual.install()

ASKS = 16  # the exit code
NOTICE_S = 2  # a synced folder has noticed a change, and has saved its state
WORK_S = 14  # a folder that is still working then waits for a program, such as one that has a file open


class Outcome(NamedTuple):
    """Whether a run has left a question open, and all the text that it showed."""

    asked: bool
    text: str


class Choices(NamedTuple):
    """The options of one run. A driver whose entrance lacks one of them must be exempt from the rows that use it."""

    delete: bool = True
    merge: bool = True
    replace: bool = False  # a download may replace files that differ
    max_delete: int | None = None


class Entrance:
    """Copies or syncs the directory `here` with the folder `key`. `direction` is "up", "down" or "both"."""

    def __init__(self, world, here: Path, key: str, direction: str) -> None:
        self.world, self.here, self.key, self.direction = world, here, key, direction
        self.uploads, self.downloads = direction != "down", direction != "up"
        self.client, self.location, self.operator_dir = world.client, str(world.control), ""
        self.running = AsyncExitStack()  # the programs that stay open between runs

    async def run(self, **choices) -> Outcome:
        return await self.enter(Choices(**choices))

    async def enter(self, choices: Choices) -> Outcome:
        raise NotImplementedError

    async def stop(self) -> None:
        """End the programs of this machine. The next run starts them again."""
        await self.running.aclose()

    async def use_operator(self, client, directory: Path, node) -> None:
        """Reach the cluster at `node` from now on, as the operator with this client and directory."""
        await self.stop()
        self.client, self.location, self.operator_dir = client, str(node.ready_line["listen"]), str(directory)

    async def command(self, *words) -> tuple[int, str]:
        """Run `dfs-core` on this machine, without a terminal."""
        remote = ("--connect", self.location, "--operator-dir", self.operator_dir)
        node = remote if self.operator_dir else ("--control", self.location)
        return await asyncio.to_thread(session, *map(str, words), *node)


class Command(Entrance):
    def words(self, choices: Choices) -> list[object]:
        raise NotImplementedError

    async def enter(self, choices):
        code, text = await self.command(*self.words(choices), "--quiet")
        return Outcome(code == ASKS, text)


class Put(Command):
    def words(self, choices):
        return ["put", "-r", self.here, "--key", self.key]


class Get(Command):
    def words(self, choices):
        return ["get", "-r", self.key, "-o", self.here, *["--if-exists=replace"] * choices.replace]


class Sync(Command):
    def words(self, choices):
        words = ["sync", self.here, self.key, *["--delete"] * choices.delete]
        if self.direction != "up":
            words.append(f"--{self.direction}")
        if self.direction == "both" and choices.merge:
            words.append("--merge")
        if choices.max_delete is not None:
            words.append(f"--max-delete={choices.max_delete}")
        return words


class Python(Entrance):
    """The calls of docs/python.md. `retrieve_folder` replaces files by default, so it is told when it must not."""

    async def enter(self, choices):
        watcher, errors = Watcher(), []
        try:
            if self.uploads:
                await store_roots(self.client, root_of(self.here, key=self.key, recursive=True), watcher)
            else:
                options = {} if choices.replace else {"if_exists": IfExists.FAIL}
                await retrieve_folder(self.client, self.key, self.here, watcher, **options)
        except DfsError as error:
            errors.append(str(error))
        return Outcome(False, "\n".join([*(problem.text for problem in watcher.problems), *watcher.notes, *errors]))


class Folder(Entrance):
    """`folder add`. The sync service keeps running between two runs, so it meets each change as an event."""

    machine = None  # set while the service runs
    added_at = None  # the location of the node

    async def add(self, choices: Choices) -> Outcome:
        words = [f"--{self.direction}"] * (self.direction != "both")
        words += ["--no-delete"] * (not choices.delete) + ["--merge"] * choices.merge
        code, text = await self.command("folder", "add", self.here, self.key, *words)
        assert code == 0 or "merge" in text, text
        return Outcome(code != 0, text)

    async def move(self, path: Path) -> None:
        code, text = await asyncio.to_thread(session, "folder", "move", self.key, str(path))
        assert code == 0, text

    async def enter(self, choices):
        if self.added_at != self.location:
            if (added := await self.add(choices)).asked:
                return added
            self.added_at = self.location
        if self.machine is None:
            self.machine = Machine(self.world, default_config_dir())
            await self.running.enter_async_context(self.machine.running())
        for _ in range(WORK_S // NOTICE_S):
            await advance(NOTICE_S)
            if (state := self.machine.state()).state in ("same", "waits", "trouble"):
                break
        (folder,) = load_folders()
        return Outcome(bool(state.questions), "\n".join([*details(folder, state), *self.machine.log]))

    async def stop(self):
        await super().stop()
        self.machine = None


class Dashboard(Entrance):
    """The dashboard, which stays open between two runs."""

    drive = None

    async def open(self, programs: AsyncExitStack):
        clock = SystemClock()
        programs.enter_context(virtual_pilot())
        source = source_at(clock, self.location, self.operator_dir)
        drive = await programs.enter_async_context(dashboard(source=source, clock=clock, size=(80, 24), folders=True))
        drive.app.clusters.locations[drive.app.clusters.shown] = self.location
        drive.app.clusters.operator_folder = self.operator_dir
        return drive

    async def show(self, folder: str):
        """Open `folder` in the Files view, after creating it if necessary, and return the driver of the dashboard."""
        if not (await self.client.page_keys(f"{folder}/", folders=True)).entries:
            await self.client.store(folder_key(folder), b"", mode=FOLDER_MODE)
        if self.drive is None:
            self.drive = await self.open(self.running)
            await self.drive.press("4")
        await self.drive.pass_time(0.5)  # for the events of changes in the cluster
        await self.drive.until(lambda: not self.drive.app.bridge.keys.loading)
        self.drive.app.folders.open(f"{folder}/")
        return self.drive

    async def wait(self, drive) -> None:
        await drive.until(lambda: all(one.is_finished for one in drive.app.workers if one.group == "transfers"))
        await drive.look()

    async def finish(self, drive, shown: str = "") -> Outcome:
        """Wait for the end of the action, and close the dialog that it may have left."""
        app = drive.app
        await self.wait(drive)
        texts, asked = [shown, app.bridge.log.text], isinstance(app.screen, Question)
        for row in app.bridge.transfers.values():
            if row.own:  # the node also lists the jobs of earlier tests
                texts += [row.text, *map(str, row.job.problems)]
        if len(app.screen_stack) > 1:
            texts.append(dialog_text(drive))
            await drive.press("escape")
        return Outcome(asked, "\n".join(texts))

    async def stop(self):
        await super().stop()
        self.drive = None


class DashboardUpload(Dashboard):
    """The user drops the directory on the window. Its name is the last part of `key`."""

    async def enter(self, choices):
        drive = await self.show(self.key.rpartition("/")[0])
        await drive.paste(str(self.here))
        await drive.pass_time(0.5)
        shown = dialog_text(drive)
        await drive.press("enter")
        return await self.finish(drive, shown)


class DashboardDownload(Dashboard):
    """The dialog's first choice makes a new directory, which endangers nothing, so this takes "skip" or "overwrite"."""

    async def enter(self, choices):
        drive = await self.show(self.key.rpartition("/")[0])
        await drive.look()
        assert drive.app.keys.pane.table.select(f"{self.key}/")
        drive.app.transfers.download_dir = f"{self.here.parent}/"
        await drive.press("r", *["ctrl+t"] * (1 + choices.replace), "enter")
        return await self.finish(drive)


class DashboardSync(Dashboard):
    """The sync of the two panes. The local pane opens in the working directory, which must be `here`."""

    async def enter(self, choices):
        drive = await self.show(self.key)
        app = drive.app
        if not app.local_pane.shown:
            await drive.press("m")
            await drive.until(lambda: app.local_pane.folder.path)
        await drive.press("ctrl+s", *["tab"] * ("up", "down", "both").index(self.direction), *["x"] * choices.delete)
        assert isinstance(app.screen, SyncDialog), drive.text
        await drive.until(lambda: all(one.is_finished for one in app.workers if one.group == "look"))
        shown = dialog_text(drive)
        await drive.press("y")
        await self.wait(drive)
        if choices.merge and isinstance(app.screen, Question) and "Merge these folders?" in drive.text:
            await drive.choose("Merge")
        return await self.finish(drive, shown)


class DashboardFolder(Folder):
    """A folder that is added in the Sync view."""

    async def add(self, choices):
        async with AsyncExitStack() as programs:
            drive = await self._show_folders(programs)
            await drive.press("A")
            await drive.clear()
            await drive.type(str(self.here))
            await drive.press("down")
            await drive.enter(self.key)
            await drive.until(lambda: isinstance(drive.app.screen, Question) or self._is_added())
            if not self._is_added():
                if not choices.merge:
                    return Outcome(True, dialog_text(drive))
                await drive.choose("Merge")
                await drive.until(self._is_added)
        return Outcome(False, "")

    def _is_added(self) -> bool:
        return any(self.location in (one.reach.control, one.reach.connect) for one in load_folders())

    async def move(self, path):
        async with AsyncExitStack() as programs:
            drive = await self._show_folders(programs)
            await drive.until(lambda: drive.app.synced.pane.selected)
            drive.app.perform("move_folder")
            await drive.look()
            await drive.enter(str(path), instead=True)
            await drive.until(lambda: load_folders()[0].path == str(path))

    async def _show_folders(self, programs: AsyncExitStack):
        drive = await Dashboard.open(self, programs)
        await drive.press("3")
        return drive


DRIVERS = {
    "put -r": (Put, "up"),
    "get -r": (Get, "down"),
    "sync": (Sync, "up"),
    "sync --down": (Sync, "down"),
    "sync --both": (Sync, "both"),
    "folder add --up": (Folder, "up"),
    "folder add --down": (Folder, "down"),
    "folder add": (Folder, "both"),
    "dashboard upload": (DashboardUpload, "up"),
    "dashboard download": (DashboardDownload, "down"),
    "dashboard sync up": (DashboardSync, "up"),
    "dashboard sync down": (DashboardSync, "down"),
    "dashboard sync both": (DashboardSync, "both"),
    "dashboard folder": (DashboardFolder, "both"),
    "store_roots": (Python, "up"),
    "retrieve_folder": (Python, "down"),
}


def _entrances(drivers=Entrance, direction: str = "") -> frozenset[str]:
    return frozenset(
        name for name, (driver, way) in DRIVERS.items() if issubclass(driver, drivers) and direction in ("", way)
    )


ALL = _entrances()
UP, DOWN, BOTH = (_entrances(direction=direction) for direction in ("up", "down", "both"))
COPIES = _entrances((Put, Get, DashboardUpload, DashboardDownload, Python))
SYNC_COMMANDS = _entrances(Sync)
SINGLE_SYNCS = _entrances((Sync, DashboardSync))
FOLDERS = _entrances(Folder)
SYNCS = SINGLE_SYNCS | FOLDERS
