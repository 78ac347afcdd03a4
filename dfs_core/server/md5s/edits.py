"""Decide whether a version is an edit. A large file is read for its MD5 only then, so that a film costs nothing."""

from __future__ import annotations

from dfs_core.crypto.seal import content_tokens
from dfs_core.replication.files.reader import FileReader, OpenVersion

ROWS_MAX = 100  # a longer history counts as edited, which at worst costs one read


def is_edited(reader: FileReader, opened: OpenVersion) -> bool:
    """Return whether the file, under any of its names, or another file at its key has had another content before.

    Some editors rename the old file and store a new one, which rclone sees as an edit of the key. A new name or date is
    no edit. Neither is filling an empty file, since that is how file managers copy to the drive. Does blocking I/O.
    """
    version = opened.version
    tokens = content_tokens(opened.head.content_hash, reader.secrets())
    for history in (reader.catalog.history, reader.catalog.file_history):
        rows = history(version.key, ROWS_MAX, version.number)
        if len(rows) == ROWS_MAX or any(
            row.size and not row.removed and row.content_token not in tokens for row in rows
        ):
            return True
    return False
