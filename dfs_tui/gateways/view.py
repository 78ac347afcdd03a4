"""The Sharing view (shortcut `b`): the addresses of the S3 gateways, and the access keys for them."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from dfs_core.advice import MAKE_KEY
from dfs_core.client import AccessEntry
from dfs_core.client.change_preview_text import describe_access
from dfs_tui.cluster.empty_view_placeholders import why_empty
from dfs_tui.cluster.pane_base import Pane
from dfs_tui.cluster.state import ClusterView
from dfs_tui.nodes.state import node_rows
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Row, cell
from dfs_tui.widgets.table import VirtualTable

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel


class Gateway(msgspec.Struct, frozen=True):
    """An S3 gateway and the node that it uses. `node` is that node's row id in the Nodes view, and `name` its name."""

    address: str
    node: str
    name: str

    @property
    def id(self) -> str:
        return f"{self.node} {self.address}"


def gateways(view: ClusterView) -> list[Gateway]:
    """Return all S3 gateways that the nodes report, in the order of the node table."""
    return [Gateway(address, row.id, row.name) for row in node_rows(view) for address in row.gateways]


GATEWAY_COLUMNS = (Column("address", "ADDRESS", 24, flex=1), Column("node", "NODE", 12), Column("kind", "PROTOCOL", 8))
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
        "node": cell(fmt.printable(gateway.name)),
        "kind": cell("S3", "dim"),
    }


def access_cells(key: AccessEntry) -> Row:
    """Return the cells of one row in the table of access keys."""
    rights, scope = describe_access(key)
    return {
        "name": cell(fmt.printable(key.name), "strong"),
        "id": cell(fmt.printable(key.access_key_id)),
        "rights": cell(rights, "bad" if key.public else "" if key.read_only else "accent"),
        "bucket": cell(fmt.printable(scope), "" if key.bucket else "dim"),
        "created": cell(fmt.when(key.created_ms / 1000), "dim"),
    }


def gateways_empty() -> list[Cell]:
    """Return the placeholder text for when no S3 gateway is running."""
    return [
        cell("No S3 gateway is running.", "strong"),
        cell("Run 'dfs-core serve s3' on a node's machine to serve rclone, restic and other S3 clients."),
    ]


def access_empty(keys: tuple[AccessEntry, ...] | str | None) -> list[Cell]:
    """Return the placeholder text for an empty table of access keys. `keys` is None while loading, or an error
    message.
    """
    if keys is None:
        return [cell("Loading the access keys ...", "dim")]
    if isinstance(keys, str):
        return [cell(f"Could not list the access keys: {fmt.printable(keys)}", "warn")]
    return [cell(f"There are no access keys. {MAKE_KEY()}.")]


class GatewaysPane(Pane):
    """The Sharing view: S3 gateways and access keys. Secrets are not shown, because nodes do not include them in the
    list.
    """

    view = "gateways"
    from_catalog = True

    def __init__(self) -> None:
        super().__init__(VirtualTable("gateways", GATEWAY_COLUMNS, sorts="rows", noun="gateway"))
        self.keys = VirtualTable("access", ACCESS_COLUMNS, sorts="rows", noun="access key")
        self.boxes.append(self.keys)

    def show(self, view_model: ViewModel) -> None:
        absent = why_empty(view_model, "Gateways")
        found = {gateway.id: gateway for gateway in gateways(view_model.view)}
        self.nodes_by_row = {row: (gateway.node,) for row, gateway in found.items()}
        self.table.set_title("Gateways", "for S3 clients")
        self.table.set_rows(list(found), lambda row: gateway_cells(found[row]), empty=absent or gateways_empty())
        listed = view_model.view.access
        keys = {key.access_key_id: key for key in listed} if isinstance(listed, tuple) else {}
        self.keys.set_title("Access keys", fmt.plural(len(keys), "access key") if keys else "")
        self.keys.set_rows(
            list(keys), lambda row: access_cells(keys[row]), empty=[] if absent else access_empty(listed)
        )
