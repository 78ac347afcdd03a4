"""Modify the databases of a data directory, under the current version or an older release.

For an older release, call `run("tests.released.database_workload", program, DIRECTORY)`.
"""

import sys
from pathlib import Path

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.log import LogStore
from dfs_core.encoding.commands import encode_batch, encode_command
from tests.unit.catalog.drafts import Drafts

try:
    from dfs_core.model.consensus.raft_types import COMMAND, HardState, LogEntry
except ImportError:  # this module also runs under old releases
    from dfs_core.model.raft_types import COMMAND, HardState, LogEntry  # type: ignore[no-redef]

try:
    from dfs_core.store.node_state import NodeState
except ImportError:  # this module also runs under releases before 0.9.0
    from dfs_core.store.state import NodeState


def use(folder: Path) -> None:
    """Simulate one run of a node, in which a new leader replaces the newest log entry and appends ten more."""
    state, log = NodeState(folder / "state.sqlite"), LogStore(folder / "log.sqlite")
    applier = Applier(folder / "catalog.sqlite")
    drafts = Drafts(state.next_boot())
    stored = [encode_command(drafts.commit(f"start {number}", [drafts.page(1, 40)])) for number in range(11)]
    log.save(HardState(log.term + 1, b"w" * 32), [LogEntry(log.last_index + 1, 1, COMMAND, b"never committed")])
    for number, command in enumerate(stored):
        log.save(None, [LogEntry(log.last_index + bool(number), 9, COMMAND, encode_batch(0, [command]))])
    applier.apply(log.read(applier.applied_index + 1, log.last_index, 10**9))
    state.put("members", b"who is here")
    for file in (state, log, applier):
        file.close()


if __name__ == "__main__":
    use(Path(sys.argv[1]))
