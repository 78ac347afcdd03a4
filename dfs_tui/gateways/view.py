"""b Gateways: where programs that speak S3 connect, and their access keys."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from dfs_core.advice import MAKE_KEY
from dfs_core.client import AccessEntry
from dfs_tui.cluster.pane import Pane
from dfs_tui.cluster.render import why_empty
from dfs_tui.cluster.state import ClusterView
from dfs_tui.nodes.state import node_rows
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Row, cell
from dfs_tui.widgets.table import VirtualTable

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel


class Gateway(msgspec.Struct, frozen=True):
    """A gateway beside a node. `node` is the id of the node's row in Nodes."""

    address: str
    node: str
    name: str

    @property
    def id(self) -> str:
        return f"{self.node} {self.address}"


def gateways(view: ClusterView) -> list[Gateway]:
    """All gateways that nodes report, by node."""
    return [Gateway(address, row.id, row.name) for row in node_rows(view) for address in row.gateways]


GATEWAY_COLUMNS = (Column("address", "ADDRESS", 24, flex=1), Column("node", "BESIDE", 12), Column("kind", "SPEAKS", 8))
ACCESS_COLUMNS = (
    Column("name", "NAME", 12, flex=1),
    Column("id", "ACCESS KEY ID", 20),
    Column("rights", "RIGHTS", 11),
    Column("bucket", "BUCKET", 12, flex=1),
    Column("created", "CREATED", 16, priority=1),
)


def gateway_cells(gateway: Gateway) -> Row:
    """One row."""
    return {
        "address": cell(fmt.printable(gateway.address), "strong"),
        "node": cell(fmt.printable(gateway.name)),
        "kind": cell("S3", "dim"),
    }


def access_cells(key: AccessEntry) -> Row:
    """One row."""
    rights = cell("read") if key.read_only else cell("read, write", "accent")
    return {
        "name": cell(fmt.printable(key.name), "strong"),
        "id": cell(fmt.printable(key.access_key_id)),
        "rights": cell("everyone", "bad") if key.access_key_id.startswith("PUBLIC-") else rights,
        "bucket": cell(fmt.printable(key.bucket) or "all", "" if key.bucket else "dim"),
        "created": cell(fmt.when(key.created_ms / 1000), "dim"),
    }


def gateways_empty() -> list[Cell]:
    """Shown if there is no gateway."""
    return [
        cell("No gateway runs.", "strong"),
        cell("'dfs-core serve s3' beside a node lets rclone, restic and other programs for S3 use the files."),
    ]


def access_empty(keys: tuple[AccessEntry, ...] | str | None) -> list[Cell]:
    """Shown if there are no access keys. `keys`: a text says why they are not known, None: they were not listed yet."""
    if keys is None:
        return [cell("Asking for the access keys ...", "dim")]
    if isinstance(keys, str):
        return [cell(f"The access keys are not known: {fmt.printable(keys)}", "warn")]
    return [cell(f"There are no access keys. {MAKE_KEY()}.")]


class GatewaysPane(Pane):
    """Keys are shown without their secrets, which nodes do not tell."""

    view = "gateways"

    def __init__(self) -> None:
        super().__init__(VirtualTable("gateways", GATEWAY_COLUMNS, sorts="rows", noun="gateway"))
        self.keys = VirtualTable("access", ACCESS_COLUMNS, sorts="rows", noun="access key")
        self.boxes.append(self.keys)

    def show(self, picture: ViewModel) -> None:
        absent = why_empty(picture, "Gateways")
        found = {gateway.id: gateway for gateway in gateways(picture.view)}
        self.nodes_by_row = {row: (gateway.node,) for row, gateway in found.items()}
        self.table.set_title("Gateways", "for programs that speak S3")
        self.table.set_rows(list(found), lambda row: gateway_cells(found[row]), empty=absent or gateways_empty())
        listed = picture.view.access
        keys = {key.access_key_id: key for key in listed} if isinstance(listed, tuple) else {}
        self.keys.set_title("Access keys", fmt.plural(len(keys), "key") if keys else "")
        self.keys.set_rows(
            list(keys), lambda row: access_cells(keys[row]), empty=[] if absent else access_empty(listed)
        )
