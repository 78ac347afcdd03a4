"""The gateways that are running, who has access, and the choices and results of giving access."""

from __future__ import annotations

from enum import StrEnum

import msgspec

from dfs_core.client import AccessEntry, AccessKey, LinkEntry, OperatorStatus, RunningDrive, SharedAddress
from dfs_core.client.texts.key_rights import KeyRights, parse_bucket
from dfs_tui.cluster.state import ClusterView
from dfs_tui.nodes.state import node_rows

LOOPBACK = "127.0.0.1"
ALL_ADDRESSES = "0.0.0.0"
ALL_FOLDERS = "*"  # in the form for an access key
Grant = AccessEntry | LinkEntry | OperatorStatus  # a row of the list "Who has access"


class Gateway(msgspec.Struct, frozen=True):
    """An S3 gateway or a `drive`, and its node. `node` is that node's row id in the Nodes view, and `name` its name.

    A gateway that runs inside this dashboard is `own`, uses any node, and serves only `files`.
    """

    address: str
    node: str = ""
    name: str = ""
    own: bool = False
    serves_s3: bool = True
    drive: RunningDrive | None = None
    files: tuple[str, ...] = ()

    @property
    def id(self) -> str:
        return f"{self.node} {self.address}"


def gateways(view: ClusterView) -> list[Gateway]:
    """Return all S3 gateways that the nodes report, in the order of the node table."""
    return [Gateway(address, row.id, row.name) for row in node_rows(view) for address in row.gateways]


def drives(view: ClusterView) -> list[Gateway]:
    """Return all drives that the nodes report, in the order of the node table."""
    rows = node_rows(view)
    return [Gateway(each.url, row.id, row.name, serves_s3=False, drive=each) for row in rows for each in row.drives]


def shared_address(view: ClusterView) -> SharedAddress:
    """Return the cluster's shared address, which is empty if it has none or no node has reported."""
    return view.reference.shared_address if view.reference else SharedAddress()


def link_to_node(view: ClusterView, row_id: str) -> str:
    """Return the dashboard's open connection to the node with this row id, or "" if it has none."""
    node = next((row.node for row in node_rows(view) if row.id == row_id), "")
    return next((link for link, found in view.reports.items() if found.report.node == node and view.is_up(link)), "")


def connected_full_nodes(view: ClusterView) -> dict[str, str]:
    """Return the names of the nodes on which this dashboard can start a gateway, by their connections."""
    reports = {link: view.reports[link].report for link in sorted(view.reports) if view.is_up(link)}
    return {link: report.name for link, report in reports.items() if report.role == "full"}


def grants(view: ClusterView) -> dict[str, Grant]:
    """Return everybody who has access, by id. Returns nothing unless the keys and links are known."""
    if not isinstance(view.access, tuple):
        return {}
    return {
        **{link.id: link for link in view.shared_links},
        **{key.access_key_id: key for key in view.access},
        **{operator.node: operator for operator in view.operators},
    }


class Audience(StrEnum):
    """The people for whom a link is meant. The values are the labels in the Share dialog."""

    MACHINE = "only the node's machine"
    NETWORK = "phones and other machines"
    PRESIGNED = "anybody, as a direct download from an S3 gateway"
    TEMPORARY = "my network, as a direct download while this dashboard runs"


class Route(msgspec.Struct, frozen=True):
    """How a link reaches its audience: through a `drive`, through the S3 gateway at `endpoint`, or through the
    dashboard's own gateway on the address `host`. `problem` is the reason why it cannot, or "". `unheld` has the
    shared address and its name while no machine has them.
    """

    endpoint: str = ""
    host: str = ""
    drive: DriveRoute | None = None
    problem: str = ""
    unheld: tuple[str, ...] = ()


class SharedLink(msgspec.Struct, frozen=True):
    """A link to a file or a folder. `expires_s` is a Unix time."""

    url: str
    route: Route
    expires_s: float


class Permission(StrEnum):
    """The permissions of a new access key. The values are the labels in the dialog."""

    OBJECTS = "objects only (read, write, delete; no settings or history)"
    ADD = "read, add (for backups: nothing can be deleted)"
    READ = "read"
    WRITE_ONLY = "write only (uploads, but reads and lists nothing)"
    ADMIN = "admin (also bucket settings, public access, history)"


class CreatedKey(msgspec.Struct, frozen=True):
    """A new access key, and a sentence for each way in which it may reach more than the user meant."""

    key: AccessKey
    warnings: tuple[str, ...]


class NewAccessKey(msgspec.Struct, frozen=True):
    """An access key to create. `folders` has the values of `--bucket` with commas between them, or ALL_FOLDERS."""

    name: str
    permission: Permission
    folders: str
    quota_bytes: int | None = None  # for the first folder of a login

    @property
    def buckets(self) -> list[str]:
        entries = (each.strip().lstrip("/") for each in self.folders.split(","))
        return [] if self.folders == ALL_FOLDERS else [each for each in entries if each]

    @property
    def rights(self) -> KeyRights:
        return KeyRights(
            buckets=tuple(map(parse_bucket, self.buckets)),
            all_buckets=self.folders == ALL_FOLDERS,
            admin=self.permission is Permission.ADMIN,
            read_only=self.permission is Permission.READ,
            no_delete=self.permission is Permission.ADD,
            write_only=self.permission is Permission.WRITE_ONLY,
        )


class DriveAudience(StrEnum):
    """Who can connect to a drive. The values are the labels in the dialog."""

    MACHINE = "only the node's machine"
    NETWORK = "phones and other machines"


class DriveRoute(msgspec.Struct, frozen=True):
    """The drive to use, on the node called `name`: a `running` one, or one to start at `host` and `port` through
    the connection `link`. `problem` is the reason why neither is possible, or "". `replaces` is the URL of a
    drive that ends when this one starts. `address` is the URL that the device uses instead of the drive's own, or "".
    """

    name: str = ""
    link: str = ""
    host: str = ""
    port: int = 0
    running: RunningDrive | None = None
    problem: str = ""
    replaces: str = ""
    address: str = ""


class DeviceLogin(msgspec.Struct, frozen=True):
    """The access key of a device, and the drive at which it signs in."""

    created: CreatedKey
    drive: RunningDrive
    is_new: bool  # the secret of an existing key is not shown again
