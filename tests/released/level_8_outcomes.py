"""Apply commands of feature level 9 to a catalog of level 8, and print their outcomes and the catalog's digest.

    python -m tests.released.level_8_outcomes FILE

This runs under release 0.9.0 and under the current version.
"""

import struct
import sys
from pathlib import Path

from dfs_core.catalog.apply import Applier
from dfs_core.encoding.commands import RaiseLevel, encode_batch, encode_command
from tests.unit.catalog.drafts import Drafts

try:
    from dfs_core.model.consensus.raft_types import COMMAND, LogEntry
except ImportError:  # this module also runs under old releases
    from dfs_core.model.raft_types import COMMAND, LogEntry  # type: ignore[no-redef]


def outcomes(path: Path, level: int = 8) -> list[str]:
    """Return a line with the reason and the text of each outcome, and a last line with the digest."""
    drafts, applier = Drafts(), Applier(path)

    def page(count):
        sealed = struct.pack(f">{count}I", *[4112] * count) + b"sealed"
        return drafts.page(1, count, chunk_bytes=0, tail_bytes=0, sealed=sealed)

    commands = [
        drafts.found(),
        RaiseLevel(drafts.bytes(), level, 1),
        drafts.set_setting("compress", 1),
        drafts.refer(drafts.bytes(), page(1025)),
        drafts.commit("a", [page(2)]),
        drafts.set_setting("unknown", 1),
    ]
    entries = [LogEntry(at, 1, COMMAND, encode_batch(0, [encode_command(it)])) for at, it in enumerate(commands, 1)]
    try:
        return [*(f"{it.outcome.reason}: {it.outcome.text}" for it in applier.apply(entries)), applier.digest.hex()]
    finally:
        applier.close()


if __name__ == "__main__":
    print("\n".join(outcomes(Path(sys.argv[1]))))
