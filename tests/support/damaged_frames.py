"""zstd frames that a reader of chunks must refuse."""

from dfs_core.limits import GIB, KIB
from dfs_core.model.content.compression import WINDOW_LOG, make_delta
from dfs_core.util.zstd import zstd

_BLOCK_BYTES = 128 * KIB


def repeated_zeros(length, window_log):
    """Return a frame of `length` zeros, which takes four bytes for each 128 KiB (RFC 8878, RLE blocks)."""
    sizes = [min(_BLOCK_BYTES, length - start) for start in range(0, length, _BLOCK_BYTES)]
    headers = [size << 3 | 1 << 1 | (number == len(sizes)) for number, size in enumerate(sizes, 1)]
    start = b"\x28\xb5\x2f\xfd\x00" + bytes([(window_log - 10) << 3])
    return start + b"".join(header.to_bytes(3, "little") + b"\0" for header in headers)


DAMAGES = {
    "too long": lambda make, content: make(content + b"x"),
    "far too long": lambda make, content: repeated_zeros(GIB // 8, 20),
    "too short": lambda make, content: make(content[:-1]),
    "truncated": lambda make, content: make(content)[:-1],
    "followed by a byte": lambda make, content: make(content) + b"x",
    "followed by a frame": lambda make, content: make(content) + zstd.compress(b""),
    "a huge window": lambda make, content: repeated_zeros(len(content), WINDOW_LOG + 1),
}


def damaged_frame(damage, content, bases=()):
    """Return a frame for `content` with the named damage. With `bases`, it is a delta."""
    return DAMAGES[damage](lambda data: make_delta(data, bases) if bases else zstd.compress(data), bytes(content))
