"""The leader's worker for the expiry of old versions and of abandoned uploads."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from dfs_core.catalog.query import ClusterInfo
from dfs_core.encoding.commands import Abandon, AnyCommand, Expire, Outcome, Remove
from dfs_core.limits import EXPIRE_VERSIONS_MAX, PARTS_KEPT_MS
from dfs_core.model.file_history import deletable, names_kept_after
from dfs_core.model.version_retention import Policy
from dfs_core.replication.files.reader import FileReader
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.workers.s3_expiry_exemptions import BucketVersions
from dfs_core.replication.workers.worker import WorkerStats

STEP_S = 1.0

ID_BYTES = 16

STEP_VERSIONS = 1024  # read in one step, which takes a few milliseconds

STEP_COMMANDS = 64  # proposed in one step; limited because applying them delays other proposals

PARTS_PERIOD_MS = 600_000  # the log time between searches for abandoned multipart uploads


class ExpiryWorker:
    """The leader's worker that deletes expired versions and abandoned uploads.

    It scans the histories of all keys in key order, a few versions per step. Proposals name the versions explicitly,
    and applying them checks the retention policy again, so a wrong or repeated proposal deletes nothing that should
    stay. Ages are measured by the log's clock, which stands still while the cluster is off. In an S3 bucket with
    versioning, versions that S3 clients can see never expire.
    """

    name = "expire"

    def __init__(self, context: FullContext, reader: FileReader, forbidden: Callable[[], str] = str) -> None:
        """Create the worker. `forbidden()` returns why the expiry of old versions is paused, or "" if it is not."""
        self._consensus, self._catalog, self._forbidden = context.consensus, context.catalog, forbidden
        self._reader = reader
        self._clock, self._token = context.clock, context.token
        self.stats = WorkerStats()
        self._after = ""
        self._parts_due_ms = 0

    async def step(self) -> bool:
        """Check the next few versions and all uploads in progress. Return whether anything expired.

        Does nothing unless this node is the leader. If a proposal fails, the next step checks the same versions again.
        """
        self.stats.detail = self._forbidden()
        if not self._consensus.leads or self.stats.detail:
            return False
        cluster = await asyncio.to_thread(self._catalog.cluster)
        if cluster is None:
            return False
        commands = await asyncio.to_thread(self._abandon_idle_uploads, cluster)
        commands += await asyncio.to_thread(self._purge_stale_parts, cluster)
        due, after = await asyncio.to_thread(self._due, cluster)
        commands += due
        outcomes = await self._propose(commands[:STEP_COMMANDS])
        if len(commands) <= STEP_COMMANDS:  # otherwise the next step reads the same versions again
            self._after = after
        ended = sum(not outcome.reason for outcome in outcomes)
        self.stats.done += ended
        self.stats.waiting = len(commands) - ended
        return ended > 0

    async def wait(self) -> None:
        """Sleep for a second between steps. At this rate, a million versions are checked in a quarter of an hour."""
        await self._clock.sleep(STEP_S)

    async def _propose(self, commands: Sequence[AnyCommand]) -> list[Outcome]:
        """Propose `commands` concurrently, so that they share a log entry, and return their outcomes."""
        return await asyncio.gather(*(self._consensus.propose(command) for command in commands))

    def _abandon_idle_uploads(self, cluster: ClusterInfo) -> list[AnyCommand]:
        latest_ms = cluster.log_ms - cluster.settings["upload_silence_ms"]
        idle = [upload for upload in self._catalog.uploads() if upload.touched_ms <= latest_ms]
        return [Abandon(self._token(ID_BYTES), upload.version_id) for upload in idle[:STEP_COMMANDS]]

    def _purge_stale_parts(self, cluster: ClusterInfo) -> list[AnyCommand]:
        """Return the commands that purge the parts of abandoned multipart uploads.

        If there are none, the next search is delayed by `PARTS_PERIOD_MS`.
        """
        if cluster.log_ms < self._parts_due_ms:
            return []
        parts = self._catalog.stale_multipart_parts(cluster.log_ms - PARTS_KEPT_MS, STEP_COMMANDS, with_state=True)
        if not parts:
            self._parts_due_ms = cluster.log_ms + PARTS_PERIOD_MS
        wall_ms = int(self._clock.wall() * 1000)
        return [Remove(self._token(ID_BYTES), part, wall_ms, purge=True) for part in parts]

    def _due(self, cluster: ClusterInfo) -> tuple[list[AnyCommand], str]:
        """Scan the next few keys for expired versions. Return the commands that delete them, and where to resume.

        One command deletes at most the oldest `EXPIRE_VERSIONS_MAX` versions of a key. If the key has more, the next
        scan starts with it again.
        """
        policy = Policy.of(cluster.settings)
        locked, buckets = self._catalog.locked(), BucketVersions(self._reader)
        histories, next_after = self._catalog.histories(
            self._after, STEP_VERSIONS, names_kept_after(policy, cluster.log_ms)
        )
        commands: list[AnyCommand] = []
        before = self._after
        for file in histories:
            key, numbers = (
                file[0].key,
                sorted(buckets.without_kept(file, deletable(file, policy, cluster.log_ms), locked)),
            )
            if numbers:
                commands.append(Expire(self._token(ID_BYTES), key, numbers[:EXPIRE_VERSIONS_MAX]))
            if len(numbers) > EXPIRE_VERSIONS_MAX or len(commands) >= STEP_COMMANDS:
                return commands, before if len(numbers) > EXPIRE_VERSIONS_MAX else key
            before = key
        return commands, next_after
