"""The dashboard agrees with `ls -l` and `status` on real nodes, through a seeded series of jobs, changes and failures.

`make soak WHAT=dashboard SEEDS=20` runs more seeds, and `DFS_DASHBOARD_SEEDS=7-7` selects seed 7 for pytest.
"""

import asyncio
import json
import os
import random
import signal
import subprocess
import sys
import time
from collections import defaultdict
from contextlib import aclosing, asynccontextmanager, suppress

import pytest

from dfs_core.client import Client, EventsDropped, KeyChanged
from dfs_core.encoding.control_messages import SmallFile
from dfs_core.limits import EVENTS_PENDING_MAX, INLINE_BYTES_MAX, SMALL_FILES_MAX
from dfs_core.local import LocalCluster
from dfs_tui.cluster import key_listing
from dfs_tui.cluster.events import NodeReported
from dfs_tui.cluster.live_source import LiveSource
from dfs_tui.cluster.shared_value_types import TransferState
from dfs_tui.cluster.source import SystemClock
from dfs_tui.files import copy_counter, key_backlog, state
from dfs_tui.files.folder_listing import PARENT
from dfs_tui.repair.render import SHOWN_MAX
from dfs_tui.widgets import charts
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import UNICODE, text_of
from tests.support.cli import Cli, draw_base_port
from tests.support.fork_server import forked_clusters
from tests.support.virtual_time import advance_until
from tests.unit.tui.app_driver import dashboard, screen_lines
from tests.unit.tui.cluster.watched import hearing
from tests.unit.tui.worlds import tracker_of

FIRST, _, LAST = os.environ.get("DFS_DASHBOARD_SEEDS", "1-1").partition("-")
LIMITS = (
    state.TOMBSTONES_MAX,
    state.LOCATIONS_MAX,
    key_backlog.KEYS_MIN,
    key_listing.PAGE_KEYS,
    copy_counter.BATCH_KEYS,
)
FILES = max(LIMITS) + 100
PATIENCE_S = 120.0
COPIES = 3
COMMAND = (sys.executable, "-m", "dfs_core")

pytestmark = pytest.mark.real_time


def dots(copies):
    """Return the copies as a row shows them, without the surplus, which comes and goes while nodes rebalance."""
    return text_of(charts.copies(min(copies, COPIES), COPIES, UNICODE))


