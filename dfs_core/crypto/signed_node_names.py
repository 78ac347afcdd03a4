"""Signed names of nodes and operators. Any member can forward such a record, but only its owner can change it."""

from __future__ import annotations

import struct
from dataclasses import dataclass

from dfs_core.crypto.identity import SIGNATURE_BYTES, Identity, node_id_of_public_key, verify
from dfs_core.errors import InvalidInput
from dfs_core.limits import NODE_NAME_BYTES_MAX
from dfs_core.model.ids import NodeId

MARKER = b"dfsN1"
_PURPOSE = "dfs v1 name record"
_HEAD = struct.Struct(">5s32sQ")  # marker, raw public key, sequence


@dataclass(frozen=True, slots=True)
class NameRecord:
    """A member's name, signed by that member. Create it with `signed` or `decode`, which validate it."""

    node: NodeId
    name: str
    sequence: int
    encoded: bytes

    @classmethod
    def signed(cls, identity: Identity, name: str, sequence: int) -> NameRecord:
        """Sign the name of `identity`. A record with a higher `sequence` replaces this record."""
        if len(name.encode()) > NODE_NAME_BYTES_MAX:
            raise InvalidInput(f"the name of a node or operator can have at most {NODE_NAME_BYTES_MAX} bytes")
        unsigned = _HEAD.pack(MARKER, identity.public_key, sequence) + name.encode()
        return cls(identity.node_id, name, sequence, unsigned + identity.sign(_PURPOSE, unsigned))

    @classmethod
    def decode(cls, data: bytes) -> NameRecord:
        """Decode and verify a record. Raises InvalidInput if it is malformed or the signature is wrong."""
        size = len(data) - _HEAD.size - SIGNATURE_BYTES
        if not 0 <= size <= NODE_NAME_BYTES_MAX or not data.startswith(MARKER):
            raise InvalidInput("not a name record")
        unsigned, signature = data[:-SIGNATURE_BYTES], data[-SIGNATURE_BYTES:]
        _, public_key, sequence = _HEAD.unpack_from(unsigned)
        verify(public_key, _PURPOSE, unsigned, signature)
        try:
            name = unsigned[_HEAD.size :].decode()
        except UnicodeDecodeError:
            raise InvalidInput("malformed name record: the member's name is not valid UTF-8") from None
        return cls(node_id_of_public_key(public_key), name, sequence, data)
