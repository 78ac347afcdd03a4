"""Keep an S3 bucket in place while it has locked versions.

S3 shows older versions only as long as the bucket's folder entry says that versioning is enabled. Removing or moving
that entry would hide the versions that Object Lock promises to keep available.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

from dfs_core.errors import Refused
from dfs_core.model.ids import FOLDER_PART
from dfs_core.replication.files.reader import FileReader
from dfs_core.replication.workers.s3_expiry_exemptions import BucketVersions
from dfs_core.util.format import command_line


class LockedBuckets:
    def __init__(self, reader: FileReader) -> None:
        self._reader = reader

    async def check_removal(self, keys: Iterable[str]) -> None:
        """Raise Refused if one of `keys` is the folder entry of a bucket with locked versions."""
        for bucket, _, rest in (key.partition("/") for key in keys):
            if rest == FOLDER_PART and await asyncio.to_thread(self._has_locks, bucket):
                raise Refused(
                    "locked",
                    f"the S3 bucket {bucket!r} has locked versions, so it cannot be removed or renamed yet;"
                    f" to remove only its files: {command_line(['rm', '-r'], f'{bucket}/*')}",
                )

    def _has_locks(self, bucket: str) -> bool:
        return self._reader.catalog.has_locked(f"{bucket}/") and BucketVersions(self._reader).has_versioning(bucket)
