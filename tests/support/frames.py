"""Decode whole frames from bytes, for tests. Real links receive payloads in place (`dfs_core/transport/streams.py`)."""

from typing import NamedTuple

from dfs_core.encoding.frame import HEADER_BYTES, Kind, parse_header


class Frame(NamedTuple):
    """A complete frame."""

    kind: Kind
    flags: int
    id: int
    payload: bytes


class FrameDecoder:
    """Splits received bytes into frames.

    After a RemoteProtocolError, it must not be used any more: the beginning of the next frame is unknown.
    """

    def __init__(self) -> None:
        self._buffer = bytearray()

    def receive(self, data: bytes) -> list[Frame]:
        """Add `data` and return the completed frames. Keeps at most one incomplete frame within its limit."""
        self._buffer += data
        frames: list[Frame] = []
        offset = 0
        while len(self._buffer) - offset >= HEADER_BYTES:
            header = parse_header(self._buffer, offset)
            end = offset + HEADER_BYTES + header.size
            if len(self._buffer) < end:
                break
            payload = bytes(self._buffer[offset + HEADER_BYTES : end])
            frames.append(Frame(header.kind, header.flags, header.id, payload))
            offset = end
        del self._buffer[:offset]
        return frames
