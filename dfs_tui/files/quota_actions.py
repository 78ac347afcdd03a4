"""Show, set and remove the quota of a folder."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from dfs_core.client import InvalidInput
from dfs_core.client.texts.quota_text import NO_QUOTA, WHAT_COUNTS, applying_to, parse_quota, quota_warnings, use_text
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.core_command import CoreCommand
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.shell_commands import operands

if TYPE_CHECKING:
    from dfs_core.client import Client
    from dfs_tui.app.event_bridge import Bridge


class QuotaActions(Controller):
    """The controller of quotas. In Files it acts on the selected folder, or else on the open one."""

    def _folder(self) -> str:
        row = self.app.keys.pane.table.cursor_id
        is_folder = row.endswith("/") and self.bridge.listed.has(row)
        return (row if is_folder else self.bridge.folders.path).rstrip("/")

    def can_quota(self) -> bool:
        return bool(self._folder())

    def do_quota(self) -> None:
        if folder := self._folder():
            self.open(folder)
        else:
            self.show_message("Select a folder first.", Level.WARNING)

    def open(self, folder: str) -> None:
        self.run(self._ask(self.bridge, folder), "quota")

    async def _ask(self, bridge: Bridge, folder: str) -> None:
        from dfs_tui.widgets.value_dialog import ValueDialog

        found = await bridge.result_or_error(bridge.source.call(partial(describe_quotas, folder=folder)))
        if isinstance(found, str):
            self.show_message(f"The quota is not known: {found}", Level.ERROR)
            return
        title = f"Quota of {folder}"
        text = [*([f"Used: {each}" for each in found] or ["It has no quota."]), "", WHAT_COUNTS]
        if self.app.read_only:
            self.app.terminal.offer(title, text, CoreCommand(("quota", "--", folder, "SIZE")))
            return

        async def submit(typed: str) -> bool | str:
            try:
                return await set_quota(bridge, folder, parse_quota(typed)) or True
            except InvalidInput as error:
                return str(error)

        text.append(f"Type a size such as 200G, or {NO_QUOTA}.")
        dialog = ValueDialog[bool](title, text, submit, self.glyphs, label="quota", verb="Set it")
        self.ask(dialog, lambda _: self.app.inspector.inspect_again())


async def describe_quotas(client: Client, folder: str) -> list[str]:
    """Return the use of each quota that applies to `folder`."""
    depth = folder.rstrip("/").count("/")
    return [
        use_text(each) if each.path.count("/") == depth else f"{use_text(each)} in {each.path}"
        for each in reversed(applying_to(await client.quotas(), folder))
    ]


async def set_quota(bridge: Bridge, folder: str, size_bytes: int | None) -> str:
    """Set or remove a quota, and report that with the command line's warnings. Returns "", or an error message."""

    async def change(client: Client) -> list[str]:
        warnings = await quota_warnings(client, folder, size_bytes) if size_bytes else []
        await client.set_quota(folder, size_bytes)
        return warnings

    words = operands(folder, str(size_bytes)) if size_bytes else operands(folder, options="--remove")
    activity_id = bridge.begin(f"dfs-core quota {words}")
    warnings = await bridge.result_or_error(bridge.source.call(change))
    if isinstance(warnings, str):
        bridge.end(activity_id, warnings, failed=True)
        return warnings
    done = f"The quota of {folder} is {fmt.size(size_bytes)}" if size_bytes else f"{folder} has no quota of its own"
    bridge.note(Level.WARNING if warnings else Level.INFO, "; ".join([done, *warnings]))
    bridge.end(activity_id, done)
    return ""
