"""A data directory is backed up and restored with real tools. Every restore is detected, and nothing else is."""

import asyncio
import os
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from pathlib import Path

import pytest

from dfs_core.catalog.log import LogStore
from dfs_core.model.consensus.raft_types import NOOP, HardState, LogEntry
from dfs_core.model.ids import NodeId
from dfs_core.replication.log import rollback_detection, stamp_file
from dfs_core.replication.log.rollback_detection import STAMP_INTERVAL_S, StartCounter
from dfs_core.replication.log.stamp_file import REPLACEMENTS_MAX, STAMP_NAME, StampFile
from dfs_core.store.node_state import NodeState
from dfs_core.util.changes import Changes
from tests.ablations import with_and_without_rule
from tests.soak.simulation.cluster import SimClock, run_simulated

ME = NodeId(b"m" * 32)
COPY, RSYNC = "cp -a data backup", "rsync -a backup/ data/"
TOOLS = {
    "rsync": (COPY, RSYNC),
    "rsync --delete": (COPY, "rsync -a --delete backup/ data/"),
    "rsync --inplace": (COPY, "rsync -a --inplace backup/ data/"),
    "cp over the files": (COPY, "cp -a backup/. data"),
    "cp into a new directory": (COPY, "rm -r data && cp -a backup data"),
    "mv": (COPY, "rm -r data && mv backup data"),
    "tar": ("tar cf backup.tar data", "tar xf backup.tar"),
}


def shell(folder: Path, command: str) -> None:
    subprocess.run(command, shell=True, check=True, cwd=folder)


@asynccontextmanager
async def running(folder: Path, *, killed: bool = False) -> AsyncIterator[LogStore]:
    """Open the log in the directory "data" as a starting node does, and keep its stamp up to date."""
    data = folder / "data"
    data.mkdir(exist_ok=True)
    with closing(NodeState(data / "state.sqlite")) as state, closing(LogStore(data / "log.sqlite")) as log:
        starts = StartCounter(ME, state, data)
        starts.count()
        starts.check(log, [ME])
        starts.begin(log)
        log.changes = Changes()
        task = asyncio.create_task(starts.run(log.changes, SimClock(asyncio.get_running_loop(), 0.0)))
        await quiet()
        yield log
        task.cancel()
        if not killed:
            starts.close()


async def quiet() -> None:
    await asyncio.sleep(2.5 * STAMP_INTERVAL_S)


def append(log: LogStore) -> None:
    log.save(HardState(1), [LogEntry(log.last_index + 1, 1, NOOP)])
    log.changes.notify()


async def is_detected(folder: Path) -> bool:
    async with running(folder) as log:
        return not log.is_whole()


async def is_detected_after(folder: Path, restore: str) -> bool:
    for path in (*folder.glob("data/log.*"), folder / "data/node.end"):
        os.utime(path, (2**31, 2**31))  # no real time has passed, so rsync would skip these files too
    shell(folder, restore)
    return await is_detected(folder)


def simulated(work, *arguments):
    return run_simulated(1, lambda: work(*arguments))[0]


async def restore_after_one_write(folder: Path, backup: str = COPY, restore: str = RSYNC) -> bool:
    async with running(folder, killed=True) as log:
        shell(folder, backup)
        append(log)
    return await is_detected_after(folder, restore)


async def restore_of_a_stopped_node(folder: Path, backup: str, restore: str) -> bool:
    async with running(folder) as log:
        append(log)
    shell(folder, backup)
    async with running(folder) as log:
        append(log)
    return await is_detected_after(folder, restore)


async def restore_of_a_busy_node(folder: Path) -> bool:
    async with running(folder, killed=True) as log:
        for _ in range(REPLACEMENTS_MAX):
            append(log)
        shell(folder, COPY)
        append(log)
        await quiet()
    return await is_detected_after(folder, RSYNC)


async def restore_with_a_stamp_that_was_copied_last(folder: Path) -> bool:
    async with running(folder, killed=True) as log:
        shell(folder, COPY)
        append(log)
        shell(folder, f"cp -a data/{STAMP_NAME} backup")
    return await is_detected_after(folder, RSYNC)


