"""Build the recovery sheet, a printout of the cluster's secrets from which a lost cluster can be restored.

The secrets come from the files of a full node on this machine. The sheet can also be encoded as a QR code.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.errors import InvalidInput, NodeLocked, NotAllowed, Refused
from dfs_core.machine.system_node import is_administrator, system_node_in
from dfs_core.problems.advice import FINISH_LOCKING, explained
from dfs_core.util.format import short_id

if TYPE_CHECKING:
    import segno

    from dfs_core.client import Client
    from dfs_core.crypto.recovery import RecoverySheet
    from dfs_core.encoding.admin_messages import SecretEpochEntry
    from dfs_core.encoding.control_messages import NodeStatus, PeerStatus

QUIET_ZONE = 4  # modules of empty space around the code, as the standard requires
BYTES_MAX = 3391  # capacity of the largest alphanumeric QR code at error correction level M


async def read_recovery_sheet(client: Client) -> RecoverySheet:
    """Build the cluster's recovery sheet. `client` must be connected to a full node on this machine.

    The secrets are read from the node's files and never sent over the control socket, so only users who can read those
    files get them. Raises StoreError or NotAllowed if this user cannot read them, and InvalidInput if the node lacks a
    secret that another full node may have. Raises Refused while the cluster is being locked.
    """
    build = await sheet_builder(client)
    try:
        return await asyncio.to_thread(build)
    except NodeLocked as error:
        raise NotAllowed(
            "only the node's process has the key to its files: run 'dfs-core recovery show', which asks for the"
            " passphrase or an earlier sheet"
        ) from error


async def sheet_builder(client: Client) -> Callable[[], RecoverySheet]:
    """Return a blocking function that builds the sheet. It raises NodeLocked if this process lacks the disk key."""
    status, listed = await client.status(), await client.secret_epochs()
    check_not_locking(status)
    return partial(_read, status.cluster, Path(status.data_dir), listed.epochs, await client.peers())


def named_vaults(peers: Iterable[PeerStatus]) -> list[tuple[str, Sequence[str]]]:
    """Return the value of `RecoverySheet.vaults`."""
    vaults = (peer for peer in peers if peer.role == "vault" and peer.member_state != "removed")
    return sorted((vault.name or short_id(vault.node), vault.addresses) for vault in vaults)


def check_not_locking(status: NodeStatus) -> None:
    """Raise Refused while the cluster is being locked. Only the owner's copy then has the secret that opens it."""
    if status.cluster_lock.state == "locking":
        problem = "the cluster is being locked with a new sheet, which only you have"
        raise Refused("locking", explained(problem, FINISH_LOCKING()))


def _read(cluster: str, data_dir: Path, epochs: list[SecretEpochEntry], peers: list[PeerStatus]) -> RecoverySheet:
    from dfs_core.catalog.query import SecretEpochRecord
    from dfs_core.client.api.sheet_checks import missing_from, required_epochs
    from dfs_core.crypto.recovery import RecoverySheet
    from dfs_core.model.ids import ClusterId
    from dfs_core.server.recovery.keyring import Keyring
    from dfs_core.store.data_dir import ReadOnlyDataDir

    system = system_node_in(data_dir)
    if system is not None and not is_administrator(system, os.geteuid()):
        raise NotAllowed("only root may read the system node's secrets: run the same command with sudo")
    keyring = Keyring(ReadOnlyDataDir(data_dir))
    keyring.follow([SecretEpochRecord(each.number, bytes.fromhex(each.hash), b"", False, 0) for each in epochs])
    sheet = RecoverySheet(ClusterId.parse(cluster), keyring.secrets, named_vaults(peers))
    if missing := missing_from(sheet, required_epochs(epochs)):
        raise InvalidInput(
            f"this node lacks version {missing[0]} of the cluster secret (epoch): start the other full nodes, or run"
            " the command on one of them"
        )
    return sheet


def recovery_sheet_of(data_dir: Path) -> str:
    """Return the recovery sheet as text, from the data directory of a stopped full node.

    Raises StoreError if the node is running or the directory has no cluster secrets.
    """
    from dfs_core.crypto.recovery import RecoverySheet
    from dfs_core.server.databases.db_upgrade import upgrade_databases
    from dfs_core.server.recovery.keyring import stored_secrets
    from dfs_core.store.data_dir import DataDir

    with DataDir.open(data_dir) as directory:
        upgrade_databases(data_dir)
        return RecoverySheet(directory.marker.cluster, stored_secrets(directory)).text()


def continued_sheet(text: str, part: str) -> str:
    """Return the typed sheet `text` with `part`, which is its next line, or corrects a group or a line."""
    from dfs_core.crypto.recovery import with_retyped_part

    return with_retyped_part(text, part)


def parse_sheet(text: str) -> RecoverySheet:
    """Return the sheet in the output of `recovery show`."""
    from dfs_core.crypto.recovery import RecoverySheet

    return RecoverySheet.parse(text)


def qr_matrix(text: str) -> list[list[bool]]:
    """Return the QR code for `text` as rows of modules (True is dark), including the quiet zone.

    Raises ValueError if `text` has more than BYTES_MAX characters.
    """
    if len(text) > BYTES_MAX:
        raise ValueError(f"a QR code holds at most {BYTES_MAX} characters, not {len(text)}")
    return [[bool(module) for module in row] for row in qr_code(text).matrix_iter(border=QUIET_ZONE)]


def qr_code(text: str) -> segno.QRCode:
    """Return the QR code for `text`, which should be upper case so that the compact alphanumeric mode applies."""
    import segno  # imported late: most commands need no QR code

    return segno.make_qr(text, error="m")
