"""records.json: what each side of a lane writes, byte for byte, and that the other one reads it."""

import json
from pathlib import Path

import pytest

from dfs_core.crypto.record_layer import HEADER_BYTES, RecordReader, RecordWriter, length_of

VECTORS = json.loads(Path(__file__).with_name("records.json").read_text())
SECRET = bytes.fromhex(VECTORS["secret"])


@pytest.mark.parametrize("side", ["dialler", "listener", "dialler_chacha", "listener_chacha"])
def test_records_are_written_and_read_as_recorded(side):
    writer = RecordWriter(SECRET, dialled="dialler" in side, chacha="chacha" in side)
    reader = RecordReader(SECRET, dialled="listener" in side, chacha="chacha" in side)
    for case in VECTORS[side]:
        record, says = bytes.fromhex(case["record"]), bytes.fromhex(case["says"])
        assert writer.seal(says, memoryview(bytearray(1000))) == record
        target = bytearray(length_of(record[:HEADER_BYTES]))
        reader.open(memoryview(record), memoryview(target))
        assert target == says
