"""The file `rejected`, by which a data directory remembers that the cluster has rejected its node permanently.

Without it, a second start could undo the rejection: a clone would have a higher incarnation than its original, and the
voters that a forced recovery left out could form a majority of their own. The existence of the file is the mark. Its
content is only the reason, so damage to it never lets the node start. `dfs-core recovery rejoin` removes the mark.

Commands read the mark to explain why no node is running, so this module must stay quick to import.
"""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path

from dfs_core.disk import fsync, presence
from dfs_core.disk.damage_tolerant_open import open_file, read_small
from dfs_core.problems.advice import (
    FIND_LOST_FILES,
    FORCE_FIRST,
    REJOIN_AGAIN,
    REJOIN_HERE,
    with_advice,
)
from dfs_core.problems.text_parsers import decode_message, decode_refusal
from dfs_core.util.format import shell_word

REJECTED_NAME = "rejected"
REJOINING_NAME = "former.partial"  # a directory that exists while `recovery rejoin` replaces the node's files
_REASON_BYTES_MAX = 4096


def mark_rejected(data_dir: Path, reason: str) -> None:
    """Durably record in `data_dir` that its node is rejected. Raises OSError if the file cannot be created."""
    file = open_file(data_dir / REJECTED_NAME, os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
    try:
        with suppress(OSError):  # on a full disk, an empty file is enough
            os.write(file, f"{reason}\n".encode())
        fsync.fsync_file(file)
    finally:
        os.close(file)
    fsync.fsync_path(data_dir)


def is_marked(data_dir: Path) -> bool:
    """Return whether the node in `data_dir` must not be started. Raises OSError if the disk does not tell.

    The functions below only explain, and so ignore errors.
    """
    return any(presence.lexists(data_dir / name) for name in (REJECTED_NAME, REJOINING_NAME))


def rejection_reason(data_dir: Path) -> str:
    """Return the reason that is recorded in the mark of `data_dir`, or "" if the directory has no mark."""
    path, text = data_dir / REJECTED_NAME, ""
    if not os.path.lexists(path):
        return ""
    with suppress(OSError):
        text = read_small(path, _REASON_BYTES_MAX).decode(errors="replace")
    return "".join(filter(str.isprintable, text)) or "the reason is in its log"


def why_rejected(data_dir: Path | str) -> str:
    """Return why the node in `data_dir` must not be started and what to do instead, or "" if it may be started."""
    data_dir, option = Path(data_dir), f" --data-dir {shell_word(str(data_dir))}"
    if os.path.lexists(data_dir / REJOINING_NAME):
        return with_advice("this node was interrupted while it rejoined the cluster", REJOIN_AGAIN(option=option))
    reason = rejection_reason(data_dir)
    return rejection_message(data_dir, reason) if reason else ""


def rejection_message(data_dir: Path, reason: str) -> str:
    """Return the message for the node in `data_dir`, which a peer has rejected with `reason`.

    The advice in `reason` is replaced, because the peer knows no paths.
    """
    forced = decode_refusal(reason).destroyed
    folder, has_catalog = shell_word(str(data_dir)), os.path.lexists(data_dir / "catalog.sqlite")
    return with_advice(
        f"the cluster has permanently rejected this node: {decode_message(reason).problem}. Its data stays on the disk",
        FORCE_FIRST(node=forced) if forced else "",
        REJOIN_HERE(option=f" --data-dir {folder}"),
        FIND_LOST_FILES(folder=folder) if has_catalog and not forced else "",
    )
