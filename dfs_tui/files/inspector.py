"""Fetch what the Files view shows beyond the listing: details, previews, folder settings and the locations of files.

While the detail box is on screen, the key under the cursor is inspected as soon as the cursor stops moving, and again
every few seconds. While the list is filtered by node (`node:n3`), the nodes are queried to find out which of them hold
each key.
"""

from __future__ import annotations

import asyncio
import sys

from textual.geometry import Size
from textual.timer import Timer

from dfs_core.client import KeyDetail
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.state import node_names
from dfs_tui.files.copy_counter import inline_holders
from dfs_tui.files.detail import preview_height, settings_lines
from dfs_tui.files.key_row import KeyRow
from dfs_tui.files.quota_actions import describe_quotas
from dfs_tui.files.state import LOOKUPS_MAX
from dfs_tui.files.view import KeysPane
from dfs_tui.widgets import filter as filters
from dfs_tui.widgets.dialog import LINE_WIDTH

DEBOUNCE_S = 0.1  # how long the cursor must stay on a key before the key is inspected
PLACEHOLDER_S = 0.05  # a preview that arrives within this time is drawn without emptying its box first
REFRESH_S = 5.0
_DIALOG_MARGIN = 16  # the cells beside the text of a dialog
DETAIL_TEXT_BYTES, DETAIL_BYTES_MAX = 16 << 10, 8 << 20  # read limits for the preview in the detail box; `i` reads more
LOOKUP_CONCURRENCY = 4  # concurrent requests for the locations of keys


