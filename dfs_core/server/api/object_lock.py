"""Locks versions: those that a client names, and new ones in buckets with a default retention.

An S3 endpoint locks what it stores, since its client may want another lock than the default. It describes each version
with attributes. A version without any comes from elsewhere, such as the shell, and gets the default lock here.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable

from dfs_core.encoding.admin_messages import LockKeyVersion
from dfs_core.encoding.commands import LockVersion
from dfs_core.encoding.control_messages import FileStored
from dfs_core.model.default_retention import DefaultLock
from dfs_core.model.ids import FOLDER_PART, check_key
from dfs_core.model.layout import LOCKS_VERSIONS, SERVES_OBJECTS
from dfs_core.replication.files.reader import FileReader
from dfs_core.replication.files.writer import FileWriter
from dfs_core.replication.log.context import FullContext
from dfs_core.replication.log.feature_level import Levels
from dfs_core.replication.workers.s3_version_retention import BucketVersions
from dfs_core.store.blocking_io import InlineRunner

_DAY_MS = 86_400_000


class ObjectLockApi:
    def __init__(self, context: FullContext, *, reader: FileReader, writer: FileWriter, levels: Levels) -> None:
        self._catalog, self._clock = context.catalog, context.clock
        self._reader, self._writer, self._levels = reader, writer, levels
        self._short = InlineRunner()

    async def lock(self, wanted: LockKeyVersion) -> None:
        """Refused: this would shorten a lock."""
        await self._levels.reach(LOCKS_VERSIONS)
        for_ms = max(wanted.until_ms - int(self._clock.wall() * 1000), 0)
        command = LockVersion(
            id=self._writer.command_id(),
            key=check_key(wanted.key),
            number=wanted.version,
            mode=wanted.mode,
            until_ms=wanted.until_ms,
            for_ms=for_ms,
            hold=wanted.hold,
            bypass=wanted.bypass,
        )
        await self._writer.decide(command)

    async def lock_new(self, *stored: FileStored) -> None:
        """Lock versions without attributes as their buckets say."""
        rules = await self._short.run(self._rules, {one.key.partition("/")[0] for one in stored})
        now_ms = int(self._clock.wall() * 1000)
        locks = (
            self.lock(LockKeyVersion(one.key, one.version, rule.mode, now_ms + rule.days * _DAY_MS))
            for one in stored
            if (rule := rules.get(one.key.partition("/")[0])) and one.key.partition("/")[2] != FOLDER_PART
        )
        await asyncio.gather(*locks)

    def _rules(self, buckets: Iterable[str]) -> dict[str, DefaultLock]:
        if self._catalog.level() < SERVES_OBJECTS:
            return {}
        versions = BucketVersions(self._reader)
        return {bucket: rule for bucket in buckets if (rule := versions.default_lock(bucket))}
