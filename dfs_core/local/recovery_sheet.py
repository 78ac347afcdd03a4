"""The recovery sheet, made from the files of a full node on this machine, and its QR code."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.errors import InvalidInput

if TYPE_CHECKING:
    import segno

    from dfs_core.catalog.query import SecretEpochFacts
    from dfs_core.client import Client
    from dfs_core.crypto.recovery import RecoverySheet

QUIET_ZONE = 4  # modules of empty space around the code, as the standard requires
BYTES_MAX = 3391  # letters and digits in the largest code at this level of error correction


async def sheet_of(client: Client) -> RecoverySheet:
    """The sheet of the cluster of a full node, which runs on this machine.

    The secrets are not sent over the control socket: only users who can read the node's files get them. StoreError,
    InvalidInput: this user or this node cannot read them.
    """
    from dfs_core.catalog.query import SecretEpochFacts

    status, listed = await client.status(), await client.secret_epochs()
    epochs = [
        SecretEpochFacts(epoch.number, bytes.fromhex(epoch.hash), b"", epoch.confirmed, 0) for epoch in listed.epochs
    ]
    return await asyncio.to_thread(_read, status.cluster, Path(status.data_dir), epochs)


def _read(cluster: str, folder: Path, epochs: list[SecretEpochFacts]) -> RecoverySheet:
    from dfs_core.crypto.recovery import RecoverySheet
    from dfs_core.model.ids import ClusterId
    from dfs_core.server.recovery.keyring import Keyring
    from dfs_core.store.data_dir import FolderInUse

    keyring = Keyring(FolderInUse(folder))
    keyring.follow(epochs)
    if keyring.lacking is not None:
        raise InvalidInput(
            f"this node lacks the secret of epoch {keyring.lacking.number}; run this on another full node"
        )
    return RecoverySheet(ClusterId.parse(cluster), keyring.secrets)


def matrix_of(text: str) -> list[list[bool]]:
    """The modules of a QR code with its quiet zone; True is dark. ValueError: more than BYTES_MAX characters."""
    if len(text) > BYTES_MAX:
        raise ValueError(f"a QR code holds {BYTES_MAX} characters, not {len(text)}")
    return [[bool(module) for module in row] for row in code_of(text).matrix_iter(border=QUIET_ZONE)]


def code_of(text: str) -> segno.QRCode:
    """The QR code of a text in capitals."""
    import segno  # most commands need no picture

    return segno.make_qr(text, error="m")
