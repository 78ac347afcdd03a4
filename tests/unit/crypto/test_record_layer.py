"""A lane's encrypted records decrypt only in their original order and direction."""

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from dfs_core.crypto.record_layer import HEADER_BYTES, OVERHEAD_BYTES, RecordReader, RecordWriter, length_of
from dfs_core.errors import SealBroken
from dfs_core.limits import RECORD_BYTES_MAX

SECRET = b"s" * 32


def sealed(*said: bytes, dialled: bool = True) -> list[bytearray]:
    writer = RecordWriter(SECRET, dialled=dialled)
    buffer = memoryview(bytearray(RECORD_BYTES_MAX + OVERHEAD_BYTES))
    return [bytearray(writer.seal(data, buffer)) for data in said]


def opened(reader: RecordReader, record: bytearray) -> bytes:
    target = bytearray(length_of(record[:HEADER_BYTES]))
    reader.open(memoryview(record), memoryview(target))
    return bytes(target)


def reader(secret: bytes = SECRET) -> RecordReader:
    return RecordReader(secret, dialled=False)


@example([bytes(RECORD_BYTES_MAX)])
@given(st.lists(st.binary(max_size=300), max_size=5))
def test_a_record_round_trips(said):
    listener = reader()
    assert [opened(listener, record) for record in sealed(*said)] == said


def test_equal_records_encrypt_differently_each_time_and_in_each_direction():
    here, there = sealed(b"word", b"word"), sealed(b"word", b"word", dialled=False)
    assert len({bytes(record) for record in (*here, *there)}) == 4


def test_a_record_opens_only_at_its_position():
    first, second = sealed(b"one", b"two")
    with pytest.raises(SealBroken):  # the first is missing
        opened(reader(), second)
    listener = reader()
    assert opened(listener, first) == b"one"
    with pytest.raises(SealBroken):  # repeated
        opened(listener, first)
    with pytest.raises(SealBroken):  # sent back to who said it
        opened(RecordReader(SECRET, dialled=True), first)
    with pytest.raises(SealBroken):
        opened(reader(b"t" * 32), first)


def test_a_record_with_any_changed_byte_is_refused():
    for place in range(len(sealed(b"one")[0])):
        (record,) = sealed(b"one")
        record[place] ^= 1
        with pytest.raises(SealBroken):
            opened(reader(), record)


@pytest.mark.parametrize("length", [0, 15, RECORD_BYTES_MAX + 17, 2**32 - 1])
def test_an_impossible_record_length_is_refused(length):
    with pytest.raises(SealBroken):
        length_of(length.to_bytes(4, "big"))
