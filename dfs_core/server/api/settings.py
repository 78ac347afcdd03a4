"""Handlers that show and change the cluster's settings, and this node's view of the values in effect."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping

from dfs_core.encoding.commands import SetSetting
from dfs_core.encoding.control_messages import ChangeSetting, GetSettings, SettingEntry, SettingsListed
from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.errors import InvalidInput
from dfs_core.model.settings import SETTINGS, format_setting, user_refusal
from dfs_core.replication.files.writer import FileWriter
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.catching_up import catch_up_or_fail
from dfs_core.server.dispatch import answers
from dfs_core.transport.exchange import Exchange


class SettingsApi:
    """Handles requests to show and change cluster settings on a full node.

    A change is a log entry, so it takes effect at the same log index on every node.
    """

    def __init__(
        self,
        context: FullContext,
        writer: FileWriter,
        reload: Callable[[], Awaitable[None]],
    ) -> None:
        """`reload()` refreshes this node's cached settings, so that a change is in effect before the response."""
        self._consensus, self._catalog, self._events = context.consensus, context.catalog, context.events
        self._writer, self._reload = writer, reload

    @answers(GetSettings)
    async def _get(self, exchange: Exchange, _: GetSettings) -> None:
        stale = not await self._consensus.catch_up()
        cluster = await asyncio.to_thread(self._catalog.cluster)
        now = cluster.settings if cluster is not None else {}
        listed = [
            SettingEntry(
                name=name,
                value=now.get(name, setting.default),
                default=setting.default,
                least=setting.least,
                most=setting.most,
                means=setting.means,
            )
            for name, setting in SETTINGS.items()
        ]
        await exchange.respond(SettingsListed(listed, stale))

    @answers(ChangeSetting)
    async def _change(self, exchange: Exchange, request: ChangeSetting) -> None:
        if why := user_refusal(request.name, request.value):
            raise InvalidInput(why)
        if request.dry_run:
            await catch_up_or_fail(self._consensus)
            return
        await self._writer.propose(SetSetting(self._writer.command_id(), request.name, request.value))
        await self._reload()
        value = format_setting(request.name, request.value)
        self._events.record("info", f"the cluster setting {request.name} was set to {value}")


REPAIR, SCRUB, CHUNK = "repair_bytes_s", "scrub_ms", "chunk_bytes"


class SharedSettings:
    """The cluster settings that every node needs, including vaults: repair rate limit, scrub period and chunk size.

    A full node reads them from its catalog. A vault takes them from the latest report of the full node that is furthest
    ahead in the log, so a change reaches all nodes within two heartbeats.
    """

    def __init__(self, reports: Callable[[], list[NodeReport]]) -> None:
        """`reports()` returns the latest reports of this node's peers."""
        self._reports = reports
        self._own: Mapping[str, int] | None = None

    def read(self, settings: Mapping[str, int]) -> None:
        """Use `settings`, which come from this node's own catalog, instead of the values that peers report."""
        self._own = dict(settings)

    @property
    def repair_bytes_s(self) -> int:
        """The bytes per second that each node may transfer for repair, or 0 for no limit."""
        return self._value(REPAIR, lambda report: report.repair_bytes_s)

    @property
    def scrub_ms(self) -> int:
        """The period in milliseconds within which each node verifies all its chunks once."""
        return self._value(SCRUB, lambda report: report.scrub_ms)

    @property
    def chunk_bytes(self) -> int:
        """The chunk size of new files."""
        return self._value(CHUNK, lambda report: report.chunk_bytes) or SETTINGS[CHUNK].default

    def _value(self, name: str, from_report: Callable[[NodeReport], int]) -> int:
        default = SETTINGS[name].default
        if self._own is not None:
            return self._own.get(name, default)
        reports = [report for report in self._reports() if report.role == "full"]
        if not reports:
            return default
        return from_report(max(reports, key=lambda report: (report.applied, report.node)))
