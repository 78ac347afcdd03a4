"""The file `operator` in an operator's directory, which records the cluster, its member list and node addresses.

The file consists of a format marker followed by msgpack. It contains no cluster secret. The operator's own key is in
another file.
"""

from __future__ import annotations

import msgspec

from dfs_core.encoding.peer_messages import MembersKnown
from dfs_core.errors import ConfigError

OPERATOR_NAME = "operator"
_MARKER = b"dfsO1\n"


class OperatorRecord(msgspec.Struct, frozen=True, omit_defaults=True):
    """An operator's saved view of its cluster: the newest known member list, and node addresses with the best first.

    `announced` has the latest known addresses of each node, by its id in hex. The member list has only the addresses
    with which a node joined, and none for the first node.
    """

    cluster: bytes
    members: MembersKnown
    addresses: list[str]
    announced: dict[str, list[str]] = {}


_decoder = msgspec.msgpack.Decoder(OperatorRecord)
_encoder = msgspec.msgpack.Encoder()


def encode_operator(record: OperatorRecord) -> bytes:
    """Encode an operator's record for its file."""
    return _MARKER + _encoder.encode(record)


def decode_operator(data: bytes) -> OperatorRecord:
    """Decode an operator's record. Raises ConfigError if it is damaged or was written by a newer dfs."""
    if not data.startswith(_MARKER):
        raise ConfigError(
            "the file 'operator' in the operator directory is damaged, or was written by a newer dfs: join again with a"
            " new invitation"
        )
    try:
        return _decoder.decode(data[len(_MARKER) :])
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise ConfigError(
            f"the file 'operator' in the operator directory is damaged ({error}): join again with a new invitation"
        ) from error
