"""S3 Object Lock on the node: lock versions on request, and apply a bucket's default retention to new versions.

The S3 gateway locks its own uploads, because an S3 client may request a lock other than the default. All other uploads,
such as those from the command line, get the default lock here. They are recognised by having no attributes, since the
gateway sets attributes on every version that it stores.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping

from dfs_core.encoding.admin_messages import LockKeyVersion
from dfs_core.encoding.commands import LockVersion
from dfs_core.encoding.control_messages import FileStored, VersionLock
from dfs_core.model.default_retention import DefaultLock
from dfs_core.model.ids import FOLDER_PART, check_key
from dfs_core.model.layout import LEVEL_LOCKED_COMMITS, LEVEL_OBJECT_LOCK, LEVEL_S3
from dfs_core.replication.files.reader import FileReader
from dfs_core.replication.files.writer import FileWriter
from dfs_core.replication.log.feature_level import FeatureLevels
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.workers.s3_expiry_exemptions import BucketVersions
from dfs_core.store.blocking_io import InlineRunner

_DAY_MS = 86_400_000


class ObjectLockApi:
    """Sets the Object Lock of versions through the log."""

    def __init__(self, context: FullContext, *, reader: FileReader, writer: FileWriter, levels: FeatureLevels) -> None:
        self._catalog, self._clock = context.catalog, context.clock
        self._reader, self._writer, self._levels = reader, writer, levels
        self._log, self._inline = context.consensus, InlineRunner()
        self._rules: dict[str, DefaultLock | None] = {}  # by bucket; valid while the log index is `_rules_index`
        self._rules_index = 0

    async def lock(self, request: LockKeyVersion) -> None:
        """Set or change the Object Lock of a version. Raises Refused if the existing lock may not be shortened."""
        await self._levels.require(LEVEL_OBJECT_LOCK)
        for_ms = max(request.until_ms - int(self._clock.wall() * 1000), 0)
        command = LockVersion(
            id=self._writer.command_id(),
            key=check_key(request.key),
            number=request.version,
            mode=request.mode,
            until_ms=request.until_ms,
            for_ms=for_ms,
            hold=request.hold,
            bypass=request.bypass,
        )
        await self._writer.propose(command)

    async def lock_for_commit(self, lock: VersionLock | None) -> VersionLock | None:
        """Return `lock` if every node can apply it as part of a commit, and otherwise None."""
        if lock is None:
            return None
        await self._levels.raise_if_supported(LEVEL_LOCKED_COMMITS)
        return lock if self._levels.has_reached(LEVEL_LOCKED_COMMITS) else None

    async def lock_new(self, *stored: FileStored) -> None:
        """Lock each newly stored version for the default retention period of its bucket, if the bucket has one.

        Uploads with attributes are not passed here: they come from the S3 gateway, which locks them itself.
        """
        rules = await self._default_retentions({one.key.partition("/")[0] for one in stored})
        now_ms = int(self._clock.wall() * 1000)
        locks = [
            self.lock(LockKeyVersion(one.key, one.version, rule.mode, now_ms + rule.days * _DAY_MS))
            for one in stored
            if (rule := rules[one.key.partition("/")[0]]) and one.key.partition("/")[2] != FOLDER_PART
        ]
        if locks:
            await asyncio.gather(*locks)

    async def _default_retentions(self, buckets: set[str]) -> Mapping[str, DefaultLock | None]:
        """Return the default retention of each bucket. Versions that were committed together share one lookup."""
        if self._rules_index != (index := self._log.applied_index):
            self._rules, self._rules_index = {}, index
        rules = self._rules
        if unknown := buckets.difference(rules):
            rules.update(await self._inline.run(self._read_retentions, unknown))
        return rules

    def _read_retentions(self, buckets: Iterable[str]) -> dict[str, DefaultLock | None]:
        if self._catalog.level() < LEVEL_S3:
            return dict.fromkeys(buckets)
        versions = BucketVersions(self._reader)
        return {bucket: versions.default_lock(bucket) for bucket in buckets}
