"""The leader's worker for the expiry of versions, including the parts of unfinished multipart uploads, and of
the drive's links.

Ages are measured in log time, which advances only with new entries. The worker therefore sleeps until an entry was
applied.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress

from dfs_core.catalog.apply_context import ApplyResult
from dfs_core.catalog.query import ClusterInfo
from dfs_core.encoding.commands import AnyCommand, Expire, ExpireJudged, Outcome, Remove, RevokeAccess, WatchHistory
from dfs_core.errors import StoreFull
from dfs_core.limits import PARTS_KEPT_MS
from dfs_core.model.history.version_retention import Policy
from dfs_core.replication.files.link_reader import LinkReader
from dfs_core.replication.files.reader import FileReader
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.workers.expiry_plan import ExpiryPlan
from dfs_core.replication.workers.expiry_search import STEP_VERSIONS, ExpirySearch, SearchState
from dfs_core.replication.workers.s3_expiry_exemptions import BucketVersions
from dfs_core.replication.workers.worker import WorkerStats
from dfs_core.store.node_state import NodeState
from dfs_core.store.saved_document import SavedDocument

STEP_S = 1.0  # the changes within this time are examined together

ID_BYTES = 16

DOCUMENT = "expiry"

SAVE_ROWS = 16_384  # a restart repeats the reading of about this many rows

STEP_COMMANDS = 64  # proposed in one step; limited because applying them delays other proposals

# A file that keeps losing its watch would never be thinned. After this many steps in a row that prepared a plan but
# deleted nothing of it, the next step uses `Expire`, which needs no watch.
PLAN_ATTEMPTS = 4

PARTS_PERIOD_MS = 600_000  # the log time between searches for abandoned multipart uploads


def _saved_search(state: NodeState) -> SavedDocument[SearchState]:
    return SavedDocument(state, DOCUMENT, SearchState, refuse_empty=True)


def forget_purged_keys(state: NodeState, reader: FileReader) -> None:
    """Delete the saved position of the search if it names a file or bucket that is gone. Does blocking I/O."""
    search = _saved_search(state).load()
    if search is None:
        return
    buckets = BucketVersions(reader)
    keys = filter(None, (search.pass_after, *search.again, *search.locked, *search.covered))
    if not all(map(reader.catalog.stretches, keys)) or any(
        buckets.settings_version(bucket) != number for bucket, number in search.buckets.items()
    ):
        state.delete(DOCUMENT)


class ExpiryWorker:
    """The leader's worker that deletes expired versions.

    It examines only the files that are due (`expiry_search.py`). Proposals name the versions explicitly,
    and applying them checks the retention policy again, so a wrong or repeated proposal deletes nothing that should
    stay. A long history is instead judged once for many proposals (`expiry_plan.py`). Ages are measured by the log's
    clock, which stands still while the cluster is off. In an S3 bucket with versioning, versions that S3 clients can
    see never expire.
    """

    name = "expire"

    def __init__(
        self, context: FullContext, reader: FileReader, state: NodeState, forbidden: Callable[[], str] = str
    ) -> None:
        """Create the worker. `forbidden()` returns why the expiry of old versions is paused, or "" if it is not."""
        self._consensus, self._catalog, self._forbidden = context.consensus, context.catalog, forbidden
        self._reader, self._state = reader, state
        self._clock, self._token = context.clock, context.token
        self._clock_trust = context.clock_trust
        self.stats = WorkerStats()
        self._search: SearchState | None = None
        self._plan: ExpiryPlan | None = None
        self._plan_attempts = 0
        self._saved_rows = 0
        self._changed = asyncio.Event()
        self._watch = context.watch(STEP_S)
        self._pause_s = STEP_S
        self._parts_due_ms = 0
        self._links = LinkReader(context, reader.secrets)

    def applied(self, results: Sequence[ApplyResult]) -> None:
        """Look for expired versions soon, after log entries were applied."""
        self._changed.set()

    def reload_soon(self) -> None:
        """Look for expired versions soon, after a snapshot has replaced the catalog."""
        self._changed.set()

    async def step(self) -> bool:
        """Check the next few files that are due, and the multipart uploads. Return whether more work may be due.

        Does nothing unless this node is the leader. If a proposal fails, the next step checks the same files again.
        """
        plan, self._plan = self._plan, None  # it continues only after a step in which its command has succeeded
        self.stats.detail = self._forbidden()
        if not self._consensus.leads or self.stats.detail:
            return False
        self._changed.clear()
        cluster = await asyncio.to_thread(self._catalog.cluster)
        if cluster is None:
            return False
        commands, search, has_more = await asyncio.to_thread(self._due, cluster, self._clock_trust.trusted_wall(), plan)
        outcomes = await self._propose(commands)
        self._record_outcomes(search, commands, outcomes)
        self._search = search.state
        # Or each second of writing to a file would cost more than the one before, if S3 keeps all its versions.
        self._pause_s = STEP_S * max(1, search.longest / STEP_VERSIONS)
        if abs(search.state.rows - self._saved_rows) >= SAVE_ROWS:
            with suppress(StoreFull):  # expiry frees space
                await _saved_search(self._state).save_in_thread(search.state)
                self._saved_rows = search.state.rows
        ended = sum(not outcome.reason for outcome in outcomes)
        self.stats.done += ended
        self.stats.waiting = len(commands) - ended
        return ended > 0 or has_more

    def _record_outcomes(self, search: ExpirySearch, commands: list[AnyCommand], outcomes: list[Outcome]) -> None:
        for command, outcome in zip(commands, outcomes, strict=True):
            if isinstance(command, ExpireJudged) and not outcome.reason:
                self._plan = search.plan
            elif isinstance(command, WatchHistory) and not outcome.reason:
                search.examine_first(command.key)
            elif isinstance(command, Expire | WatchHistory):
                search.record_outcome(command.key, is_refused=bool(outcome.reason))
        is_attempt = bool(search.plan or search.to_watch) and self._plan is None
        self._plan_attempts = self._plan_attempts + 1 if is_attempt else 0

    async def wait(self) -> None:
        """Sleep until the catalog has changed, or until this node may have to begin."""
        if not self._consensus.leads or self.stats.detail:  # either may end without a new entry
            await self._watch.wait()
            return
        await self._clock.sleep(self._pause_s)
        await self._changed.wait()

    async def _propose(self, commands: Sequence[AnyCommand]) -> list[Outcome]:
        """Propose `commands` concurrently, so that they share a log entry, and return their outcomes."""
        return await asyncio.gather(*(self._consensus.propose(command) for command in commands))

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

    def _delete_ended_links(self, trusted_wall: float) -> list[AnyCommand]:
        """Return the commands that delete the records of links."""
        ended = self._links.ended_ids(trusted_wall)[:STEP_COMMANDS]
        return [RevokeAccess(self._token(ID_BYTES), id_) for id_ in ended]

    def _due(
        self, cluster: ClusterInfo, trusted_wall: float, plan: ExpiryPlan | None
    ) -> tuple[list[AnyCommand], ExpirySearch, bool]:
        """Return the next commands, the search that found them, and whether it has more to read."""
        if self._search is None:
            saved = _saved_search(self._state).load()
            if saved is not None:
                self._search = saved
                self._saved_rows = saved.rows
        commands = self._purge_stale_parts(cluster) or self._delete_ended_links(trusted_wall)
        policy, may_plan = Policy.of(cluster.settings), self._plan_attempts < PLAN_ATTEMPTS
        search = ExpirySearch(self._reader, self._search, policy, cluster.log_ms, may_plan=may_plan)
        if plan is not None and plan.can_continue(policy, cluster.log_ms):
            search.plan, has_more = plan, True
        else:
            room = STEP_COMMANDS - len(commands)
            has_more = room > 0 and search.run(room)
        commands += (Expire(self._token(ID_BYTES), key, numbers) for key, numbers in search.expired.items())
        if search.plan is not None:
            commands.append(search.plan.take_command(self._token(ID_BYTES)))
        if search.to_watch:
            commands.append(WatchHistory(self._token(ID_BYTES), search.to_watch))
        return commands, search, has_more
