"""Store the cluster's secrets in a full node's data directory.

Each rotation of the cluster secret starts a new epoch, which has a number and its own secret.

    secrets/cluster             all epochs that existed when the node was created
    secrets/epoch-NNNNNN-HASH   the secret of one later epoch, written before that epoch can begin

Files are only added, never changed or removed. The log determines the current epoch. A cancelled rotation leaves a file
behind, which is never used because its hash is not in the log. A node that lacks the current secret can read files but
not store them.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import Protocol

from dfs_core.catalog.query import CatalogReader, SecretEpochRecord
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.disk import presence
from dfs_core.errors import InvalidInput, Refused, StoreError
from dfs_core.problems.advice import RESTORE_SECRETS, explained
from dfs_core.server.config import SECRETS_NAME
from dfs_core.store.data_dir import SecretKind
from dfs_core.util.format import shell_word

_EPOCH_NAME = re.compile(r"epoch-[0-9]+-[0-9a-f]{16}")


class SecretFiles(Protocol):
    """The part of a data directory's interface that reads and writes secret files."""

    @property
    def path(self) -> Path: ...
    def secret_names(self, kind: SecretKind) -> list[str]: ...
    def read_secret(self, kind: SecretKind, name: str) -> bytes: ...
    def write_secret(self, kind: SecretKind, name: str, content: bytes) -> None: ...


def own_secret_names(data_dir: SecretFiles) -> list[str]:
    """Return the names in secrets/ that dfs has written."""
    return [name for name in data_dir.secret_names("secrets") if name == SECRETS_NAME or _EPOCH_NAME.fullmatch(name)]


def read_secrets(data_dir: SecretFiles, name: str) -> ClusterSecrets:
    """Read the secrets file `name`. Raises StoreError, with advice on restoring it, if it is missing or damaged."""
    why = "the file is missing"
    if name in data_dir.secret_names("secrets"):
        try:
            return ClusterSecrets.decode(data_dir.read_secret("secrets", name))
        except InvalidInput as error:
            why = str(error)
    steps = RESTORE_SECRETS(folder=shell_word(str(data_dir.path)))
    raise StoreError(explained(f"{data_dir.path / 'secrets' / name}: {why}", steps))


class Keyring:
    """The cluster secrets that a full node has on disk, matched against those that the log lists.

    Each rotation adds a secret with the next number, called its epoch. The constructor and `save` do blocking I/O.
    """

    def __init__(self, data_dir: SecretFiles) -> None:
        """Read all secret files.

        Raises StoreError or InvalidInput if one is missing, damaged, or readable by other users.
        """
        self._data_dir = data_dir
        self._base = read_secrets(data_dir, SECRETS_NAME)
        self._held: dict[tuple[int, bytes], bytes] = {}
        self._remember(self._base)
        for name in filter(_EPOCH_NAME.fullmatch, data_dir.secret_names("secrets")):
            self._remember(read_secrets(data_dir, name))
        self._secrets, self._lacking = self._base, 0
        self._epochs: tuple[SecretEpochRecord, ...] = ()

    def _remember(self, secrets: ClusterSecrets) -> None:
        for number, secret in secrets.epochs.items():
            self._held[number, secrets.hash(number)] = secret

    @property
    def secrets(self) -> ClusterSecrets:
        """The secrets for decrypting: all that are both on this node and listed in the log.

        The newest is marked as current.
        """
        return self._secrets

    @property
    def missing_epochs(self) -> list[SecretEpochRecord]:
        """The log's records of the cluster secrets that this node lacks, oldest first."""
        return [epoch for epoch in self._epochs if epoch.number not in self._secrets.epochs]

    @property
    def current(self) -> int:
        """The number (epoch) of the current cluster secret, whether or not this node has that secret."""
        return self._lacking or self._secrets.current

    @property
    def confirmed(self) -> bool:
        """Whether a user has confirmed that the recovery sheet with the current cluster secret is in a safe place."""
        return bool(self._epochs) and self._epochs[-1].number == self.current and self._epochs[-1].confirmed

    @property
    def authority(self) -> tuple[int, bytes]:
        """The current cluster secret's number, and the certificate that authenticates the holder of its recovery sheet.

        The value is (0, b"") if the log lists no secret yet.
        """
        return (self._epochs[-1].number, self._epochs[-1].authority) if self._epochs else (0, b"")

    def for_sealing(self) -> ClusterSecrets:
        """Return the secrets for encrypting new data. Raises Refused if this node lacks the current epoch's secret."""
        if self._lacking:
            raise Refused(
                "epoch",
                f"this node lacks version {self._lacking} of the cluster secret, which new files need, and is fetching"
                " it from "
                "another full node: try again soon, or store through another node",
            )
        return self._secrets

    def follow(self, epochs: Sequence[SecretEpochRecord]) -> bool:
        """Update the keyring to match `epochs`, the log's list of cluster secrets with the current one last.

        Returns False if there was nothing to do. Raises StoreError if none of this node's secrets is on that list.
        """
        if tuple(epochs) == self._epochs and not self.missing_epochs:
            return False
        known = dict(self._base.epochs)
        for epoch in epochs:
            secret = self._held.get((epoch.number, epoch.hash))
            if secret is None:
                known.pop(epoch.number, None)
            else:
                known[epoch.number] = secret
        if not known:
            raise StoreError(
                "no secret in this data directory belongs to this cluster: restore the secrets from the recovery sheet"
            )
        newest = epochs[-1].number if epochs else 0
        self._epochs = tuple(epochs)
        self._secrets = ClusterSecrets(known, max(known))
        self._lacking = newest if newest and newest not in known else 0
        return True

    def get(self, number: int, secret_hash: bytes) -> bytes | None:
        """Return the secret with this epoch number and hash, or None if this node does not have it."""
        return self._held.get((number, secret_hash))

    def ahead(self) -> list[ClusterSecrets]:
        """Return the secrets that this node has saved but not yet seen in the log.

        They may belong to log entries that this node has not applied yet.
        """
        known = set(self._secrets.epochs.values())
        return [
            ClusterSecrets({number: secret}, number)
            for (number, _), secret in self._held.items()
            if secret not in known
        ]

    def save(self, number: int, secret: bytes) -> None:
        """Durably save the secret for epoch `number`, which may not have begun yet. Saving it again has no effect.

        Raises InvalidInput if `secret` is malformed, and StoreFull or StoreError if it cannot be written.
        """
        one = ClusterSecrets({number: secret}, number)
        name = f"epoch-{number:06d}-{one.hash(number)[:8].hex()}"
        if (number, one.hash(number)) not in self._held:
            self._data_dir.write_secret("secrets", name, one.encode())
            self._remember(one)


def stored_secrets(data_dir: SecretFiles) -> ClusterSecrets:
    """Return the cluster secrets of a stopped node, without those of rotations that have not taken place."""
    keyring, path = Keyring(data_dir), data_dir.path / "catalog.sqlite"
    if presence.exists(path):
        with closing(CatalogReader(path)) as catalog:
            keyring.follow(catalog.secret_epochs())
    return keyring.secrets
