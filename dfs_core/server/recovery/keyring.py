"""The cluster's secrets on one full node.

    secrets/cluster             all epochs at the time when the node was made
    secrets/epoch-NNNNNN-HASH   the secret of one later epoch, written before the epoch can begin

Files are only added, never changed or removed. A cancelled rotation leaves a file whose hash is not in the log; it is
not used. The log decides which epoch is current. While a node lacks the current secret, it can read but not store.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Protocol

from dfs_core.advice import RESTORE_SECRETS, advised
from dfs_core.catalog.query import SecretEpochFacts
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.errors import InvalidInput, Refused, StoreError
from dfs_core.server.config import SECRETS_NAME
from dfs_core.store.data_dir import SecretKind
from dfs_core.util.format import shell_word

_EPOCH_PREFIX = "epoch-"


class SecretFolder(Protocol):
    """The folder with the files."""

    @property
    def path(self) -> Path: ...
    def secret_names(self, kind: SecretKind) -> list[str]: ...
    def read_secret(self, kind: SecretKind, name: str) -> bytes: ...
    def write_secret(self, kind: SecretKind, name: str, content: bytes) -> None: ...


def read_secrets(folder: SecretFolder, name: str) -> ClusterSecrets:
    """Read one file. StoreError: it cannot be used; the message says how to restore it."""
    why = "it is missing"
    if name in folder.secret_names("secrets"):
        try:
            return ClusterSecrets.decode(folder.read_secret("secrets", name))
        except InvalidInput as error:
            why = str(error)
    steps = RESTORE_SECRETS(folder=shell_word(str(folder.path)))
    raise StoreError(advised(f"{folder.path / 'secrets' / name}: {why}", steps))


class Keyring:
    """The secrets of one full node. The constructor and `hold` block."""

    def __init__(self, folder: SecretFolder) -> None:
        """Read all files. StoreError, InvalidInput: one is missing, damaged, or readable by others."""
        self._folder = folder
        self._base = read_secrets(folder, SECRETS_NAME)
        self._held: dict[tuple[int, bytes], bytes] = {}
        self._keep(self._base)
        for name in folder.secret_names("secrets"):
            if name.startswith(_EPOCH_PREFIX):
                self._keep(read_secrets(folder, name))
        self._secrets, self._lacking = self._base, 0
        self._epochs: tuple[SecretEpochFacts, ...] = ()

    def _keep(self, secrets: ClusterSecrets) -> None:
        for number, secret in secrets.epochs.items():
            self._held[number, secrets.hash(number)] = secret

    @property
    def secrets(self) -> ClusterSecrets:
        """All secrets that are held and in the log, for reading. The newest of them is current."""
        return self._secrets

    @property
    def lacking(self) -> SecretEpochFacts | None:
        """The current epoch if its secret is missing here, else None."""
        return self._epochs[-1] if self._lacking else None

    @property
    def current(self) -> int:
        """The number of the current epoch, whether its secret is held or not."""
        return self._lacking or self._secrets.current

    @property
    def confirmed(self) -> bool:
        """Whether a user has confirmed the recovery sheet of the current epoch."""
        return bool(self._epochs) and self._epochs[-1].number == self.current and self._epochs[-1].confirmed

    @property
    def authority(self) -> tuple[int, bytes]:
        """The current epoch and the certificate of its recovery authority; (0, b"") before the log has one."""
        return (self._epochs[-1].number, self._epochs[-1].authority) if self._epochs else (0, b"")

    def for_sealing(self) -> ClusterSecrets:
        """As `secrets`, for storing. Refused: the secret of the current epoch is missing here."""
        if self._lacking:
            raise Refused(
                "epoch",
                f"this node lacks the secret of epoch {self._lacking}, which new files need, and is fetching it from "
                "another full node: try again soon, or store through another node",
            )
        return self._secrets

    def follow(self, epochs: Sequence[SecretEpochFacts]) -> bool:
        """Follow the epochs in the log, the current one last. True: something changed."""
        if tuple(epochs) == self._epochs and not self._lacking:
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
                "no secret in this folder belongs to this cluster: restore the secrets from the recovery sheet"
            )
        newest = epochs[-1].number if epochs else 0
        self._epochs = tuple(epochs)
        self._secrets = ClusterSecrets(known, max(known))
        self._lacking = newest if newest and newest not in known else 0
        return True

    def held(self, number: int, secret_hash: bytes) -> bytes | None:
        """The secret with this epoch and hash, or None."""
        return self._held.get((number, secret_hash))

    def ahead(self) -> list[ClusterSecrets]:
        """Secrets that are held, and may be in a part of the log that this node has not read yet."""
        known = set(self._secrets.epochs.values())
        return [
            ClusterSecrets({number: secret}, number)
            for (number, _), secret in self._held.items()
            if secret not in known
        ]

    def hold(self, number: int, secret: bytes) -> None:
        """Save a secret for epoch `number`, which may not have begun yet. Durable on return; a repetition changes
        nothing.

        InvalidInput: not a secret. StoreFull, StoreError: it was not saved.
        """
        one = ClusterSecrets({number: secret}, number)
        name = f"{_EPOCH_PREFIX}{number:06d}-{one.hash(number)[:8].hex()}"
        if (number, one.hash(number)) not in self._held:
            self._folder.write_secret("secrets", name, one.encode())
            self._keep(one)
