"""Seeded contents and edits, for tests of delta transfers."""

from random import Random


def text(random: Random, size: int) -> bytes:
    """Return `size` bytes that compress to about a third."""
    words = [random.randbytes(random.randrange(1, 6)).hex().encode() for _ in range(200)]
    return b" ".join(random.choices(words, k=size // 3))[:size]


def edited(content: bytes, random: Random, *, edits: int) -> tuple[bytes, int]:
    """Overwrite, insert, append, delete or move some ranges. Return the result and the number of new bytes."""
    data, new_bytes = bytearray(content), 0
    for _ in range(edits):
        at, length = random.randrange(len(data) + 1), random.choice((1, 100, 5000, len(content) // 15))
        kind = random.choice(("overwrite", "insert", "append", "delete", "move"))
        if kind in ("delete", "move"):
            taken, data[at : at + length] = data[at : at + length], b""
            at = random.randrange(len(data) + 1)
            data[at:at] = taken if kind == "move" else b""
        else:
            at = len(data) if kind == "append" else at
            data[at : at + length * (kind == "overwrite")] = random.randbytes(length)
            new_bytes += length
    return bytes(data), new_bytes
