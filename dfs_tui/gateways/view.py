"""The Sharing view (tab 7): the addresses of the drives and S3 gateways, and the access keys for them."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, cast

from textual.app import ComposeResult

from dfs_core.client import AccessEntry
from dfs_core.client.texts.change_preview_text import describe_access
from dfs_core.problems.advice import MAKE_KEY
from dfs_tui.cluster.empty_view_placeholders import why_empty
from dfs_tui.cluster.pane_base import Pane
from dfs_tui.gateways.detail import client_section, links_section, selected_section
from dfs_tui.gateways.state import Gateway, drives, gateways
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Row, cell
from dfs_tui.widgets.sections import SectionsBox
from dfs_tui.widgets.table import VirtualTable

if TYPE_CHECKING:
    from dfs_tui.app.dashboard import DfsApp
    from dfs_tui.app.view_model import ViewModel


GATEWAY_COLUMNS = (
    Column("address", "ADDRESS", 28, flex=1),
    Column("node", "NODE", 14),
    Column("kind", "SERVES", 10),
    Column("ends", "ENDS", 19, priority=1),
)
ACCESS_COLUMNS = (
    Column("name", "NAME", 12, flex=1),
    Column("id", "ACCESS KEY ID", 20),
    Column("rights", "PERMISSIONS", 18),
    Column("bucket", "BUCKET", 12, flex=1),
    Column("created", "CREATED", 16, priority=1),
)


def gateway_cells(gateway: Gateway) -> Row:
    """Return the cells of one row in the table of S3 gateways."""
    return {
        "address": cell(fmt.printable(gateway.address), "strong"),
        "node": cell("this dashboard" if gateway.own else fmt.printable(gateway.name)),
        "kind": cell("drive" if gateway.drive else "S3, links" if gateway.serves_s3 else "links only", "dim"),
        "ends": cell("with this dashboard" if gateway.own else "", "warn"),
    }


def access_cells(key: AccessEntry) -> Row:
    """Return the cells of one row in the table of access keys."""
    rights, scope = describe_access(key)
    return {
        "name": cell(fmt.printable(key.name), "strong"),
        "id": cell(fmt.printable(key.access_key_id)),
        "rights": cell(rights, "dim" if key.ended else "bad" if key.public else "" if key.read_only else "accent"),
        "bucket": cell(fmt.printable(scope), "" if key.bucket else "dim"),
        "created": cell(fmt.when(key.created_ms / 1000), "dim"),
    }


def gateways_empty() -> list[Cell]:
    """Return the placeholder text for when no gateway is running."""
    return [
        cell("No drive or S3 gateway is running.", "strong"),
        cell("L here shares folders with a phone or a browser, and starts the drive."),
        cell("L on a file in Files (4) makes a link, and starts a gateway for it."),
        cell("Run 'dfs-core serve s3' on a node's machine for rclone, restic and others."),
    ]


def access_empty(keys: tuple[AccessEntry, ...] | str | None) -> list[Cell]:
    """Return the placeholder text for an empty table of access keys. `keys` is None while loading, or an error
    message.
    """
    if keys is None:
        return [cell("Loading the access keys ...", "dim")]
    if isinstance(keys, str):
        return [cell(f"Could not list the access keys: {fmt.printable(keys)}", "warn")]
    return [cell("There are no access keys. Press A to create one."), cell(f"In a shell, {MAKE_KEY()}.", "dim")]


class GatewaysPane(Pane):
    """The Sharing view: S3 gateways and access keys. Secrets are not shown, because nodes do not include them in the
    list.
    """

    view = "gateways"
    detail: SectionsBox
    from_catalog = True

    def __init__(self) -> None:
        super().__init__(
            VirtualTable("gateways", GATEWAY_COLUMNS, sorts="rows", noun="gateway"), SectionsBox("sharing-detail")
        )
        self.keys = VirtualTable("access", ACCESS_COLUMNS, sorts="rows", noun="access key")
        self.boxes.append(self.keys)
        self._gateways: dict[str, Gateway] = {}
        self._access: dict[str, AccessEntry] = {}
        self._awaited = ""  # the id of an access key to select once it is listed

    def compose(self) -> ComposeResult:
        yield from (self.table, self.keys, self.detail)

    def on_descendant_focus(self) -> None:
        cast("DfsApp", self.app).draw_soon()  # the details follow the list that has the focus

    def select_key(self, access_key_id: str) -> None:
        """Focus the access keys, and select this one as soon as it is listed."""
        self._awaited = access_key_id
        self.screen.set_focus(self.keys, scroll_visible=False)

    def selected(self) -> Gateway | AccessEntry | None:
        """Return the row under the cursor of the list that has the focus. Without gateways, that is an access key."""
        if self.screen.focused is self.keys or not self._gateways:
            return self._access.get(self.keys.cursor_id)
        return self._gateways.get(self.table.cursor_id)

    def _listed(self, view_model: ViewModel) -> list[Gateway]:
        """Return the dashboard's own gateways, then the others that the nodes report."""
        own = cast("DfsApp", self.app).shares.gateways
        listed = own.listed()
        addresses = {gateway.address for gateway in listed}
        reported = drives(view_model.view) + gateways(view_model.view)
        return listed + [each for each in reported if each.address not in addresses and not own.has_ended(each.address)]

    def show(self, view_model: ViewModel) -> None:
        absent = why_empty(view_model, "Gateways")
        found = self._gateways = {gateway.id: gateway for gateway in self._listed(view_model)}
        self.nodes_by_row = {row: (gateway.node,) for row, gateway in found.items() if gateway.node}
        self.table.set_title("Gateways", "for browsers, links and S3 clients")
        self.table.set_rows(list(found), lambda row: gateway_cells(found[row]), empty=absent or gateways_empty())
        listed = view_model.view.access
        keys = self._access = {key.access_key_id: key for key in listed} if isinstance(listed, tuple) else {}
        self.keys.set_title("Access keys", fmt.plural(len(keys), "access key") if keys else "")
        self.keys.set_rows(
            list(keys), lambda row: access_cells(keys[row]), empty=[] if absent else access_empty(listed)
        )
        if self._awaited and self.keys.select(self._awaited):
            self._awaited = ""
        self.fit_height(self.table, self.table.full_height + 2, self.size.height * 2 // 5)
        self.detail.set_title("Details")
        selected = self.selected()
        is_drive = isinstance(selected, Gateway) and selected.drive is not None
        for_s3 = () if is_drive else (partial(client_section, found.values()),)
        self.detail.show(partial(selected_section, selected), *for_s3, links_section)
