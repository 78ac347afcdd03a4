"""The cluster's settings: showing and changing them, and the values that this node follows."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping

from dfs_core.catalog.settings import SETTINGS, unwise
from dfs_core.encoding.commands import SetSetting
from dfs_core.encoding.control_messages import ChangeSetting, GetSettings, SettingEntry, SettingsListed
from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.errors import InvalidInput
from dfs_core.replication.files.writer import FileWriter
from dfs_core.replication.log.context import FullContext
from dfs_core.server.api.dispatch import answers
from dfs_core.transport.exchange import Exchange


class SettingsApi:
    """Handlers for settings on a full node. A change is a log entry, so it applies on every node from the same entry
    on.
    """

    def __init__(self, context: FullContext, writer: FileWriter, reload: Callable[[], Awaitable[None]]) -> None:
        """`reload` makes this node follow everything that is applied: after the answer, the change is in force here."""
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
        if why := unwise(request.name, request.value):
            raise InvalidInput(why)
        await self._writer.decide(SetSetting(self._writer.command_id(), request.name, request.value))
        await self._reload()
        self._events.record("info", f"the setting {request.name} of the cluster is {request.value:,}")


REPAIR, SCRUB = "repair_bytes_s", "scrub_ms"


class AgreedSettings:
    """The settings that vaults follow too.

    A full node reads them from its catalog. A vault takes them from the last report of the full node that has read
    furthest in the log, so a change reaches all nodes within two heartbeats.
    """

    def __init__(self, reports: Callable[[], list[NodeReport]]) -> None:
        """`reports()`: the latest reports of this node's peers."""
        self._reports = reports
        self._own: Mapping[str, int] | None = None

    def read(self, settings: Mapping[str, int]) -> None:
        """Take the settings from this node's own catalog."""
        self._own = dict(settings)

    @property
    def repair_bytes_s(self) -> int:
        """Bytes per second that each node may move for repair; 0: no limit."""
        return self._value(REPAIR, lambda report: report.repair_bytes_s)

    @property
    def scrub_ms(self) -> int:
        """Period in which each node checks all its chunks once."""
        return self._value(SCRUB, lambda report: report.scrub_ms)

    def _value(self, name: str, told: Callable[[NodeReport], int]) -> int:
        default = SETTINGS[name].default
        if self._own is not None:
            return self._own.get(name, default)
        reports = [report for report in self._reports() if report.role == "full"]
        if not reports:
            return default
        return told(max(reports, key=lambda report: (report.applied, report.node)))
