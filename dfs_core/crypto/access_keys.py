"""Access keys of object storage: an id that the log names, and a secret that every full node knows.

It derives the secret from the cluster's, unless the key comes from another service: such a secret is in the log, sealed
like part 0 of a manifest whose key is `‛access` and whose version id is made of the access key's id.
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
_ID_PREFIX = "DFSK"  # with it an id has 20 characters, as many clients expect
PUBLIC_PREFIX = "PUBLIC-"
_SECRET_BYTES = 25  # 40 characters
_PLACE = "‛access"  # instead of a key
_GIVEN_ID = re.compile(r"(?!PUBLIC-)[!-+.0-<>-~-]{1,64}")  # without the characters that end an id in a signature: , / =
_GIVEN_SECRET = re.compile(r"[ -~]{1,128}")


def access_key_id(random: bytes, public: str = "") -> str:
    """The id made of ID_RANDOM_BYTES random bytes. `public`: the kind of a permission for everyone."""
    return (f"{PUBLIC_PREFIX}{public}-" if public else _ID_PREFIX) + base64.b32encode(random).decode()


def secret_access_key(key_id: str, *, secrets: ClusterSecrets, epoch: int) -> str:
    """The secret of the access key with this id, which was made in `epoch`. SealBroken: the epoch is unknown."""
    digest = blake3(key_id.encode(), key=secrets.access(epoch)).digest(_SECRET_BYTES)
    return base64.b32encode(digest).decode().lower()


def check_given(key_id: str, secret: str) -> None:
    """InvalidInput: no client can sign with them."""
    if not _GIVEN_ID.fullmatch(key_id):
        raise InvalidInput("the id of an access key has 1 to 64 ASCII characters without spaces, ',', '/' and '='")
    if not _GIVEN_SECRET.fullmatch(secret):
        raise InvalidInput("the secret of an access key has 1 to 128 printable ASCII characters")


def seal_secret(secret: str, *, key_id: str, secrets: ClusterSecrets, epoch: int, cluster_id: ClusterId) -> bytes:
    """A secret that comes from another service, as the log has it. SealBroken: the epoch is unknown."""
    return seal_manifest_part(
        secret.encode(),
        secrets=secrets,
        epoch=epoch,
        cluster_id=cluster_id,
        key=_PLACE,
        version_id=_version_id(key_id),
        part=0,
    )


def open_secret(sealed: bytes, *, key_id: str, secrets: ClusterSecrets, cluster_id: ClusterId) -> str:
    """SealBroken: it is of another access key or cluster, or its epoch is unknown."""
    plain = open_manifest_part(
        sealed, secrets=secrets, cluster_id=cluster_id, key=_PLACE, version_id=_version_id(key_id), part=0
    )
    return plain.decode()


def _version_id(key_id: str) -> VersionId:
    return VersionId(blake3(key_id.encode()).digest(VersionId.size))
