"""Invitations: the one-line token with which a node joins a cluster, and the signature that redeems it.

    "dfs1-" + base32( version u8 = 1 | role u8 | inviter 32 | secret 16 | count u8 | count × address | check 4 )
    address = length u8 | host:port

base32 is RFC 4648 in lower case without padding: letters and the digits 2 to 7, which survive shells, chat programs and
dictation. `check` is the start of the BLAKE3 digest of the preceding bytes, and detects typing errors.

An invitation contains the inviter's NodeId. The joining node connects only to the holder of this key, so a man in the
middle does not learn the secret. An invitation is redeemed by a log entry with the hash of its secret, which the log
accepts only once. The joining node signs (secret hash, inviter, own certificate, role), which binds its key to this
invitation. The inviter checks the expiry.

A secret that ends with "lock" tells a joining full node to start with autolock. The flag is part of the secret because
released joiners refuse any other addition; 96 random bits remain. One that ends with "pair" tells it that the cluster
has the cluster lock.
"""

from __future__ import annotations

import base64
import binascii
from dataclasses import dataclass

from blake3 import blake3

from dfs_core.crypto.identity import (
    Identity,
    node_id_of_public_key,
    pack_addresses,
    public_key_of_certificate,
    unpack_addresses,
    verify,
)
from dfs_core.errors import InvalidInput
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import ROLES, Role, check_addresses, check_role
from dfs_core.problems.advice import GET_NEW_INVITATION, Explanation

PREFIX = "dfs1-"
INVITATION_SECRET_BYTES = 16
LINE_CHARACTERS_MAX = 4096
AUTOLOCK_SUFFIX = b"lock"
CLUSTER_LOCK_SUFFIX = b"pair"
_VERSION = 1
_CHECK_BYTES = 4
_FIXED_BYTES = 2 + NodeId.size + INVITATION_SECRET_BYTES + 1
_SECRET_HASH = "dfs v1 hash of an invitation secret"
_PROOF_PURPOSE = "dfs v1 redeem an invitation"
_ASK_AGAIN = f"copy the whole invitation, or {GET_NEW_INVITATION()}"


@dataclass(frozen=True, slots=True, repr=False)
class Invitation:
    """An invitation to join a cluster. Without addresses, the joining node searches the local network for the inviter.

    `str()` and the repr omit the secret; `to_line` includes it.
    """

    addresses: tuple[str, ...]
    inviter: NodeId
    role: Role
    secret: bytes

    def __post_init__(self) -> None:
        check_role(self.role)
        check_addresses(self.addresses)
        if len(self.secret) != INVITATION_SECRET_BYTES:
            raise InvalidInput(
                f"this invitation is invalid: its secret must have {INVITATION_SECRET_BYTES} bytes, not"
                f" {len(self.secret)}"
            )

    def __repr__(self) -> str:
        return f"Invitation({self.role} by {self.inviter.short} at {', '.join(self.addresses)})"

    @property
    def secret_hash(self) -> bytes:
        """The 32-byte hash of the secret, which the log and the inviter store instead of the secret itself."""
        return secret_hash(self.secret)

    @property
    def asks_for_autolock(self) -> bool:
        """Whether the inviting node has autolock, so that the joining full node should have it too."""
        return self.role == "full" and self.secret.endswith(AUTOLOCK_SUFFIX)

    @property
    def asks_for_cluster_lock(self) -> bool:
        """Whether the cluster is locked, so that the joining full node should be under its lock."""
        return self.role == "full" and self.secret.endswith(CLUSTER_LOCK_SUFFIX)

    def to_line(self) -> str:
        """Encode the invitation as one line for `dfs-core join`. The line must be kept secret until it is used."""
        fixed = bytes([_VERSION, ROLES.index(self.role)]) + self.inviter.digest + self.secret
        body = fixed + bytes([len(self.addresses)]) + pack_addresses(self.addresses)
        return PREFIX + base64.b32encode(body + _checksum(body)).decode("ascii").rstrip("=").lower()

    @classmethod
    def parse(cls, line: str) -> Invitation:
        """Parse an invitation. Raises InvalidInput, with the reason, if it is malformed.

        Case and whitespace are ignored, since a mail program may have wrapped the line.
        """
        text = "".join(line.split()).lower()
        if not text.startswith(PREFIX):
            raise _unreadable(f"this text is not an invitation: an invitation starts with {PREFIX!r}")
        body = _decode_base32(text)
        if body[0] != _VERSION:
            raise InvalidInput(
                f"this invitation has format {body[0]}, written by a newer dfs: upgrade dfs on this machine"
            )
        if body[1] >= len(ROLES):
            raise _unreadable("this invitation names an unknown role")
        inviter, secret = body[2 : 2 + NodeId.size], body[2 + NodeId.size : _FIXED_BYTES - 1]
        addresses, rest = unpack_addresses(body[_FIXED_BYTES:], body[_FIXED_BYTES - 1])
        if rest:
            raise _unreadable("this invitation has extra bytes at its end")
        return cls(addresses, NodeId(inviter), ROLES[body[1]], secret)


def secret_hash(secret: bytes) -> bytes:
    """Return the 32-byte hash that the log and the inviter store instead of an invitation's secret."""
    return blake3(secret, derive_key_context=_SECRET_HASH).digest()


def redeem_proof(identity: Identity, *, secret_hash: bytes, inviter: NodeId, role: Role) -> bytes:
    """Return the 64-byte signature with which the joining node binds its key to an invitation."""
    return identity.sign(_PROOF_PURPOSE, _transcript(secret_hash, inviter, identity.certificate, role))


def verify_redeem_proof(proof: bytes, *, certificate: bytes, secret_hash: bytes, inviter: NodeId, role: Role) -> NodeId:
    """Verify a joining node's signature and return its NodeId.

    Raises InvalidInput unless `proof` was made for this invitation with the key in `certificate`.
    """
    public_key = public_key_of_certificate(certificate)
    verify(public_key, _PROOF_PURPOSE, _transcript(secret_hash, inviter, certificate, role), proof)
    return node_id_of_public_key(public_key)


def _unreadable(problem: str) -> InvalidInput:
    return InvalidInput(Explanation(problem, _ASK_AGAIN, "; "))


def _transcript(secret_hash: bytes, inviter: NodeId, certificate: bytes, role: Role) -> bytes:
    fields = (secret_hash, inviter.digest, certificate, role.encode())
    return b"".join(len(field).to_bytes(4, "big") + field for field in fields)


def _decode_base32(text: str) -> bytes:
    """Decode an invitation, verify its checksum, and return the bytes before the checksum."""
    letters = text[len(PREFIX) :].upper()
    if len(letters) > LINE_CHARACTERS_MAX:
        raise _unreadable("this text is too long for an invitation")
    try:
        data = base64.b32decode(letters + "=" * (-len(letters) % 8))
    except (binascii.Error, ValueError):
        raise _unreadable("this invitation contains an invalid character or is incomplete") from None
    body, check = data[:-_CHECK_BYTES], data[-_CHECK_BYTES:]
    if len(body) < _FIXED_BYTES or check != _checksum(body):
        raise _unreadable("this invitation has a typing mistake or is cut short")
    if base64.b32encode(data).decode("ascii").rstrip("=") != letters:  # unused bits, or padding inside the line
        raise _unreadable("this invitation has a typing mistake at its end")
    return body


def _checksum(body: bytes) -> bytes:
    return blake3(body).digest(length=_CHECK_BYTES)
