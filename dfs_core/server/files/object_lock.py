"""S3 Object Lock on the node: set or change the lock of an existing version.

A new version gets its lock in `version_admission.py`.
"""

from __future__ import annotations

import asyncio

from dfs_core.encoding.admin_messages import LockKeyVersion
from dfs_core.encoding.commands import LockVersion
from dfs_core.errors import Refused
from dfs_core.model.ids import check_key
from dfs_core.problems.advice import SET_CLOCK, explained
from dfs_core.replication.files.reader import FileReader
from dfs_core.replication.files.stored_buckets import StoredBuckets
from dfs_core.replication.files.writer import FileWriter
from dfs_core.replication.log.node_context import FullContext


class ObjectLockApi:
    """Sets the Object Lock of versions through the log."""

    def __init__(self, context: FullContext, *, reader: FileReader, writer: FileWriter) -> None:
        self._clock = context.clock
        self._clock_trust = context.clock_trust
        self._reader, self._writer = reader, writer

    async def lock(self, request: LockKeyVersion) -> None:
        """Set or change the Object Lock of a version. Raises Refused if the existing lock may not be shortened."""
        self.check_date(request.until_ms)
        now_ms, mode = int(self._clock.wall() * 1000), request.mode
        for key, number in await asyncio.to_thread(self._rows, check_key(request.key), request.version):
            command = LockVersion(
                id=self._writer.command_id(),
                key=key,
                number=number,
                mode=mode,
                until_ms=request.until_ms,
                for_ms=max(request.until_ms - now_ms, 0),
                hold=request.hold,
                bypass=request.bypass,
            )
            await self._writer.propose(command)

    def check_date(self, until_ms: int) -> None:
        """Raise Refused if a wrong clock would turn the end of a lock into a wrong duration, which nothing corrects."""
        if until_ms and self._clock_trust.is_wrong():
            raise Refused("clock", explained("this node cannot set a lock, because its clock is wrong", SET_CLOCK()))

    def _rows(self, key: str, number: int) -> list[tuple[str, int]]:
        """Return the key and number of a version, and in a renamed bucket also those of its stand-ins."""
        buckets = StoredBuckets(self._reader)
        is_renamed = bool(buckets.settings(key.partition("/")[0]).former_names)
        rows = buckets.history(key).with_stand_ins(number) if is_renamed else []
        return [(row.key, row.number) for row in rows] or [(key, number)]
