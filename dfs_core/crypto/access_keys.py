"""S3 access keys: an id that is recorded in the log, and a secret that every full node can compute.

The secret is normally derived from the cluster secret. A secret that was imported from another S3 service is stored in
the log instead. It is encrypted with the scheme for manifest heads (`seal.py`), using `‛access` in place of the file's
key, and a version id that is derived from the access key's id.
"""

from __future__ import annotations

import base64
import re

from blake3 import blake3

from dfs_core.crypto.seal import open_manifest_part, seal_manifest_part
from dfs_core.crypto.secrets import ClusterSecrets
from dfs_core.errors import InvalidInput
from dfs_core.model.ids import ClusterId, VersionId

ID_RANDOM_BYTES = 10
_ID_PREFIX = "DFSK"  # makes an id 20 characters long, as many clients expect
PUBLIC_PREFIX = "PUBLIC-"
_SECRET_BYTES = 25  # 40 characters
_ACCESS_KEY = "‛access"  # takes the place of the file key when an imported secret is encrypted
_IMPORTED_ID = re.compile(r"(?!PUBLIC-)[!-+.0-<>-~-]{1,64}")  # without , / = which end an id in a signature
_IMPORTED_SECRET = re.compile(r"[ -~]{1,128}")


def access_key_id(random: bytes, public: str = "") -> str:
    """Build an access key id from ID_RANDOM_BYTES random bytes.

    `public` is empty for an ordinary key. If the key stands for public (anonymous) access, `public` names the kind of
    access, and becomes part of the id.
    """
    return (f"{PUBLIC_PREFIX}{public}-" if public else _ID_PREFIX) + base64.b32encode(random).decode()


def secret_access_key(key_id: str, *, secrets: ClusterSecrets, epoch: int) -> str:
    """Derive the secret of an S3 access key from cluster secret number `epoch`, which was current at its creation.

    Raises SealBroken if that cluster secret is unknown.
    """
    digest = blake3(key_id.encode(), key=secrets.access(epoch)).digest(_SECRET_BYTES)
    return base64.b32encode(digest).decode().lower()


def check_imported(key_id: str, secret: str) -> None:
    """Raise InvalidInput unless an S3 client could sign requests with this imported id and secret."""
    if not _IMPORTED_ID.fullmatch(key_id):
        raise InvalidInput("the id of an access key must have 1 to 64 ASCII characters without spaces, ',', '/' or '='")
    if not _IMPORTED_SECRET.fullmatch(secret):
        raise InvalidInput("the secret of an access key must have 1 to 128 printable ASCII characters")


def seal_secret(secret: str, *, key_id: str, secrets: ClusterSecrets, epoch: int, cluster_id: ClusterId) -> bytes:
    """Encrypt an imported secret access key for the log. Raises SealBroken if the epoch is unknown."""
    return seal_manifest_part(
        secret.encode(),
        secrets=secrets,
        epoch=epoch,
        cluster_id=cluster_id,
        key=_ACCESS_KEY,
        version_id=_version_id(key_id),
        part=0,
    )


def open_secret(sealed: bytes, *, key_id: str, secrets: ClusterSecrets, cluster_id: ClusterId) -> str:
    """Decrypt an imported secret access key from the log.

    Raises SealBroken if it was modified, belongs to another access key or cluster, or its epoch is unknown.
    """
    plain = open_manifest_part(
        sealed, secrets=secrets, cluster_id=cluster_id, key=_ACCESS_KEY, version_id=_version_id(key_id), part=0
    )
    return plain.decode()


def _version_id(key_id: str) -> VersionId:
    return VersionId(blake3(key_id.encode()).digest(VersionId.size))
