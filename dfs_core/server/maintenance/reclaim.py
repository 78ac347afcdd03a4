"""Delete data on request, to free up space. `reclaimable.py` finds that data, and `space_survey.py` measures it.

The leader handles these requests, because only it releases surplus copies. Versions are deleted individually by number,
so a file stored in the meantime is never affected. Locked versions stay, and so do those that are visible through an S3
bucket.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Sequence

from dfs_core.encoding.commands import AnyCommand, EndVersion, Remove
from dfs_core.encoding.space_messages import FreeableFound, FreeSpace
from dfs_core.errors import InvalidInput, Refused
from dfs_core.limits import ENTRY_COMMANDS_MAX
from dfs_core.model.space.space_account import COPIES, KINDS, REMOVED, UNFINISHED, VERSIONS, check_kinds_of_folder
from dfs_core.replication.chunks.condemnation import ID_BYTES
from dfs_core.replication.files.reader import FileReader
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.dispatch import answers
from dfs_core.server.maintenance.erasure_requests import ErasureRequests
from dfs_core.server.maintenance.gc import GcService
from dfs_core.server.maintenance.reclaimable import Reclaimable
from dfs_core.server.maintenance.space_survey import SpaceSurvey
from dfs_core.server.members.surplus_copy_grace import ReturnGrace
from dfs_core.transport.exchange import Exchange
from dfs_core.transport.progress import WorkProgress, reporting_progress

LEADER_TIMEOUT_S = 600.0


class ReclaimApi:
    """Handle `FreeSpace` requests on a full node: report what can be deleted, and delete the chosen kinds."""

    def __init__(
        self,
        context: FullContext,
        *,
        reader: FileReader,
        gc: GcService,
        return_grace: ReturnGrace,
        survey: SpaceSurvey,
        erasures: ErasureRequests,
        forbidden: Callable[[], str],
    ) -> None:
        """`forbidden()` returns why garbage collection is paused, or "" if it is not."""
        self._forbidden = forbidden
        self._context, self._catalog = context, context.catalog
        self._reader, self._erasures = reader, erasures
        self._gc, self._return_grace, self._survey = gc, return_grace, survey

    @answers(FreeSpace)
    async def _free(self, exchange: Exchange, request: FreeSpace) -> None:
        if unknown := [kind for kind in request.kinds if kind not in KINDS]:
            raise InvalidInput(f"unknown kind of data to free: {unknown[0]!r} is not one of {', '.join(KINDS)}")
        if request.folder:
            check_kinds_of_folder(request.kinds)
        async with reporting_progress(exchange) as progress:
            found = await self._free_on_leader(request, progress)
        await exchange.respond(found)

    async def _free_on_leader(self, request: FreeSpace, progress: WorkProgress) -> FreeableFound:
        consensus, peers = self._context.consensus, self._context.peers
        if not consensus.leads:
            if (leader := consensus.leader) is None:
                raise consensus.no_majority()
            return await peers.call_with_progress(leader, request, progress.set, timeout_s=LEADER_TIMEOUT_S)
        if request.kinds and (why := self._forbidden()):
            raise Refused("held", why)
        if not request.kinds:
            await consensus.catch_up()
        elif not await consensus.catch_up(patient=True):  # as patient as any other deletion
            raise consensus.no_majority()  # a deposed leader may take a current version for old
        found = FreeableFound([], [])
        if request.report:
            found = await self._survey.measure(progress, request.folder, directories=not request.kinds)
        if request.kinds:
            await self._delete(request.kinds, request.folder, request.as_of, progress)
            found = await self._erasures.erase(found, progress)
        return found

    async def _delete(self, kinds: Collection[str], folder: str, as_of: int, progress: WorkProgress) -> None:
        reclaimable = Reclaimable(self._reader, folder=folder)
        if UNFINISHED in kinds:
            wall_ms = int(self._context.clock.wall() * 1000)
            parts = await asyncio.to_thread(reclaimable.abandoned_parts)
            await self._propose([Remove(self._context.token(ID_BYTES), part, wall_ms, purge=True) for part in parts])
        if REMOVED in kinds or VERSIONS in kinds:
            # Files that change from now on are spared too, because the listing continues while versions are deleted.
            as_of = as_of if as_of >= 0 else await asyncio.to_thread(self._catalog.last_version)
            pages, deleted = reclaimable.old_versions(as_of), 0
            while (page := await asyncio.to_thread(next, pages, None)) is not None:
                old = (each.keys for each in page if each.kind in kinds)
                numbers = [(keys[number], number) for keys in old for number in sorted(keys)]
                await self._propose([EndVersion(self._context.token(ID_BYTES), *version) for version in numbers])
                deleted += len(numbers)
                progress.set(f"deleted {deleted:,} old versions")
        if COPIES in kinds:
            self._return_grace.end_grace_period()
        await self._gc.free_now()

    async def _propose(self, commands: Sequence[AnyCommand]) -> None:
        for start in range(0, len(commands), ENTRY_COMMANDS_MAX):
            for outcome in await self._context.consensus.propose_all(commands[start : start + ENTRY_COMMANDS_MAX]):
                if outcome.reason not in ("", "missing", "locked"):
                    raise Refused(outcome.reason, outcome.text)
