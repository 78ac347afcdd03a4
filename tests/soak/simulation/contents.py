"""File contents for the simulations: some compress and some do not, and edits of both become deltas."""

from random import Random

from dfs_core.limits import CHUNK_BYTES_MIN

_LETTERS = bytes(b"etao"[byte % 4] for byte in range(256))


def text(random: Random, size: int) -> bytes:
    """Return bytes that compress to about a third."""
    return random.randbytes(size).translate(_LETTERS)


def new_content(random: Random, size: int) -> bytes:
    """Return text, incompressible bytes, or one after the other."""
    text_size = random.choice((0, 0, size, size, size // 2))
    return text(random, text_size) + random.randbytes(size - text_size)


def edited(random: Random, content: bytes) -> bytes:
    """Return `content` with a few bytes overwritten, inserted, deleted or appended, or with its first chunk cut off.

    An edit that shifts the rest of the file gives deltas with two bases. The others leave most chunks unchanged.
    """
    at, new = random.randrange(len(content)), random.randbytes(random.choice((1, 100, 3_000)))
    edits = [(at, at + len(new), new)] * 2 + [(at, at, new), (0, 0, new), (at, at + len(new), b"")]
    edits.append((len(content), len(content), new))
    if len(content) > 2 * CHUNK_BYTES_MIN:
        edits.append((0, CHUNK_BYTES_MIN, b""))
    start, end, replacement = random.choice(edits)
    return content[:start] + replacement + content[end:]
