"""The Sharing view (tab 7): the addresses of the drives and S3 gateways, and everybody who has access."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING, cast

from textual.app import ComposeResult

from dfs_core.client import AccessEntry, LinkEntry, OperatorStatus
from dfs_core.client.texts.change_preview_text import describe_access
from dfs_core.client.texts.link_issuers import is_issuer, link_name
from dfs_core.client.texts.shared_address_text import holder_text
from dfs_core.util.format import folder_list
from dfs_tui.cluster.empty_view_placeholders import why_empty
from dfs_tui.cluster.pane_base import Pane
from dfs_tui.key_names import KEY_OF
from dfs_tui.sharing.detail import client_section, links_section, selected_section, shared_address_section
from dfs_tui.sharing.state import Gateway, Grant, drives, gateways, grants, shared_address
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Row, Tone, cell
from dfs_tui.widgets.sections import SectionsBox
from dfs_tui.widgets.table import VirtualTable

if TYPE_CHECKING:
    from dfs_tui.app.dashboard import DfsApp
    from dfs_tui.app.view_model import ViewModel


_BORDER_HEIGHT = 2
GATEWAY_COLUMNS = (
    Column("address", "ADDRESS", 28, flex=1),
    Column("node", "NODE", 14),
    Column("kind", "SERVES", 10),
    Column("ends", "ENDS", 19, priority=1),
)
ACCESS_COLUMNS = (
    Column("name", "NAME", 14, flex=1),
    Column("kind", "KIND", 10),
    Column("rights", "MAY", 18),
    Column("bucket", "FOLDER OR FILE", 14, flex=2),
    Column("ends", "ENDS", 10),
    Column("id", "ID", 21, priority=1),
    Column("created", "CREATED", 16, priority=2),
)


def gateway_cells(gateway: Gateway) -> Row:
    """Return the cells of one row in the table of S3 gateways."""
    return {
        "address": cell(fmt.printable(gateway.address), "strong"),
        "node": cell("this dashboard" if gateway.own else fmt.printable(gateway.name)),
        "kind": cell(_what_it_serves(gateway), "dim"),
        "ends": cell("with this dashboard" if gateway.own else "", "warn"),
    }


def _what_it_serves(gateway: Gateway) -> str:
    if gateway.drive:
        return "drive"
    if gateway.serves_s3:
        return "S3"
    return "links only"


def access_cells(grant: Grant, operators: Iterable[OperatorStatus] = ()) -> Row:
    """Return the cells of one row in the table "Who has access"."""
    if isinstance(grant, LinkEntry):
        return _link_cells(grant, link_name(grant, operators))
    if isinstance(grant, AccessEntry):
        return _key_cells(grant)
    return _operator_cells(grant)


def _link_cells(link: LinkEntry, name: str) -> Row:
    last_day, _, _ = fmt.when(link.expires_ms / 1000).partition(" ")
    return {
        "name": cell(fmt.printable(name), "strong"),
        "kind": cell("link"),
        "rights": cell("read (paused)", "dim") if link.paused else cell("read"),
        "bucket": cell(fmt.printable(link.path)),
        "ends": cell(last_day),
        "id": cell(fmt.printable(link.id)),
        "created": cell(fmt.when(link.created_ms / 1000), "dim"),
    }


def _operator_cells(operator: OperatorStatus) -> Row:
    return {
        "name": cell(fmt.printable(operator.name), "strong"),
        "kind": cell("operator"),
        "rights": cell(fmt.printable(operator.can), "" if operator.can == "read" else "accent"),
        "bucket": cell(fmt.printable(folder_list(operator.folders))) if operator.folders else cell("all", "dim"),
        "id": cell(fmt.short_id(operator.node)),
    }


def _key_cells(key: AccessEntry) -> Row:
    rights, scope = describe_access(key)
    if is_issuer(key) and not key.ended:
        rights = "sign links"
    return {
        "name": cell(fmt.printable(key.name), "strong"),
        "kind": cell(_kind_of_key(key)),
        "id": cell(fmt.printable(key.access_key_id)),
        "rights": cell(rights, _tone_of_rights(key)),
        "bucket": cell(fmt.printable(scope), "" if key.bucket else "dim"),
        "created": cell(fmt.when(key.created_ms / 1000), "dim"),
    }


def _kind_of_key(key: AccessEntry) -> str:
    if key.public:
        return "public"
    if is_issuer(key):
        return "built-in"
    return "access key"


def _tone_of_rights(key: AccessEntry) -> Tone:
    if key.ended:
        return "dim"
    if key.public:
        return "bad"
    return "" if key.read_only else "accent"


def gateways_empty(view_model: ViewModel) -> list[Cell]:
    """Return the placeholder text for when no gateway is running."""
    lines = [cell("No drive or S3 gateway is running.", "strong")]
    if key := view_model.working_key("share_folders"):
        lines.append(cell(f"{key} here shares folders with a phone or a browser, and starts the drive."))
        lines.append(cell(f"{KEY_OF['share']} in Files ({KEY_OF['view_keys']}) makes a link to a file or a folder."))
    if starts_s3 := view_model.key_phrase("s3", "starts the S3 gateway, for rclone, restic and others."):
        lines.append(cell(starts_s3))
    return lines


def access_empty(keys: tuple[AccessEntry, ...] | str | None) -> list[Cell]:
    """Return the placeholder text for an empty table of access keys. `keys` is None while loading, or an error
    message.
    """
    if keys is None:
        return [cell("Loading the access keys ...", "dim")]
    if isinstance(keys, str):
        return [cell(f"Could not list the access keys: {fmt.printable(keys)}", "warn")]
    return [cell("There are no access keys or links.")]


def _counts(listed: Iterable[Grant]) -> str:
    nouns = {LinkEntry: "link", AccessEntry: "access key", OperatorStatus: "operator"}
    counts = Counter(nouns[type(grant)] for grant in listed)
    return ", ".join(fmt.plural(count, noun) for noun, count in counts.items())


class GatewaysPane(Pane):
    """The Sharing view. It shows no secrets, because nodes do not include them in their lists."""

    view = "gateways"
    detail: SectionsBox
    from_catalog = True

    def __init__(self) -> None:
        super().__init__(
            VirtualTable("gateways", GATEWAY_COLUMNS, sorts="rows", noun="gateway"), SectionsBox("sharing-detail")
        )
        # `table` lists the gateways, and `keys` everybody who has access: access keys, links and operators.
        self.keys = VirtualTable("access", ACCESS_COLUMNS, sorts="rows", noun="row")
        self.boxes.append(self.keys)
        self._gateways: dict[str, Gateway] = {}
        self._access: dict[str, Grant] = {}
        self._awaited = ""  # the id of an access key to select once it is listed

    def compose(self) -> ComposeResult:
        yield from (self.table, self.keys, self.detail)

    def on_descendant_focus(self) -> None:
        cast("DfsApp", self.app).draw_soon()  # the details follow the list that has the focus

    def select_key(self, access_key_id: str) -> None:
        """Focus the access keys, and select this one as soon as it is listed."""
        self._awaited = access_key_id
        self.screen.set_focus(self.keys, scroll_visible=False)

    def _is_on_access(self) -> bool:
        """Return whether actions apply to the second list: while it has the focus, or the first one is empty."""
        return self.screen.focused is self.keys or not self._gateways

    def selected(self) -> Gateway | Grant | None:
        """Return the row under the one cursor that the view shows."""
        if self._is_on_access():
            return self._access.get(self.keys.cursor_id)
        return self._gateways.get(self.table.cursor_id)

    def _listed(self, view_model: ViewModel) -> list[Gateway]:
        """Return the dashboard's own gateways, then the others that the nodes report."""
        own = cast("DfsApp", self.app).shares.gateways.listed()
        return own + drives(view_model.view) + gateways(view_model.view)

    def show(self, view_model: ViewModel) -> None:
        placeholder = why_empty(view_model, "Gateways")  # no lines while the cluster is connected
        self._gateways = {gateway.id: gateway for gateway in self._listed(view_model)}
        self.keys.shows_cursor = self._is_on_access()
        self.table.shows_cursor = not self.keys.shows_cursor
        self._show_gateways(view_model, placeholder)
        self._show_access(view_model, has_placeholder=bool(placeholder))
        self.fit_height(self.table, self.table.full_height + _BORDER_HEIGHT, self.size.height * 2 // 5)
        self._show_details(view_model)

    def _show_gateways(self, view_model: ViewModel, placeholder: Sequence[Cell]) -> None:
        by_row = self._gateways
        self.nodes_by_row = {row: (gateway.node,) for row, gateway in by_row.items() if gateway.node}
        shared = shared_address(view_model.view)
        report = view_model.view.reference
        holder = ""
        if report and shared.address:
            holder = fmt.printable(holder_text(shared, report.peers))
        self.table.set_title("Gateways", holder or "tab switches between the lists")
        empty = placeholder or gateways_empty(view_model)
        self.table.set_rows(list(by_row), lambda row: gateway_cells(by_row[row]), empty=empty)

    def _show_access(self, view_model: ViewModel, *, has_placeholder: bool) -> None:
        by_row = grants(view_model.view)
        self._access = by_row
        self.keys.set_title("Who has access", _counts(by_row.values()))
        empty = [] if has_placeholder else access_empty(view_model.view.access)
        self.keys.set_rows(list(by_row), lambda row: access_cells(by_row[row], view_model.view.operators), empty=empty)
        if self._awaited and self.keys.select(self._awaited):
            self._awaited = ""

    def _show_details(self, view_model: ViewModel) -> None:
        self.detail.set_title("Details")
        selected = self.selected()
        shared = shared_address(view_model.view)
        report = view_model.view.reference
        s3_sections = []
        if _may_use_s3(selected):
            s3_sections.append(partial(client_section, self._gateways.values()))
        address_sections = []
        if report and shared.address:
            address_sections.append(partial(shared_address_section, shared, report.peers))
        # A small window has room for only one of these two sections, so the more relevant one comes first.
        further = [*s3_sections, *address_sections] if selected else [*address_sections, *s3_sections]
        self.detail.show(partial(selected_section, selected), *further, links_section)


def _may_use_s3(selected: Gateway | Grant | None) -> bool:
    """Return whether the settings of an S3 client belong to the details of the selected row."""
    if isinstance(selected, Gateway):
        return selected.serves_s3
    return selected is None or isinstance(selected, AccessEntry)
