"""The cluster secrets, and the secrets derived from them. Cluster secrets are numbered, and the number is the *epoch*.

    cluster secret (32 random bytes, one for each epoch)
    ├── convergence secret   key of the hash that gives each chunk's secret (seal.py)
    ├── manifest secret      key of the hash that gives the secret of each head and page (seal.py)
    ├── token secret         key of the content tokens by which `b3:<hash>` finds a version (seal.py)
    ├── snapshot secret      key of the hash that gives the secret of each snapshot's root (recovery.py)
    ├── authority seed       private key of the recovery authority (recovery.py)
    ├── access secret        key of the hash that gives the secret of each S3 access key (access_keys.py)
    └── hash                 identifies the secret in the log without revealing it

Secrets are derived with BLAKE3's derive_key and the contexts below, which are part of the format and must never change.
A rotation adds an epoch and makes it current. Older epochs are kept, since their data must stay readable.

The secrets are stored as one document: "dfsK1", then msgpack with a checksum, so that a damaged file is rejected
instead of being used for new chunks. Reprs show epoch numbers, never a secret.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from types import MappingProxyType

import msgspec
from blake3 import blake3

from dfs_core.errors import InvalidInput, SealBroken
from dfs_core.model.content.manifest import EPOCH_MAX, SECRET_BYTES

MARKER = b"dfsK1"
EPOCHS_MAX = 1024  # one rotation a week for twenty years
FIRST_EPOCH = 1
_CONVERGENCE = "dfs v1 convergence secret from cluster secret"
_MANIFEST = "dfs v1 manifest secret from cluster secret"
_TOKEN = "dfs v1 content token secret from cluster secret"
_SNAPSHOT = "dfs v1 snapshot secret from cluster secret"
_AUTHORITY = "dfs v1 seed of the recovery authority from cluster secret"
_ACCESS = "dfs v1 access secret from cluster secret"
_HASH = "dfs v1 hash of a cluster secret"
_CHECK = "dfs v1 check value of a secrets document"
_CHECK_BYTES = 8


class _SecretsDocument(msgspec.Struct, frozen=True):
    current: int
    epochs: list[tuple[int, bytes]]  # ascending
    check: bytes

    def __repr__(self) -> str:  # keeps the secrets out of error messages and debuggers
        return f"_SecretsDocument(current={self.current})"


_decoder = msgspec.msgpack.Decoder(_SecretsDocument)


@dataclass(frozen=True, slots=True, repr=False)
class ClusterSecrets:
    """All secrets that a cluster has had, by their number (epoch). Each rotation adds one.

    The `current` epoch is used for new chunks. Older ones are kept to decrypt older data.
    """

    epochs: Mapping[int, bytes]
    current: int
    _derived_cache: dict[tuple[str, int], bytes] = field(default_factory=dict, init=False, repr=False, compare=False)

    def __post_init__(self) -> None:
        if not 0 < len(self.epochs) <= EPOCHS_MAX:
            raise InvalidInput(
                f"the list of cluster secrets is invalid: it must have 1 to {EPOCHS_MAX} secrets, not"
                f" {len(self.epochs)}"
            )
        for number, secret in self.epochs.items():
            if not FIRST_EPOCH <= number <= EPOCH_MAX or type(secret) is not bytes or len(secret) != SECRET_BYTES:
                raise InvalidInput(
                    f"a cluster secret is invalid: it must have {SECRET_BYTES} bytes and a version (epoch) of at least"
                    f" {FIRST_EPOCH}"
                )
        if self.current not in self.epochs:
            raise InvalidInput(
                f"the list of cluster secrets is invalid: the current version (epoch {self.current}) is missing"
            )
        object.__setattr__(self, "epochs", MappingProxyType(dict(sorted(self.epochs.items()))))

    def __repr__(self) -> str:
        return f"ClusterSecrets(epochs={list(self.epochs)}, current={self.current})"

    @classmethod
    def generate(cls, random_bytes: Callable[[int], bytes]) -> ClusterSecrets:
        """Generate the secrets of a new cluster. Simulations pass a seeded `random_bytes`."""
        return cls({FIRST_EPOCH: random_bytes(SECRET_BYTES)}, FIRST_EPOCH)

    def convergence(self, epoch: int) -> bytes:
        """Return the secret from which the chunks' own secrets are derived.

        `epoch` is the number of the cluster secret to use. Raises SealBroken if that secret is unknown.
        """
        return self._derived(_CONVERGENCE, epoch)

    def manifest(self, epoch: int) -> bytes:
        """Return the secret from which the secrets that encrypt manifests are derived.

        `epoch` is the number of the cluster secret to use. Raises SealBroken if that secret is unknown.
        """
        return self._derived(_MANIFEST, epoch)

    def token(self, epoch: int) -> bytes:
        """Return the key for content tokens, the keyed hashes by which the catalog finds equal files.

        `epoch` is the number of the cluster secret to use. Raises SealBroken if that secret is unknown.
        """
        return self._derived(_TOKEN, epoch)

    def snapshot(self, epoch: int) -> bytes:
        """Return the secret that protects the root chunks of catalog snapshots.

        `epoch` is the number of the cluster secret to use. Raises SealBroken if that secret is unknown.
        """
        return self._derived(_SNAPSHOT, epoch)

    def authority_seed(self, epoch: int) -> bytes:
        """Return the private key with which the owner of the recovery sheet authenticates (the recovery authority).

        `epoch` is the number of the cluster secret to use. Raises SealBroken if that secret is unknown.
        """
        return self._derived(_AUTHORITY, epoch)

    def access(self, epoch: int) -> bytes:
        """Return the secret from which S3 secret access keys are derived.

        `epoch` is the number of the cluster secret to use. Raises SealBroken if that secret is unknown.
        """
        return self._derived(_ACCESS, epoch)

    def hash(self, epoch: int) -> bytes:
        """Return the 32-byte hash by which the log identifies cluster secret number `epoch`.

        Raises SealBroken if that secret is unknown.
        """
        return self._derived(_HASH, epoch)

    def _derived(self, context: str, epoch: int) -> bytes:
        derived = self._derived_cache.get((context, epoch))
        if derived is None:
            secret = self.epochs.get(epoch)
            if secret is None:
                raise SealBroken(
                    f"cannot encrypt or decrypt data: this node does not hold version {epoch} of the cluster secret"
                )
            derived = self._derived_cache[context, epoch] = blake3(secret, derive_key_context=context).digest()
        return derived

    def encode(self) -> bytes:
        """Encode the secrets as a document to store on disk. The result is not encrypted."""
        epochs = list(self.epochs.items())
        return MARKER + msgspec.msgpack.encode(_SecretsDocument(self.current, epochs, _checksum(self.current, epochs)))

    @classmethod
    def decode(cls, document: bytes) -> ClusterSecrets:
        """Decode a secrets document. Trailing zeros are ignored, since a file may have the wrong size.

        Raises InvalidInput if the document is damaged or of an unknown format. The message never contains a secret.
        """
        if not document.startswith(MARKER):
            raise InvalidInput("the list of cluster secrets is damaged or was written by a newer dfs")
        least = len(document.rstrip(b"\0"))
        for end in range(least, min(len(document), least + _CHECK_BYTES) + 1):  # the checksum itself may end in zeros
            with suppress(msgspec.DecodeError):
                found = _decoder.decode(memoryview(document)[len(MARKER) : end])
                break
        else:
            raise InvalidInput("the list of cluster secrets is damaged")
        if found.check != _checksum(found.current, found.epochs) or len(dict(found.epochs)) != len(found.epochs):
            raise InvalidInput("the list of cluster secrets is damaged")
        return cls(dict(found.epochs), found.current)


def _checksum(current: int, epochs: list[tuple[int, bytes]]) -> bytes:
    body = msgspec.msgpack.encode([current, epochs])
    return blake3(body, derive_key_context=_CHECK).digest(length=_CHECK_BYTES)
