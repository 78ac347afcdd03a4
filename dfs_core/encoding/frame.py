"""The frames sent over a link, each a ten-byte header and a payload.

    length  u32   bytes after this field: 6 + the size of the payload
    kind    u8    the type of the payload: `Kind`
    flags   u8    depends on the kind: `MessageFlag`, `END` on DATA, else 0
    id      u32   the request that the frame belongs to; 0 for HELLO, PING, PONG, GOODBYE and one-way messages
    payload

All numbers are big-endian. `parse_header` decides from the header alone whether a frame is acceptable, before anything
is allocated or awaited for its payload. Each kind has its own size limit. `transport/streams.py` reads the payloads.
"""

from __future__ import annotations

import struct
from enum import IntEnum
from typing import NamedTuple

from dfs_core.errors import RemoteProtocolError
from dfs_core.limits import HELLO_BYTES_MAX, LOCAL_FRAME_BYTES_MAX, MESSAGE_BYTES_MAX

HEADER_BYTES = 10
GOODBYE_BYTES_MAX = 1024
RESET_BYTES_MAX = 64 * 1024
PING_BYTES = 8
CREDIT_BYTES = 4
_HEADER = struct.Struct(">IBBI")
_AFTER_LENGTH = HEADER_BYTES - 4
_CREDIT = struct.Struct(">I")


class Kind(IntEnum):
    """The type of a frame. The numbers never change their meaning, and an unknown number is a protocol error."""

    HELLO = 1
    MESSAGE = 2
    DATA = 3
    CREDIT = 4
    RESET = 5
    PING = 6
    PONG = 7
    GOODBYE = 8


class MessageFlag(IntEnum):
    """The role of a MESSAGE frame in its exchange (a request with its responses and data).

    `LAST` is added if the sender will send no DATA after it.
    """

    REQUEST = 1
    REPLY = 2
    INTERIM = 3
    ONE_WAY = 4


LAST = 0x80  # on a request or reply: the sender will send no DATA after it
END = 0x01  # on DATA: the stream is complete

_MESSAGE_FLAGS = {
    MessageFlag.REQUEST,
    MessageFlag.REQUEST | LAST,
    MessageFlag.REPLY,
    MessageFlag.REPLY | LAST,
    MessageFlag.INTERIM,
    MessageFlag.ONE_WAY,
}
# Minimum and maximum payload size of each kind. HELLO may set lower limits for MESSAGE and DATA.
_PAYLOAD_BYTES: dict[int, tuple[int, int]] = {
    Kind.HELLO: (1, HELLO_BYTES_MAX),
    Kind.MESSAGE: (1, MESSAGE_BYTES_MAX),
    Kind.DATA: (0, LOCAL_FRAME_BYTES_MAX),
    Kind.CREDIT: (CREDIT_BYTES, CREDIT_BYTES),
    Kind.RESET: (0, RESET_BYTES_MAX),
    Kind.PING: (PING_BYTES, PING_BYTES),
    Kind.PONG: (PING_BYTES, PING_BYTES),
    Kind.GOODBYE: (0, GOODBYE_BYTES_MAX),
}
_NO_EXCHANGE = {Kind.HELLO, Kind.PING, Kind.PONG, Kind.GOODBYE}


class Header(NamedTuple):
    """A validated frame header. `size` is the size of the payload in bytes."""

    size: int
    kind: Kind
    flags: int
    id: int


def parse_header(buffer: bytes | bytearray | memoryview, offset: int = 0) -> Header:
    """Parse the ten-byte frame header at `offset`.

    Raises RemoteProtocolError if its kind, size, flags or id is not allowed.
    """
    length, kind, flags, id_ = _HEADER.unpack_from(buffer, offset)
    size = length - _AFTER_LENGTH
    bounds = _PAYLOAD_BYTES.get(kind)
    if bounds is None:
        raise RemoteProtocolError(f"malformed frame of unknown kind {kind}")
    fewest, most = bounds
    if not fewest <= size <= most:
        raise RemoteProtocolError(f"malformed {Kind(kind).name} frame of {size} bytes, expected {fewest} to {most}")
    if kind == Kind.MESSAGE:
        if flags not in _MESSAGE_FLAGS:
            raise RemoteProtocolError(f"malformed MESSAGE frame with unknown flags {flags:#04x}")
        exchange = flags != MessageFlag.ONE_WAY
    else:
        if flags & ~(END if kind == Kind.DATA else 0):
            raise RemoteProtocolError(f"malformed {Kind(kind).name} frame with unknown flags {flags:#04x}")
        exchange = kind not in _NO_EXCHANGE
    if exchange != (id_ != 0):
        raise RemoteProtocolError(f"malformed {Kind(kind).name} frame with invalid id {id_}")
    return Header(size, Kind(kind), flags, id_)


def encode_header(kind: Kind, flags: int, id_: int, size: int) -> bytes:
    """Encode the frame header for a payload of `size` bytes."""
    return _HEADER.pack(size + _AFTER_LENGTH, kind, flags, id_)


def encode_frame(kind: Kind, payload: bytes, *, flags: int = 0, id_: int = 0) -> bytes:
    """Encode a complete frame: the header followed by `payload`."""
    return encode_header(kind, flags, id_, len(payload)) + payload


def encode_credit(size: int) -> bytes:
    """Encode the payload of a CREDIT frame, which allows the peer to send `size` more bytes on the stream."""
    return _CREDIT.pack(size)


def decode_credit(payload: bytes | bytearray | memoryview) -> int:
    """Decode the byte count in a CREDIT payload. `parse_header` has already checked the payload's size."""
    size: int = _CREDIT.unpack(payload)[0]
    return size
