"""Find the file that a multipart upload will become. Its parts are hidden keys, which name only the bucket."""

from __future__ import annotations

from contextlib import suppress

from dfs_core.errors import IntegrityError
from dfs_core.model.ids import UPLOAD_BUCKET, UPLOAD_KEY
from dfs_core.replication.files.reader import FileReader


def target_of(reader: FileReader, part: str) -> str:
    """Return the future key of the upload with the hidden key `part`, or "" if there is none. Does blocking I/O."""
    if (first := reader.catalog.current(f"{part.rpartition('/')[0]}/00000")) is not None:
        with suppress(IntegrityError, KeyError):
            attributes = dict(reader.head_of(first).attributes)
            return f"{attributes[UPLOAD_BUCKET]}/{attributes[UPLOAD_KEY]}"
    return ""
