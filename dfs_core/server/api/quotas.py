"""Handlers for `dfs-core quota`, and for gateways that check a quota before they accept data."""

from __future__ import annotations

import asyncio

from dfs_core.encoding.commands import SetQuota
from dfs_core.encoding.quota_messages import (
    CheckQuota,
    ChooseQuota,
    FolderQuota,
    ListQuotas,
    QuotaChecked,
    QuotasListed,
)
from dfs_core.errors import InvalidInput
from dfs_core.model.ids import check_key, known_normal_form
from dfs_core.replication.files.writer import FileWriter
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.catching_up import catch_up_or_fail
from dfs_core.server.dispatch import answers
from dfs_core.server.space.quota_check import QuotaCheck
from dfs_core.server.space.refused_uploads import RefusedUploads
from dfs_core.transport.exchange import Exchange


class QuotasApi:
    def __init__(
        self,
        context: FullContext,
        writer: FileWriter,
        check: QuotaCheck,
        refusals: RefusedUploads,
    ) -> None:
        self._log = context.consensus
        self._catalog = context.catalog
        self._writer = writer
        self._check = check
        self._refusals = refusals

    @answers(ListQuotas)
    async def _list(self, exchange: Exchange, _: ListQuotas) -> None:
        await self._log.catch_up()
        quotas = sorted(self._check.quotas().items())
        await exchange.respond(
            QuotasListed([FolderQuota(path, one.quota_bytes, one.used_bytes) for path, one in quotas])
        )

    @answers(ChooseQuota)
    async def _choose(self, _: Exchange, request: ChooseQuota) -> None:
        await catch_up_or_fail(self._log)
        path = await asyncio.to_thread(self._stored_spelling, check_key(request.path.rstrip("/")))
        before = self._check.quotas().get(path)
        if request.quota_bytes or before:
            moved_from = before.moved_from if before else ""
            await self._writer.propose(SetQuota(self._writer.command_id(), path, request.quota_bytes, moved_from))

    @answers(CheckQuota)
    async def _check_upload(self, exchange: Exchange, request: CheckQuota) -> None:
        if self._check.applies_to(request.key):
            others = await asyncio.to_thread(self._size_of_other_parts, request.part) if request.part else 0
            async with self._refusals.recording([request.key]):
                await self._check.check_file(request.key, request.size + others)
        await exchange.respond(QuotaChecked(bool(self._check.quotas())))

    def _stored_spelling(self, path: str) -> str:
        """Return the folder `path` in the Unicode normal form that the cluster has. Raises InvalidInput for a file."""

        def is_folder(name: str) -> bool:
            return name in self._check.quotas() or bool(self._catalog.names(f"{name}/", "", 1))

        path = known_normal_form(path, is_folder)
        if not is_folder(path) and self._catalog.current(path) is not None:
            raise InvalidInput(f"{path!r} is a file; only a folder can have a quota")
        return path

    def _size_of_other_parts(self, part: str) -> int:
        upload = part.rpartition("/")[0]
        # The upload also keeps the sources of copied parts, under names that are no numbers.
        parts = (each for each in self._catalog.versions_below(upload) if each.key.rpartition("/")[2].isdigit())
        return sum(each.size for each in parts if each.key != part)