class Scenario:
    """The steps that change the cluster from outside the dashboard, and the comparison after each."""

    def __init__(self, seed, home):
        self.random, self.cli, self.cluster = random.Random(seed), Cli(home), LocalCluster(home / "local")
        self.folders = []  # those that may be renamed or removed
        self.home, self.drive = home, None
        self.dead = ""
        self.done = []
        self.loses_events = False

    def lossy(self, watch):
        """Wrap `Client.watch` so that it drops and reports changes as a full queue does, while `loses_events` is set.

        A real queue overflows only if its node is much slower than the others.
        """

        async def watch_with_losses(*arguments, **options):
            lost = 0
            async with aclosing(watch(*arguments, **options)) as events:
                async for event in events:
                    if self.loses_events and isinstance(event, KeyChanged):
                        lost += 1
                        continue
                    if lost and not self.loses_events:
                        yield EventsDropped(lost)
                        lost = 0
                    yield event

        return watch_with_losses

    async def command(self, *words):
        return (await asyncio.to_thread(self.cli.ok, *words)).decode()

    async def fill(self, folder, files, with_chunks):
        """Store `files` files, of which the last `with_chunks` are too large for the catalog."""
        sizes = [self.random.randrange(40) + (INLINE_BYTES_MAX + 1) * (files - n <= with_chunks) for n in range(files)]
        made = [
            SmallFile(f"{folder}/{n // 1000}/{n:05}", os.urandom(16), 0, 0o644, self.random.randbytes(size))
            for n, size in enumerate(sizes)
        ]
        async with await Client.connect(self.random.choice(self.running()).control) as client:
            for start in range(0, files, SMALL_FILES_MAX):
                results = await client.store_files(made[start : start + SMALL_FILES_MAX])
                assert not [result for result in results if isinstance(result, Exception)]

    def running(self):
        return [node for node in self.cluster.nodes() if node.state == "running"]

    def new_name(self):
        """Return a folder name that sorts before or after the large folder "many"."""
        return f"{self.random.choice('az')}{len(self.done)}"

    # -- steps

    async def store(self):
        self.folders.append(self.new_name())
        await self.fill(self.folders[-1], self.random.randrange(40, 400), 30)

    async def rename(self):
        self.folders.append(self.new_name())
        await self.command("mv", "-r", self.folders.pop(self.random.randrange(len(self.folders) - 1)), self.folders[-1])

    async def rename_unseen(self):
        """Rename a folder while events are lost. The number of files stays the same, so it does not reveal the loss."""
        self.loses_events = True
        await self.rename()
        self.loses_events = False

    async def remove_many(self):
        await self.command(
            "rm", "-r", *(f"many/{n}" for n in self.random.sample(range(9), EVENTS_PENDING_MAX // 1000 + 1))
        )

    async def job_of_dashboard(self):
        folder, app = self.local_folder(), self.drive.app
        await self.drive.press("4")
        app.folders.open("")  # a drop goes to the open folder
        await self.drive.press("5")
        await self.drive.paste(str(folder))
        await self.drive.sees("enter Store")
        await self.drive.press("enter")
        row = await self.half_done(folder)
        app.bridge.own_transfers.cancel(row)
        await self.check_job(folder, row)
        app.transfers.continue_jobs([row])
        await self.until(lambda: app.bridge.transfers[row].state is TransferState.DONE)
        await self.check_job(folder, row)

    async def job_of_command(self, *options):
        folder = self.local_folder()
        for is_interrupted in (True, False):
            before = set(self.drive.app.bridge.transfers)
            command = [*COMMAND, "put", "-r", str(folder), *options]
            process = await asyncio.create_subprocess_exec(*command, stdout=subprocess.DEVNULL)
            row = await self.half_done(folder, before)
            if is_interrupted:
                with suppress(ProcessLookupError):
                    process.send_signal(self.random.choice((signal.SIGKILL, signal.SIGINT)))
            assert await process.wait() == 0 or is_interrupted
            await self.check_job(folder, row)
            assert set(self.drive.app.bridge.transfers) - before == {row}
        assert self.drive.app.bridge.transfers[row].state is TransferState.DONE

    async def job_of_remote_client(self):
        operator, node = str(self.home / "operator"), self.random.choice(self.running())
        async with await Client.connect(node.control) as client:
            invitation = (await client.invite("operator", can="store")).line
        await self.command("join", invitation, "--data-dir", operator)
        await self.job_of_command("--operator-dir", operator)

    def local_folder(self):
        """Return a new directory with enough files that its upload can be interrupted, and one large file."""
        folder = self.home / f"job{len(self.done)}"
        folder.mkdir()
        for number in range(self.random.randrange(1500, 2500)):
            (folder / f"{number:04}").write_bytes(self.random.randbytes(20))
        (folder / "large").write_bytes(self.random.randbytes(40 << 20))
        return folder

    async def until(self, find):
        async with asyncio.timeout(PATIENCE_S):
            while not (found := find()):
                await asyncio.sleep(0.02)
                self.drive.app.pump()
        return found

    async def half_done(self, folder, before=()):
        """Return the new row of the job that uploads `folder`, as soon as it has a finished file."""
        bridge, name = self.drive.app.bridge, f"{folder.name}/"
        (row,) = await self.until(
            lambda: [
                row
                for row, one in bridge.transfers.items()
                if one.name == name and one.files_done and row not in before
            ]
        )
        return row

    async def check_job(self, folder, row):
        """Wait for the end of the job. It counts only stored files, and is done only if all files are stored."""
        bridge = self.drive.app.bridge
        await self.until(lambda: bridge.transfers[row].ended)
        job, local = bridge.transfers[row], {f"{folder.name}/{path.name}": path for path in folder.iterdir()}
        stored = (await self.command("ls", f"{folder.name}/")).splitlines()
        assert job.files_done <= len(stored)
        if job.own:
            assert job.files_done == len(stored)
        if job.state is TransferState.DONE:
            assert (job.files, job.files_done, set(stored)) == (len(local), len(local), set(local))
            assert job.size_bytes == sum(path.stat().st_size for path in local.values())
            await self.command("check", str(folder), folder.name)
        else:
            assert job.state in (TransferState.CANCELLED, TransferState.STOPPED)

    async def kill(self):
        self.dead = self.random.choice(self.running()).name
        await self.cluster.kill(self.dead)

    async def start(self):
        await self.cluster.start(self.dead)
        self.dead = ""

    async def join(self):
        await self.cluster.add()

    def steps(self):
        """Return all steps in a random order. The killed node starts again after it was killed, or never."""
        steps = [self.store, self.rename, self.remove_many, self.kill, self.join, self.rename_unseen]
        steps += [self.job_of_dashboard, self.job_of_command, self.job_of_remote_client]
        self.random.shuffle(steps)
        if self.random.random() < 0.5:
            steps.insert(self.random.randint(steps.index(self.kill) + 1, len(steps)), self.start)
        return steps

    # -- comparing

    async def compare(self, drive):
        """Wait until the dashboard agrees with the command line. Repair may change both in the meantime."""
        end = time.monotonic() + PATIENCE_S
        while True:
            await self.settle(drive)
            files = {  # `--json` prints the rows of `-l`, with exact sizes
                one["key"]: one for one in map(json.loads, (await self.command("ls", "--json")).splitlines())
            }
            status = json.loads((await asyncio.to_thread(self.cli.run, "status", "--json")).stdout)
            try:
                await drive.look()
                return await self.check(drive, files, status)
            except AssertionError as error:
                if time.monotonic() > end:
                    raise AssertionError(f"after {self.done}:\n{drive.text}") from error

    @staticmethod
    async def settle(drive):
        """Run the dashboard until its list has been complete, counted and unchanged for two seconds."""
        keys, end, quiet, changes = drive.app.bridge.keys, time.monotonic() + PATIENCE_S / 4, 0, -1
        while quiet < 8 and time.monotonic() < end:
            await asyncio.sleep(0.25)
            drive.app.pump()
            quiet = (quiet + 1) * (changes == keys.changes and not keys.loading and -1 not in keys.by_copies)
            changes = keys.changes

    async def check(self, drive, files, status):
        listed = {one.key: (one.size, min(one.copies, COPIES)) for one in drive.app.bridge.keys.entries.values()}
        expected = {key: (one["size"], min(one["copies"], COPIES)) for key, one in files.items()}
        differences = sorted(listed.items() ^ expected.items())
        assert not differences[:6]
        assert (status["keys"], status["logical_bytes"]) == (len(files), sum(one["size"] for one in files.values()))
        headline = screen_lines(drive.app)[0]
        assert f"files {status['keys']:,}  {fmt.size(status['logical_bytes'])}" in headline
        assert status["health"] in headline
        assert f"nodes {len(self.running())}/{len(status['peers'])}" in headline
        for folder in ("", f"{self.folders[-1]}/0/"):
            await self.check_folder(drive, folder, files)
        await drive.press("2", "tab", "tab")
        weak = sum(one["copies"] < COPIES for one in files.values())
        summary = f"{weak:,} files, {SHOWN_MAX} shown" if weak > SHOWN_MAX else fmt.plural(weak, "file")
        assert (f" {summary} " if weak else f"file has {COPIES} copies") in drive.text

    @staticmethod
    async def check_folder(drive, folder, files):
        """Compare the rows of `folder`, and the text of those on screen."""
        rows = defaultdict(list)
        for key, one in files.items():
            if key.startswith(folder):
                rows[key[: key.find("/", len(folder)) + 1] or key].append(one)
        await drive.press("4")
        drive.app.folders.open(folder)
        await drive.press("G")
        table = drive.app.keys.pane.table
        assert set(table.ids) - {PARENT} == set(rows)
        area = table.region
        lines = [line[area.x : area.right] for line in screen_lines(drive.app)[area.y + 2 : area.bottom]]
        assert table.ids_on_screen
        for row, line in zip(table.ids_on_screen, lines, strict=False):
            if row != PARENT:
                assert row.removeprefix(folder) in line
                assert fmt.size(sum(one["size"] for one in rows[row])) in line
                assert dots(min(one["copies"] for one in rows[row])) in line


async def check_nothing_stays_green(drive):
    """Watch every frame after one of three nodes has died: as soon as that is shown, no file has three copies."""
    await drive.press("4")
    await drive.until(lambda: "nodes 2/3" in drive.text)
    assert COPIES not in drive.app.bridge.keys.by_copies
    assert dots(COPIES) not in drive.text


@pytest.mark.model
@pytest.mark.timeout(900)
@pytest.mark.parametrize("seed", range(int(FIRST), int(LAST) + 1))
async def test_rows_and_totals_agree_with_the_command_line_after_every_step(seed, tmp_path, monkeypatch):
    """Takes about a minute, because it stores more files than any limit of the dashboard and waits for repairs."""
    monkeypatch.setenv("DFS_HOME", str(tmp_path))
    monkeypatch.setenv("DFS_MDNS", "off")
    scenario, clock = Scenario(seed, tmp_path), SystemClock()
    monkeypatch.setattr(Client, "watch", scenario.lossy(Client.watch))
    with forked_clusters():
        try:
            await scenario.cluster.up(COPIES, base_port=draw_base_port())
            await scenario.fill("many", FILES, 60)
            await scenario.store()
            source = LiveSource(clock, "local", cluster=scenario.cluster, start=False)
            async with dashboard(source=source, clock=clock, folders=True) as drive:
                scenario.drive = drive
                await scenario.compare(drive)
                for step in scenario.steps():
                    scenario.done.append(step.__name__)
                    await step()
                    if step == scenario.kill and len(scenario.running()) < COPIES:
                        await check_nothing_stays_green(drive)
                    await scenario.compare(drive)
        finally:
            await scenario.cluster.down()


@pytest.mark.integration
async def test_transfers_survive_the_death_of_the_leader_that_they_go_through(tmp_path, monkeypatch):
    """Takes several seconds, because it starts three nodes and waits for an election."""
    monkeypatch.setenv("DFS_HOME", str(tmp_path))
    monkeypatch.setenv("DFS_MDNS", "off")
    cluster, content = LocalCluster(tmp_path / "local"), os.urandom(100_000)
    (tmp_path / "practice").mkdir()
    for number in range(4):
        (tmp_path / f"practice/{number}").write_bytes(content)

    @asynccontextmanager
    async def kill_first(_):
        if all(node.state == "running" for node in cluster.nodes()):
            await cluster.kill("n1")
        yield

    with forked_clusters():
        try:
            await cluster.up(COPIES, base_port=draw_base_port())
            source = LiveSource(SystemClock(), "local", cluster=cluster, start=False)
            async with hearing(source.watch) as heard:
                await advance_until(lambda: len({one.link for one in heard.of(NodeReported) if one.report.leader}) == 3)
                assert (await source.call(lambda client: client.status(), wait_s=None)).name == "n1"
                tracker = tracker_of(tmp_path / "practice", turn=kill_first)
                await source.call(tracker.run, wait_s=None)
                assert not tracker.failures
                assert await source.call(lambda client: client.retrieve("practice/3"), wait_s=None) == content
        finally:
            await cluster.down()