class KeyInspector(Controller):
    """The controller that keeps the detail box and the filter by node up to date."""

    def prepare(self) -> None:
        self.inspected_key = ""  # the key that the bridge's details and preview belong to
        self._inspected_at = 0.0
        self._inspected_copies = -1  # as the row showed them at that time
        self._detail_size = Size()
        self._previewed: tuple[str, int, Size] | None = None  # key, version and box size of the last preview
        self._debounce_timer: Timer | None = None
        self._placeholder_timer: Timer | None = None
        self._has_new_locations = False  # whether locations have arrived since the filter was last applied

    @property
    def pane(self) -> KeysPane:
        return self.app.keys.pane

    # -- the key under the cursor

    def inspect_soon(self) -> None:
        """Schedule fetching the details of the key under the cursor. They are fetched once the cursor stops moving."""
        if self._debounce_timer is not None:
            self._debounce_timer.stop()
        self._debounce_timer = self.app.set_timer(DEBOUNCE_S, self._cursor_stopped)

    def inspect_again(self) -> None:
        """Fetch the details at the next opportunity, because the user has changed them."""
        self._inspected_at -= REFRESH_S

    def _cursor_stopped(self) -> None:
        self._debounce_timer = None
        if not self.app.is_drawn or self.app.view_name != "keys":
            return
        self.inspect_when_due()
        if self.bridge.preview is not None or self.pane.table.cursor_id not in self.bridge.listed.entries:
            self._show_detail()
        elif self._placeholder_timer is None:
            self._placeholder_timer = self.app.set_timer(PLACEHOLDER_S, self._show_detail)

    def inspect_when_due(self) -> None:
        """Fetch the details of the key under the cursor if they are missing or out of date.

        Do nothing while the cursor is moving or the detail box is hidden.
        """
        if (
            self._debounce_timer is not None
            or not self.app.is_drawn
            or self.app.view_name != "keys"
            or not self.pane.detail.display
        ):
            return
        key = self.pane.table.cursor_id
        if key not in self.bridge.listed.entries:
            if key.endswith("/") and self.bridge.listed.has(key):
                self._inspect_folder_when_due(key)
            return
        detail = self.bridge.key_detail
        version = detail.entry.version if isinstance(detail, KeyDetail) and detail.entry.key == key else 0
        has_new_version = version not in (0, self.bridge.listed.entries[key].version)
        size = self.pane.detail.size
        unchanged = key == self.inspected_key and not has_new_version and size == self._detail_size
        copies = self.bridge.listed.entries[key].copies
        if unchanged and copies == self._inspected_copies and self.bridge.now() - self._inspected_at < REFRESH_S:
            return
        if not unchanged:
            self.bridge.preview = self._previewed = None
        if key != self.inspected_key or copies < self._inspected_copies:  # never show more copies than the row
            self.bridge.key_detail = None
        self._inspected_copies = copies
        self._detail_size = size
        self.inspected_key, self._inspected_at = key, self.bridge.now()
        then = self.bridge.listed.entries[key].version if self.bridge.past is not None else 0
        self.run(self._inspect(key, then), "inspect", "inspect", exclusive=True)

    def _inspect_folder_when_due(self, folder: str) -> None:
        if folder != self.inspected_key or self.bridge.past is not None:
            self.bridge.folder_settings = ()
        elif self.bridge.now() - self._inspected_at < REFRESH_S:
            return
        self.inspected_key, self._inspected_at = folder, self.bridge.now()
        if self.bridge.past is None:
            self.run(self._inspect_folder(folder), "inspect", "inspect", exclusive=True)

    async def _inspect_folder(self, folder: str) -> None:
        from dfs_core.gateway.s3.settings_summary import summarize_settings  # imported on first use, for a faster start

        bridge = self.bridge
        found = await bridge.result_or_error(bridge.source.call(lambda client: summarize_settings(client, folder)))
        quotas = await bridge.result_or_error(bridge.source.call(lambda client: describe_quotas(client, folder)))
        if bridge is self.bridge and folder == self.inspected_key:
            settings = [("settings", ("unknown",))] if isinstance(found, str) else found.items()
            if not isinstance(quotas, str):
                settings = [("quota", tuple(quotas)), *settings]
            bridge.folder_settings = [(name, phrase) for name, phrases in settings for phrase in phrases]
            self._show_detail()

    def show_all_settings(self) -> None:
        """Show the settings of the inspected folder in a dialog, since the detail box may be too small for them."""
        from dfs_tui.widgets.text_dialog import TextDialog

        width = min(self.app.size.width - _DIALOG_MARGIN, LINE_WIDTH)
        lines = settings_lines(self.bridge.folder_settings, width, sys.maxsize, self.glyphs)
        self.show_dialog(TextDialog(f"Settings of {self.inspected_key}", lines, self.glyphs))

    async def _inspect(self, key: str, version: int) -> None:
        bridge = self.bridge
        found = await bridge.files.inspect(key, version)
        if bridge is not self.bridge:  # the user has switched to another cluster, which may have the same key
            return
        self._record_location(found)
        if key == self.inspected_key:
            self.bridge.key_detail = found
            if self._placeholder_timer is None or isinstance(found, str):  # no preview follows an error
                self._show_detail()
        if isinstance(found, KeyDetail) and self._previewed != (
            at := (found.entry.key, found.entry.version, self._detail_size)
        ):
            self._previewed = at
            self.run(self._load_preview(KeyRow.of(found.entry)), "look", "look", exclusive=True)

    async def _load_preview(self, entry: KeyRow) -> None:
        """Load the file's preview for the detail box.

        This runs as a separate task, because it may take longer than fetching the key's details.
        """
        bridge, (width, height) = self.bridge, self._detail_size
        lines = preview_height(height, expanded=self.pane.is_expanded)
        preview = await bridge.files.preview(entry, width, lines, DETAIL_TEXT_BYTES, DETAIL_BYTES_MAX)
        if bridge is self.bridge and entry.key == self.inspected_key:
            bridge.preview = preview
            if isinstance(preview, str):  # an error; retry at the next inspection, since the node may be back by then
                self._previewed = None
            self._show_detail()

    def _show_detail(self) -> None:
        if self._placeholder_timer is not None:
            self._placeholder_timer.stop()
            self._placeholder_timer = None
        if self.app.is_drawn:
            self.pane.show_detail(self.bridge.view_model(self.glyphs))

    # -- key locations

    def apply_new_locations(self) -> None:
        """Apply the filter again if nodes have reported new key locations since it was last applied."""
        if self._has_new_locations:
            self._has_new_locations = False
            self.bridge.keys.refresh(self.bridge.wall())

    def filter_by(self, text: str, *, everywhere: bool = False) -> None:
        """Filter the open folder by the expression `text`, or search all folders if `everywhere` or in the flat list.

        If it filters by node, start fetching the keys' locations.
        """
        folders = self.bridge.folders
        folder = None if everywhere or folders.flat else folders.path
        self.bridge.listed.set_filter(filters.parse(text, folder), self.bridge.wall())
        if self.bridge.keys.filter.nodes:
            self.run(self._fetch_locations(), "places", "places", exclusive=True)

    async def _fetch_locations(self) -> None:
        """Fetch the locations of the first LOOKUPS_MAX keys that match the rest of the filter.

        The locations of any further keys remain unknown.
        """
        bridge = self.bridge
        pending = iter(bridge.keys.unlocated[:LOOKUPS_MAX])

        async def fetch() -> None:
            for key in pending:
                found = await bridge.files.inspect(key)
                if bridge is not self.bridge or not bridge.keys.filter.nodes:  # the cluster or the filter has changed
                    return
                self._record_location(found)

        await asyncio.gather(*(fetch() for _ in range(LOOKUP_CONCURRENCY)))

    def _record_location(self, found: KeyDetail | str) -> None:
        """Record which nodes hold copies of an inspected key. Do nothing if `found` is an error message."""
        if isinstance(found, str):
            return
        names = node_names(self.bridge.view)
        nodes = [node for node, held in found.holders.items() if held]
        if not found.entry.chunks and (report := self.bridge.view.reference):
            nodes = inline_holders(report)
        holders = [*nodes, *(names[node] for node in nodes if node in names)]
        if self.bridge.keys.record_location(found.entry.key, found.entry.version, holders):
            self._has_new_locations = True
            self.app.draw_soon()