@pytest.mark.parametrize("scenario", [restore_after_one_write, restore_of_a_stopped_node])
@pytest.mark.parametrize(
    "tool", [pytest.param(tool, marks=pytest.mark.needs("rsync")) if "rsync" in tool else tool for tool in TOOLS]
)
def test_a_restore_is_detected(tmp_path, tool, scenario):
    assert simulated(scenario, tmp_path, *TOOLS[tool])


@pytest.mark.needs("rsync")
@pytest.mark.parametrize(
    ("rule", "scenario"),
    [
        ("is_copy", restore_after_one_write),
        ("write", restore_after_one_write),
        ("refresh", restore_of_a_busy_node),
        ("position", restore_with_a_stamp_that_was_copied_last),
    ],
)
@with_and_without_rule
def test_without_each_rule_of_the_stamp_a_restore_goes_unnoticed(
    tmp_path_factory, monkeypatch, rule, scenario, has_rule
):
    if has_rule:
        assert simulated(scenario, tmp_path_factory.mktemp("with"))
        return
    if rule == "write":
        monkeypatch.setattr(stamp_file, "REPLACEMENTS_MAX", 0)
    elif rule == "position":
        monkeypatch.setattr(StartCounter, "why_rolled_back", lambda *_: "")
    else:
        monkeypatch.setattr(StampFile, rule, lambda *_: None)
    assert not simulated(scenario, tmp_path_factory.mktemp("without"))


@pytest.mark.slow
@pytest.mark.needs("linux")  # GNU cp, and the birth times of statx
@pytest.mark.parametrize("has_stamp", [True, False], ids=["with a stamp", "after an upgrade"])
@pytest.mark.parametrize(
    ("command", "is_copy"),
    [
        (f"chown -R {os.getuid()}:{os.getgid()} data", False),
        ("chmod -R go-rwx data", False),
        ("cp -al data links && rm -r links", False),
        ("cp -al data links", False),
        ("touch data/*", False),
        ("mv data moved && mv moved data", False),
        (f": > data/{STAMP_NAME}", False),
        (f"{COPY} && rm -r data && sleep 0.02 && cp -a backup data", True),
    ],
)
def test_only_a_copy_counts_as_a_rollback(tmp_path, command, is_copy, has_stamp):
    async def scenario() -> bool:
        async with running(tmp_path) as log:
            append(log)
        if not has_stamp:
            (tmp_path / "data" / STAMP_NAME).unlink()
        shell(tmp_path, command)
        return await is_detected(tmp_path)

    assert simulated(scenario) == is_copy


@pytest.mark.needs("rsync")
def test_a_restore_is_detected_without_birth_times(tmp_path, monkeypatch):
    for module in (rollback_detection, stamp_file):
        monkeypatch.setattr(module, "birth_time_ns", lambda _: 0)
    assert simulated(restore_after_one_write, tmp_path)


def test_a_stamp_that_an_older_release_left_in_place_is_ignored(tmp_path):
    async def scenario() -> bool:
        async with running(tmp_path) as log:
            append(log)
        shell(tmp_path, f"cp data/{STAMP_NAME} old")
        async with running(tmp_path):
            pass
        shell(tmp_path, f"mv old data/{STAMP_NAME}")
        return await is_detected(tmp_path)

    assert not simulated(scenario)


def test_a_log_that_a_leader_has_shortened_is_no_rollback_and_an_idle_node_writes_nothing(tmp_path, monkeypatch):
    async def scenario() -> bool:
        async with running(tmp_path, killed=True) as log:
            for _ in range(3):
                append(log)
            await quiet()
            before = (tmp_path / "data" / STAMP_NAME).read_bytes()
            await quiet()
            assert (tmp_path / "data" / STAMP_NAME).read_bytes() == before
            monkeypatch.setattr(stamp_file, "REPLACEMENTS_MAX", 0)
            log.save(HardState(2), [LogEntry(2, 2, NOOP)])
        return await is_detected(tmp_path)

    assert not simulated(scenario)
