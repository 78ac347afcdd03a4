"""Data that a node has read at startup, or has reported as durable, survives a power cut.

SQLite's writes to its files are recorded; then the files are opened in every state that a power cut could leave.
"""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.log import LogStore
from dfs_core.catalog.schema import MARKER, SCHEMA_VERSION
from dfs_core.catalog.snapshot import write_snapshot
from dfs_core.db.connection import open_readonly, snapshot
from dfs_core.model.consensus.raft_types import NOOP, HardState, LogEntry
from dfs_core.store.node_state import NodeState
from tests.support.autolock import also_with_encrypted_databases
from tests.support.crash_disk import Step, make_tree, moved, on_disk, power_cuts, recorded_sqlite

pytestmark = also_with_encrypted_databases

VOTE = HardState(5, b"v" * 32)


def entries(first: int, last: int) -> list[LogEntry]:
    return [LogEntry(index, 5, NOOP, b"") for index in range(first, last + 1)]


@dataclass(frozen=True)
class Kind:
    """One of a node's files."""

    open: Callable[[Path], Any]
    change: Callable[[Any], object]
    read: Callable[[Any], object]


KINDS = {
    "votes and entries": Kind(
        lambda folder: LogStore(folder / "log.sqlite"),
        lambda log: log.save(VOTE, entries(1, 3)),
        lambda log: (log.load(0).hard_state, log.last_index),
    ),
    "what a node remembers": Kind(
        lambda folder: NodeState(folder / "state.sqlite"),
        lambda state: state.put("met", b"ann"),
        lambda state: state.get("met"),
    ),
    "the catalog": Kind(
        lambda folder: Applier(folder / "catalog.sqlite"),
        lambda applier: applier.apply(entries(1, 3)),
        lambda applier: (applier.applied_index, applier.durable_index),
    ),
}


@pytest.mark.parametrize("kind", KINDS.values(), ids=KINDS)
def test_data_read_after_a_kill_survives_a_power_cut(tmp_path, kind):
    """Killed between a write and its sync: the kernel has the write, the medium has not."""
    root, again, after = (tmp_path / name for name in ("disk", "again", "after"))
    root.mkdir()
    after.mkdir()
    kind.open(root).close()
    start = on_disk(root)
    steps: list[Step] = []
    with recorded_sqlite(steps):
        killed = kind.open(root)
        before = kind.read(killed)
        kind.change(killed)
    while steps[-1].kind != "write":  # the syncs behind it
        steps.pop()
    steps = moved(steps, root, again)
    make_tree(on_disk(root), root, again)
    killed.close()

    with recorded_sqlite(steps):
        restarted = kind.open(again)
        read = kind.read(restarted)
    assert read != before
    safe = {path.replace(str(root), str(again)): data for path, data in start.items()}
    for folder in power_cuts(again, safe, steps, after):
        found = kind.open(folder)
        assert kind.read(found) == read
        found.close()
    restarted.close()


def test_an_installed_snapshot_survives_a_power_cut_during_a_running_query(tmp_path):
    """The log is cut off right behind `install`: were the catalog lost then, nothing could bring it back."""
    root, after = tmp_path / "disk", tmp_path / "after"
    root.mkdir()
    after.mkdir()
    ahead = Applier(tmp_path / "ahead.sqlite")
    ahead.apply(entries(1, 9))
    write_snapshot(tmp_path / "ahead.sqlite", tmp_path / "snapshot")
    ahead.close()
    behind = Applier(root / "catalog.sqlite")
    behind.apply(entries(1, 3))
    behind.close()

    start, steps = on_disk(root), list[Step]()
    with recorded_sqlite(steps):
        behind = Applier(root / "catalog.sqlite")
        reader = open_readonly(root / "catalog.sqlite", marker=MARKER, schema_version=SCHEMA_VERSION)
        with snapshot(reader):
            assert reader.execute("SELECT log_index FROM applied").fetchone() == (3,)
            behind.install(tmp_path / "snapshot")
            assert behind.durable_index == 9
            promised = list(steps)
        reader.close()
    for folder in power_cuts(root, start, promised, after):
        found = Applier(folder / "catalog.sqlite")
        assert found.applied_index == 9
        found.close()
    behind.close()
