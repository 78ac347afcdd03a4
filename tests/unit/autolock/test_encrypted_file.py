"""An encrypted file behaves like an ordinary one, and notices damage."""

import io
import os

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dfs_core.autolock.encrypted_file import BlockDamaged, EncryptedFile

KEY = bytes(range(32))
_sizes = st.builds(lambda blocks, rest: max(0, blocks * 4096 + rest), st.integers(0, 3), st.integers(-17, 17))


@given(st.lists(st.tuples(st.booleans(), _sizes, _sizes), max_size=8))
def test_writes_and_truncations_give_the_content_of_an_ordinary_file(steps):
    stored, expected = io.BytesIO(), b""
    file = EncryptedFile(stored, KEY)
    for is_write, offset, length in steps:
        if is_write:
            data = os.urandom(length)
            file.write_at(offset, data)
            expected = expected[:offset].ljust(offset, b"\0") + data + expected[offset + length :]
        else:
            file.truncate(offset)
            expected = expected[:offset].ljust(offset, b"\0")
        assert file.read_at(length, offset) == expected[length : length + offset]
    assert EncryptedFile(io.BytesIO(stored.getvalue()), KEY).read() == expected


def test_changed_or_exchanged_blocks_and_another_key_are_refused():
    stored = io.BytesIO()
    file = EncryptedFile(stored, KEY)
    file.write(bytes(8192))
    data = stored.getvalue()
    header, first, second = data[:21], data[21:4145], data[4145:]
    flipped = data[:-100] + bytes([data[-100] ^ 1]) + data[-99:]
    for content, key in ((flipped, KEY), (header + second + first, KEY), (data, bytes(32))):
        with pytest.raises(BlockDamaged):
            EncryptedFile(io.BytesIO(content), key).read()
